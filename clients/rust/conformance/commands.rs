//! Commands that the suite sends to the server under test.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use switchboard_client::registry::{JoinError, PendingPush, Push, To};
use switchboard_client::{self as sdk, Call, CallError, Error, HandlerError, Registry};

use crate::client::Client;
use crate::{Outcome, Server};

#[derive(Deserialize, Default)]
#[serde(default)]
pub(crate) struct Command {
    #[serde(rename = "do")]
    verb: String,
    id: Value,

    user: Option<String>,
    connection: Option<String>,
    topic: Option<String>,
    topics: Option<Vec<String>>,
    session: Option<String>,
    members: bool,

    event: Option<String>,
    data: Option<Box<RawValue>>,
    data_b64: Option<String>,
    ack: Option<String>,
    wait_ms: u64,
    timeout_ms: Option<u64>,

    re: String,
    error: Option<HandlerError>,
}

/// Results of a command. A reply stays raw, because it can be too deep for a `Value`.
#[derive(Serialize)]
struct Done {
    #[serde(flatten)]
    fields: Value,
    reply: Option<Box<RawValue>>,
}

impl From<Value> for Done {
    fn from(fields: Value) -> Self {
        Self {
            fields,
            reply: None,
        }
    }
}

type Ending = BoxFuture<'static, Outcome<Done>>;

impl Client {
    /// Starts a command, and leaves its end to the waits of the client.
    pub(crate) fn start(&mut self, mut command: Command) {
        if command.verb == "answer" {
            return self.answer(&command);
        }

        let id = command.id.take();
        let done = self.begin(command).map(|result| {
            let mut done = result.unwrap_or_else(|e| json!({"error": e.to_string()}).into());
            done.fields["type"] = "done".into();
            done.fields["re"] = id;
            serde_json::to_string(&done).ok()
        });
        self.waits.push(done.boxed());
    }

    fn answer(&mut self, command: &Command) {
        let Some(call) = self.calls.remove(&command.re) else {
            return;
        };
        match &command.error {
            Some(error) => call.fail(&error.code, &error.message, error.data.as_deref()),
            None => call.reply(&command.data),
        }
    }

    fn begin(&mut self, command: Command) -> Ending {
        let topic = command.topic.as_deref().unwrap_or_default();
        let registration = Arc::clone(&self.registration);
        let at_once = |fields: Value| ready(Ok(fields.into())).boxed();

        match command.verb.as_str() {
            "join" if command.members => {
                let earlier = registration.join_with_members(topic);
                Box::pin(async move { Ok(json!({"users": earlier.await?}).into()) })
            }
            "join" => {
                let joined = registration.join(topic).map(|joined| match joined {
                    Ok(()) | Err(JoinError::Left) => Ok(json!({}).into()),
                    Err(error) => Err(error.into()),
                });
                joined.boxed()
            }
            "leave" => {
                registration.leave(topic);
                at_once(json!({}))
            }
            "block" => {
                self.is_blocked = true;
                at_once(json!({}))
            }
            "serve" => Box::pin(async move {
                Ok(json!({"may": registration.may_serve().await.is_ok()}).into())
            }),
            "status" => at_once(status(&self.server)),
            "push" => push_outcome(start_push(&self.server.registry, &command)).boxed(),
            "call" => call(self.server.registry.clone(), command).boxed(),
            _ => ready(Err("unknown command".into())).boxed(),
        }
    }
}

fn status(server: &Server) -> Value {
    let status = server.registry.status();
    let status = json!({
        "state": status.state,
        "healthy": status.is_healthy,
        "session": status.session,
        "carrier": status.carrier,
        "error": status.error,
        "registrations": status.registrations,
        "pendingChanges": status.pending_changes,
        "queuedPushes": status.queued_pushes,
        "queuedPushBytes": status.queued_push_bytes,
        "queuedWrites": status.queued_writes,
        "reconnects": status.reconnects,
        "droppedWrites": status.dropped_writes,
    });
    json!({"status": status, "events": *server.events.lock().expect("no holder panics")})
}

fn start_push(registry: &Registry, command: &Command) -> Outcome<PendingPush> {
    let mut push = match &command.data_b64 {
        Some(text) => Push::bytes(STANDARD.decode(text)?),
        None => Push::json(&command.data)?,
    };
    if let Some(event) = &command.event {
        push = push.event(event);
    }
    if command.ack.is_some() {
        push = push.wait_for_reply();
    }
    if let Some(ms) = command.timeout_ms {
        push = push.wait_at_most(Duration::from_millis(ms));
    }

    let names = command.topics.iter().flatten();
    let topics: Vec<_> = names.map(String::as_str).collect();
    let receivers = [
        command.user.as_deref().map(To::User),
        command.connection.as_deref().map(To::Connection),
        command.topic.as_deref().map(To::Topic),
        command.topics.as_ref().map(|_| To::Topics(&topics)),
        command.session.as_deref().map(To::Session),
    ];
    let to = receivers.into_iter().flatten().next();
    Ok(registry.push(to.unwrap_or(To::Everybody), &push))
}

async fn push_outcome(pending: Outcome<PendingPush>) -> Outcome<Done> {
    let outcome = match pending?.await {
        Ok(answer) => {
            let replies = answer.results.iter().filter(|one| one.reply.is_some());
            return Ok(json!({"outcome": answer.outcome, "replies": replies.count()}).into());
        }
        Err(Error::Offline { .. }) => "offline",
        Err(Error::Unavailable { .. }) => "unavailable",
        Err(Error::Unknown { .. }) => "unknown",
        Err(refusal) => return Err(refusal.into()),
    };
    Ok(json!({"outcome": outcome}).into())
}

async fn call(registry: Registry, command: Command) -> Outcome<Done> {
    let mut call = Call::new(command.event.unwrap_or_default())
        .json(&command.data)?
        .wait_for_connection(Duration::from_millis(command.wait_ms));
    if let Some(ms) = command.timeout_ms {
        call = call.wait_at_most(Duration::from_millis(ms));
    }

    let user = command.user.unwrap_or_default();
    let fields = match registry.client().call(sdk::To::User(&user), &call).await {
        Ok(answer) => {
            return Ok(Done {
                fields: json!({"outcome": "reply"}),
                reply: Some(answer.reply),
            });
        }
        Err(CallError::Failed(Error::Offline { .. })) => {
            json!({"outcome": "not_sent", "reason": "offline"})
        }
        Err(CallError::Failed(Error::Unavailable { .. })) => {
            json!({"outcome": "not_sent", "reason": "unavailable"})
        }
        Err(CallError::Failed(Error::Refused { body, .. })) => {
            json!({"outcome": "not_sent", "reason": body.more.get("reason")})
        }
        Err(CallError::Handler { .. }) => json!({"outcome": "error"}),
        Err(_) => json!({"outcome": "unknown"}),
    };
    Ok(fields.into())
}
