//! Service that pushes as soon as a client is confirmed, while another client of the same user or
//! topic is connected elsewhere (I13).

use std::time::Duration;

use fastrand::Rng;
use futures_util::StreamExt;
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::time::{sleep, timeout};

use super::book::Trace;
use crate::check::reachable::passes_over;
use crate::sockets::{Socket, open, post};

/// Maximum time of one probe.
const PATIENCE: Duration = Duration::from_secs(3);

/// Service with its two clients.
pub(super) struct Prober {
    /// Addresses of the gateways for clients.
    pub(super) gateways: Vec<String>,
    /// Addresses of the HTTP APIs.
    pub(super) apis: Vec<String>,
    pub(super) book: Trace,
    pub(super) rng: Rng,
}

impl Prober {
    /// Probes with new names, forever.
    pub(super) async fn run(mut self) {
        for round in 0_u64.. {
            sleep(Duration::from_millis(self.rng.u64(100..700))).await;
            // A probe without an answer says nothing.
            let _ = timeout(PATIENCE, self.probe(&format!("probe-{round}"))).await;
        }
    }

    async fn probe(&mut self, name: &str) -> Option<()> {
        let is_user = self.rng.bool();
        let (path, other) = if is_user {
            (
                format!("/v1/users/{name}/push"),
                format!("user={name}&device=desk"),
            )
        } else {
            (
                format!("/v1/topics/{name}/push"),
                format!("user={name}-b&topics={name}"),
            )
        };
        let api = self.rng.choice(&self.apis)?.clone();
        let _first = self
            .connect(&format!("user={name}&device=phone&topics={name}"))
            .await?;
        // After two pushes in a row, the process keeps its view young and reads for no single push.
        for _ in 0..self.rng.u8(0..3) {
            push(net::connect(&api).await.ok()?, &path).await?;
        }
        let stream = net::connect(&api).await.ok()?;
        let (_second, welcome) = self.connect(&other).await?;
        let answer = push(stream, &path).await?;
        if answer["failed"] == 0 {
            self.book.count("pushes after confirmations");
        }
        if passes_over(&answer, &welcome["connection"], &welcome["granted"]) {
            self.book.violate(
                "confirmed is reachable (I13)",
                format!("after {welcome}, {api}{path} answers {answer}"),
            );
        }
        Some(())
    }

    async fn connect(&mut self, query: &str) -> Option<(Socket, Value)> {
        let mut socket = open(self.rng.choice(&self.gateways)?, query).await?;
        let frame: Value = serde_json::from_slice(&socket.next().await?.ok()?.into_data()).ok()?;
        (frame["type"] == "welcome").then_some((socket, frame))
    }
}

/// Posts a push over an open stream, and returns the body of the answer.
async fn push(stream: net::Stream, path: &str) -> Option<Value> {
    post(stream, path, &json!({ "data": 1 })).await
}
