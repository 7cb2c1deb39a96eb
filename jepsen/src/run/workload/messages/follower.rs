//! Client that follows streams, and returns to any gateway with its positions.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use tokio::sync::watch::Receiver;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::connection::Connection;
use crate::check::messages::{FOLLOW, Frame, Observation, last_acknowledged, offset_of};
use crate::history::Client;
use crate::run::client::pause;
use crate::run::context::Context;

/// Maximum time for a client to get the last messages, after all faults are healed.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

const WELCOME_WITHIN: Duration = Duration::from_secs(4);

/// Way in which a client comes and goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    /// Keeps its WebSocket as long as it works.
    Steady,
    /// Changes gateway and transport every second or so.
    Roaming,
    /// Stays away for up to 10 s, and so misses whole faults.
    Absent,
    /// Roams with one URL and `Last-Event-ID`, as a browser does.
    EventSource,
}

pub(super) struct Follower {
    context: Context,
    name: String,
    user: &'static str,
    device: &'static str,
    habit: Habit,
    streams: Vec<String>,
    /// Last position in each stream.
    positions: BTreeMap<String, String>,
    /// Resume token of the last welcome, and the last `seq` since.
    resume: Option<(String, u64)>,
    last_event_id: Option<String>,
    /// Index of the gateway for the next connection.
    gateway: usize,
    connection: Option<Connection>,
    client: Client,
    rng: Rng,
}

impl Follower {
    pub(super) fn new(
        context: &Context,
        nth: usize,
        (user, device, habit): (&'static str, &'static str, Habit),
        streams: Vec<String>,
    ) -> Self {
        Self {
            context: context.clone(),
            name: format!("{user}-{device}"),
            user,
            device,
            habit,
            streams,
            positions: BTreeMap::new(),
            resume: None,
            last_event_id: None,
            gateway: nth % context.addresses.gateways.len(),
            connection: None,
            client: context.recorder.client(),
            rng: Rng::with_seed(context.seed ^ (nth as u64 + 1) << 16),
        }
    }

    /// Follows by its habit until the senders have `finished`, and then until it has everything.
    pub(super) async fn follow(mut self, finished: Receiver<bool>) {
        while !*finished.borrow() {
            let until = Instant::now() + Duration::from_millis(self.rng.u64(0..1_500));
            while self.listen(until).await {}
            let away_ms = match self.habit {
                Habit::Steady => continue,
                // The client needs its first positions before it can miss anything.
                _ if self.positions.len() < self.streams.len() => continue,
                Habit::Absent => self.rng.u64(2_000..10_000),
                Habit::Roaming | Habit::EventSource if self.rng.bool() => self.rng.u64(0..1_500),
                Habit::Roaming | Habit::EventSource => {
                    // Half-open connection: the client returns before its gateway notices the loss.
                    let _former = self.connection.take();
                    self.connect().await;
                    continue;
                }
            };
            self.connection = None;
            pause(Duration::from_millis(away_ms), &finished).await;
        }
        self.catch_up().await;
    }

    /// Listens without leaving, so that the gateway has to find a last message that nobody routed.
    async fn catch_up(&mut self) {
        let (history, until) = (self.context.recorder.history(), Instant::now() + CATCH_UP_WITHIN);
        let ends: Vec<_> =
            self.streams.iter().map(|stream| (stream.clone(), last_acknowledged(&history, stream))).collect();
        let is_behind = |positions: &BTreeMap<String, String>| {
            ends.iter().any(|(stream, end)| positions.get(stream).and_then(|position| offset_of(position)) < Some(*end))
        };
        while is_behind(&self.positions) && self.listen(until).await {}
        self.observe(&Observation::End);
    }

    /// Takes one frame, or tries to connect. Returns whether there is time left.
    async fn listen(&mut self, until: Instant) -> bool {
        match &mut self.connection {
            None => self.connect().await,
            Some(connection) => match timeout_at(until, connection.next()).await {
                Ok(Some((frame, id))) => self.take(&frame, id).await,
                Ok(None) => self.connection = None,
                Err(_) => {}
            },
        }
        Instant::now() < until
    }

    async fn connect(&mut self) {
        let gateways = &self.context.addresses.gateways;
        let (gateway, began) = (gateways[self.gateway].clone(), self.client.now());
        self.gateway = self.rng.usize(..gateways.len());
        let Ok(Some((connection, way))) = timeout(WELCOME_WITHIN, self.open(&gateway.clients)).await else {
            return sleep(Duration::from_millis(self.rng.u64(20..300))).await;
        };
        self.connection = Some(connection);
        let (device, streams) = (self.device.to_owned(), self.streams.clone());
        self.observe(&Observation::Connect { device, streams, began, via: format!("{}, {way}", gateway.name) });
    }

    /// Connects in one of the ways that the protocol has, up to the welcome. Returns the way, too.
    async fn open(&mut self, address: &str) -> Option<(Connection, String)> {
        let (query, subscribe) = self.request();
        let is_stock = self.habit == Habit::EventSource;
        let is_sse = is_stock || (self.habit != Habit::Steady && subscribe.is_none() && self.rng.u8(..3) == 0);
        let mut connection = match is_sse {
            true => Connection::events(&self.context.http, address, &query, self.last_event_id.as_deref()).await?,
            false => Connection::web_socket(address, &query).await?,
        };
        let (welcome, id) = connection.next().await.filter(|(frame, _)| frame["type"] == "welcome")?;
        self.keep_id(id);
        let seq = self.resume.take().filter(|_| welcome["resumed"] == true).map_or(0, |(_, seq)| seq);
        self.resume = welcome["resume"].as_str().map(|token| (token.to_owned(), seq));
        if let Some(subscribe) = &subscribe {
            connection.send(subscribe).await;
        }
        let transport = if is_sse { "sse" } else { "ws" };
        Some((
            connection,
            format!("{transport}, resumed {}, subscribe frame {}", welcome["resumed"], subscribe.is_some()),
        ))
    }

    /// Query of the URL, and the `subscribe` frame if the topics are not in the URL.
    fn request(&mut self) -> (String, Option<Value>) {
        let mut query = format!("user={}&device={}&heartbeat_ms=1000&recover=true", self.user, self.device);
        let topics: Vec<&str> = self.streams.iter().filter_map(|stream| stream.strip_prefix("topics/")).collect();
        if self.habit == Habit::EventSource {
            return (format!("{query}&topics={}", topics.join(",")), None);
        }
        if let Some(position) = self.positions.get(&format!("users/{}", self.user)) {
            query += &format!("&inbox_since={position}");
        }
        let since =
            self.positions.iter().filter_map(|(stream, position)| Some((stream.strip_prefix("topics/")?, position)));
        let since: BTreeMap<_, _> = since.collect();
        match (self.rng.u8(..4), &self.resume) {
            (0, _) => return (query, Some(json!({ "type": "subscribe", "id": 1, "topics": topics, "since": since }))),
            (1, _) | (_, None) => {}
            (_, Some((token, seq))) => query += &format!("&resume={token}&seq={seq}"),
        }
        query.extend(since.iter().map(|(topic, position)| format!("&since={position}:{topic}")));
        (format!("{query}&topics={}", topics.join(",")), None)
    }

    fn keep_id(&mut self, id: Option<String>) {
        if self.habit == Habit::EventSource && id.is_some() {
            // A browser stops at the id of a final goodbye; this client keeps the one before.
            self.last_event_id = id.filter(|id| !id.starts_with("end.")).or(self.last_event_id.take());
        }
    }

    async fn take(&mut self, frame: &Value, id: Option<String>) {
        self.keep_id(id);
        if let Some(((_, seq), newer)) = self.resume.as_mut().zip(frame["seq"].as_u64()) {
            *seq = newer;
        }
        match (frame["type"].as_str().unwrap_or_default(), &mut self.connection) {
            ("ping", Some(connection)) => connection.send(&json!({ "type": "pong" })).await,
            // An error refuses the topics, and a connection without them is of no use.
            ("error" | "goodbye", _) => self.connection = None,
            (kind @ ("push" | "synced" | "gap" | "position"), _) => self.record(kind, frame),
            ("rebound", _) => self.client.observe("rebound", &self.name, Value::Null),
            _ => {}
        }
    }

    fn record(&mut self, kind: &str, frame: &Value) {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let stream =
            text(&frame["topic"]).map_or_else(|| format!("users/{}", self.user), |topic| format!("topics/{topic}"));
        let position = text(&frame["position"]);
        self.positions.extend(position.clone().map(|position| (stream.clone(), position)));
        let (message, recovered, reason) =
            (text(&frame["data"]["message"]), frame["recovered"].as_bool(), text(&frame["reason"]));
        self.observe(&Observation::Frame(Frame {
            kind: kind.to_owned(),
            stream,
            position,
            message,
            recovered,
            reason,
        }));
    }

    fn observe(&self, observation: &Observation) {
        self.client.observe(FOLLOW, &self.name, json!(observation));
    }
}
