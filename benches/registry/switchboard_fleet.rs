//! Gateways of Switchboard with three directory nodes.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard::wire::http::UserBody;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{Signal, poll};

use super::processes::{Cluster, Process, get};
use switchboard_test_support::patience;

/// Default lease of a gateway.
const LEASE: &str = "3s";

/// Gateways and directory nodes of the real program.
#[derive(Debug)]
pub(crate) struct SwitchboardFleet {
    gateways: Vec<Process>,
    cluster: Cluster,
}

impl SwitchboardFleet {
    pub(super) async fn start(gateways: usize) -> Self {
        let cluster = Cluster::start().await;
        let one_connection = ["--policy", "newest_wins"];
        let gateways = (0..gateways).map(|n| cluster.gateway_with(n, LEASE, &one_connection));
        Self {
            gateways: join_all(gateways).await,
            cluster,
        }
    }

    pub(super) fn clients(&self, gateway: usize) -> &str {
        &self.gateways[gateway].clients
    }

    pub(super) fn signal(&self, gateway: usize, signal: Signal) {
        self.gateways[gateway].signal(signal);
    }

    /// Asks a directory node, which answers with a linearizable read.
    pub(super) async fn names(&self, user: &str, gateway: usize) -> bool {
        let url = format!("http://{}/v1/users/{user}", self.cluster.nodes[0].api);
        let found = poll(patience(), async || {
            let (_, body) = get(&self.cluster.http, &url)
                .await
                .filter(|(is_success, _)| *is_success)?;
            serde_json::from_slice::<UserBody>(&body).ok()
        });
        let name = format!("gw-{gateway}");
        found
            .await
            .expect("a node answers")
            .connections
            .iter()
            .any(|connection| connection.gateway == name)
    }

    /// Pushes through a directory node, so that no gateway takes part as the entrance.
    pub(super) async fn push(&self, user: &str) {
        let url = format!("http://{}/v1/users/{user}/push", self.cluster.nodes[0].api);
        let message = json!({ "event": "chat", "data": "hello" });
        let answer = self
            .cluster
            .http
            .json(
                Method::POST,
                &url,
                &[],
                Some(&message),
                Duration::from_secs(10),
            )
            .await;
        let answer = answer.expect("a node answers");
        assert_eq!(answer.body["outcome"], "delivered", "{}", answer.body);
    }

    pub(super) async fn handled(&self, gateway: usize) -> u64 {
        self.gateways[gateway]
            .metric(&self.cluster.http, "switchboard_push_targets_total")
            .await as u64
    }
}
