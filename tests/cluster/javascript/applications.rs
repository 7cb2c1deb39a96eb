//! Tests in `clients/js/test` that need a cluster with client authentication.

use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Html;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::program::built;
use super::urls;
use crate::harness::packages::{chromium, run_program};
use crate::harness::{Cluster, patience};
use crate::logout::token_secret;
use crate::proxies::programs::{HAPROXY, NGINX};

/// Starts two gateways that verify tokens.
async fn start() -> Cluster {
    let mut cluster = Cluster::found(1);
    let secret = token_secret(&cluster);
    cluster.start_node(1).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(
                gateway,
                &[
                    "--client-token-hmac-secret-file",
                    &secret,
                    "--drain-grace",
                    "20s",
                ],
            )
            .await;
    }
    cluster.wait_ready().await;
    cluster
}

async fn run_with_cluster(folder: &Path, script: &str, browser: Option<PathBuf>) {
    let cluster = start().await;
    run_script(folder, script, &cluster, &urls(&cluster), browser).await;
}

async fn run_script(
    folder: &Path,
    script: &str,
    cluster: &Cluster,
    urls: &[String],
    browser: Option<PathBuf>,
) {
    let description = json!({
        "api": cluster.node(1).api(),
        "urls": urls,
        "secretFile": token_secret(cluster),
        "browser": browser,
        "patienceMs": patience().as_millis(),
    });
    run_described(folder, script, &description).await;
}

async fn run_described(folder: &Path, script: &str, description: &Value) {
    let mut node = Command::new("node");
    node.arg(script)
        .current_dir(folder)
        .env("CLUSTER", description.to_string());
    run_program(&mut node, Duration::from_secs(120))
        .await
        .unwrap_or_else(|output| panic!("{script}: {output}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_and_rights_change_on_a_live_client() {
    let Some(folder) = built().await else { return };
    run_with_cluster(&folder, "target/rights.cluster.js", None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sender_learns_of_slow_and_failing_listeners() {
    let Some(folder) = built().await else { return };
    run_with_cluster(&folder, "target/replies.cluster.js", None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_publish_and_set_their_status() {
    let Some(folder) = built().await else { return };
    run_with_cluster(&folder, "target/publish.cluster.js", None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_answer_calls_over_both_transports() {
    let Some(folder) = built().await else { return };
    run_with_cluster(&folder, "target/calls.cluster.js", None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hooks_work_in_the_strict_mode_of_react() {
    let (Some(folder), Some(browser)) = (built().await, chromium()) else {
        return;
    };
    run_with_cluster(&folder, "target/react.cluster.js", Some(browser)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_messages_come_once_and_in_order_over_both_transports() {
    let Some(folder) = built().await else { return };
    run_with_cluster(&folder, "target/stored.cluster.js", None).await;
}

/// nginx strips the upgrade, and HAProxy refuses it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_use_event_streams_through_proxies_that_block_websockets() {
    let (Some(folder), Some(browser)) = (built().await, chromium()) else {
        return;
    };
    let cluster = start().await;
    let deny = "bind :80\n    http-request deny if { req.hdr(upgrade) -m found }\n";
    let nginx = NGINX
        .start(&cluster, &[("Upgrade $http_upgrade", "Upgrade \"\"")])
        .await;
    let haproxy = HAPROXY.start(&cluster, &[("bind :80\n", deny)]).await;
    let (Some(nginx), Some(haproxy)) = (nginx, haproxy) else {
        return;
    };
    let urls = [&nginx, &haproxy].map(|proxy| format!("ws://{}/ws", proxy.clients));
    run_script(
        &folder,
        "target/proxies.cluster.js",
        &cluster,
        &urls,
        Some(browser),
    )
    .await;
}

/// Authorization service that takes the cookie for a login.
async fn authorize_by_cookie(Json(asked): Json<Value>) -> Result<Json<Value>, StatusCode> {
    if asked["cookie"] == "session=of-alice" {
        Ok(Json(json!({ "sub": "alice" })))
    } else {
        Err(StatusCode::UNAUTHORIZED)
    }
}

/// `gw-1` has the default settings, and `gw-2` lists the origin of the site. A cookie belongs to a
/// host whatever the port, so the site shares the IP address of `gw-2`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_page_does_not_connect_with_the_cookie_of_its_visitor() {
    let (Some(folder), Some(browser)) = (built().await, chromium()) else {
        return;
    };
    let mut cluster = Cluster::found(1);

    let address = format!("{}:0", cluster.gateway_ip("gw-2"));
    let listener = TcpListener::bind(address).await.unwrap();
    let site = format!("http://{}", listener.local_addr().unwrap());
    let routes = Router::new()
        .route(
            "/",
            get(async || Html("<!doctype html><title>site</title>")),
        )
        .route("/authorize", post(authorize_by_cookie));
    let mut service = JoinSet::new();
    service.spawn(async move { axum::serve(listener, routes).await });

    let url = format!("{site}/authorize");
    let listing = ["--connect-url", &url, "--client-allowed-origins", &site];
    cluster.start_node(1).await;
    cluster.start_gateway_with("gw-1", &listing[..2]).await;
    cluster.start_gateway_with("gw-2", &listing).await;
    cluster.wait_ready().await;

    let description = json!({
        "urls": urls(&cluster),
        "site": site,
        "browser": browser,
        "patienceMs": patience().as_millis(),
    });
    run_described(&folder, "target/cookies.cluster.js", &description).await;
}
