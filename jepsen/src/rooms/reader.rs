//! Back end that sets rules, lists members and watches them, each time at any process.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::{sleep, timeout};

use super::{POLL_EVERY, RULES_AFTER, Venue};
use crate::check::feed::{ALL, Position, mark, place};
use crate::check::rooms::{ALL_ROOMS, LINE, LIST, List, TYPES, WatchLine};
use crate::history::{Client, Outcome};
use crate::sockets::exchange;

const READ_WITHIN: Duration = Duration::from_secs(1);

/// The answer to a new rule waits up to 3 s for the gateways.
const RULE_WITHIN: Duration = Duration::from_secs(5);

/// Service with one request at a time.
pub(super) struct Reader<'a> {
    venue: &'a Venue,
    client: Client,
    rng: Rng,
}

impl<'a> Reader<'a> {
    pub(super) fn new(venue: &'a Venue, rng: Rng) -> Self {
        Self {
            venue,
            client: venue.recorder.client(),
            rng,
        }
    }

    /// Repeats the rule of a room until a process confirms it.
    pub(super) async fn put_rule(mut self, room: &str, grace_ms: u32) {
        let path = format!("/v1/member-rules/{}", room.replace(':', "-"));
        let rule = json!({ "topics": [room], "grace_ms": grace_ms });
        let body = rule.to_string();

        loop {
            sleep(RULES_AFTER).await;
            let putting = send(self.any_api(), "PUT", &path, &body);
            let outcome = self
                .client
                .perform(("rule", room), rule.clone(), RULE_WITHIN, putting)
                .await;
            if matches!(outcome, Outcome::Ok(_)) {
                return;
            }
        }
    }

    pub(super) async fn keep_listing(mut self, room: &str) {
        loop {
            sleep(Duration::from_millis(self.rng.u64(20..800))).await;
            self.list(room).await;
        }
    }

    /// Members of a room, which fit on one page.
    pub(super) async fn list(&mut self, room: &str) -> Option<List> {
        let path = format!("/v1/topics/{room}/users");
        let body = self.read((LIST, room), &path).await?;
        Some(serde_json::from_value(body).expect("a list has its documented fields"))
    }

    /// Whether a linearizable read shows this connection.
    pub(super) async fn finds(&mut self, user: &str, connection: &Value) -> bool {
        let path = format!("/v1/users/{user}");
        let body = self.read(("look", user), &path).await.unwrap_or_default();
        body["connections"]
            .as_array()
            .is_some_and(|all| all.iter().any(|found| found["id"] == *connection))
    }

    async fn read(&mut self, operation: (&str, &str), path: &str) -> Option<Value> {
        let api = self.any_api();
        let reading = send(api, "GET", path, "");
        let outcome = self
            .client
            .perform(operation, json!({ "api": api }), READ_WITHIN, reading)
            .await;
        match outcome {
            Outcome::Ok(body) => Some(body),
            Outcome::Fail(_) | Outcome::Info(_) => None,
        }
    }

    /// Watches the topics of `filter` forever. It starts at a list of `room`, and again after
    /// `compacted`.
    pub(super) async fn follow(mut self, room: &str, filter: &str) {
        loop {
            sleep(POLL_EVERY).await;
            let Some(list) = self.list(room).await else {
                continue;
            };

            let mut position = (list.revision, ALL);
            loop {
                let time = Duration::from_millis(self.rng.u64(1_000..5_000));
                let ended = timeout(time, self.watch(filter, &mut position)).await;
                if ended.is_ok_and(|code| code.as_deref() == Some("compacted")) {
                    break;
                }
                sleep(Duration::from_millis(self.rng.u64(20..200))).await;
            }
        }
    }

    /// Records the lines of one watch, and advances `position`. Returns the code of a refusal.
    async fn watch(&mut self, filter: &str, position: &mut Position) -> Option<String> {
        // The body of an answer to HTTP/1.0 has no chunks.
        let request = format!(
            "GET /v1/watch?types={}&topic={filter}&from_revision={} HTTP/1.0\r\n\
             host: switchboard\r\naccept: application/x-ndjson\r\n\r\n",
            TYPES.join(","),
            mark(*position)
        );
        let mut stream = net::connect(self.any_api()).await.ok()?;
        stream.write_all(request.as_bytes()).await.ok()?;

        let mut lines = BufReader::new(stream).lines();
        loop {
            let text = lines.next_line().await.ok()??;
            let line: Value = serde_json::from_str(&text).unwrap_or_default();
            if let Some(code) = line["error"]["code"].as_str() {
                self.client.observe("refusal", filter, line.clone());
                return Some(code.to_owned());
            }
            // Headers, heartbeats and a torn last line have no position.
            let Some(reached) = place(&line) else {
                continue;
            };

            let after = *position;
            let line = WatchLine { after, line };
            self.client.observe(LINE, filter, json!(line));
            *position = after.max(reached);
            if filter == ALL_ROOMS {
                self.venue.watched.fetch_max(reached.0, Ordering::Relaxed);
            }
        }
    }

    fn any_api(&mut self) -> &'a str {
        let apis = &self.venue.targets.apis;
        &apis[self.rng.usize(..apis.len())]
    }
}

async fn send(api: &str, method: &str, path: &str, body: &str) -> Outcome {
    let stream = match net::connect(api).await {
        Ok(stream) => stream,
        Err(error) => return Outcome::Fail(error.to_string()),
    };

    match exchange(stream, method, path, body).await {
        Some(answer) if answer["error"].is_null() => Outcome::Ok(answer),
        Some(answer) => Outcome::Info(answer.to_string()),
        None => Outcome::Info(String::from("the connection broke")),
    }
}
