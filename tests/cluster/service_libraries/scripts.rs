//! Tests that only one language has, as scripts in the folders of the libraries.

use std::time::Duration;

use tokio::process::Command;

use super::driver::{NODE, PYTHON};
use crate::harness::packages::run_program;
use crate::harness::{Cluster, patience, scaled};

/// Runs a script with the addresses of a new cluster.
async fn run_with_cluster(script: &mut Command) {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    run_with(
        &cluster,
        script.env("SWITCHBOARD_APIS", cluster.gateway("gw-1").api()),
    )
    .await;
}

async fn run_with(cluster: &Cluster, script: &mut Command) {
    script
        .env("API", cluster.node(1).api())
        .env("PATIENCE", patience().as_secs().to_string());
    run_program(script, scaled(Duration::from_secs(120)))
        .await
        .unwrap_or_else(|output| panic!("{output}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_in_python_works_in_any_process_thread_and_event_loop() {
    let Some(folder) = PYTHON.sources.folder().await else {
        return;
    };
    let mut python = Command::new(folder.join(".venv/bin/python"));
    run_with_cluster(
        python
            .arg(folder.join("tests/sharing.py"))
            .env("PYTHONPATH", folder.join("src")),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_in_node_works_in_workers_and_threads() {
    let Some(folder) = NODE.folder().await else {
        return;
    };
    run_with_cluster(Command::new("node").arg(folder.join("sharing.js"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_loads_with_require_also_where_that_takes_no_es_module() {
    let Some(folder) = NODE.folder().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    for flag in [
        "--experimental-require-module",
        "--no-experimental-require-module",
    ] {
        let mut node = Command::new("node");
        node.arg(flag)
            .arg(folder.join("commonjs.cjs"))
            .env("GATEWAY_API", cluster.gateway("gw-1").api());
        run_with(&cluster, &mut node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_refuses_unknown_options_and_empty_lists() {
    let Some(folder) = NODE.folder().await else {
        return;
    };
    run_with_cluster(Command::new("node").arg(folder.join("spelling.js"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_in_node_avoids_closed_connections_and_keeps_its_context() {
    let Some(folder) = NODE.folder().await else {
        return;
    };
    run_with_cluster(Command::new("node").arg(folder.join("calls.js"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_of_socket_io_is_only_for_its_question() {
    let Some(folder) = NODE.sources.folder().await else {
        return;
    };
    run_with_cluster(Command::new("node").arg(folder.join("test/socket-io-answers.js"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_of_python_socketio_is_only_for_its_question() {
    let Some(folder) = PYTHON.sources.folder().await else {
        return;
    };
    let mut python = Command::new(folder.join(".venv/bin/python"));
    python
        .args(["-m", "unittest", "socketio_answers"])
        .current_dir(folder.join("tests"));
    run_with_cluster(python.env("PYTHONPATH", folder.join("src"))).await;
}
