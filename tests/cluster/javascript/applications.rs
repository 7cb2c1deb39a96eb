//! Tests in `clients/js/test` that need a cluster with client tokens.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use tokio::process::Command;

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
