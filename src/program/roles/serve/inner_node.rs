//! Node of a process with both roles, and its effect on the readiness of the gateway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::KeyHash;
use switchboard_gateway::{self as gateway, NodeCheck};
use switchboard_node::{Node, OwnNode, Readiness};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Longest wait of the gateway for a node that loads its state.
const SHORT_LOAD: Duration = Duration::from_millis(250);

/// Longest wait for the loaded node to store the first key and the apps. After that, the gateway
/// goes on without them, and its health check says what it waits for.
const PREPARED_WITHIN: Duration = Duration::from_secs(10);

/// Interval between checks during the start.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Progress of the node between its load and the end of that wait.
const PREPARING: &str = "the directory node stores the first key and the apps; wait for it";

/// Node whose log is open.
pub(super) struct InnerNode {
    pub(super) for_gateway: OwnNode,
    readiness: Readiness,
    first_key: Option<KeyHash>,
    has_apps: watch::Receiver<bool>,
}

impl InnerNode {
    pub(super) fn new(node: &Node, first_key: Option<KeyHash>) -> Self {
        Self {
            for_gateway: node.for_gateway.clone(),
            readiness: node.readiness(),
            first_key,
            has_apps: node.has_apps.clone(),
        }
    }

    /// Waits until the only node is prepared, or its load turns out to be long. The `gateway` then
    /// runs already, and answers with the progress.
    pub(super) async fn follow_alone(
        self,
        gateway: &mut gateway::Settings,
        tasks: &mut JoinSet<()>,
    ) {
        let _ = Deadline::after(SHORT_LOAD)
            .limit(self.readiness.loaded())
            .await;

        let readiness = self.readiness.clone();
        gateway.node_check = Some(NodeCheck(Arc::new(move || readiness.stall())));
        let (sender, progress) = watch::channel(String::new());
        gateway.node_progress = Some(progress);

        if let Some(loading) = self.readiness.loading() {
            sender.send_replace(loading);
            tasks.spawn(self.report(sender));
        } else {
            self.report(sender).await;
        }
    }

    /// Lets the `gateway` serve at once, through the other nodes. The process is ready only after
    /// this node has been ready, so that a restart of the next host costs no majority.
    pub(super) fn follow_beside_peers(
        self,
        gateway: &mut gateway::Settings,
        tasks: &mut JoinSet<()>,
    ) {
        let has_joined = Arc::new(AtomicBool::new(false));
        let readiness = self.readiness.clone();
        let is_up = Arc::clone(&has_joined);
        gateway.node_check = Some(NodeCheck(Arc::new(move || {
            if is_up.load(Ordering::Relaxed) {
                return readiness.stall();
            }
            let obstacle = readiness.check().err();
            obstacle.or_else(|| Some(PREPARING.to_owned()))
        })));

        tasks.spawn(async move {
            self.join().await;
            has_joined.store(true, Ordering::Relaxed);
        });
    }

    /// Waits until the node is ready and prepared.
    async fn join(&self) {
        while self.readiness.check().is_err() {
            sleep(POLL_INTERVAL).await;
        }

        let deadline = Deadline::after(PREPARED_WITHIN);
        let is_decided = || self.first_key.is_none() || self.readiness.knows_any_first_key();
        while !is_decided() && !deadline.has_passed() {
            sleep(POLL_INTERVAL).await;
        }
        if self.readiness.knows_any_first_key() && !self.has_first_key() {
            tracing::warn!(
                "the first key of this host is not that of the cluster, and replaces it as soon as this host \
                 leads; unless you want that, give all hosts the same --first-key-file"
            );
        }

        self.prepared().await;
    }

    /// Reports the progress until the first key and the apps work, so that they do when the gateway
    /// is ready.
    async fn report(self, progress: watch::Sender<String>) {
        while let Some(loading) = self.readiness.loading() {
            progress.send_replace(loading);
            sleep(POLL_INTERVAL).await;
        }

        progress.send_replace(PREPARING.to_owned());
        self.prepared().await;
    }

    /// Waits until the state has what the settings of the node put there, for a limited time.
    async fn prepared(&self) {
        let deadline = Deadline::after(PREPARED_WITHIN);
        while !(self.has_first_key() && *self.has_apps.borrow() || deadline.has_passed()) {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn has_first_key(&self) -> bool {
        self.first_key
            .is_none_or(|key| self.readiness.knows_first_key(&key))
    }
}
