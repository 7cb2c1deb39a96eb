//! Protocol between a development cluster and its child processes: a specification in the
//! environment, requests on stdin, and reports on stdout.

use std::fmt::Display;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::roles::print_line;
use crate::roles::waiting::check_interval;

/// Environment variable with the [`ProcessSpec`]. It makes `switchboard dev` a child process.
pub(super) const SPEC_VARIABLE: &str = "SWITCHBOARD_DEV_PROCESS";

/// Byte on stdin that asks for an orderly end.
pub(super) const STOP: u8 = b's';

/// Byte on stdin that asks to end at once.
pub(super) const CLOSE: u8 = b'c';

/// Byte on stdin that ends the quiet start of a process.
pub(super) const LOG: u8 = b'l';

/// Settings of a process beyond those of the command line.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ProcessSpec {
    pub(super) addresses: Listeners,
    /// Peer addresses of the directory nodes, from node 1 on.
    pub(super) directory: Vec<String>,
    /// Folder of the generated credentials, if the cluster is secure.
    pub(super) credentials: Option<PathBuf>,
    /// Settings of a directory node; `None` for a gateway.
    pub(super) node: Option<NodeSpec>,
    /// Whether the process logs only warnings and errors until it gets [`LOG`].
    pub(super) starts_quietly: bool,
}

/// Settings that only a node has.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct NodeSpec {
    pub(super) id: u64,
    pub(super) data_dir: PathBuf,
    /// Whether gateways ask clients for credentials.
    pub(super) authenticates_clients: bool,
    /// Whether an earlier process of this node has seen the default app stored. A later one must
    /// not undo what the API has done to that app since.
    pub(super) was_ready: bool,
}

/// Name of a process, and the addresses of its listeners.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Listeners {
    pub(super) id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) clients: Option<String>,
    pub(super) api: String,
    pub(super) peer: String,
}

/// Line on stdout, for the parent.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Report {
    /// The process listens.
    Listening,
    /// The process is ready for traffic.
    Ready,
    /// The process is not ready, for this reason.
    NotReady(String),
    /// The process can't go on, for this reason.
    Failed(String),
}

impl ProcessSpec {
    /// Specification of this process; `None` if it is a whole cluster.
    pub(super) fn of_process() -> Option<Self> {
        serde_json::from_str(&std::env::var(SPEC_VARIABLE).ok()?).ok()
    }

    /// Name of the process in a sentence.
    pub(super) fn name(&self) -> String {
        let role = if self.node.is_some() {
            "node"
        } else {
            "gateway"
        };
        format!("{role} {}", self.addresses.id)
    }
}

impl Report {
    pub(super) fn print(&self) {
        print_line(&serde_json::to_string(self).expect("a report has a JSON form"));
    }
}

/// Reports that the process listens, and then each change of its readiness.
pub(super) async fn report_readiness<E: Display>(readiness: impl Fn() -> Result<(), E>) {
    Report::Listening.print();

    let mut reported = None;
    let mut was_ready = false;
    loop {
        let ready = readiness().map_err(|why| why.to_string());
        was_ready |= ready.is_ok();
        if reported.as_ref() != Some(&ready) {
            match &ready {
                Ok(()) => Report::Ready.print(),
                Err(why) => Report::NotReady(why.clone()).print(),
            }
            reported = Some(ready);
        }

        sleep(check_interval(was_ready)).await;
    }
}
