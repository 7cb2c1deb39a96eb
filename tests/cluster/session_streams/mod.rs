//! Session streams: the protocol with a process of the test's own, and the four libraries.

mod attachments;
mod closed_streams;
mod deliver_url;
mod deliveries;
mod ends;
mod libraries;
mod listing;
mod new_cluster;
mod order;
pub mod process;
mod processes;
mod refusals;
mod rooms;
mod shared_frames;
mod topics;
mod verbs;
mod without_session;

use serde_json::Value;
use tokio::task::JoinSet;

use crate::harness::{Answer, Cluster, in_time};

/// Time for a push or call that no test waits out.
const LONG_MS: u64 = 60_000;

/// Request of a service that is on its way.
struct OpenRequest(JoinSet<Answer>);

impl OpenRequest {
    async fn response(mut self) -> Answer {
        in_time("a response", self.0.join_next())
            .await
            .unwrap()
            .unwrap()
    }

    /// Body of a response with the status 200.
    async fn body(self) -> Value {
        let response = self.response().await;
        assert_eq!(response.status, 200, "{}", response.body);
        response.body
    }
}

impl Cluster {
    /// Starts a request: a POST with a body, otherwise a GET.
    fn begin(&self, api: &str, path: &str, body: Value) -> OpenRequest {
        let (http, api, path, mut task) = (
            self.http.clone(),
            api.to_owned(),
            path.to_owned(),
            JoinSet::new(),
        );
        task.spawn(async move {
            if body.is_null() {
                http.get(&api, &path).await
            } else {
                http.post(&api, &path, body).await
            }
        });
        OpenRequest(task)
    }
}
