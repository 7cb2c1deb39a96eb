//! Stored messages in the simulation (I14): services store numbers, and read their whole stream.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::time::{sleep, timeout};

use super::book::Trace;
use super::course::SimulationRun;
use crate::sockets::exchange;

const INVARIANT: &str = "stored messages are kept (I14)";

const SERVICES: usize = 2;

/// Maximum time of one request.
const PATIENCE: Duration = Duration::from_secs(4);

/// Messages of one stream. One page has them all.
const MESSAGES_MAX: u64 = 1000;

/// Only sender and reader of a topic.
struct Service {
    topic: String,
    apis: Vec<String>,
    book: Trace,
    rng: Rng,
    /// Position before the first message.
    start: Option<String>,
    /// Numbers and positions in the latest read.
    seen: Vec<(u64, String)>,
    acknowledged: Vec<(u64, String)>,
    refused: BTreeSet<u64>,
}

/// Starts the services. They go on to the end of the run.
pub(super) fn start(run: &mut SimulationRun) {
    for nth in 0..SERVICES {
        let service = Service {
            topic: format!("kept-{nth}"),
            apis: run.cluster.api_addresses(),
            book: run.book.clone(),
            rng: run.cluster.rng.fork(),
            start: None,
            seen: Vec::new(),
            acknowledged: Vec::new(),
            refused: BTreeSet::new(),
        };
        run.clients
            .begin(|runtime| drop(runtime.spawn(service.run())));
    }
}

impl Service {
    async fn run(mut self) {
        let rule = json!({ "topics": ["kept-*"], "count": MESSAGES_MAX }).to_string();
        while self.start.is_none() {
            self.ask("PUT", "/v1/message-rules/kept", &rule).await;
            let path = format!("/v1/topics/{}/messages?last=0", self.topic);
            self.start = self.ask("GET", &path, "").await["position"]
                .as_str()
                .map(str::to_owned);
        }

        for number in 0..MESSAGES_MAX {
            self.store(number).await;
            if self.rng.u8(..3) == 0 {
                self.read().await;
            }
        }
    }

    /// Asks any process after a pause. Without an answer, the result is null.
    async fn ask(&mut self, method: &str, path: &str, body: &str) -> Value {
        sleep(Duration::from_millis(self.rng.u64(1..400))).await;
        let api = &self.apis[self.rng.usize(..self.apis.len())];
        let asking = async { exchange(net::connect(api).await.ok()?, method, path, body).await };
        timeout(PATIENCE, asking)
            .await
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    async fn store(&mut self, number: u64) {
        let path = format!("/v1/topics/{}/push", self.topic);
        let answer = self
            .ask("POST", &path, &json!({ "data": number }).to_string())
            .await;
        self.book
            .note(format!("{path} answers {number} with {answer}"));

        if let Some(position) = answer["position"].as_str() {
            self.book.count("stored messages");
            self.acknowledged.push((number, position.to_owned()));
        } else if answer["error"]["applied"] == "no" {
            self.refused.insert(number);
        }
    }

    async fn read(&mut self) {
        let since = self.start.as_deref().unwrap_or_default();
        let path = format!(
            "/v1/topics/{}/messages?since={since}&limit={MESSAGES_MAX}",
            self.topic
        );
        let page = self.ask("GET", &path, "").await;
        let Some(messages) = page["messages"].as_array() else {
            return;
        };

        let entry = |message: &Value| {
            let position = message["position"].as_str().unwrap_or_default();
            (
                message["data"].as_u64().unwrap_or(u64::MAX),
                position.to_owned(),
            )
        };
        let found: Vec<_> = messages.iter().map(entry).collect();
        if let Some(anomaly) = self.anomaly(&found, page["recovered"] == true) {
            self.book
                .violate(INVARIANT, format!("{} has {anomaly}: {page}", self.topic));
        }
        self.book.count("reads of stored messages");
        self.seen = found;
    }

    fn anomaly(&self, found: &[(u64, String)], is_recovered: bool) -> Option<&'static str> {
        let numbers: BTreeSet<u64> = found.iter().map(|(number, _)| *number).collect();
        [
            (!is_recovered, "a gap"),
            (!found.starts_with(&self.seen), "changed its past"),
            (
                self.acknowledged.iter().any(|entry| !found.contains(entry)),
                "lost an acknowledged message",
            ),
            (numbers.len() < found.len(), "a message twice"),
            (!numbers.is_disjoint(&self.refused), "a refused message"),
        ]
        .into_iter()
        .find_map(|(is_so, anomaly)| is_so.then_some(anomaly))
    }
}
