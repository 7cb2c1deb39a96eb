//! Processes of a development cluster, and requests to the API of those that run.

use std::time::Duration;

use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde_json::{Value, json};
use switchboard_client::apis::{Failover, until_success};
use switchboard_runtime::net::http::{Client, ClientError};

use super::supervisor::ProcessHandle;

/// Longest wait of the API for a majority, or for the receiver of a message, in milliseconds.
pub(super) const API_TIMEOUT_MS: u64 = 2000;

/// Longest wait for an answer of the API.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_millis(2 * API_TIMEOUT_MS);

/// Nodes and gateways.
#[derive(Debug, Clone)]
pub(super) struct Cluster {
    pub(super) nodes: Vec<ProcessHandle>,
    pub(super) gateways: Vec<ProcessHandle>,
    http: Client,
}

/// Answer of the API. A missing answer has the form of the API's own 503.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) body: Value,
}

/// Answer of the API without success.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct ApiRefusal {
    message: String,
}

/// Directory node that calls itself the leader.
#[derive(Debug)]
pub(super) struct Leader {
    pub(super) id: String,
    pub(super) term: u64,
}

impl Cluster {
    pub(super) fn new(nodes: Vec<ProcessHandle>, gateways: Vec<ProcessHandle>) -> Self {
        Self {
            nodes,
            gateways,
            http: Client::new(),
        }
    }

    /// Checks all processes, so that the printed commands work immediately. The error is that of
    /// the first process that is not ready.
    pub(super) fn check(&self) -> Result<(), String> {
        for process in self.nodes.iter().chain(&self.gateways) {
            process.check()?;
        }
        Ok(())
    }

    /// Number of nodes whose process runs.
    pub(super) fn nodes_running(&self) -> usize {
        self.nodes
            .iter()
            .filter(|node| node.status().is_running())
            .count()
    }

    /// Whether enough nodes run to elect a leader.
    pub(super) fn has_majority(&self) -> bool {
        self.nodes_running() * 2 > self.nodes.len()
    }

    pub(super) async fn get(&self, path: &str) -> Answer {
        self.request(Method::GET, path, HeaderMap::new(), &Value::Null)
            .await
    }

    /// Sends a request that may be repeated, to one process after another until one answers.
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: &Value,
    ) -> Answer {
        let processes = Failover::new(self.ready_first());
        let attempt = |process| {
            self.ask(process, method.clone(), path, headers.clone(), body)
                .map(until_success)
        };
        let (answer, mut errors) = processes
            .try_each(0, |_, process, _| attempt(process))
            .await;
        if let Some(answer) = answer {
            return answer;
        }

        let why = errors.pop().map_or_else(
            || String::from("no process of the cluster runs"),
            |error| error.to_string(),
        );
        let body = json!({ "error": { "code": "unavailable", "message": why } });
        Answer {
            status: StatusCode::SERVICE_UNAVAILABLE,
            body,
        }
    }

    /// Asks the running nodes for the leader.
    pub(super) async fn leader(&self) -> Option<Leader> {
        let running = self.nodes.iter().filter(|node| node.status().is_running());
        let ask = |node| {
            self.ask(
                node,
                Method::GET,
                "/v1/cluster",
                HeaderMap::new(),
                &Value::Null,
            )
        };
        let mut answers: FuturesUnordered<_> = running.map(ask).collect();

        // A leader answers at once, while a follower first asks its leader.
        while let Some(answer) = answers.next().await {
            let Ok(Answer { body, .. }) = answer else {
                continue;
            };
            if body["node"].is_u64() && body["node"] == body["leader"] {
                return Some(Leader {
                    id: body["node"].to_string(),
                    term: body["term"].as_u64()?,
                });
            }
        }
        None
    }

    /// Running processes, the ready ones first. Among the others gateways come first, because a
    /// node that has started without a majority has no view of the connections.
    fn ready_first(&self) -> Vec<&ProcessHandle> {
        let ready = self
            .nodes
            .iter()
            .chain(&self.gateways)
            .filter(|process| process.status().is_ready());
        let others = self.gateways.iter().chain(&self.nodes).filter(|process| {
            let status = process.status();
            status.is_running() && !status.is_ready()
        });
        ready.chain(others).collect()
    }

    async fn ask(
        &self,
        process: &ProcessHandle,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: &Value,
    ) -> Result<Answer, ClientError> {
        let url = format!("http://{}{path}", process.addresses.api);
        let body = if body.is_null() {
            Bytes::new()
        } else {
            Bytes::from(body.to_string())
        };

        let answer = self
            .http
            .request(method, &url, headers, body, ANSWER_TIMEOUT)
            .await?;
        Ok(Answer {
            status: answer.status,
            body: serde_json::from_slice(&answer.body).unwrap_or_default(),
        })
    }
}

impl Answer {
    /// Body of a success, or the message of an error.
    pub(super) fn success(self) -> Result<Value, ApiRefusal> {
        if self.status.is_success() {
            return Ok(self.body);
        }

        let message = self.body["error"]["message"]
            .as_str()
            .map_or_else(|| self.status.to_string(), str::to_owned);
        Err(ApiRefusal { message })
    }
}
