//! Clients that push to each other through the session streams of their servers, for real and
//! simulated runs. [`check::ledger`](crate::check::ledger) describes and judges their events.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_tungstenite::tungstenite::Message;

use crate::check::ledger::{ANSWER, ARRIVAL, BALANCER, NOTICE, SENDING};
use crate::history::{Client, Recorder};
use crate::sockets::{Socket, WELCOME, open};

/// Topic of all correspondents.
const EVERYBODY: &str = "correspondents";

/// Pushes of the first burst, in which slow and healthy receivers take turns.
const FIRST_BURST: usize = 240;

/// Pushes without an answer from which a correspondent sends no further burst.
const OPEN_MAX: u64 = 400;

/// Time between two restarts of a server's load balancer.
const BALANCER_LASTS: Duration = Duration::from_secs(9);

/// Client that receives pushes. At a server it also sends some.
pub(crate) struct Correspondent {
    /// User, and name of its own topic.
    name: String,
    address: String,
    is_at_server: bool,
    /// Time at which the client has the balancer of its server restart, if it does that.
    next_restart: Option<Instant>,
    everybody: Arc<[String]>,
    client: Client,
    /// Number of the current socket. Each one is another sender.
    life: u64,
    sent: u64,
    answered: u64,
    rng: Rng,
}

impl Correspondent {
    /// Creates one correspondent for each address of a server or a gateway.
    pub(crate) fn at_each(
        servers: &[String],
        gateways: &[String],
        recorder: &Recorder,
        rng: &mut Rng,
    ) -> Vec<Self> {
        let names = (0..servers.len() + gateways.len()).map(|at| format!("correspondent-{at}"));
        let everybody: Arc<[String]> = names.collect();

        let at = |(index, address): (usize, &String)| Self {
            name: everybody[index].clone(),
            address: address.clone(),
            is_at_server: index < servers.len(),
            next_restart: None,
            everybody: Arc::clone(&everybody),
            client: recorder.client(),
            life: 0,
            sent: 0,
            answered: 0,
            rng: rng.fork(),
        };
        servers.iter().chain(gateways).enumerate().map(at).collect()
    }

    /// Lets the client restart the load balancer of its server from time to time.
    pub(crate) fn restarting_balancer(self) -> Self {
        Self {
            next_restart: Some(Instant::now() + BALANCER_LASTS),
            ..self
        }
    }

    /// Keeps a socket until `stop`.
    pub(crate) async fn run(mut self, stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            self.stay(&stop).await;
            sleep(Duration::from_millis(self.rng.u64(50..500))).await;
        }
    }

    /// Lives through one socket. Returns `None` if the socket ends before the run.
    async fn stay(&mut self, stop: &watch::Receiver<bool>) -> Option<()> {
        let query = format!("user={0}&device=d&topics={0},{EVERYBODY}", self.name);
        let socket = &mut open(&self.address, &query).await?;
        self.life += 1;
        self.sent = 0;
        self.answered = 0;
        self.listen(socket, WELCOME).await?.then_some(())?;

        while !*stop.borrow() {
            let pause = Duration::from_millis(self.rng.u64(200..900));
            self.listen(socket, pause).await?;

            if self.is_at_server && self.sent - self.answered < OPEN_MAX {
                for body in self.burst() {
                    self.send(socket, body).await?;
                }
                self.restart_balancer_if_due(socket).await?;
            }
        }
        Some(())
    }

    /// Bodies of the next pushes, without their messages.
    fn burst(&mut self) -> Vec<Value> {
        // No correspondent acknowledges, so such a push is open until its timeout.
        let slow = json!({ "user": self.name, "ack": "client" });
        if self.life == 1 && self.sent == 0 {
            let pair = [slow, json!({ "topic": EVERYBODY })];
            return pair.into_iter().cycle().take(FIRST_BURST).collect();
        }
        if self.rng.u8(..4) == 0 {
            return vec![json!({ "user": self.somebody() }); 40];
        }

        let any = |_| match self.rng.u8(..6) {
            0 => slow.clone(),
            1 => json!({ "topic": EVERYBODY }),
            2 => json!({ "topic": self.somebody(), "ack": "none" }),
            3 => json!({ "topics": [self.somebody(), self.somebody()] }),
            _ => json!({ "user": self.somebody() }),
        };
        (0..8).map(any).collect()
    }

    fn somebody(&mut self) -> String {
        self.everybody[self.rng.usize(..self.everybody.len())].clone()
    }

    fn sender(&self) -> String {
        format!("{}/{}", self.name, self.life)
    }

    async fn send(&mut self, socket: &mut Socket, mut body: Value) -> Option<()> {
        self.sent += 1;
        let sender = self.sender();
        let n = self.sent;
        let to = match (&body["user"], &body["topic"]) {
            (_, topic) if topic == EVERYBODY => json!(*self.everybody),
            (Value::Null, Value::Null) => body["topics"].clone(),
            (name, Value::Null) | (_, name) => json!([name]),
        };
        self.client
            .observe(SENDING, &sender, json!({ "n": n, "to": to }));

        body["data"] = json!({ "from": sender, "n": n });
        write(socket, json!({ "type": "push", "id": n, "body": body })).await
    }

    async fn restart_balancer_if_due(&mut self, socket: &mut Socket) -> Option<()> {
        if self.next_restart.is_none_or(|at| at > Instant::now()) {
            return Some(());
        }

        self.next_restart = Some(Instant::now() + BALANCER_LASTS);
        self.client.observe(BALANCER, &self.name, json!({}));
        write(socket, json!({ "type": "restart_balancer" })).await
    }

    /// Records frames for some time, or until a welcome. Returns whether that has come, and `None`
    /// at the end of the socket.
    async fn listen(&mut self, socket: &mut Socket, within: Duration) -> Option<bool> {
        let until = Instant::now() + within;
        while let Ok(message) = timeout_at(until, socket.next()).await {
            let frame: Value =
                serde_json::from_slice(&message?.ok()?.into_data()).unwrap_or_default();
            match frame["type"].as_str() {
                Some("ping") => write(socket, json!({ "type": "pong" })).await?,
                Some("push") => {
                    let mut arrival = frame["data"].clone();
                    arrival["at_server"] = json!(self.is_at_server);
                    self.client.observe(ARRIVAL, &self.name, arrival);
                }
                Some("done") => {
                    self.answered += 1;
                    let answer = json!({
                        "n": frame["re"],
                        "settled": frame["settled"],
                        "sent_once": frame["sent_once"],
                    });
                    self.client.observe(ANSWER, &self.sender(), answer);
                }
                Some(kind @ ("welcome" | "rebound" | "missed")) => {
                    self.client.observe(NOTICE, &self.name, json!(kind));
                    if kind == "welcome" {
                        return Some(true);
                    }
                }
                _ => {}
            }
        }
        Some(false)
    }
}

async fn write(socket: &mut Socket, frame: Value) -> Option<()> {
    socket.send(Message::text(frame.to_string())).await.ok()
}
