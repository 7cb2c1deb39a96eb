//! Socket of one client: its registration, and the frames of the native protocol for its events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::{BoxFuture, try_join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, SinkExt, StreamExt};
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use switchboard_client::Registration;
use switchboard_client::registry::{self, Closed, Event, IncomingCall, Message, Options};
use switchboard_directory::{Per, Policy};
use switchboard_runtime::net;
use tokio_tungstenite::tungstenite;
use tokio_tungstenite::tungstenite::handshake::server::{Request, Response};

use super::{Server, requests};
use crate::sockets::Socket;

/// Reason why a socket is served no longer.
enum End {
    /// The client has left, or its socket is broken.
    Lost,
    /// The registry has ended the registration with this close code.
    Closed(u16),
}

impl From<Closed> for End {
    fn from(closed: Closed) -> Self {
        Self::Closed(closed.code)
    }
}

struct Connection<'a> {
    server: &'a Server,
    registration: &'a Registration,
    socket: &'a mut Socket,
    /// Id and grant in the latest `welcome` or `rebound`.
    announced: Option<(String, u64)>,
    /// Number of the written pushes.
    seq: u64,
    /// Pushes that wait for an `ack`, by their `seq`.
    unacknowledged: BTreeMap<u64, Message>,
    calls: BTreeMap<String, IncomingCall>,
    /// Responses to the open requests of the client.
    responses: FuturesUnordered<BoxFuture<'a, Value>>,
}

/// Serves a client with the `user`, `device` and `topics` of its query.
#[expect(
    clippy::result_large_err,
    reason = "the library chooses the type of the refusal"
)]
pub(super) async fn serve(server: Arc<Server>, stream: net::Stream) {
    let mut query = String::new();
    let read_query = |request: &Request, response: Response| {
        query.push_str(request.uri().query().unwrap_or_default());
        Ok(response)
    };
    let Ok(mut socket) = tokio_tungstenite::accept_hdr_async(stream, read_query).await else {
        return;
    };
    let parameter = |name: &str| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        pairs.find(|pair| pair.0 == name).unwrap_or_default().1
    };

    let options = options_of(server.settings.policy).device(parameter("device"));
    let registration = server.registry.register_with(parameter("user"), options);
    let registration = registration.expect("the clients have valid names");
    let connection = Connection {
        server: &server,
        registration: &registration,
        socket: &mut socket,
        announced: None,
        seq: 0,
        unacknowledged: BTreeMap::new(),
        calls: BTreeMap::new(),
        responses: FuturesUnordered::new(),
    };
    let Err(end) = connection.run(parameter("topics")).await;
    drop(registration);

    // The socket ends with or without these frames.
    if let End::Closed(code) = end {
        let _ = write(&mut socket, json!({ "type": "goodbye", "code": code })).await;
    }
    let _ = socket.close(None).await;
}

fn options_of(policy: Policy) -> Options {
    let options = Options::new().accept_calls();
    let (options, per) = match policy {
        Policy::Multi { max, per } => (options.max(max), per),
        Policy::OldestWins { per } => (options.policy(registry::Policy::OldestWins), per),
        Policy::NewestWins { per, .. } => (options.policy(registry::Policy::NewestWins), per),
    };
    match per {
        Per::User => options,
        Per::Device => options.per_device(),
    }
}

impl Connection<'_> {
    async fn run(mut self, topics: &str) -> Result<Infallible, End> {
        self.welcome(topics).await?;
        loop {
            // Events come first, so that a response follows the pushes and notices before it.
            tokio::select! {
                biased;
                event = self.registration.next() => self.pass_on(event?).await?,
                Some(response) = self.responses.next() => {
                    self.announce().await?;
                    write(self.socket, response).await?;
                }
                frame = read(self.socket) => self.take(&frame?).await?,
            }
        }
    }

    async fn welcome(&mut self, topics: &str) -> Result<(), End> {
        let registration = self.registration;
        let joins = topics
            .split_terminator(',')
            .map(|name| registration.join(name));
        // The only failure of these joins is the end of the registration, which comes again.
        let registered = try_join_all(joins).then(|_| registration.registered());

        tokio::select! {
            registered = registered => registered?,
            // No client sends a frame before its welcome.
            _ = read(self.socket) => return Err(End::Lost),
        }
        self.announce().await.map(drop)
    }

    /// Tells the client of a new grant, and returns whether there is one.
    async fn announce(&mut self) -> Result<bool, End> {
        let registration = self.registration;
        let current = registration.connection().zip(registration.granted());
        let Some((id, granted)) = current.filter(|now| Some(now) != self.announced.as_ref()) else {
            return Ok(false);
        };

        let former = self.announced.replace((id.clone(), granted));
        let frame = json!({
            "type": if former.is_some() { "rebound" } else { "welcome" },
            "connection": id,
            "gateway": self.server.settings.name,
            "granted": granted,
            "revision": granted,
        });
        write(self.socket, frame).await?;
        Ok(true)
    }

    /// Announces the connection of a push or a call. These can overtake the grant in a new session,
    /// and the checkers need to know which connection has got them.
    async fn announce_receiver(&mut self) -> Result<(), End> {
        if self.registration.connection().is_none() {
            self.registration.registered().await?;
        }
        self.announce().await.map(drop)
    }

    async fn pass_on(&mut self, event: Event) -> Result<(), End> {
        let frame = match event {
            Event::Push(message) => return self.write_push(message).await,
            Event::Call(call) => {
                self.announce_receiver().await?;
                let frame = json!({
                    "type": "call",
                    "id": call.id(),
                    "event": call.event(),
                    "data": call.data(),
                });
                self.calls.insert(call.id().to_owned(), call);
                frame
            }
            Event::CallEnded(id) => {
                self.calls.remove(&id);
                json!({ "type": "cancel", "re": id, "reason": "cancelled" })
            }
            Event::MemberJoined(member) => json!({ "type": "member.joined", "user": member.user }),
            Event::MemberLeft(member) => json!({ "type": "member.left", "user": member.user }),
            Event::Missed if !self.announce().await? => json!({ "type": "missed" }),
            _ => return Ok(()),
        };
        write(self.socket, frame).await
    }

    async fn write_push(&mut self, message: Message) -> Result<(), End> {
        self.announce_receiver().await?;
        self.seq += 1;
        let frame = json!({
            "type": "push",
            "seq": self.seq,
            "granted": self.announced.as_ref().map(|(_, granted)| granted),
            "event": message.event(),
            "data": message.data(),
            "ack": message.wants_reply(),
        });
        write(self.socket, frame).await?;

        if message.wants_reply() {
            self.unacknowledged.insert(self.seq, message);
        } else {
            message.written();
        }
        Ok(())
    }

    /// Handles a frame of the client.
    async fn take(&mut self, frame: &Value) -> Result<(), End> {
        match frame["type"].as_str() {
            Some("subscribe") => {
                let response = requests::subscribe(&self.server.probe, self.registration, frame);
                self.responses.push(response.boxed());
            }
            Some("enter") => {
                let response = requests::enter(self.registration, frame);
                self.responses.push(response.boxed());
            }
            Some("push") => {
                let response = requests::push(&self.server.registry, frame);
                self.responses.push(response.boxed());
            }
            Some("ack") => {
                let seq = frame["seq"].as_u64().unwrap_or_default();
                if let Some(message) = self.unacknowledged.remove(&seq) {
                    message.acknowledged(&Value::Null);
                }
            }
            Some("answer") => {
                let id = frame["re"].as_str().unwrap_or_default();
                if let Some(call) = self.calls.remove(id) {
                    answer(call, frame);
                }
            }
            Some("restart_balancer") => drop(self.server.restart_balancer()),
            _ => write(self.socket, json!({ "type": "error", "re": frame["id"] })).await?,
        }
        Ok(())
    }
}

fn answer(call: IncomingCall, frame: &Value) {
    let Some(error) = frame.get("error") else {
        return call.reply(&frame["data"]);
    };

    let text = |name: &str| error[name].as_str().unwrap_or_default();
    let data = to_raw_value(&error["data"]).ok();
    call.fail(text("code"), text("message"), data.as_deref());
}

/// Reads the next frame. Cancel-safe.
async fn read(socket: &mut Socket) -> Result<Value, End> {
    loop {
        match socket.next().await {
            Some(Ok(tungstenite::Message::Text(text))) => {
                return Ok(serde_json::from_str(&text).expect("a text frame is JSON"));
            }
            Some(Ok(tungstenite::Message::Close(_)) | Err(_)) | None => return Err(End::Lost),
            Some(Ok(_)) => {}
        }
    }
}

async fn write(socket: &mut Socket, frame: Value) -> Result<(), End> {
    let message = tungstenite::Message::text(frame.to_string());
    socket.send(message).await.map_err(|_| End::Lost)
}
