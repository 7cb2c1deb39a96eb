//! Pusher protocol with its real libraries. Each test starts a cluster and hands its addresses and
//! process ids to a program in `pusher/`.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::OwnedChild;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::harness::packages::{Packages, chromium, project_file, python};
use crate::harness::{Cluster, in_time, scaled};
use crate::released::rolling::replace;

/// pusher-js, laravel-echo and the library for services in Node.
static NODE: Packages = Packages::of("tests/cluster/pusher");

/// Runs a program against a new cluster.
async fn against(nodes: u64, gateways: u64, folder: &Path, program: &mut Command) {
    let mut cluster = Cluster::found(nodes);
    cluster.start_all(&[], 0).await;
    for number in 1..=gateways {
        let mut flags = vec![
            "--ping",
            "1s",
            "--pong-timeout",
            "15s",
            "--drain-jitter",
            "200ms",
        ];
        if number == 2 {
            flags.extend(["--replica", "lru:1000"]);
        }
        if number > 2 {
            flags.push("--pusher-only");
        }
        cluster
            .start_gateway_with(&format!("gw-{number}"), &flags)
            .await;
    }
    cluster.wait_ready().await;
    let nodes: Value = cluster
        .nodes
        .values()
        .map(|node| json!({ "api": node.address("api"), "pid": node.pid() }))
        .collect();
    let gateways = cluster.gateways.values();
    let gateways: Value = gateways
        .map(|of| json!({ "api": of.address("api"), "clients": of.address("clients"), "pid": of.pid() }))
        .collect();
    let second_ms = scaled(Duration::from_secs(1)).as_millis();
    let layout = json!({ "nodes": nodes, "gateways": gateways, "second": second_ms, "program": cluster.program });
    let output = program
        .env("CLUSTER", layout.to_string())
        .current_dir(folder)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(scaled(Duration::from_secs(120)), output)
        .await
        .unwrap()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

async fn node(nodes: u64, gateways: u64, arguments: &[&str]) {
    let Some(folder) = NODE.folder().await else {
        return;
    };
    against(
        nodes,
        gateways,
        &folder,
        Command::new("node")
            .args(["--test-reporter=spec", "--test-force-exit"])
            .args(arguments),
    )
    .await;
}

#[tokio::test]
async fn channels_of_all_kinds_work_across_gateways() {
    node(1, 2, &["channels.js"]).await;
}

#[tokio::test]
async fn users_and_pushes_are_the_same_in_both_protocols() {
    node(1, 2, &["users.js"]).await;
}

#[tokio::test]
async fn refusals_name_their_cause_and_apps_stay_apart() {
    node(1, 2, &["refusals.js"]).await;
}

#[tokio::test]
async fn webhooks_are_signed_and_outlive_the_leader() {
    node(3, 2, &["webhooks.js"]).await;
}

#[tokio::test]
async fn presence_stays_right_while_gateways_fail() {
    node(1, 5, &["failures.js"]).await;
}

#[tokio::test]
async fn laravel_echo_works_in_a_browser() {
    let Some(browser) = chromium() else { return };
    node(1, 2, &["browser.js", browser.to_str().unwrap()]).await;
}

#[tokio::test]
async fn the_library_for_python_reaches_clients() {
    let Some(mut python) = python().await else {
        return;
    };
    against(
        1,
        1,
        &project_file("tests/cluster/pusher"),
        python.arg("service.py"),
    )
    .await;
}

#[tokio::test]
async fn pysher_returns_after_a_restart() {
    let Some(mut python) = python().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", json!({ "key": "k" }))
            .await
            .status,
        201
    );
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    python
        .arg(project_file("tests/cluster/pusher/listener.py"))
        .args([cluster.gateway("gw-1").address("clients"), "k"]);
    let mut client = OwnedChild::spawn(python.stdout(Stdio::piped())).unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
    assert_eq!(
        in_time("a connection", lines.next_line())
            .await
            .unwrap()
            .as_deref(),
        Some("connected")
    );
    replace(cluster.gateways.get_mut("gw-1").unwrap(), |_| {}).await;
    assert_eq!(
        in_time("its return", lines.next_line())
            .await
            .unwrap()
            .as_deref(),
        Some("connected")
    );
}
