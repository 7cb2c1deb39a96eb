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
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// Maximum time for a client to get the last messages, after all faults are healed.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

const WELCOME_WITHIN: Duration = Duration::from_secs(4);

/// Longest delay of a service that subscribes a client after its welcome, in ms. Some connections
/// end before that.
const SERVICE_DELAY_MS: u64 = 500;

const SERVICE_WITHIN: Duration = Duration::from_secs(2);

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

/// Identity and behaviour of a client.
#[derive(Debug)]
pub(super) struct Profile {
    pub(super) user: String,
    pub(super) device: &'static str,
    pub(super) habit: Habit,
    /// Whether the client names no topics, and its service subscribes it after each welcome.
    pub(super) is_served: bool,
}

pub(super) struct Follower {
    context: Context,
    name: String,
    user: String,
    device: &'static str,
    habit: Habit,
    is_served: bool,
    /// Time at which the service subscribes the current connection.
    service_due: Option<Instant>,
    has_been_welcomed: bool,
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
    /// Creates a client that follows its inbox and these topics.
    pub(super) fn new(
        context: &Context,
        nth: usize,
        profile: Profile,
        topics: impl Iterator<Item = String>,
    ) -> Self {
        let Profile {
            user,
            device,
            habit,
            is_served,
        } = profile;
        Self {
            context: context.clone(),
            name: format!("{user}-{device}"),
            streams: topics.chain([format!("users/{user}")]).collect(),
            user,
            device,
            habit,
            is_served,
            service_due: None,
            has_been_welcomed: false,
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
                // Guests test returns without a position.
                _ if !self.has_all_positions() => continue,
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
            if self.is_served && self.rng.bool() {
                self.lose_a_welcome().await;
            }
        }
        self.catch_up().await;
    }

    /// Connects, and returns whether the client got all its streams in time. It reads no frame of
    /// them, unless it waits for its service.
    pub(super) async fn arrive(&mut self, until: Instant) -> bool {
        while (self.connection.is_none() || self.service_due.is_some()) && self.listen(until).await
        {
        }
        self.connection.is_some() && self.service_due.is_none()
    }

    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Makes a connection that breaks before the client reads its welcome. That uses up the resume
    /// token, so the next resume fails, as after the death of a gateway.
    pub(super) async fn lose_a_welcome(&mut self) {
        let (address, (query, _)) = (
            self.context.addresses.gateways[self.gateway]
                .clients
                .clone(),
            self.request(),
        );
        let connecting = async {
            self.dial(&address, &query, self.habit == Habit::EventSource)
                .await?
                .next()
                .await
        };
        // A welcome that does not come is lost as well.
        let _ = timeout(WELCOME_WITHIN, connecting).await;
    }

    /// Listens until the client has a position in each stream or the time is over, and ends.
    pub(super) async fn leave_with_positions(mut self, until: Instant) {
        while !self.has_all_positions() && Instant::now() < until {
            self.listen(until).await;
        }
        self.observe(&Observation::Leave);
    }

    fn has_all_positions(&self) -> bool {
        self.positions.len() == self.streams.len()
    }

    /// Listens without leaving, so that the gateway has to find a last message that nobody routed.
    async fn catch_up(&mut self) {
        let (history, until) = (
            self.context.recorder.history(),
            Instant::now() + CATCH_UP_WITHIN,
        );
        let ends: Vec<_> = self
            .streams
            .iter()
            .map(|stream| (stream.clone(), last_acknowledged(&history, stream)))
            .collect();
        let is_behind = |positions: &BTreeMap<String, String>| {
            ends.iter().any(|(stream, end)| {
                positions
                    .get(stream)
                    .and_then(|position| offset_of(position))
                    < Some(*end)
            })
        };
        while is_behind(&self.positions) && self.listen(until).await {}
        self.observe(&Observation::End);
    }

    /// Takes one frame, or tries to connect. Returns whether there is time left.
    async fn listen(&mut self, until: Instant) -> bool {
        match &mut self.connection {
            None => self.connect().await,
            Some(_) if self.service_due.is_some_and(|due| due <= Instant::now()) => {
                self.subscribe_as_service().await
            }
            Some(connection) => match timeout_at(
                self.service_due.unwrap_or(until).min(until),
                connection.next(),
            )
            .await
            {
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
        let (query, subscribe) = self.request();
        let has_topics = subscribe.is_none() && !self.is_served;
        let opening = self.open(&gateway.clients, &query, subscribe);
        let Ok(Some((connection, way))) = timeout(WELCOME_WITHIN, opening).await else {
            return sleep(Duration::from_millis(self.rng.u64(20..300))).await;
        };
        self.connection = Some(connection);
        let (device, streams) = (self.device.to_owned(), self.streams.clone());
        self.observe(&Observation::Connect {
            device,
            streams,
            began,
            via: format!("{}, {way}", gateway.name),
        });
        let mut streams = self.streams.clone();
        streams.retain(|stream| has_topics || stream.starts_with("users/"));
        self.observe(&Observation::Confirmed {
            streams,
            by_service: false,
        });
        self.has_been_welcomed = true;
        self.service_due = self
            .is_served
            .then(|| Instant::now() + Duration::from_millis(self.rng.u64(..SERVICE_DELAY_MS)));
    }

    /// Subscribes the user to the topics. After any doubt the service tries again.
    async fn subscribe_as_service(&mut self) {
        let service = Service::new(&self.context);
        let url = format!(
            "{}/v1/users/{}/subscribe",
            service.any(&mut self.rng),
            self.user
        );
        let answer = service
            .post(&url, &json!({ "topics": self.topics() }), SERVICE_WITHIN)
            .await;
        let is_whole = |body: &Value| body["refused"].is_null() && body["unanswered"].is_null();
        if answer.is_ok_and(|reply| {
            reply.body["connections"].as_u64() > Some(0) && is_whole(&reply.body)
        }) {
            self.service_due = None;
            self.confirm_topics(true);
        } else {
            self.service_due = Some(Instant::now() + Duration::from_millis(100));
        }
    }

    fn confirm_topics(&self, by_service: bool) {
        let streams = self
            .topics()
            .iter()
            .map(|topic| format!("topics/{topic}"))
            .collect();
        self.observe(&Observation::Confirmed {
            streams,
            by_service,
        });
    }

    fn topics(&self) -> Vec<String> {
        self.streams
            .iter()
            .filter_map(|stream| stream.strip_prefix("topics/"))
            .map(str::to_owned)
            .collect()
    }

    async fn dial(&self, address: &str, query: &str, is_sse: bool) -> Option<Connection> {
        if is_sse {
            Connection::events(
                &self.context.http,
                address,
                query,
                self.last_event_id.as_deref(),
            )
            .await
        } else {
            Connection::web_socket(address, query).await
        }
    }

    /// Connects in one of the ways that the protocol has, up to the welcome. Returns the way, too.
    async fn open(
        &mut self,
        address: &str,
        query: &str,
        subscribe: Option<Value>,
    ) -> Option<(Connection, String)> {
        let is_stock = self.habit == Habit::EventSource;
        let is_sse = is_stock
            || (self.habit != Habit::Steady && subscribe.is_none() && self.rng.u8(..3) == 0);
        let mut connection = self.dial(address, query, is_sse).await?;
        let (welcome, id) = connection
            .next()
            .await
            .filter(|(frame, _)| frame["type"] == "welcome")?;
        self.keep_id(id);
        let seq = self
            .resume
            .take()
            .filter(|_| welcome["resumed"] == true)
            .map_or(0, |(_, seq)| seq);
        self.resume = welcome["resume"]
            .as_str()
            .map(|token| (token.to_owned(), seq));
        if let Some(subscribe) = &subscribe {
            connection.send(subscribe).await;
        }
        let transport = if is_sse { "sse" } else { "ws" };
        Some((
            connection,
            format!(
                "{transport}, resumed {}, subscribe frame {}",
                welcome["resumed"],
                subscribe.is_some()
            ),
        ))
    }

    /// Query of the URL, and the `subscribe` frame if the topics are not in the URL.
    fn request(&mut self) -> (String, Option<Value>) {
        let mut query = format!(
            "user={}&device={}&heartbeat_ms=1000&recover=true",
            self.user, self.device
        );
        let topics = if self.is_served {
            Vec::new()
        } else {
            self.topics()
        };
        if self.habit == Habit::EventSource {
            return (format!("{query}&topics={}", topics.join(",")), None);
        }
        if let Some(position) = self.positions.get(&format!("users/{}", self.user)) {
            query += &format!("&inbox_since={position}");
        }
        let since = self
            .positions
            .iter()
            .filter_map(|(stream, position)| Some((stream.strip_prefix("topics/")?, position)));
        let since: BTreeMap<_, _> = since.collect();
        let way = self.rng.u8(u8::from(self.is_served)..4);
        match self.resume.as_ref().filter(|_| way > 1) {
            Some((token, seq)) => query += &format!("&resume={token}&seq={seq}"),
            None if self.has_been_welcomed => query += "&returning=true",
            None => {}
        }
        if way == 0 {
            return (
                query,
                Some(json!({ "type": "subscribe", "id": 1, "topics": topics, "since": since })),
            );
        }
        query.extend(
            since
                .iter()
                .map(|(topic, position)| format!("&since={position}:{topic}")),
        );
        (format!("{query}&topics={}", topics.join(",")), None)
    }

    fn keep_id(&mut self, id: Option<String>) {
        if self.habit == Habit::EventSource && id.is_some() {
            // A browser stops at the id of a final goodbye; this client keeps the one before.
            self.last_event_id = id
                .filter(|id| !id.starts_with("end."))
                .or(self.last_event_id.take());
        }
    }

    async fn take(&mut self, frame: &Value, id: Option<String>) {
        self.keep_id(id);
        if let Some(((_, seq), newer)) = self.resume.as_mut().zip(frame["seq"].as_u64()) {
            *seq = newer;
        }
        match (
            frame["type"].as_str().unwrap_or_default(),
            &mut self.connection,
        ) {
            ("ping", Some(connection)) => connection.send(&json!({ "type": "pong" })).await,
            // An error refuses the topics, and a connection without them is of no use.
            ("error" | "goodbye", _) => self.connection = None,
            (kind @ ("push" | "synced" | "gap" | "position"), _) => self.record(kind, frame),
            ("ok", _) => self.confirm_topics(false),
            ("rebound", _) => self.client.observe("rebound", &self.name, Value::Null),
            _ => {}
        }
    }

    fn record(&mut self, kind: &str, frame: &Value) {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let stream = text(&frame["topic"]).map_or_else(
            || format!("users/{}", self.user),
            |topic| format!("topics/{topic}"),
        );
        let position = text(&frame["position"]);
        self.positions
            .extend(position.clone().map(|position| (stream.clone(), position)));
        let (message, recovered, reason) = (
            text(&frame["data"]["message"]),
            frame["recovered"].as_bool(),
            text(&frame["reason"]),
        );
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
