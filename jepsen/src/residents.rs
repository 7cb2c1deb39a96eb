//! Clients that stay at servers while carriers come and go, for real and simulated runs.
//! [`check::residents`](crate::check::residents) describes and judges their operations.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use switchboard_runtime::net;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_tungstenite::tungstenite::Message;

use crate::check::silent_loss::is_settled;
use crate::history::{Client, Outcome, Recorder};
use crate::sockets::{Socket, WELCOME, open, post};

/// Maximum time of one push.
const PUSH_WITHIN: Duration = Duration::from_secs(4);

/// Maximum wait for a notice after the last push. A sender repeats its notice after 6 s at most.
const NOTICE_WITHIN: Duration = Duration::from_secs(15);

/// Client of one server, and the service that pushes to it.
pub(crate) struct Resident {
    user: String,
    server: String,
    /// Name and HTTP API of each process.
    senders: Vec<(String, String)>,
    client: Client,
    /// Number of the latest push.
    sent: u64,
    /// Pushes since the latest notice that have not arrived.
    missing: BTreeSet<u64>,
    rng: Rng,
}

impl Resident {
    pub(crate) fn new(
        user: String,
        server: &str,
        senders: &[(String, String)],
        recorder: &Recorder,
        rng: Rng,
    ) -> Self {
        let (server, senders, client) = (server.to_owned(), senders.to_vec(), recorder.client());
        Self {
            user,
            server,
            senders,
            client,
            sent: 0,
            missing: BTreeSet::new(),
            rng,
        }
    }

    /// Keeps a socket and pushes to it until `stop`, and then waits for the last notice.
    pub(crate) async fn run(mut self, stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            self.stay(&stop).await;
            sleep(Duration::from_millis(self.rng.u64(50..500))).await;
        }
    }

    /// Lives through one socket. Returns `None` if the socket ends before the run.
    async fn stay(&mut self, stop: &watch::Receiver<bool>) -> Option<()> {
        let user = self.user.clone();
        let socket = &mut open(
            &self.server,
            &format!("user={user}&device=d&topics={user}-a,{user}-b"),
        )
        .await?;
        self.listen(socket, WELCOME, |_, frame| frame["type"] == "welcome")
            .await?
            .as_object()?;
        while !*stop.borrow() {
            let is_promised = self.push().await;
            let pause = Duration::from_millis(self.rng.u64(20..400));
            self.listen(socket, pause, |_, _| false).await?;
            if is_promised && self.missing.contains(&self.sent) {
                self.confirm(socket).await?;
            }
        }
        if !self.missing.is_empty() {
            self.listen(socket, NOTICE_WITHIN, |resident, _| {
                resident.missing.is_empty()
            })
            .await?;
        }
        self.client.observe("stayed", &user, json!({}));
        Some(())
    }

    /// Pushes the next number, and returns whether its answer leaves no doubt.
    async fn push(&mut self) -> bool {
        let (user, (sender, api)) = (
            &self.user,
            &self.senders[self.rng.usize(..self.senders.len())],
        );
        self.sent += 1;
        self.missing.insert(self.sent);
        let mut body = json!({ "event": user, "data": self.sent, "timeout_ms": 1_000 });
        let path = match self.rng.u8(..4) {
            0 => format!("/v1/topics/{user}-a/push"),
            1 => {
                body["topics"] = json!([format!("{user}-a"), format!("{user}-b")]);
                String::from("/v1/topics:push")
            }
            _ => format!("/v1/users/{user}/push"),
        };
        let pushing = async {
            let Ok(stream) = net::connect(api).await else {
                return Outcome::Fail(String::from("no connection"));
            };
            match post(stream, &path, &body).await {
                Some(answer) => Outcome::Ok(json!({ "answer": answer })),
                None => Outcome::Info(String::from("the connection broke")),
            }
        };
        let asked = json!({ "n": self.sent, "sender": sender, "path": path });
        let outcome = self
            .client
            .perform(("notify", user), asked, PUSH_WITHIN, pushing)
            .await;
        matches!(outcome, Outcome::Ok(result) if is_settled(&result["answer"]))
    }

    /// Has the server renew its session, which shows that the connection has lasted.
    async fn confirm(&mut self, socket: &mut Socket) -> Option<()> {
        let id = self.sent;
        socket
            .send(Message::text(
                json!({ "type": "subscribe", "id": id }).to_string(),
            ))
            .await
            .ok()?;
        if self
            .listen(socket, WELCOME, |_, frame| frame["re"] == id)
            .await?["type"]
            == "ok"
        {
            self.client
                .observe("lasted", &self.user, json!({ "n": id }));
        }
        Some(())
    }

    /// Records frames until one `is_last`, and returns that one. The result is null after `within`,
    /// and `None` at the end of the socket.
    async fn listen(
        &mut self,
        socket: &mut Socket,
        within: Duration,
        is_last: impl Fn(&Self, &Value) -> bool,
    ) -> Option<Value> {
        let until = Instant::now() + within;
        while let Ok(message) = timeout_at(until, socket.next()).await {
            let frame: Value =
                serde_json::from_slice(&message?.ok()?.into_data()).unwrap_or_default();
            match frame["type"].as_str() {
                Some("push") => {
                    self.missing
                        .remove(&frame["data"].as_u64().unwrap_or_default());
                    self.client.observe(
                        "arrival",
                        &self.user,
                        json!({ "n": frame["data"], "for": frame["event"] }),
                    );
                }
                Some("welcome" | "rebound" | "missed") => {
                    self.missing.clear();
                    self.client.observe("notice", &self.user, frame.clone());
                }
                _ => {}
            }
            if is_last(self, &frame) {
                return Some(frame);
            }
        }
        Some(Value::Null)
    }
}
