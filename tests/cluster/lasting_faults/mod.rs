//! Cost of peers that stay dead, frozen or refusing while clients and services keep asking:
//! attempts and log lines of each process. Every test ends with the return of the peer.

mod cluster;
mod meter;
mod receivers;
mod redis;
mod upstream;

use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::{Fault, StandIn};

use crate::harness::{Cluster, CustomSession, effort};

/// Runs a test for all faults side by side. The short form has only a dead peer.
async fn for_each_fault(test: impl AsyncFn(Fault)) {
    let faults = effort(&[Fault::Dead][..], &Fault::ALL);
    join_all(faults.iter().map(|fault| test(*fault))).await;
}

/// Dead peer in the network of a cluster.
fn stand_in(cluster: &Cluster) -> StandIn {
    StandIn::at(format!("{}:9000", cluster.gateway_ip("peer-100")))
}

/// Session of a custom gateway, with the longest lease.
struct Session {
    api: String,
    session: CustomSession,
}

impl Session {
    async fn open(cluster: &Cluster, deliver_url: Option<String>) -> Self {
        let api = cluster.apis().remove(0);
        let body = json!({ "gateway": "custom", "deliver_url": deliver_url });
        let session = cluster.http.open_session(&api, body).await;
        Self { api, session }
    }

    /// Renews the lease, applies operations, and returns their results.
    async fn sync(&self, ops: Value) -> Value {
        self.session.apply(&self.api, ops).await["results"].take()
    }

    /// Registers a connection, and returns its id.
    async fn register(&self, serial: u64, user: &str) -> Value {
        let mut results = self
            .sync(json!([{ "op": "register", "serial": serial, "user": user }]))
            .await;
        assert_eq!(results[0]["ok"], true, "{results}");
        results[0]["connection"].take()
    }
}
