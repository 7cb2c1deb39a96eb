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

use crate::harness::{Cluster, effort};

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
struct Session<'a> {
    cluster: &'a Cluster,
    api: String,
    id: String,
}

impl<'a> Session<'a> {
    async fn open(cluster: &'a Cluster, deliver_url: Option<String>) -> Self {
        let api = cluster.apis().remove(0);
        let body = json!({ "gateway": "custom", "nonce": "n", "lease_ms": 60_000, "deliver_url": deliver_url });
        let opened = cluster.http.post(&api, "/v1/sessions", body).await;
        assert_eq!(opened.status, 201, "{}", opened.body);
        Self {
            cluster,
            api,
            id: opened.body["session"].as_str().unwrap().to_owned(),
        }
    }

    /// Renews the lease, applies operations, and returns their results.
    async fn sync(&self, ops: Value) -> Value {
        let body = json!({ "gateway": "custom", "nonce": "n", "session": self.id, "ops": ops });
        let mut synced = self
            .cluster
            .http
            .post(&self.api, "/v1/sessions:sync", body)
            .await
            .body;
        assert_eq!(synced["session"], self.id, "{synced}");
        synced["results"].take()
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
