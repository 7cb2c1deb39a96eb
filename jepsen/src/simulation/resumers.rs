//! Clients that lose their sockets and resume at any gateway, and services that push to their users
//! through any process (I15).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use futures_util::StreamExt;
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::book::Trace;
use crate::check::silent_loss::Ledger;
use crate::sockets::{Socket, WELCOME, open, post};

/// Maximum time of one push.
const PATIENCE: Duration = Duration::from_secs(3);

/// User with one client, and its service.
#[derive(Clone)]
pub(super) struct Resumer {
    user: String,
    ledger: Arc<Mutex<Ledger>>,
    book: Trace,
}

/// Position from which a client resumes.
#[derive(Default)]
struct Position {
    token: Option<String>,
    seq: u64,
}

impl Resumer {
    pub(super) fn new(user: String, book: Trace) -> Self {
        Self {
            user,
            ledger: Arc::default(),
            book,
        }
    }

    /// Connects, listens and loses the socket, forever.
    pub(super) async fn come_and_go(self, gateways: Vec<String>, mut rng: Rng) {
        let (mut position, mut half_open) = (Position::default(), None);
        loop {
            let back = position
                .token
                .as_ref()
                .map(|token| format!("&resume={token}&seq={}", position.seq));
            let query = format!(
                "user={}&device=phone{}",
                self.user,
                back.unwrap_or_default()
            );
            let mut socket = open(&gateways[rng.usize(..gateways.len())], &query).await;
            if let Some(socket) = &mut socket {
                self.listen(
                    socket,
                    &mut position,
                    Duration::from_millis(rng.u64(0..1500)),
                )
                .await;
            }
            drop(half_open.take());
            // Sometimes the client returns before its old gateway notices the loss.
            half_open = socket.filter(|_| rng.u8(..4) == 0);
            let away_ms = if half_open.is_some() { 20 } else { 2500 };
            sleep(Duration::from_millis(rng.u64(10..away_ms))).await;
        }
    }

    /// Reads frames for `stay` after the welcome.
    async fn listen(&self, socket: &mut Socket, position: &mut Position, stay: Duration) {
        let mut until = Instant::now() + WELCOME;
        while let Ok(Some(Ok(message))) = timeout_at(until, socket.next()).await {
            let Ok(frame) = serde_json::from_slice::<Value>(&message.into_data()) else {
                continue;
            };
            match frame["type"].as_str() {
                Some("welcome") => {
                    until = Instant::now() + stay;
                    self.welcomed(&frame, position);
                }
                Some("rebound") => self.ledger().greeted(&frame),
                Some("push") if frame["event"] != *self.user => {
                    self.book.violate(
                        "a push reaches no other user (I8)",
                        format!("{} gets {frame}", self.user),
                    );
                }
                Some("push") => {
                    position.seq = frame["seq"].as_u64().unwrap_or_default();
                    self.book
                        .note(format!("{} gets push {}", self.user, frame["data"]));
                    if let Some((_, what)) = self
                        .ledger()
                        .arrived(frame["data"].as_u64().unwrap_or_default())
                    {
                        self.book
                            .violate("no silent loss (I15)", format!("{}: {what}", self.user));
                    }
                }
                _ => {}
            }
        }
    }

    fn welcomed(&self, frame: &Value, position: &mut Position) {
        let (id, resumed, missed) = (&frame["connection"], &frame["resumed"], &frame["missed"]);
        self.book.note(format!(
            "{} has {id}, resumed {resumed}, missed {missed}",
            self.user
        ));
        self.ledger().greeted(frame);
        position.token = frame["resume"].as_str().map(str::to_owned);
        if *resumed == true {
            self.book.count("resumes")
        } else {
            position.seq = 0
        }
    }

    /// Pushes consecutive numbers, with and without `ttl_ms`, forever.
    pub(super) async fn push(self, apis: Vec<String>, mut rng: Rng) {
        let path = format!("/v1/users/{}/push", self.user);
        for n in 1.. {
            sleep(Duration::from_millis(rng.u64(0..1200))).await;
            let mut body = json!({ "event": self.user, "data": n });
            if rng.u8(..3) > 0 {
                body["ttl_ms"] = json!(30_000);
            }
            let api = &apis[rng.usize(..apis.len())];
            self.ledger().begin(n);
            let pushing = async { post(net::connect(api).await.ok()?, &path, &body).await };
            let Ok(Some(answer)) = timeout(PATIENCE, pushing).await else {
                continue;
            };
            self.book
                .note(format!("{api}{path} answers {body} with {answer}"));
            if self.ledger().answered(n, &answer) && answer["outcome"] != "delivered" {
                self.book.count("pushes to disconnected clients");
            }
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger
            .lock()
            .expect("nothing panics while it holds a ledger")
    }
}
