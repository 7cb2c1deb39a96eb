//! State that the routes of the playground share.

use std::time::Duration;

use serde_json::Value;
use switchboard_client::Client;
use switchboard_runtime::clock;
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::cluster::{ANSWER_TIMEOUT, Cluster};
use crate::cli::CommandError;
use crate::roles::failed;

/// Actions that wait for a page that reads slowly.
const ACTIONS_MAX: usize = 64;

/// State behind the page.
#[derive(Debug)]
pub(super) struct Playground {
    pub(super) cluster: Cluster,
    /// Client of the directory nodes, for watches.
    pub(super) nodes: Client,
    /// Pressed buttons, for all open pages.
    pub(super) actions: broadcast::Sender<Value>,
    pub(super) lease: Duration,
    began: Instant,
    /// Time from 1970 to that moment.
    began_since_1970: Duration,
}

impl Playground {
    pub(super) fn new(cluster: Cluster, lease: Duration) -> Result<Self, CommandError> {
        let apis: Vec<&str> = cluster
            .nodes
            .iter()
            .map(|node| &*node.addresses.api)
            .collect();
        let nodes = Client::builder(&apis.join(","))
            .wait_at_most(ANSWER_TIMEOUT)
            .build()
            .map_err(failed)?;

        Ok(Self {
            cluster,
            nodes,
            actions: broadcast::channel(ACTIONS_MAX).0,
            lease,
            began: Instant::now(),
            began_since_1970: Duration::from_millis(clock::wall_ms()),
        })
    }

    /// Position of a moment on the time scale of the page: milliseconds since 1970, by a clock that
    /// never jumps.
    pub(super) fn at(&self, moment: Instant) -> f64 {
        let since_1970 = self.began_since_1970 + moment.saturating_duration_since(self.began);
        since_1970.as_secs_f64() * 1000.0
    }
}
