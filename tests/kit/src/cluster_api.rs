//! Requests of an operator to a cluster: readiness, the leader, and changes of the membership.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::http::{Answer, Client, Method, RequestError};

/// Delay between two requests for a change.
const PAUSE: Duration = Duration::from_millis(100);

/// HTTP APIs of some processes of a cluster.
#[derive(Debug)]
pub struct ClusterApi<'a> {
    /// Client that trusts the listeners.
    pub http: &'a Client,
    /// Key, in a cluster that requires one.
    pub key: Option<&'a str>,
    /// Base URLs, in the order in which they are asked.
    pub urls: Vec<String>,
    /// Maximum wait for one answer.
    pub answer_within: Duration,
}

/// Change of the group of directory nodes. Repeating it is safe.
#[derive(Debug, Clone, Copy)]
pub enum GroupChange<'a> {
    /// Adds a node, or changes its role.
    Add {
        /// Id of the node.
        id: u64,
        /// Its address for peers.
        peer: &'a str,
        /// `voter` or `learner`.
        role: &'a str,
    },
    /// Removes the node with this id.
    Remove(u64),
    /// Makes the node with this id the leader.
    TransferLeader(u64),
}

impl ClusterApi<'_> {
    /// Waits until all processes are ready.
    ///
    /// # Errors
    /// When a process is not ready in time, with its last answer.
    pub async fn wait_ready(&self, within: Duration) -> Result<(), String> {
        let give_up = Instant::now() + within;
        for url in &self.urls {
            let left = give_up.saturating_duration_since(Instant::now());
            self.http.wait_ready(url, left).await?;
        }
        Ok(())
    }

    /// Answer of the process at `url` to `GET /v1/cluster`; null if there is none.
    pub async fn status(&self, url: &str) -> Value {
        let answer = self.send(Method::GET, url, "/v1/cluster", None).await;
        answer.map_or(Value::Null, |answer| answer.body)
    }

    /// Id of the leader of the latest term in which a process knows one. That node may be dead.
    pub async fn latest_leader(&self) -> Option<u64> {
        let mut latest = None;
        for url in &self.urls {
            let status = self.status(url).await;
            latest = latest.max(status["term"].as_u64().zip(status["leader"].as_u64()));
        }
        latest.map(|(_, leader)| leader)
    }

    /// Id of the leader, if all processes name the same one.
    pub async fn agreed_leader(&self) -> Option<u64> {
        let mut leaders = Vec::new();
        for url in &self.urls {
            leaders.push(self.status(url).await["leader"].as_u64()?);
        }
        leaders.dedup();
        (leaders.len() == 1).then(|| leaders[0])
    }

    /// Requests a change from one process after the other until it is done.
    ///
    /// # Errors
    /// When an error is not temporary, or the change is not done in time.
    pub async fn change(&self, change: GroupChange<'_>, within: Duration) -> Result<(), String> {
        let give_up = Instant::now() + within;
        for url in self.urls.iter().cycle() {
            let last = match self.request_change(url, change).await {
                Ok(answer) if answer.status == 200 => return Ok(()),
                Ok(answer) if answer.status == 202 || is_temporary(&answer.body["error"]) => {
                    answer.body.to_string()
                }
                Ok(Answer { status, body, .. }) => {
                    return Err(format!("{change:?}: {url}: {status} {body}"));
                }
                Err(error) => error.to_string(),
            };

            if Instant::now() > give_up {
                return Err(format!("{change:?}: not done in time; {url}: {last}"));
            }
            sleep(PAUSE).await;
        }
        Err(format!("{change:?}: nobody could be asked"))
    }

    async fn request_change(
        &self,
        url: &str,
        change: GroupChange<'_>,
    ) -> Result<Answer, RequestError> {
        match change {
            GroupChange::Add { id, peer, role } => {
                let body = json!({ "id": id, "peer": peer, "role": role });
                self.send(Method::POST, url, "/v1/cluster/members", Some(&body))
                    .await
            }
            GroupChange::Remove(id) => {
                let path = format!("/v1/cluster/members/{id}");
                self.send(Method::DELETE, url, &path, None).await
            }
            GroupChange::TransferLeader(to) => {
                let body = json!({ "to": to });
                self.send(
                    Method::POST,
                    url,
                    "/v1/cluster/transfer-leader",
                    Some(&body),
                )
                .await
            }
        }
    }

    async fn send(
        &self,
        method: Method,
        url: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Answer, RequestError> {
        let bearer = self.key.map(|key| format!("Bearer {key}"));
        let header = bearer.as_deref().map(|bearer| ("authorization", bearer));
        let url = format!("{url}{path}");
        self.http
            .json(method, &url, header.as_slice(), body, self.answer_within)
            .await
    }
}

fn is_temporary(error: &Value) -> bool {
    error["temporary"] == true || error["code"] == "unavailable"
}
