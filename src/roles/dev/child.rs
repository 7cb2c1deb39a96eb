//! Child process of a development cluster: one directory node or one gateway.
//!
//! Each has the command line of its parent. The playground can end it with SIGKILL and freeze it
//! with SIGSTOP, as it happens in production. Threads of one process would need less, but a runtime
//! that is dropped still runs code, which could unregister clients or hand over the leadership.

use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::sleep;

use super::node_process::NodeOrder;
use super::{gateway_process, node_process};
use crate::cli::CommandError;
use crate::config::DevArgs;
use crate::roles::{failed, print_line};
use crate::shutdown::Shutdown;

/// Environment variable with the [`Order`]. It makes `switchboard dev` one of its processes.
pub(super) const ORDER: &str = "SWITCHBOARD_DEV_PROCESS";

/// Byte on stdin that asks for an orderly end.
pub(super) const STOP: u8 = b's';

/// Byte on stdin that asks to end at once.
pub(super) const CLOSE: u8 = b'c';

/// Interval between checks, before and after the process was ready for the first time.
const LOOK_EVERY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(250));

/// Settings of a process beyond those of the command line.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) addresses: Listeners,
    /// Peer addresses of the directory nodes, from node 1 on.
    pub(super) directory: Vec<String>,
    /// Folder of the generated credentials, if the cluster is secure.
    pub(super) credentials: Option<PathBuf>,
    /// Settings of a directory node; `None` for a gateway.
    pub(super) node: Option<NodeOrder>,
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

impl Order {
    /// Order for this process; `None` if it is a whole cluster.
    pub(super) fn of_process() -> Option<Self> {
        serde_json::from_str(&std::env::var(ORDER).ok()?).ok()
    }

    /// Name of the process in a sentence.
    pub(super) fn name(&self) -> String {
        format!(
            "{} {}",
            if self.node.is_some() {
                "node"
            } else {
                "gateway"
            },
            self.addresses.id
        )
    }
}

impl Report {
    fn print(&self) {
        print_line(&serde_json::to_string(self).expect("a report has a JSON form"));
    }
}

/// Runs the node or gateway until the parent stops it or has ended.
pub(super) async fn run(args: &DevArgs, order: Order) {
    let shutdown = Shutdown::default();
    let serve = async {
        match order.node.clone() {
            Some(node) => node_process::serve(args, order, node, &shutdown).await,
            None => gateway_process::serve(args, order, &shutdown).await,
        }
    };
    let ended = tokio::select! {
        ended = serve => ended,
        ended = obey_parent(&shutdown) => ended,
    };
    if let Err(error) = ended {
        Report::Failed(error.message).print();
    }
}

/// Reads the requests of the parent, until the parent has ended.
async fn obey_parent(shutdown: &Shutdown) -> Result<(), CommandError> {
    let stdin = std::io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .map_err(failed)?;
    let mut requests = pipe::Receiver::from_owned_fd(stdin).map_err(failed)?;
    while let Ok(request) = requests.read_u8().await {
        let asked = if request == STOP {
            &shutdown.stop
        } else {
            &shutdown.kill
        };
        asked.cancel();
    }
    Ok(())
}

/// Reports that the process listens, and then each change of its readiness.
pub(super) async fn report(readiness: impl Fn() -> Result<(), String>) {
    Report::Listening.print();
    let (mut reported, mut was_ready) = (None, false);
    loop {
        let ready = readiness();
        was_ready |= ready.is_ok();
        if reported.as_ref() != Some(&ready) {
            ready
                .clone()
                .map_or_else(Report::NotReady, |()| Report::Ready)
                .print();
            reported = Some(ready);
        }
        sleep(if was_ready {
            LOOK_EVERY.1
        } else {
            LOOK_EVERY.0
        })
        .await;
    }
}
