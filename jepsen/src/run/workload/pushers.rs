//! Services that push through any process to users, to connections and in batches, one request
//! after the other.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;

use crate::history::{Client, Outcome};
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// Timeout for the acknowledgement of a push, in ms.
const TIMEOUT_MS: u64 = 1_000;

/// Maximum wait for one answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// Number of remembered connections. Some are closed already.
const RECENT_MAX: usize = 20;

/// Recent connections of all users.
#[derive(Debug, Clone, Default)]
pub(super) struct RecentConnections(Arc<Mutex<VecDeque<String>>>);

impl RecentConnections {
    /// Adds a connection, and removes the oldest one beyond [`RECENT_MAX`].
    pub(super) fn add(&self, connection: &str) {
        let mut recent = self.0.lock().expect("nobody panics while holding it");
        recent.push_back(connection.to_owned());
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        }
    }

    fn any(&self, rng: &mut Rng) -> Option<String> {
        let recent = self.0.lock().expect("nobody panics while holding it");
        (!recent.is_empty()).then(|| recent[rng.usize(..recent.len())].clone())
    }
}

/// Service that pushes.
pub(super) struct Pusher {
    context: Context,
    caller: u64,
    users: Vec<String>,
    every: Duration,
    recent: RecentConnections,
    service: Service,
    client: Client,
    rng: Rng,
    /// Number of pushes so far.
    made: u64,
}

impl Pusher {
    /// Creates the service with the number `caller`.
    pub(super) fn new(
        context: &Context,
        caller: u64,
        users: Vec<String>,
        every: Duration,
        recent: &RecentConnections,
    ) -> Self {
        Self {
            context: context.clone(),
            caller,
            users,
            every,
            recent: recent.clone(),
            service: Service::new(context),
            client: context.recorder.client(),
            rng: Rng::with_seed(context.seed ^ (caller << 32)),
            made: 0,
        }
    }

    /// Pushes until clients must stop.
    pub(super) async fn push(mut self) {
        loop {
            let every = self.every.mul_f64(self.rng.f64() * 2.0);
            if !pause(every, &self.context.stop).await {
                return;
            }
            self.once().await;
        }
    }

    /// Creates a push with a random target and a unique id.
    fn item(&mut self, ack: &str) -> Value {
        self.made += 1;
        let id = format!("p-{}-{}", self.caller, self.made);
        let connection = self
            .recent
            .any(&mut self.rng)
            .filter(|_| self.rng.u8(..4) == 0);
        let mut item = json!({ "data": { "id": id }, "ack": ack, "timeout_ms": TIMEOUT_MS });
        match connection {
            Some(connection) => item["connection"] = json!(connection),
            None => item["user"] = json!(self.users[self.rng.usize(..self.users.len())]),
        }
        item
    }

    async fn once(&mut self) {
        let ack = ["written", "written", "client", "none"][self.rng.usize(..4)];
        let is_batch = self.rng.u8(..6) == 0;
        let mut items = vec![self.item(ack)];
        if is_batch {
            for _ in 0..self.rng.u8(1..6) {
                let mut item = self.item(ack);
                // Several pushes to one target show their order.
                if self.rng.bool() {
                    item["connection"] = items[0]["connection"].clone();
                    item["user"] = items[0]["user"].clone();
                }
                items.push(item);
            }
        }
        let told: Vec<Value> = items
            .iter()
            .map(|item| json!({ "id": item["data"]["id"], "user": item["user"], "connection": item["connection"] }))
            .collect();
        let key = format!("key-{}-{}", self.caller, self.made);
        let asked = json!({ "caller": self.caller, "ack": ack, "items": told });
        let (path, body) = request(items, is_batch);
        let (first, second) = (
            self.service.any(&mut self.rng),
            self.service.any(&mut self.rng),
        );
        let again = self.rng.bool();
        let context = &self.context;
        let pushing = async {
            let once = send(context, &format!("{first}{path}"), &body, &key).await;
            match once {
                // The same key identifies the same push, which is delivered only once.
                Outcome::Info(_) if again => {
                    match send(context, &format!("{second}{path}"), &body, &key).await {
                        // A refused repetition says nothing about the first request.
                        Outcome::Fail(why) => Outcome::Info(why),
                        other => other,
                    }
                }
                once => once,
            }
        };
        self.client
            .perform(("push", &path), asked, ANSWER_WITHIN * 3, pushing)
            .await;
    }
}

/// Path and body of the request for these items.
fn request(mut items: Vec<Value>, is_batch: bool) -> (String, Value) {
    if is_batch {
        for item in items.iter_mut().filter_map(Value::as_object_mut) {
            item.retain(|_, value| !value.is_null());
        }
        return ("/v1/push:batch".to_owned(), json!({ "items": items }));
    }
    let mut item = items.remove(0);
    let body = item.as_object_mut().expect("an item is an object");
    let path = match (body.remove("user"), body.remove("connection")) {
        (Some(Value::String(user)), _) => format!("/v1/users/{user}/push"),
        (_, connection) => {
            format!(
                "/v1/connections/{}/push",
                connection
                    .as_ref()
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            )
        }
    };
    (path, item)
}

async fn send(context: &Context, url: &str, body: &Value, key: &str) -> Outcome {
    let headers = [("idempotency-key", key)];
    match context
        .http
        .json(Method::POST, url, &headers, Some(body), ANSWER_WITHIN)
        .await
    {
        Ok(answer) => outcome(answer.status, &answer.body),
        Err(error) if error.not_sent() => Outcome::Fail(error.to_string()),
        Err(error) => Outcome::Info(error.to_string()),
    }
}

/// Reads the outcome from an answer. Only `offline` with status 404 means offline; all other errors
/// without certainty are unknown.
fn outcome(status: u16, body: &Value) -> Outcome {
    let one = |answer: &Value| {
        let code = answer["error"]["code"].as_str();
        match code {
            None => json!({ "results": answer["results"] }),
            Some("offline") => json!({ "offline": answer["as_of_revision"] }),
            Some(code) => json!({ "error": code }),
        }
    };
    match (status, body["error"]["code"].as_str()) {
        (200, _) if body["outcome"].is_null() => {
            let results: Vec<Value> = body["results"]
                .as_array()
                .into_iter()
                .flatten()
                .map(one)
                .collect();
            Outcome::Ok(json!({ "results": results }))
        }
        (200, _) | (404, Some("offline")) => Outcome::Ok(json!({ "results": [one(body)] })),
        (400..=499, Some(code)) => Outcome::Fail(format!("{status} {code}")),
        (_, code) => Outcome::Info(format!("{status} {}", code.unwrap_or_default())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_says_offline_is_offline() {
        let error = |code: &str| json!({ "error": { "code": code }, "as_of_revision": 7 });
        assert_eq!(
            outcome(404, &error("offline")),
            Outcome::Ok(json!({ "results": [{ "offline": 7 }] }))
        );
        assert!(matches!(outcome(404, &Value::Null), Outcome::Info(_)));
        assert!(matches!(
            outcome(503, &error("unavailable")),
            Outcome::Info(_)
        ));
        assert!(matches!(outcome(504, &error("timeout")), Outcome::Info(_)));
        assert!(matches!(
            outcome(429, &error("rate_limited")),
            Outcome::Fail(_)
        ));
        let batch = json!({ "results": [{ "outcome": "delivered", "results": [1] }, error("offline"), error("timeout")] });
        let results = json!([{ "results": [1] }, { "offline": 7 }, { "error": "timeout" }]);
        assert_eq!(
            outcome(200, &batch),
            Outcome::Ok(json!({ "results": results }))
        );
    }

    #[test]
    fn requests_name_their_target_where_it_belongs() {
        let item = json!({ "data": 1, "user": "a" });
        let (path, body) = request(vec![item.clone()], false);
        assert_eq!(
            (path.as_str(), body),
            ("/v1/users/a/push", json!({ "data": 1 }))
        );
        let (path, _) = request(
            vec![json!({ "data": 1, "user": null, "connection": "c-1-2" })],
            false,
        );
        assert_eq!(path, "/v1/connections/c-1-2/push");
        let (_, body) = request(
            vec![item, json!({ "user": null, "connection": "c-1-2" })],
            true,
        );
        assert_eq!(body["items"][1], json!({ "connection": "c-1-2" }));
    }
}
