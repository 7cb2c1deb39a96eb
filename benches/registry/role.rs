//! This program in another role, as a process of its own.

use std::path::PathBuf;

use serde::Serialize;
use serde_json::Value;
use switchboard_test_kit::{Launch, Process};

use switchboard_test_support::patience;

/// Starts the role with its settings, and returns the JSON line that it prints when it is ready.
pub(crate) async fn start(role: &str, settings: &impl Serialize, log: PathBuf) -> (Process, Value) {
    let settings = serde_json::to_string(settings).expect("texts and numbers");
    let mut process = Process::new(Launch {
        prefix: Vec::new(),
        program: std::env::current_exe().expect("this program has a path"),
        arguments: vec![role.to_owned(), settings],
        environment: Vec::new(),
        log,
    });
    let ready = process
        .start(patience())
        .await
        .unwrap_or_else(|error| panic!("{error}"));
    (process, ready)
}
