//! Device that takes calls, and hops between gateways.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_tungstenite::tungstenite::Message;

use super::User;
use crate::history::Client;
use crate::sockets::{Socket, WELCOME, open};

/// Maximum wait for the gateway's part of the closing handshake.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// Device of a user.
pub(super) struct Agent {
    user: Arc<User>,
    device: &'static str,
    /// Parameters with which the next socket resumes the last one.
    resume: Option<String>,
    rng: Rng,
}

/// One socket of an agent.
struct Visit {
    user: Arc<User>,
    socket: Socket,
    /// Device, gateway, id and grant of the connection, as far as the agent was told.
    identity: Value,
    token: Option<String>,
    /// Number of the last push.
    seq: Option<u64>,
    /// Frames to send, each with its time.
    answers: BTreeSet<(Instant, String)>,
    ears: Client,
}

impl Agent {
    pub(super) fn new(user: Arc<User>, device: &'static str, rng: Rng) -> Self {
        Self {
            user,
            device,
            resume: None,
            rng,
        }
    }

    /// Connects, answers and leaves, forever.
    pub(super) async fn hop(mut self) {
        let (mut former, mut seq) = (JoinSet::new(), 0);
        loop {
            while let Some(ended) = former.try_join_next() {
                ended.expect("no socket panics");
            }
            let Some(mut visit) = self.connect(seq).await else {
                sleep(self.millis(20..300)).await;
                continue;
            };
            // A long stay outlasts a lease, so the gateway may lose its session and get a new one.
            let stay_ms = if self.rng.u8(..4) == 0 {
                5_000..20_000
            } else {
                0..2_000
            };
            let is_open = visit.serve(self.millis(stay_ms)).await;
            (self.resume, seq) = (visit.token.take(), visit.seq.unwrap_or(seq));
            match self.rng.u8(..4) {
                // Takeover: the old socket goes on, so a late call of its gateway is seen.
                0 | 1 if is_open => {
                    let overlap = self.millis(0..4_000);
                    former.spawn(async move { visit.serve(overlap).await });
                    continue;
                }
                2 if is_open => visit.close().await,
                _ => drop(visit),
            }
            sleep(self.millis(0..1_500)).await;
        }
    }

    /// Opens a socket at any gateway, and waits for its welcome. Most sockets resume after `seq`.
    async fn connect(&mut self, seq: u64) -> Option<Visit> {
        let gateway = self.rng.choice(&self.user.targets.gateways)?;
        let back = self.resume.as_ref().filter(|_| self.rng.u8(..4) > 0);
        let back = back
            .map(|token| format!("&resume={token}&seq={seq}"))
            .unwrap_or_default();
        let query = format!(
            "user={}&device={}&calls=true{back}",
            self.user.name, self.device
        );
        let mut visit = Visit {
            user: Arc::clone(&self.user),
            socket: open(gateway, &query).await?,
            identity: json!({ "device": self.device }),
            token: None,
            seq: None,
            answers: BTreeSet::new(),
            ears: self.user.recorder.client(),
        };
        let until = Instant::now() + WELCOME;
        while visit.identity["connection"].is_null() {
            timeout_at(until, visit.read()).await.ok()??;
        }
        Some(visit)
    }

    fn millis(&mut self, range: std::ops::Range<u64>) -> Duration {
        Duration::from_millis(self.rng.u64(range))
    }
}

impl Visit {
    /// Reads frames and sends due answers for this time. Returns whether the socket is still open.
    async fn serve(&mut self, time: Duration) -> bool {
        let until = Instant::now() + time;
        while Instant::now() < until {
            let next = self
                .answers
                .first()
                .map_or(until, |(due, _)| until.min(*due));
            match timeout_at(next, self.read()).await {
                Ok(Some(())) => {}
                Ok(None) => return false,
                Err(_) if next < until => {
                    let (_, frame) = self.answers.pop_first().expect("its time has come");
                    // Calls that have arrived on a broken socket still count.
                    let _ = timeout_at(until, self.socket.send(Message::text(frame))).await;
                }
                Err(_) => {}
            }
        }
        true
    }

    async fn close(mut self) {
        if let Ok(Ok(())) = timeout_at(Instant::now() + CLOSE_WITHIN, self.socket.close(None)).await
        {
            self.serve(CLOSE_WITHIN).await;
        }
    }

    /// Takes the next frame; `None` at the end of the socket. Cancel-safe.
    async fn read(&mut self) -> Option<()> {
        let message = self.socket.next().await?.ok()?;
        let frame: Value = serde_json::from_slice(&message.into_data()).unwrap_or_default();
        match frame["type"].as_str() {
            Some("welcome") => {
                self.identity["gateway"] = frame["gateway"].clone();
                self.token = frame["resume"].as_str().map(str::to_owned);
                self.seq = (frame["resumed"] != true).then_some(0);
                self.granted(&frame);
            }
            Some("rebound") => self.granted(&frame),
            Some("ping") => drop(
                self.answers
                    .insert((Instant::now(), json!({ "type": "pong" }).to_string())),
            ),
            Some("cancel") => self.ears.observe("cancel", &self.user.name, frame),
            // A call counts in any frame, also as a push from the replay buffer.
            _ if frame["data"]["call"].is_string() => self.run(&frame),
            Some("push") => self.seq = frame["seq"].as_u64(),
            _ => {}
        }
        Some(())
    }

    fn granted(&mut self, frame: &Value) {
        self.identity["connection"] = frame["connection"].clone();
        self.identity["granted"] = frame["granted"].clone();
        self.user
            .connections()
            .extend(frame["connection"].as_str().map(str::to_owned));
        self.ears
            .observe("grant", &self.user.name, self.identity.clone());
    }

    /// Records a call, and schedules the answers that its payload asks for. A `cancel` stops none
    /// of them, so that gateways get late answers.
    fn run(&mut self, frame: &Value) {
        let (order, mut run) = (&frame["data"], self.identity.clone());
        (run["call"], run["id"]) = (order["call"].clone(), frame["id"].clone());
        self.ears.observe("run", &self.user.name, run);
        let mut answer = json!({ "type": "answer", "re": frame["id"] });
        if order["fails"] == true {
            answer["error"] =
                json!({ "code": "declined", "message": "as ordered", "data": order["call"] })
        } else {
            answer["data"] = order["call"].clone()
        }
        for delay_ms in order["answer_after_ms"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_u64)
        {
            self.answers.insert((
                Instant::now() + Duration::from_millis(delay_ms),
                answer.to_string(),
            ));
        }
    }
}
