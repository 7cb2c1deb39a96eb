//! The promises to the users of releases: the data of every release opens, and programs that were
//! written for the last one keep working, also while its cluster is upgraded.
//!
//! The released program is the reference. No test holds a copy of its data or its answers.

mod archive;
mod command_line;
mod events;
mod messages;
mod requests;
pub mod rolling;
mod snapshots;
mod state;
mod storage;
mod tokens;

use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;
use switchboard_test_kit::{LAST_RELEASE, released_program};
use tokio::process::Command;

use crate::harness::{Cluster, CommandOutput, PROGRAM, in_time};

/// Program of the last release, or the one under test.
struct Program {
    /// Commit, or `today`.
    name: &'static str,
    path: PathBuf,
}

impl Program {
    fn today() -> Self {
        Self {
            name: "today",
            path: PROGRAM.into(),
        }
    }

    /// `None` leaves the test out.
    fn released() -> Option<Self> {
        Some(Self {
            name: LAST_RELEASE,
            path: released_program()?,
        })
    }

    /// Runs a command to its end, with no other variables than these.
    async fn run_in(&self, environment: &[(&str, &str)], words: &[&str]) -> CommandOutput {
        let mut command = Command::new(&self.path);
        command
            .args(words)
            .env_clear()
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = in_time(&format!("{words:?} of {}", self.name), command.output())
            .await
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }

    /// Runs a command at the API of a cluster's first node.
    async fn run_at(&self, cluster: &Cluster, words: &[&str]) -> CommandOutput {
        let api = cluster.node(1).api();
        let key = cluster.http.key().map(|key| ("SWITCHBOARD_KEY", key));
        self.run_in(
            &[&[("SWITCHBOARD_API", api.as_str())], key.as_slice()].concat(),
            words,
        )
        .await
    }

    /// Runs a command that needs no cluster and must succeed, and returns its output.
    async fn output(&self, words: &[&str]) -> String {
        let done = self.run_in(&[], words).await;
        assert_eq!(done.code, 0, "{words:?} of {}: {done:?}", self.name);
        done.out
    }

    /// Creates a secured cluster of this program without starting any process.
    fn found(&self, nodes: u64) -> Cluster {
        let mut cluster = Cluster::secured(nodes);
        cluster.program.clone_from(&self.path);
        cluster
    }
}

/// Waits until every process is ready, and accepts the key of the test if there is one.
async fn wait_usable(cluster: &Cluster) {
    cluster.wait_ready().await;
    cluster.wait_for_key(&cluster.http).await;
}

/// Places at which `today` lacks something of `released`. Objects may have gained fields. `same`
/// compares other values, and gets the name of their field.
fn losses(
    path: &str,
    released: &Value,
    today: &Value,
    same: &impl Fn(&str, &Value, &Value) -> bool,
) -> Vec<String> {
    match (released, today) {
        (Value::Object(released), Value::Object(today)) => {
            let of_field = |(name, released)| match today.get(name) {
                Some(today) => losses(&format!("{path}.{name}"), released, today, same),
                None => vec![format!("{path}.{name} is missing")],
            };
            released.iter().flat_map(of_field).collect()
        }
        (Value::Array(released), Value::Array(today)) if released.len() == today.len() => released
            .iter()
            .zip(today)
            .flat_map(|(released, today)| losses(path, released, today, same))
            .collect(),
        _ if same(path.rsplit('.').next().unwrap(), released, today) => Vec::new(),
        _ => vec![format!("{path} was {released} and is {today}")],
    }
}

#[track_caller]
fn assert_none(losses: &[String]) {
    assert!(
        losses.is_empty(),
        "{} losses:\n{}",
        losses.len(),
        losses.join("\n")
    );
}

#[test]
fn a_new_field_is_no_loss_and_a_missing_or_changed_one_is() {
    let released = serde_json::json!({ "a": [{ "b": 1, "c": 2 }], "d": [1], "e": null });
    let today = serde_json::json!({ "a": [{ "b": 3, "c": 2, "new": 4 }], "d": [] });
    let found = losses("x", &released, &today, &|_, released, today| {
        released == today
    });
    assert_eq!(
        found,
        [
            "x.a.b was 1 and is 3",
            "x.d was [1] and is []",
            "x.e is missing"
        ]
    );
}
