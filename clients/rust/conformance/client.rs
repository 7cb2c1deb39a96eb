//! Socket of the server under test.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ws::{self, CloseFrame, WebSocket, WebSocketUpgrade};
use axum::extract::{Query, State};
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use switchboard_client::Registration;
use switchboard_client::registry::{
    Closed, Event, IncomingCall, Member, Message, Options, Policy, Trace,
};
use switchboard_deadline::Deadline;

use crate::{Outcome, Server};

/// Time for the client's answer to a close frame, which a reset could otherwise overtake.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub(crate) struct Login {
    user: String,
    device: Option<String>,
    policy: Option<Policy>,
    max: Option<u32>,
}

/// Frame with a message or a call, and its trace context.
#[derive(Serialize)]
struct Traced<'a, T> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(flatten)]
    content: T,
    traceparent: Option<&'a str>,
    tracestate: Option<&'a str>,
}

#[derive(Serialize)]
struct CallFields<'a> {
    id: &'a str,
    event: &'a str,
    data: &'a RawValue,
}

pub(crate) struct Client {
    pub(crate) server: Server,
    pub(crate) registration: Arc<Registration>,
    pub(crate) calls: HashMap<String, IncomingCall>,
    /// Frames that follow the end of a wait.
    pub(crate) waits: FuturesUnordered<BoxFuture<'static, Option<String>>>,
    /// Whether the client takes no events.
    pub(crate) is_blocked: bool,
}

pub(crate) async fn upgrade(
    State(server): State<Server>,
    Query(login): Query<Login>,
    upgrade: WebSocketUpgrade,
) -> Response {
    upgrade.on_upgrade(async |mut socket| {
        let Err(end) = serve(server, login, &mut socket).await else {
            return;
        };

        let (code, reason) = match end.downcast::<Closed>() {
            Ok(closed) => (closed.code, closed.reason.into()),
            Err(_) => (ws::close_code::POLICY, "invalid".into()),
        };
        let closing = async {
            let frame = CloseFrame { code, reason };
            if socket.send(ws::Message::Close(Some(frame))).await.is_ok() {
                while let Some(Ok(_)) = socket.recv().await {}
            }
        };
        let _ = Deadline::after(CLOSE_WITHIN).limit(closing).await;
    })
}

async fn serve(server: Server, login: Login, socket: &mut WebSocket) -> Outcome {
    let mut options = Options::new()
        .policy(login.policy.unwrap_or_default())
        .accept_calls();
    if let Some(device) = login.device {
        options = options.device(device);
    }
    if let Some(max) = login.max {
        options = options.max(max);
    }

    let registration = Arc::new(server.registry.register_with(&login.user, options)?);
    let mut messages = server.messages.subscribe();
    let mut client = Client {
        server,
        registration: Arc::clone(&registration),
        calls: HashMap::new(),
        waits: FuturesUnordered::new(),
        is_blocked: false,
    };
    client
        .waits
        .push(welcome(client.server.clone(), Arc::clone(&registration)).boxed());

    // Events come first, so that the end of a command follows all events before that command.
    loop {
        tokio::select! {
            biased;
            event = registration.next(), if !client.is_blocked => {
                client.write(event?, socket).await?;
            }
            closed = registration.closed(), if client.is_blocked => return Err(closed.into()),
            frame = messages.recv() => socket.send(frame?.into()).await?,
            Some(frame) = client.waits.next() => {
                if let Some(frame) = frame {
                    socket.send(frame.into()).await?;
                }
            }
            received = socket.recv() => match received {
                Some(Ok(ws::Message::Text(text))) => client.start(serde_json::from_str(&text)?),
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Ok(()),
            },
        }
    }
}

async fn welcome(server: Server, registration: Arc<Registration>) -> Option<String> {
    registration.may_serve().await.ok()?;

    let connection = registration.connection();
    let session = connection.as_ref().and(server.registry.status().session);
    let pid = std::process::id();
    let frame =
        json!({"type": "welcome", "pid": pid, "session": session, "connection": connection});
    Some(frame.to_string())
}

impl Client {
    async fn write(&mut self, event: Event, socket: &mut WebSocket) -> Outcome {
        let frame = match event {
            Event::Push(message) => {
                let frame = match message.bytes() {
                    Some(bytes) => ws::Message::Binary(bytes.clone()),
                    None => frame_of("push", &message).into(),
                };
                socket.send(frame).await?;
                message.written();
                return Ok(());
            }
            Event::Published(message) => frame_of("published", &message),
            Event::Call(call) => {
                let fields = CallFields {
                    id: call.id(),
                    event: call.event(),
                    data: call.data(),
                };
                let frame = traced("call", fields, call.trace());
                self.calls.insert(call.id().to_owned(), call);
                frame
            }
            Event::CallEnded(id) => {
                self.calls.remove(&id);
                json!({"type": "cancel", "id": id}).to_string()
            }
            Event::Missed => json!({"type": "missed"}).to_string(),
            Event::MemberJoined(member) => frame_of_member("member.joined", &member),
            Event::MemberLeft(member) => frame_of_member("member.left", &member),
            _ => return Ok(()),
        };
        Ok(socket.send(frame.into()).await?)
    }
}

fn frame_of_member(kind: &str, member: &Member) -> String {
    json!({"type": kind, "topic": member.topic, "user": member.user}).to_string()
}

pub(crate) fn frame_of(kind: &str, message: &Message) -> String {
    traced(kind, message, message.trace())
}

fn traced(kind: &str, content: impl Serialize, trace: Option<&Trace>) -> String {
    let frame = Traced {
        kind,
        content,
        traceparent: trace.map(|trace| &*trace.parent),
        tracestate: trace.and_then(|trace| trace.state.as_deref()),
    };
    serde_json::to_string(&frame).expect("texts and JSON have a JSON form")
}
