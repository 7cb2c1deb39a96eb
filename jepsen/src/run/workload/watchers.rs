//! Watchers of the changes. They choose a process, read fast or slowly, and resume elsewhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::{ResponseStream, StatusCode};
use tokio::time::Instant;

use crate::check::feed::{ALL, Position, mark, place};
use crate::history::{Client, Outcome};
use crate::run::client::pause;
use crate::run::context::Context;

/// Maximum wait for the head of an answer.
const HEAD_WITHIN: Duration = Duration::from_secs(2);

/// Time limit of a stream beyond its planned end.
const MARGIN: Duration = Duration::from_secs(10);

/// Recorded reason when a watcher leaves as planned.
const LONG_ENOUGH: &str = "read for long enough";

/// Distance of a random start from the newest revision.
const AROUND: std::ops::RangeInclusive<i64> = -100..=100;

/// Changes that a watcher requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchScope {
    /// All changes since the first one. The checkers compare other watches with these.
    All,
    /// Random filters and starts.
    Anything,
}

/// Newest revision that any watcher has seen.
pub(super) type NewestRevision = Arc<AtomicU64>;

/// Client that watches changes.
pub(super) struct Watcher {
    context: Context,
    name: String,
    taste: WatchScope,
    newest: NewestRevision,
    client: Client,
    rng: Rng,
    /// Position after which the next watch starts.
    at: Position,
}

/// Request of one watch, and the manner of reading it.
struct WatchRequest {
    api: String,
    from: Option<Position>,
    filter: Value,
    events: bool,
    until: Instant,
    /// Delay after each line of a slow reader. It is 50 times longer once, after 20 lines.
    slow: Option<Duration>,
}

impl Watcher {
    /// Creates a watcher that starts before the first change.
    pub(super) fn new(
        context: &Context,
        name: &str,
        taste: WatchScope,
        newest: &NewestRevision,
    ) -> Self {
        let seed = name.bytes().fold(context.seed, |seed, byte| {
            seed.wrapping_mul(31).wrapping_add(byte.into())
        });
        Self {
            context: context.clone(),
            name: name.to_owned(),
            taste,
            newest: Arc::clone(newest),
            client: context.recorder.client(),
            rng: Rng::with_seed(seed),
            at: (context.past.map_or(0, |past| past.revision), ALL),
        }
    }

    /// Watches until clients must stop.
    pub(super) async fn watch(mut self) {
        while !*self.context.stop.borrow() {
            let plan = self.plan();
            if !self.stream(plan).await {
                pause(
                    Duration::from_millis(self.rng.u64(20..150)),
                    &self.context.stop,
                )
                .await;
            }
        }
    }

    /// Reads all changes that a process retains, up to and including `revision`.
    pub(super) async fn catch_up(mut self, api: &str, revision: u64, within: Duration) {
        let until = Instant::now() + within;
        while self.at < (revision, ALL) && Instant::now() < until {
            let end = until.min(Instant::now() + Duration::from_secs(6));
            let (api, from) = (api.to_owned(), Some(self.at));
            let plan = WatchRequest {
                api,
                from,
                filter: json!({}),
                events: false,
                until: end,
                slow: None,
            };
            if !self.stream(plan).await {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }

    fn plan(&mut self) -> WatchRequest {
        let rng = &mut self.rng;
        let apis = self.context.addresses.apis();
        let api = apis[rng.usize(..apis.len())].clone();
        let until = Instant::now() + Duration::from_millis(rng.u64(800..8_000));
        let events = rng.bool();
        if self.taste == WatchScope::All {
            return WatchRequest {
                api,
                from: Some(self.at),
                filter: json!({}),
                events,
                until,
                slow: None,
            };
        }
        let from = match rng.u8(..10) {
            0 => None,
            1..=3 => {
                let revision = self
                    .newest
                    .load(Ordering::Relaxed)
                    .saturating_add_signed(rng.i64(AROUND));
                Some((revision, if rng.bool() { ALL } else { rng.u32(..4) }))
            }
            _ => Some(self.at),
        };
        let filter = match rng.u8(..10) {
            0 => json!({ "types": ["connection.opened", "connection.closed"] }),
            1 => json!({ "types": ["user.online", "user.offline", "gateway.down"] }),
            2 => json!({ "prefix": "user-1" }),
            3 => json!({ "user": format!("user-{}", rng.u8(..30)) }),
            _ => json!({}),
        };
        let slow = (rng.u8(..6) == 0).then(|| Duration::from_millis(rng.u64(2..40)));
        WatchRequest {
            api,
            from,
            filter,
            events,
            until,
            slow,
        }
    }

    /// Reads one stream, and returns whether the process opened it.
    async fn stream(&mut self, plan: WatchRequest) -> bool {
        let mut asked = plan.filter.clone();
        asked["api"] = json!(plan.api);
        asked["from"] = plan.from.map_or(Value::Null, |from| json!(mark(from)));
        asked["form"] = json!(if plan.events { "events" } else { "lines" });
        let within = plan.until.duration_since(Instant::now()) + MARGIN;
        let (context, newest) = (self.context.clone(), Arc::clone(&self.newest));
        let watching = watching(&context, &plan, &newest);
        let outcome = self
            .client
            .perform(("watch", &self.name), asked, within, watching)
            .await;
        let Outcome::Ok(result) = outcome else {
            return false;
        };
        if let Some(oldest) = result["compacted"]["oldest_revision"].as_u64() {
            // Another process may retain more changes. A watcher that always asked for the same
            // position could be refused forever.
            let turned_away = self.taste == WatchScope::Anything || self.rng.u8(..8) == 0;
            let is_old = plan.from.is_some_and(|from| from.0 <= oldest);
            if turned_away && is_old {
                self.at = (oldest, ALL);
            }
            return false;
        }
        let last = result["lines"]
            .as_array()
            .and_then(|lines| lines.iter().filter_map(place).max());
        // Changes that the filter omitted up to this position are not requested again.
        self.at = last.or(plan.from).unwrap_or(self.at);
        true
    }
}

async fn watching(context: &Context, plan: &WatchRequest, newest: &NewestRevision) -> Outcome {
    let url = url(plan);
    let form = if plan.events {
        "text/event-stream"
    } else {
        "application/x-ndjson"
    };
    let last = plan.from.filter(|_| plan.events).map(mark);
    let mut headers = vec![("accept", form)];
    headers.extend(last.as_deref().map(|last| ("last-event-id", last)));
    let stream = match context
        .http
        .stream(&url, &headers, HEAD_WITHIN, MARGIN * 2)
        .await
    {
        Ok(stream) => stream,
        Err(error) => return Outcome::Fail(error.to_string()),
    };
    if stream.status == StatusCode::OK {
        return read(context, stream, plan, newest).await;
    }
    match stream.rest().await {
        Ok(body) => refusal(&serde_json::from_slice(&body).unwrap_or_default()),
        Err(error) => Outcome::Fail(error.to_string()),
    }
}

/// Outcome of a watch that a process refused.
fn refusal(body: &Value) -> Outcome {
    match body["error"]["code"].as_str() {
        Some("compacted") => Outcome::Ok(json!({ "compacted": body })),
        _ => Outcome::Fail(body.to_string()),
    }
}

/// URL of a watch. Server-sent events carry their position in a header instead, like a browser that
/// reconnects.
fn url(plan: &WatchRequest) -> String {
    let mut query = Vec::new();
    if let Some(from) = plan.from.filter(|_| !plan.events) {
        query.push(format!("from_revision={}", mark(from)));
    }
    for name in ["user", "prefix"] {
        query.extend(
            plan.filter[name]
                .as_str()
                .map(|value| format!("{name}={value}")),
        );
    }
    if let Some(types) = plan.filter["types"].as_array() {
        let types: Vec<&str> = types.iter().filter_map(Value::as_str).collect();
        query.push(format!("types={}", types.join(",")));
    }
    format!("{}/v1/watch?{}", plan.api, query.join("&"))
}

/// Reads lines until the planned end, an error, the end of the stream, or the stop of the clients.
async fn read(
    context: &Context,
    mut stream: ResponseStream,
    plan: &WatchRequest,
    newest: &NewestRevision,
) -> Outcome {
    let mut lines = WatchLines::default();
    let mut stop = context.stop.clone();
    let stopping = *stop.borrow();
    let ended = loop {
        let line = tokio::select! {
            line = tokio::time::timeout_at(plan.until, stream.line()) => line,
            _ = stop.wait_for(|stop| *stop), if !stopping => break "told to stop".to_owned(),
        };
        match line {
            Ok(Ok(Some(line))) => lines.take(&line),
            Ok(Ok(None)) => break "the other side ended it".to_owned(),
            Ok(Err(error)) => break error.to_string(),
            Err(_) => break LONG_ENOUGH.to_owned(),
        }
        // Server-sent events report errors in the stream, which then continues elsewhere.
        if let Some(error) = &lines.error {
            if lines.whole.is_empty() {
                return refusal(error);
            }
            break format!("an error: {error}");
        }
        // A slow reader always finds a line, so the timeout above never ends its watch.
        if Instant::now() >= plan.until {
            break LONG_ENOUGH.to_owned();
        }
        if let Some((revision, _)) = lines.whole.last().and_then(place) {
            newest.fetch_max(revision, Ordering::Relaxed);
        }
        if let Some(slow) = plan.slow {
            let stall = if lines.whole.len() == 20 {
                slow * 50
            } else {
                slow
            };
            tokio::time::sleep(stall).await;
        }
    };
    Outcome::Ok(json!({ "lines": lines.whole, "ended": ended }))
}

/// Parser for both formats of a watch.
#[derive(Debug, Default)]
struct WatchLines {
    whole: Vec<Value>,
    /// Fields of an unfinished server-sent event.
    id: Option<String>,
    data: Option<String>,
    is_error: bool,
    /// Body of an error event.
    error: Option<Value>,
    /// Last line, if it is no JSON. The end of the stream may have cut it.
    torn: Option<String>,
}

impl WatchLines {
    fn take(&mut self, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        if let Some(id) = text.strip_prefix("id: ") {
            self.id = Some(id.to_owned());
        } else if let Some(data) = text.strip_prefix("data: ") {
            self.data = Some(data.to_owned());
        } else if text.is_empty() {
            // The end of an event, or a heartbeat.
            let (id, data) = (self.id.take(), self.data.take());
            match (data, std::mem::take(&mut self.is_error)) {
                (Some(data), true) => self.error = serde_json::from_str(&data).ok(),
                (Some(data), false) => self.add(&data, id),
                (None, _) => {}
            }
        } else if text == "event: error" {
            self.is_error = true;
        } else if !text.starts_with(':') && !text.starts_with("retry: ") {
            self.add(&text, None);
        }
    }

    fn add(&mut self, text: &str, id: Option<String>) {
        if let Some(torn) = self.torn.take() {
            self.whole.push(json!({ "not_json": torn }));
        }
        match serde_json::from_str::<Value>(text) {
            Ok(mut line) if line.is_object() => {
                if let Some(id) = id {
                    line["id"] = json!(id);
                }
                self.whole.push(line);
            }
            _ => self.torn = Some(text.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_give_the_same_lines_and_a_torn_one_is_none() {
        let mut events = WatchLines::default();
        for line in [
            "retry: 2000",
            "",
            ":",
            "",
            "id: 7.0",
            "data: {\"revision\":7,\"n\":0}",
            "",
            "id: 7.1",
            "data: {\"revision\":7",
        ] {
            events.take(line.as_bytes());
        }
        assert_eq!(
            events.whole,
            [json!({ "revision": 7, "n": 0, "id": "7.0" })]
        );
        let mut refused = WatchLines::default();
        for line in ["event: error", "data: {\"error\":{}}", ""] {
            refused.take(line.as_bytes());
        }
        assert_eq!(
            (refused.whole.len(), refused.error),
            (0, Some(json!({ "error": {} })))
        );
        let mut lines = WatchLines::default();
        for line in ["{\"revision\":7,\"n\":0}", "", "{\"revision\":7,\"n\":"] {
            lines.take(line.as_bytes());
        }
        assert_eq!(lines.whole, [json!({ "revision": 7, "n": 0 })]);
        lines.take(b"{}");
        assert_eq!(
            lines.whole[1]["not_json"], "{\"revision\":7,\"n\":",
            "more came after it, so it was not the end"
        );
    }
}
