//! JSON frames of client sockets, in both directions.

mod diagnosis;

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::json;
use serde_json::value::RawValue;
use switchboard_directory::{App, ConnectionId, scope};
use switchboard_runtime::clock::millis;
use switchboard_wire::client::{
    ClientFrame, RawValueEq, ResumeFrom, ServerFrame, call_frame, push_frame,
};
use switchboard_wire::close;
use switchboard_wire::stored::{NotAPosition, Position};
use switchboard_wire::trace::Trace;

use super::recovery_request::RecoveryRequest;
use super::requests::{
    FollowRequest, PublishRequest, RefreshRequest, StatusRequest, SubscriptionRequest,
};
use crate::connection::acknowledgement::Acknowledgement;
use crate::connection::close_reason::CloseReason;
use crate::connection::handle::Handle;
use crate::connection::outbox::{GrantNotice, OutgoingPush};
use crate::connection::reply::TopicChanges;
use crate::driver::RELOAD_MS;
use crate::peers::context::PeerContext;
use crate::recovery::resume;
use crate::settings::ClientLimits;
use crate::tokens::Grant;
use crate::transport::frames::Frames;
use crate::upstream::SendRequest;
pub(crate) use diagnosis::field_hint;

/// Builds the frame that asks the client for a `connect` frame.
pub(crate) fn hello(limits: &ClientLimits) -> ServerFrame {
    ServerFrame::Hello {
        heartbeat_ms: millis(limits.heartbeat),
        timeout_ms: millis(limits.pong_timeout),
        frame_bytes_max: limits.frame_bytes_max as u64,
    }
}

/// Relation of a connection to the earlier one of its client.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Continuity {
    pub(crate) resumed: bool,
    /// Whether a push for the client will not arrive.
    pub(crate) missed: bool,
}

/// Encodes the `welcome` or `rebound` frame.
pub(crate) fn announce(
    peers: &PeerContext,
    handle: &Handle,
    announce: GrantNotice,
    continuity: Continuity,
) -> String {
    let GrantNotice {
        grant, revision, ..
    } = announce;
    let connection = ConnectionId {
        epoch: grant.epoch,
        serial: handle.serial(),
    }
    .to_string();

    if !announce.is_welcome() {
        return ServerFrame::Rebound {
            connection,
            epoch: grant.epoch,
            granted: grant.granted,
            revision,
        }
        .to_json();
    }

    let limits = &peers.settings.clients;
    let frame = ServerFrame::Welcome {
        connection,
        epoch: grant.epoch,
        granted: grant.granted,
        user: scope::bare(&handle.client.user).to_owned(),
        gateway: peers.settings.id.clone(),
        revision,
        resume: resume::token_for(peers, handle),
        resumed: continuity.resumed,
        heartbeat_ms: handle.heartbeat_ms(),
        timeout_ms: millis(limits.pong_timeout),
        missed: continuity.missed,
        frames_per_s: limits.messages_per_second,
        reload_ms: RELOAD_MS,
        answer_bytes_max: handle.takes_calls().then_some(limits.frame_bytes_max),
    };
    frame.to_json()
}

/// Adds the field `warning` to an encoded frame.
pub(super) fn with_warning(frame: String, warning: Option<String>) -> String {
    match (frame.strip_suffix('}'), warning) {
        (Some(fields), Some(warning)) => format!(r#"{fields},"warning":{}}}"#, json!(warning)),
        _ => frame,
    }
}

/// Encodes the frame about subscriptions that a service has begun or ended.
pub(super) fn topic_changes(TopicChanges { begins, topics }: &TopicChanges) -> String {
    let topics: Vec<&str> = topics.iter().map(|topic| scope::bare(topic)).collect();
    let kind = if *begins {
        "subscribed"
    } else {
        "unsubscribed"
    };
    format!(r#"{{"type":"{kind}","topics":{}}}"#, json!(topics))
}

/// Adds a push or a call. A client wants every one.
pub(crate) fn add_push(frames: &mut Frames, push: OutgoingPush<'_>) -> bool {
    let (head, rest) = if push.is_call {
        call_frame(push.granted, push.tail)
    } else {
        push_frame(push.seq, push.granted, push.tail)
    };
    frames.parts(&[head.as_bytes(), rest.as_bytes()]);
    true
}

/// Builds the frame that precedes a close frame of the gateway.
pub(crate) fn goodbye(close_reason: &CloseReason) -> ServerFrame {
    ServerFrame::Goodbye {
        code: close_reason.number(),
        reason: close_reason.reason().to_owned(),
        message: close_reason.message().map(str::to_owned),
        reconnect: close::reconnect(close_reason.number()),
        after_ms: millis(close_reason.after),
        redirect: close_reason.redirect().map(|url| url.to_string()),
    }
}

/// Builds the refusal of a request or frame.
pub(crate) fn error(re: Option<&RawValue>, code: &str, message: impl Into<String>) -> ServerFrame {
    refusal(re, code, message, false)
}

/// Like [`error`]. `temporary`: a later attempt may succeed.
pub(crate) fn refusal(
    re: Option<&RawValue>,
    code: &str,
    message: impl Into<String>,
    temporary: bool,
) -> ServerFrame {
    let re = re.map(|id| Box::new(RawValueEq::from(id.to_owned())));
    ServerFrame::Error {
        re,
        code: code.to_owned(),
        message: message.into(),
        temporary,
    }
}

/// Content of a text frame from a client that has been identified.
#[derive(Debug, PartialEq)]
pub(super) enum ClientRequest {
    /// Acknowledges all pushes before the last ping.
    Pong,
    /// Acknowledges all pushes up to a `seq`. May carry a reply to the last one.
    Ack(Acknowledgement),
    /// Confirms the inbox up to a position. The same frame may acknowledge pushes.
    Confirm(Position, Option<Acknowledgement>),
    /// Replaces the token.
    Refresh(Box<RefreshRequest>),
    /// The frame is invalid; this is the answer.
    Answer(Box<ServerFrame>),
    /// Starts or ends subscriptions to topics.
    Topics(SubscriptionRequest),
    /// Starts or stops following users.
    Follow(FollowRequest),
    /// Message for the upstream service.
    Send(Box<SendRequest>),
    /// Message for the subscribers of a topic.
    Publish(Box<PublishRequest>),
    /// Sets the status that presence shows.
    Status(StatusRequest),
    /// The text is not a frame, for this reason. The gateway closes the connection.
    Malformed(String),
}

/// Parses a text frame of a client that has been identified.
pub(super) fn read(text: &str) -> ClientRequest {
    let Some(frame) = frame(text) else {
        return diagnosis::explain(text);
    };

    let refuse = |code, why: String| ClientRequest::Answer(Box::new(error(frame.id, code, why)));
    match frame.kind.as_ref() {
        "pong" => ClientRequest::Pong,
        "ack" => ack(&frame, text).unwrap_or_else(|why| refuse("bad_request", why)),
        "connect" => refuse(
            "bad_request",
            String::from("the client has been identified already"),
        ),
        "subscribe" | "unsubscribe" if frame.topics.as_ref().is_none_or(Vec::is_empty) => refuse(
            "bad_request",
            format!(
                "the frame names no \"topics\"{}",
                field_hint(text, "topics")
            ),
        ),
        kind @ ("subscribe" | "unsubscribe") => ClientRequest::Topics(SubscriptionRequest {
            recovery: Box::new(RecoveryRequest::of_frame(&frame)),
            id: frame.id.map(|id| RawValueEq::from(id.to_owned())),
            begins: kind == "subscribe",
            topics: frame.topics.unwrap_or_default(),
            presence: frame.presence,
            token: frame.token,
        }),
        kind @ ("follow" | "unfollow") => ClientRequest::Follow(FollowRequest {
            id: frame.id.map(|id| RawValueEq::from(id.to_owned())),
            users: frame.users.unwrap_or_default(),
            begins: kind == "follow",
        }),
        "refresh" => ClientRequest::Refresh(Box::new(RefreshRequest {
            id: frame.id.map(RawValue::to_owned),
            token: frame.token,
        })),
        "send" => match frame
            .event
            .map(|event| serde_json::from_str(event.get()))
            .transpose()
        {
            Ok(event) => {
                let owned = |part: &RawValue| RawValueEq::from(part.to_owned());
                ClientRequest::Send(Box::new(SendRequest {
                    id: frame.id.map(owned),
                    event,
                    data: frame.data.map(owned),
                    trace: trace_of(&frame).map(Box::new),
                }))
            }
            Err(_) => refuse(
                "bad_request",
                String::from("the \"event\" of a send frame is a text"),
            ),
        },
        "publish" => match PublishRequest::read(text) {
            Ok(request) => ClientRequest::Publish(Box::new(request)),
            Err(why) => refuse("bad_request", why),
        },
        "status" => ClientRequest::Status(StatusRequest {
            id: frame.id.map(|id| RawValueEq::from(id.to_owned())),
            status: frame.data.map(|data| data.get().into()),
        }),
        kind => {
            let kind: String = kind.chars().take(64).collect();
            refuse(
                "bad_request",
                format!(
                    "there is no frame of type {kind:?}{}",
                    diagnosis::kind_hint(&kind)
                ),
            )
        }
    }
}

/// Reads an `ack` frame. The error names the wrong field.
fn ack(frame: &ClientFrame<'_>, text: &str) -> Result<ClientRequest, String> {
    let of_pushes = frame.seq.map(|seq| Acknowledgement {
        seq,
        reply: frame.data.map(|data| data.get().into()),
        errors: value_of(frame.errors),
    });

    if frame.inbox.is_some() {
        let text: Option<String> = value_of(frame.inbox);
        let position = text
            .ok_or(NotAPosition)
            .and_then(|text| Position::of_message(&text));
        let position = position.map_err(|why| format!("\"inbox\" is {why}"))?;
        return Ok(ClientRequest::Confirm(position, of_pushes));
    }

    let why =
        "an ack names the \"seq\" up to which everything was received, or a position as \"inbox\"";
    let missing = || format!("{why}{}", field_hint(text, "seq"));
    of_pushes.map(ClientRequest::Ack).ok_or_else(missing)
}

/// Trace context of a `send` frame.
fn trace_of(frame: &ClientFrame<'_>) -> Option<Trace> {
    let parent: String = value_of(frame.traceparent)?;
    let state: Option<String> = value_of(frame.tracestate);
    Trace::read(None, Some(parent.as_str()), state.as_deref())
}

/// Value of a raw field. A value of another type counts as absent.
fn value_of<T: DeserializeOwned>(field: Option<&RawValue>) -> Option<T> {
    serde_json::from_str(field?.get()).ok()
}

/// Parses a frame, which has to be an object. The deserializer alone would also accept an array of
/// the fields.
fn frame(text: &str) -> Option<ClientFrame<'_>> {
    let is_object = text.trim_ascii_start().starts_with('{');
    if is_object && !diagnosis::has_oversized_field(text) {
        serde_json::from_str(text).ok()
    } else {
        None
    }
}

/// Content of a `connect` frame, or the same information from an upgrade request.
#[derive(Debug, Default)]
pub(crate) struct ConnectRequest {
    pub(crate) user: Option<String>,
    pub(crate) device: Option<String>,
    pub(crate) meta: Option<String>,
    pub(crate) token: Option<String>,
    /// Parameter `app` of the upgrade request, until the gateway has checked the client.
    pub(crate) claimed_app: Option<String>,
    /// App of a checked client; `None` for the default app.
    pub(crate) app: Option<Arc<App>>,
    /// Permissions, once the gateway has checked the token.
    pub(crate) grant: Option<Box<Grant>>,
    /// Topics of the first subscriptions.
    pub(crate) topics: Vec<String>,
    /// `id` of the frame.
    pub(crate) id: Option<Box<RawValue>>,
    /// Earlier connection that the client wants to resume.
    pub(crate) resume: Option<ResumeFrom>,
    pub(crate) options: ConnectOptions,
}

/// Wishes of a client. A value of another type counts as absent; `welcome` shows the heartbeat
/// that applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ConnectOptions {
    pub(crate) heartbeat_ms: Option<u64>,
    /// Whether the client knows the frames `subscribed` and `unsubscribed`.
    pub(crate) topic_events: bool,
    /// Whether the client answers calls.
    pub(crate) calls: bool,
    pub(crate) recovery: RecoveryRequest,
}

impl ConnectOptions {
    /// Takes a parameter, or the JSON text of a field.
    pub(super) fn take(&mut self, name: &str, value: &str) {
        let is_true = || value == "1" || value.eq_ignore_ascii_case("true");
        match name {
            "heartbeat_ms" => self.heartbeat_ms = value.parse().ok().filter(|ms| *ms > 0),
            "topic_events" => self.topic_events = is_true(),
            "calls" => self.calls = is_true(),
            _ => self.recovery.take(name, value),
        }
    }

    fn of_frame(frame: &ClientFrame<'_>) -> Self {
        let mut options = Self {
            recovery: RecoveryRequest::of_frame(frame),
            ..Self::default()
        };

        for (name, value) in [
            ("heartbeat_ms", frame.heartbeat_ms),
            ("topic_events", frame.topic_events),
            ("calls", frame.calls),
        ] {
            options.take(name, value.map_or("", RawValue::get));
        }
        options
    }
}

impl ConnectRequest {
    /// Stored form of a checked name in the app of the client.
    pub(super) fn stored(&self, name: &str) -> Arc<str> {
        scope::stored(self.app.as_ref().map(|app| &*app.id), name)
    }

    /// Whether the request names a user or has a token.
    pub(super) fn is_identified(&self) -> bool {
        self.user.is_some() || self.token.is_some()
    }

    /// Adds the query parameters of the upgrade request. Fields of the frame take precedence.
    pub(crate) fn with(self, query: Self) -> Self {
        let topics = self.topics.into_iter().chain(query.topics).collect();
        Self {
            device: self.device.or(query.device),
            resume: self.resume.or(query.resume),
            claimed_app: query.claimed_app,
            options: ConnectOptions {
                heartbeat_ms: self.options.heartbeat_ms.or(query.options.heartbeat_ms),
                topic_events: self.options.topic_events || query.options.topic_events,
                calls: self.options.calls || query.options.calls,
                recovery: self.options.recovery.with(query.options.recovery),
            },
            topics,
            ..self
        }
    }
}

/// Parses a `connect` frame. Returns `None` for any other text.
pub(super) fn read_connect(frame_text: &str) -> Option<ConnectRequest> {
    let frame = frame(frame_text).filter(|frame| frame.kind == "connect")?;
    let meta = frame.meta.map(|meta| meta.get().to_owned());
    let options = ConnectOptions::of_frame(&frame);
    Some(ConnectRequest {
        user: frame.user,
        device: frame.device,
        meta,
        token: frame.token,
        claimed_app: None,
        app: None,
        grant: None,
        topics: frame.topics.unwrap_or_default(),
        id: frame.id.map(ToOwned::to_owned),
        resume: frame.resume,
        options,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_are_not_offered_are_answered_and_unknown_ones_too() {
        for (frame, code) in [
            (r#"{"type":"what","id":[1]}"#, "bad_request"),
            (r#"{"type":"send","id":1,"event":7}"#, "bad_request"),
            (r#"{"type":"connect","user":"a"}"#, "bad_request"),
            (r#"{"type":"ack"}"#, "bad_request"),
        ] {
            let ClientRequest::Answer(answer) = read(frame) else {
                panic!("{frame}")
            };
            let answer: serde_json::Value = serde_json::from_str(&answer.to_json()).unwrap();
            let asked: serde_json::Value = serde_json::from_str(frame).unwrap();
            assert_eq!(
                (&answer["code"], &answer["re"]),
                (&code.into(), &asked["id"]),
                "{frame}"
            );
        }
        assert_eq!(read(r#"{"type":"pong"}"#), ClientRequest::Pong);
        let ack = |reply, errors| {
            ClientRequest::Ack(Acknowledgement {
                seq: 7,
                reply,
                errors,
            })
        };
        assert_eq!(read(r#"{"type":"ack","seq":7}"#), ack(None, None));
        assert_eq!(
            read(r#"{"type":"ack","seq":7,"data":{"a": 1}}"#),
            ack(Some(r#"{"a": 1}"#.into()), None)
        );
        let ClientRequest::Refresh(refresh) = read(r#"{"type":"refresh","id":"x","token":"t"}"#)
        else {
            panic!("no refresh")
        };
        assert_eq!(
            (refresh.id.unwrap().get(), refresh.token.as_deref()),
            ("\"x\"", Some("t"))
        );
        let ClientRequest::Send(sent) = read(r#"{"type":"send","id":1,"event":"a","data":[1, 2]}"#)
        else {
            panic!("not sent")
        };
        assert_eq!(
            (sent.event.as_deref(), sent.data.unwrap().0.get()),
            (Some("a"), "[1, 2]")
        );
        for garbage in [
            "",
            "x",
            "[]",
            "{",
            "[\"pong\"]",
            " [\"ack\",null,7]",
            r#"{"type":"ack","seq":1,"seq":2}"#,
        ] {
            assert!(
                matches!(read(garbage), ClientRequest::Malformed(_)),
                "{garbage}"
            );
        }
    }

    #[test]
    fn a_connect_frame_is_read() {
        let connect =
            read_connect(r#"{"type":"connect","user":"a","device":"web","meta":{"x":1},"id":5}"#)
                .unwrap();
        assert_eq!(
            (connect.user.as_deref(), connect.meta.as_deref()),
            (Some("a"), Some(r#"{"x":1}"#))
        );
        assert_eq!(connect.resume, None);
        let connect =
            read_connect(r#"{"type":"connect","user":"a","resume":{"token":"t","seq":1}}"#)
                .unwrap();
        assert_eq!(
            connect.resume,
            Some(ResumeFrom {
                token: "t".into(),
                seq: 1
            })
        );
        assert!(read_connect(r#"{"type":"pong"}"#).is_none());
        assert!(read_connect(r#"["connect",null,null,"web","a"]"#).is_none());
    }
}
