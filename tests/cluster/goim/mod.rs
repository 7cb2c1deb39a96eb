//! Clients of goim: raw frames over WebSocket, TCP and TLS, and a client from npm.

mod admission;
mod keys;
mod library;
mod transports;

use serde_json::{Value, json};

use crate::harness::{Cluster, GoimClient};

impl Cluster {
    /// Starts a cluster whose gateways serve clients of goim, with additional flags.
    async fn start_with_goim(nodes: u64, gateways: u64, flags: &[&str]) -> Self {
        let mut cluster = Self::found(nodes);
        for id in 1..=nodes {
            cluster.start_node(id).await;
        }
        cluster.start_goim_gateways(gateways, flags).await;
        cluster
    }

    /// Starts gateways that serve clients of goim, with additional flags.
    async fn start_goim_gateways(&mut self, count: u64, flags: &[&str]) {
        for id in (1..=count).map(|i| format!("gw-{i}")) {
            let listen = format!("{}:0", self.gateway_ip(&id));
            self.start_gateway_with(&id, &[&["--listen-goim", &listen], flags].concat())
                .await;
        }
        self.wait_ready().await;
    }

    /// Pushes a message through our own API, and returns the answer.
    async fn push_to(&self, gateway: &str, target: &str, body: Value) -> Value {
        let path = if target == "broadcast" {
            String::from("/v1/broadcast")
        } else {
            format!("/v1/{target}/push")
        };
        let answer = self
            .http
            .post(&self.gateway(gateway).api(), &path, body)
            .await;
        assert_eq!(answer.status, 200, "{target}: {}", answer.body);
        answer.body
    }

    /// Connects a client by TCP, and authenticates it.
    async fn enter_goim(&self, gateway: &str, body: Value) -> GoimClient {
        let mut client = GoimClient::tcp(self.gateway(gateway)).await;
        client.enter(&body.to_string()).await;
        client
    }
}

/// Message of a goim service, as it comes through our own API.
fn message(operation: &str, data_b64: &str) -> Value {
    json!({ "event": operation, "data_b64": data_b64, "ack": "written" })
}
