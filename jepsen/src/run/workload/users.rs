//! Users with a WebSocket, which connect to any gateway, record all frames, and leave.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::{Socket, SocketEvent};
use tokio::time::Instant;

use super::pushers::RecentConnections;
use crate::history::{Client, Outcome};
use crate::run::client::pause;
use crate::run::context::Context;

/// Maximum wait for an upgrade.
const UPGRADE_WITHIN: Duration = Duration::from_secs(2);

/// Maximum wait for the welcome.
const WELCOME_WITHIN: Duration = Duration::from_secs(4);

/// Maximum wait for the answer to a barrier. It is longer than a gateway may be frozen.
const BARRIER_WITHIN: Duration = Duration::from_secs(12);

/// Interval between two barriers.
const BARRIER_EVERY: Duration = Duration::from_millis(400);

/// Device of a user.
pub(super) struct User {
    context: Context,
    name: String,
    device: u32,
    /// Number of the last socket.
    socket: u64,
    recent: RecentConnections,
    client: Client,
    /// Recorder of received frames while an operation of `client` is in progress.
    ears: Client,
    rng: Rng,
}

/// Open WebSocket of a device.
struct OpenSocket {
    socket: Socket,
    number: u64,
    connection: String,
}

/// Reason why [`listen`] returned.
#[derive(Debug, PartialEq, Eq)]
enum ListenResult {
    /// The time was over.
    LongEnough,
    /// The answer to the barrier arrived.
    Answered,
    /// The socket was closed.
    Ended,
}

impl User {
    /// Creates a device that numbers its sockets after `socket`.
    pub(super) fn new(
        context: &Context,
        name: &str,
        device: u32,
        socket: u64,
        recent: &RecentConnections,
    ) -> Self {
        Self {
            context: context.clone(),
            name: name.to_owned(),
            device,
            socket,
            recent: recent.clone(),
            client: context.recorder.client(),
            ears: context.recorder.client(),
            rng: Rng::with_seed(context.seed ^ socket),
        }
    }

    /// Connects and leaves until clients must stop.
    pub(super) async fn come_and_go(mut self) {
        while !*self.context.stop.borrow() {
            if let Some(open) = self.come().await {
                self.stay(open).await;
            }
            let away = Duration::from_millis(self.rng.u64(50..1_500));
            pause(away, &self.context.stop).await;
        }
    }

    async fn come(&mut self) -> Option<OpenSocket> {
        let gateways = self.context.addresses.for_clients();
        let gateway = gateways[self.rng.usize(..gateways.len())];
        self.socket += 1;
        let number = self.socket;
        let path = format!("/ws?user={}&device=d{}", self.name, self.device);
        let mut opened = None;
        let coming = async {
            let mut socket = match Socket::open(&gateway.clients, &path, UPGRADE_WITHIN).await {
                Ok(socket) => socket,
                // The connection may still be accepted, but its welcome reaches no client.
                Err(why) => return Outcome::Info(why.to_string()),
            };
            loop {
                match socket.event().await {
                    SocketEvent::Frame(mut frame) if frame["type"] == "welcome" => {
                        frame["socket"] = json!(number);
                        let connection =
                            frame["connection"].as_str().unwrap_or_default().to_owned();
                        opened = Some(OpenSocket {
                            socket,
                            number,
                            connection,
                        });
                        return Outcome::Ok(frame);
                    }
                    SocketEvent::Frame(frame) if frame["type"] == "goodbye" => {
                        return Outcome::Info(frame.to_string());
                    }
                    SocketEvent::Frame(_) => {}
                    SocketEvent::Closed(code) => {
                        return Outcome::Info(format!("closed with {code:?}"));
                    }
                }
            }
        };
        let asked = json!({ "gateway": gateway.name, "device": self.device, "socket": number });
        let done = self
            .client
            .perform(("connect", &self.name), asked, WELCOME_WITHIN, coming)
            .await;
        opened.filter(|_| matches!(done, Outcome::Ok(_)))
    }

    /// Listens for a while, with barriers at regular intervals and before a leave.
    async fn stay(&mut self, mut open: OpenSocket) {
        self.recent.add(&open.connection);
        // Some stays are so long that the gateway may lose its session and get a new one.
        let stay_ms = if self.rng.u8(..4) == 0 {
            5_000..20_000
        } else {
            200..4_000
        };
        let until = Instant::now() + Duration::from_millis(self.rng.u64(stay_ms));
        while Instant::now() < until && !*self.context.stop.borrow() {
            let next = until.min(Instant::now() + BARRIER_EVERY);
            let listening = listen(&mut open, &self.ears, &self.name, None);
            let listened = tokio::time::timeout_at(next, listening)
                .await
                .unwrap_or(ListenResult::LongEnough);
            if listened == ListenResult::Ended || !self.barrier(&mut open).await {
                return;
            }
        }
        if self.rng.u8(..4) > 0 {
            open.socket.close().await;
        }
    }

    /// Sends a request and waits for its answer, which shows that all earlier frames have arrived.
    /// Returns false without an answer.
    async fn barrier(&mut self, open: &mut OpenSocket) -> bool {
        let (ears, name) = (&self.ears, &self.name);
        let asked = json!({ "socket": open.number, "connection": open.connection });
        let asking = async {
            let question = format!("barrier-{}", open.number);
            // The gateway refuses this unknown type, and the refusal is in order with all other
            // frames.
            if let Err(why) = open
                .socket
                .send(&json!({ "type": "barrier", "id": question }))
                .await
            {
                return Outcome::Fail(why.to_string());
            }
            match listen(open, ears, name, Some(&question)).await {
                ListenResult::Answered => Outcome::Ok(Value::Null),
                other => Outcome::Fail(format!("{other:?}")),
            }
        };
        let done = self
            .client
            .perform(("barrier", name), asked, BARRIER_WITHIN, asking)
            .await;
        matches!(done, Outcome::Ok(_))
    }
}

/// Records frames until the socket is closed or the answer to `question` arrives.
async fn listen(
    open: &mut OpenSocket,
    ears: &Client,
    user: &str,
    question: Option<&str>,
) -> ListenResult {
    loop {
        let frame = match open.socket.event().await {
            SocketEvent::Frame(frame) => frame,
            SocketEvent::Closed(_) => return ListenResult::Ended,
        };
        match frame["type"].as_str() {
            Some("push") => {
                let (id, message) = (&frame["data"]["id"], &frame["id"]);
                let (connection, granted, seq) =
                    (&open.connection, &frame["granted"], &frame["seq"]);
                let told = json!({ "socket": open.number, "connection": connection, "id": id, "message": message,
                    "granted": granted, "seq": seq });
                ears.observe("frame", user, told);
                // The frame is recorded before the acknowledgement, so that a confirmed push is
                // always in the history.
                if frame["ack"] == true
                    && open
                        .socket
                        .send(&json!({ "type": "ack", "seq": seq }))
                        .await
                        .is_err()
                {
                    return ListenResult::Ended;
                }
            }
            Some("rebound") => {
                open.connection = frame["connection"].as_str().unwrap_or_default().to_owned();
                let told = json!({ "socket": open.number, "type": "rebound", "connection": open.connection,
                    "granted": frame["granted"], "revision": frame["revision"] });
                ears.observe("frame", user, told);
            }
            _ if question.is_some_and(|question| frame["re"] == question) => {
                return ListenResult::Answered;
            }
            _ => {}
        }
    }
}
