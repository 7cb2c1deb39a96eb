//! Workload `resume`: subscribers lose their sockets and resume at any gateway, while services push
//! to their topics and to their users through any process.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::definition::{Course, Workload};
use super::last_look;
use crate::check;
use crate::history::{Client, Outcome};
use crate::limits::Tolerance;
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// A resumed subscriber gets each missed push once and in order, or learns that it starts without
/// replay.
pub(super) const RESUME: Workload = Workload {
    name: "resume",
    about: "subscribers lose their sockets and resume at any gateway, while services push to topics and users",
    proves: &["I8", "I15"],
    plan: |plan| plan.tolerance = Tolerance::Visible,
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(last_look::everywhere(context)),
    },
    checkers: &[check::resume::check, check::silent_loss::check],
};

const SUBSCRIBERS: usize = 10;
const CALLERS: u64 = 4;
const TOPICS: usize = 3;

/// Mean delay between two pushes of a service.
const EVERY: Duration = Duration::from_millis(25);

/// Mean delay between two pushes to a user. It leaves time for other connections to end before the
/// first push to a disconnected client.
const NOTIFY_EVERY: Duration = Duration::from_millis(400);

const UPGRADE_WITHIN: Duration = Duration::from_secs(2);
const WELCOME_WITHIN: Duration = Duration::from_secs(4);
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

async fn act(context: Context) {
    let mut clients = JoinSet::new();
    for nth in 0..SUBSCRIBERS {
        let mut subscriber = Subscriber::new(&context, nth);
        clients.spawn(notify(
            context.clone(),
            subscriber.name.clone(),
            subscriber.rng.fork(),
        ));
        clients.spawn(subscriber.come_and_go());
    }
    for caller in 0..CALLERS {
        clients.spawn(publish(context.clone(), caller));
    }
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics");
    }
}

/// Client that tries to resume at every connect.
struct Subscriber {
    context: Context,
    name: String,
    topic: String,
    /// Resume token from the last welcome.
    token: Option<String>,
    /// Sequence number of the last received push.
    seq: u64,
    client: Client,
    rng: Rng,
}

impl Subscriber {
    fn new(context: &Context, nth: usize) -> Self {
        Self {
            context: context.clone(),
            name: format!("subscriber-{nth}"),
            topic: format!("news-{}", nth % TOPICS),
            token: None,
            seq: 0,
            client: context.recorder.client(),
            rng: Rng::with_seed(context.seed ^ (nth as u64) << 16),
        }
    }

    /// Connects, listens and leaves until clients must stop.
    async fn come_and_go(mut self) {
        let mut former = None;
        while !*self.context.stop.borrow() {
            let Some(mut socket) = self.come().await else {
                former = None;
                pause(
                    Duration::from_millis(self.rng.u64(20..300)),
                    &self.context.stop,
                )
                .await;
                continue;
            };
            drop(former.take());
            let stay = Duration::from_millis(self.rng.u64(0..1_500));
            self.listen(&mut socket, Instant::now() + stay).await;
            match self.rng.u8(..4) {
                // Half-open connection: the client returns before its old gateway notices the loss.
                0 => former = Some(socket),
                1 => {
                    drop(socket);
                    pause(
                        Duration::from_millis(self.rng.u64(0..2_500)),
                        &self.context.stop,
                    )
                    .await;
                }
                _ => drop(socket),
            }
        }
    }

    async fn come(&mut self) -> Option<Socket> {
        let gateways = &self.context.addresses.gateways;
        let gateway = &gateways[self.rng.usize(..gateways.len())];
        let back = self
            .token
            .as_ref()
            .map(|token| format!("&resume={token}&seq={}", self.seq))
            .unwrap_or_default();
        let path = format!("/ws?user={}&topics={}{back}", self.name, self.topic);
        let mut opened = None;
        let coming = async {
            let mut socket = match Socket::open(&gateway.clients, &path, UPGRADE_WITHIN).await {
                Ok(socket) => socket,
                Err(why) => return Outcome::Info(why.to_string()),
            };
            match socket.event().await {
                SocketEvent::Frame(welcome) if welcome["type"] == "welcome" => {
                    opened = Some((
                        socket,
                        welcome["resume"].as_str().map(str::to_owned),
                        welcome["resumed"] == true,
                    ));
                    Outcome::Ok(welcome)
                }
                other => Outcome::Info(format!("{other:?}")),
            }
        };
        let asked = json!({ "gateway": gateway.name, "topic": self.topic, "seq": self.seq });
        let done = self
            .client
            .perform(("return", &self.name), asked, WELCOME_WITHIN, coming)
            .await;
        let (socket, token, resumed) = opened.filter(|_| matches!(done, Outcome::Ok(_)))?;
        self.token = token;
        if !resumed {
            self.seq = 0;
        }
        Some(socket)
    }

    /// Records pushes and rebounds until `until` or the end of the socket.
    async fn listen(&mut self, socket: &mut Socket, until: Instant) {
        while let Ok(SocketEvent::Frame(frame)) = timeout_at(until, socket.event()).await {
            if frame["type"] == "rebound" {
                let told = json!({ "type": "rebound", "revision": frame["revision"] });
                self.client.observe("news", &self.name, told);
            }
            if frame["type"] != "push" {
                continue;
            }
            self.seq = frame["seq"].as_u64().unwrap_or_default();
            let (seq, data) = (&frame["seq"], &frame["data"]);
            if data["caller"].is_null() {
                self.client
                    .observe("note", &self.name, json!({ "seq": seq, "n": data["n"] }))
            } else {
                self.client.observe(
                    "news",
                    &self.name,
                    json!({ "seq": seq, "caller": data["caller"], "n": data["n"] }),
                )
            }
            if self.rng.u8(..8) == 0
                && socket
                    .send(&json!({ "type": "ack", "seq": seq }))
                    .await
                    .is_err()
            {
                return;
            }
        }
    }
}

/// Pushes consecutive numbers to random topics.
async fn publish(context: Context, caller: u64) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    let mut rng = Rng::with_seed(context.seed ^ (caller << 40));
    for n in 1.. {
        if !pause(EVERY.mul_f64(rng.f64() * 2.0), &context.stop).await {
            return;
        }
        let topic = format!("news-{}", rng.usize(..TOPICS));
        let url = format!("{}/v1/topics/{topic}/push", service.any(&mut rng));
        let body = json!({ "data": { "caller": caller, "n": n }, "timeout_ms": 1_000 });
        let pushing = async {
            match service.post(&url, &body, ANSWER_WITHIN).await {
                Ok(reply) => Outcome::Ok(told(&reply.body)),
                Err(failure) => failure.of_write(),
            }
        };
        client
            .perform(
                ("publish", &topic),
                json!({ "caller": caller, "n": n }),
                ANSWER_WITHIN * 2,
                pushing,
            )
            .await;
    }
}

/// Pushes consecutive numbers to a user, with and without `ttl_ms`.
async fn notify(context: Context, user: String, mut rng: Rng) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    for n in 1.. {
        if !pause(NOTIFY_EVERY.mul_f64(rng.f64() * 2.0), &context.stop).await {
            return;
        }
        let mut body = json!({ "data": { "n": n }, "timeout_ms": 1_000 });
        if rng.u8(..3) > 0 {
            body["ttl_ms"] = json!(30_000);
        }
        let url = format!("{}/v1/users/{user}/push", service.any(&mut rng));
        let pushing = async {
            match context
                .http
                .json(Method::POST, &url, &[], Some(&body), ANSWER_WITHIN)
                .await
            {
                Ok(answer) => Outcome::Ok(json!({ "n": n, "answer": answer.body })),
                Err(error) => Outcome::Info(error.to_string()),
            }
        };
        let asked = json!({ "n": n, "url": url, "ttl_ms": body["ttl_ms"] });
        client
            .perform(("notify", &user), asked, ANSWER_WITHIN * 2, pushing)
            .await;
    }
}

/// Fields of an answer that the checker needs.
fn told(body: &Value) -> Value {
    json!({ "delivered": body["delivered"], "failed": body["failed"], "revision": body["revision"] })
}
