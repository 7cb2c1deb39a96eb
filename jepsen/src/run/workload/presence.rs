//! Workload `presence`: Pusher clients join one presence channel, move between gateways and leave,
//! while an operator drains gateways.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{PusherApp, PusherSocket, SocketEvent};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::definition::{Course, Workload};
use crate::check::presence::{self, GRACE_MS};
use crate::history::{Client, Outcome};
use crate::run::client::{Failure, Service, pause};
use crate::run::context::Context;

/// All sockets see the same members come and go, and no connected member leave.
pub(super) const PRESENCE: Workload = Workload {
    name: "presence",
    about: "Pusher clients join a presence channel, move and leave, while gateways are drained",
    proves: &["I3", "I6", "I12"],
    plan: |plan| plan.partial_replicas = true,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        // The last look needs the sockets of `act`.
        settle: |_| Box::pin(async {}),
    },
    checkers: &[presence::check],
};

const APP: PusherApp = PusherApp {
    id: "1",
    key: "key",
    secret: "secret",
};
const CHANNEL: &str = "presence-room";

/// Longest time on one socket of each client, in ms. The last clients stay through many faults.
const STAYS_MS: [u64; 12] = [
    300, 600, 1000, 1000, 2000, 4000, 8000, 8000, 60_000, 60_000, 600_000, 600_000,
];

const ANSWER_WITHIN: Duration = Duration::from_millis(1500);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Maximum wait for right lists after healing: many times a lease and a grace.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);

async fn act(context: Context) {
    let mut tasks = JoinSet::new();
    tasks.spawn(poll_sessions(context.clone()));
    create_app(&context).await;
    tasks.spawn(drain_gateways(context.clone()));
    for (nth, stay_ms) in (1..).zip(STAYS_MS) {
        let (client, rng) = (
            context.recorder.client(),
            Rng::with_seed(context.seed ^ (nth << 16)),
        );
        tasks.spawn(
            Member {
                context: context.clone(),
                client,
                rng,
                nth,
                stay_ms,
                sockets: 0,
            }
            .come_and_go(),
        );
    }
    pause(Duration::MAX, &context.stop).await;
    let give_up = Instant::now() + SETTLED_WITHIN;
    let events = loop {
        sleep(ANSWER_WITHIN).await;
        let history = context.recorder.history();
        if presence::is_settled(&history) || Instant::now() >= give_up {
            break history.events.len();
        }
    };
    context
        .recorder
        .client()
        .observe("last-look", CHANNEL, json!(events));
    while let Some(ended) = tasks.try_join_next() {
        ended.expect("no client panics");
    }
}

async fn create_app(context: &Context) {
    let (service, mut rng, mut body) = (
        Service::new(context),
        Rng::with_seed(context.seed),
        APP.definition(),
    );
    body["presence_grace_ms"] = json!(GRACE_MS);
    while pause(POLL_EVERY, &context.stop).await {
        let url = format!("{}/v1/apps", service.any(&mut rng));
        if let Ok(_) | Err(Failure::Refused { status: 409, .. }) =
            service.post(&url, &body, ANSWER_WITHIN).await
        {
            return;
        }
    }
}

/// Records the epochs of the gateways that are not drained, from linearizable reads.
async fn poll_sessions(context: Context) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    let session = |gateway: &Value| {
        let name = gateway["id"]
            .as_str()
            .filter(|_| gateway["draining"] != true)?;
        Some((name.to_owned(), gateway["epoch"].clone()))
    };
    for api in service.all().iter().cycle() {
        let url = format!("{api}/v1/gateways?consistency=linearizable");
        loop {
            let reading = async {
                service
                    .get(&url, ANSWER_WITHIN / 2)
                    .await
                    .map_or_else(Failure::of_read, |reply| {
                        Outcome::Ok(
                            reply.body["gateways"]
                                .as_array()
                                .into_iter()
                                .flatten()
                                .filter_map(session)
                                .collect(),
                        )
                    })
            };
            let outcome = client
                .perform(("sessions", ""), Value::Null, ANSWER_WITHIN, reading)
                .await;
            sleep(POLL_EVERY).await;
            if !matches!(outcome, Outcome::Ok(_)) {
                break;
            }
        }
    }
}

/// Drains one gateway at a time. Each round lifts all drains, since a request may take effect late.
async fn drain_gateways(context: Context) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    let (mut rng, gateways) = (Rng::with_seed(context.seed), &context.addresses.gateways);
    let mut ask =
        async |f: &str, method: Method, api: String, gateway: &str, body: Option<Value>| {
            let url = format!("{api}/v1/gateways/{gateway}/drain");
            let asking = async {
                let answer = service
                    .send(method, &url, &[], body.as_ref(), ANSWER_WITHIN)
                    .await;
                answer.map_or_else(Failure::of_write, |reply| Outcome::Ok(reply.body))
            };
            client
                .perform((f, gateway), Value::Null, ANSWER_WITHIN * 2, asking)
                .await;
        };
    while pause(Duration::from_millis(rng.u64(2000..8000)), &context.stop).await {
        let plan = json!({ "deadline_ms": 500, "jitter_ms": 0 });
        ask(
            "drain",
            Method::POST,
            service.any(&mut rng),
            &gateways[rng.usize(..gateways.len())].name,
            Some(plan),
        )
        .await;
        sleep(Duration::from_secs(1)).await;
        for gateway in gateways {
            ask(
                "undrain",
                Method::DELETE,
                service.any(&mut rng),
                &gateway.name,
                None,
            )
            .await;
        }
    }
}

/// Client that is one user after the other.
struct Member {
    context: Context,
    client: Client,
    rng: Rng,
    nth: u64,
    stay_ms: u64,
    /// Number of its sockets so far.
    sockets: u64,
}

impl Member {
    async fn come_and_go(mut self) {
        let mut user = String::new();
        while pause(
            Duration::from_millis(self.rng.u64(0..300)),
            &self.context.stop,
        )
        .await
        {
            // The checker knows most about the first visit of a user, so most users are new.
            if user.is_empty() || self.rng.u8(..4) > 0 {
                user = format!("user-{}-{}", self.nth, self.sockets);
            }
            if let Some(first) = self.subscribe(&user).await {
                self.visit(&user, first).await;
            }
        }
    }

    /// Stays in the channel: replaces a lost socket, and opens another one before it closes one.
    async fn visit(&mut self, user: &str, mut current: Subscription) {
        loop {
            let is_open = timeout(
                Duration::from_millis(self.rng.u64(..self.stay_ms)),
                current.listen(),
            )
            .await
            .is_err();
            if *self.context.stop.borrow() {
                return current.listen().await;
            }
            if is_open && self.rng.bool() {
                return current.leave(self.rng.bool()).await;
            }
            let mut returning = Box::pin(self.subscribe_anywhere(user));
            let next = tokio::select! {
                next = &mut returning => next,
                () = current.listen() => returning.await,
            };
            std::mem::replace(&mut current, next).leave(false).await;
        }
    }

    async fn subscribe_anywhere(&mut self, user: &str) -> Subscription {
        loop {
            sleep(Duration::from_millis(self.rng.u64(20..400))).await;
            if let Some(subscription) = self.subscribe(user).await {
                return subscription;
            }
        }
    }

    async fn subscribe(&mut self, user: &str) -> Option<Subscription> {
        let gateway = self.rng.choice(&self.context.addresses.gateways)?;
        self.sockets += 1;
        let name = format!("socket-{}-{}", self.nth, self.sockets);
        let mut socket = timeout(ANSWER_WITHIN, PusherSocket::connect(&gateway.clients, APP))
            .await
            .ok()?
            .ok()?;
        let subscribing = async {
            let confirmed = socket.subscribe(CHANNEL, Some(user)).await;
            confirmed.map_or_else(Outcome::Info, |data| {
                Outcome::Ok(data["presence"]["ids"].clone())
            })
        };
        let request = json!({ "user": user, "gateway": gateway.name });
        let outcome = self
            .client
            .perform(
                ("subscribe", &name),
                request,
                ANSWER_WITHIN * 2,
                subscribing,
            )
            .await;
        let client = self.context.recorder.client();
        matches!(outcome, Outcome::Ok(_)).then_some(Subscription {
            name,
            socket: Some(socket),
            client,
        })
    }
}

/// Socket in the channel.
struct Subscription {
    name: String,
    /// `None` after the gateway has ended the connection.
    socket: Option<PusherSocket>,
    client: Client,
}

impl Subscription {
    /// Records events until the end of the connection.
    async fn listen(&mut self) {
        while let Some(socket) = &mut self.socket {
            match socket.event().await {
                SocketEvent::Frame(frame) => {
                    let event = frame["event"]
                        .as_str()
                        .unwrap_or_default()
                        .trim_start_matches("pusher_internal:");
                    self.client
                        .observe(event, &self.name, frame["data"]["user_id"].clone());
                }
                SocketEvent::Closed(code) => {
                    self.client.observe("closed", &self.name, json!(code));
                    self.socket = None;
                }
            }
        }
    }

    async fn leave(self, unsubscribes: bool) {
        let Some(mut socket) = self.socket else {
            return;
        };
        self.client.observe("leave", &self.name, Value::Null);
        if unsubscribes {
            socket
                .send("pusher:unsubscribe", json!({ "channel": CHANNEL }))
                .await;
        }
    }
}
