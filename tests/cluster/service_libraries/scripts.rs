//! Tests that only one language has, as scripts in the folders of the libraries.

use std::time::Duration;

use tokio::process::Command;

use super::driver::{NODE, PYTHON};
use crate::harness::packages::run_program;
use crate::harness::{Cluster, patience, scaled};

/// Runs a script with the address of a new cluster.
async fn run_with_cluster(script: &mut Command) {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    script.env("API", cluster.node(1).api()).env("PATIENCE", patience().as_secs().to_string());
    run_program(script, scaled(Duration::from_secs(120))).await.unwrap_or_else(|output| panic!("{output}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_in_python_works_in_any_process_thread_and_event_loop() {
    let Some(folder) = PYTHON.sources.folder().await else { return };
    let mut python = Command::new(folder.join(".venv/bin/python"));
    run_with_cluster(python.arg(folder.join("tests/sharing.py")).env("PYTHONPATH", folder.join("src"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_in_node_works_in_workers_and_threads() {
    let Some(folder) = NODE.folder().await else { return };
    run_with_cluster(Command::new("node").arg(folder.join("sharing.js"))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_refuses_near_misses_of_options() {
    let Some(folder) = NODE.folder().await else { return };
    run_with_cluster(Command::new("node").arg(folder.join("spelling.js"))).await;
}
