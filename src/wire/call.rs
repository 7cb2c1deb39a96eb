//! Call to one client, and its outcome. These types travel [tagged](crate::tagged).

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Revision};

use crate::delivery::Message;
use crate::tagged::is_default;
use crate::trace::Trace;

/// Code of an error for which the client has named none.
const FAILED: &str = "failed";

/// Call to a connection of one gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// Receiver of the call.
    pub to: ConnectionId,
    /// Revision at which the receiver was resolved.
    pub resolved: Revision,
    /// Id, event, payload and timeout.
    pub message: Arc<Message>,
    /// Trace context of the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub trace: Option<Arc<Trace>>,
    /// Number of the attachment, if the receiver is behind a session stream of the gateway.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attachment: Option<u64>,
    /// Grant of the receiver. Only custom gateways get it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub granted: Revision,
}

impl Call {
    /// Time for the answer.
    pub fn answer_within(&self) -> Duration {
        Duration::from_millis(self.message.timeout_ms.into())
    }
}

/// Outcome of a call at one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallOutcome {
    /// The client has answered.
    Answered(CallAnswer),
    /// The client has not got the call, and never will.
    NotSent(Obstacle),
    /// The client may have got the call.
    Unknown(Interruption),
}

/// Answer of a client, as JSON text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallAnswer {
    /// Result of its handler.
    Reply(Arc<str>),
    /// Failure of its handler: an object with `code`, `message`, and perhaps `data`.
    Error(Arc<str>),
}

/// Reason why a call was not written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// The gateway has no such connection, or is closing it.
    Gone,
    /// The gateway must not serve the connection now.
    Fenced,
    /// The gateway can't be reached.
    Unreachable,
    /// The client takes no calls.
    UnsupportedClient,
    /// The custom gateway answers no calls.
    UnsupportedGateway,
    /// The connection or its gateway has the maximum number of open calls.
    Busy,
    /// The socket has not taken the call before its timeout.
    Stalled,
}

/// Reason why a call that may have been written has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interruption {
    /// The time of the call is over.
    Timeout,
    /// The connection has ended.
    Disconnected,
    /// The gateway has left the directory, or the way to it has broken.
    GatewayLost,
}

impl From<Obstacle> for CallOutcome {
    fn from(obstacle: Obstacle) -> Self {
        Self::NotSent(obstacle)
    }
}

impl From<Interruption> for CallOutcome {
    fn from(interruption: Interruption) -> Self {
        Self::Unknown(interruption)
    }
}

impl CallOutcome {
    /// Name in logs.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Answered(answer) => answer.word(),
            Self::NotSent(obstacle) => obstacle.word(),
            Self::Unknown(interruption) => interruption.word(),
        }
    }
}

impl Obstacle {
    /// Name in answers and logs.
    pub fn word(self) -> &'static str {
        match self {
            Self::Gone => "closing",
            Self::Fenced => "fenced",
            Self::Unreachable => "unreachable",
            Self::UnsupportedClient | Self::UnsupportedGateway => "no_calls",
            Self::Busy => "too_many_calls",
            Self::Stalled => "stalled",
        }
    }
}

impl Interruption {
    /// Name in answers, metrics and logs.
    pub fn word(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Disconnected => "disconnected",
            Self::GatewayLost => "gateway_lost",
        }
    }
}

/// Fields of an error, each of any type.
#[derive(Default, Deserialize)]
struct ErrorFields<'a> {
    #[serde(borrow)]
    code: Option<&'a RawValue>,
    #[serde(borrow)]
    message: Option<&'a RawValue>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

impl CallAnswer {
    /// Creates the answer with these fields of a frame. An error goes before a reply.
    pub fn of(reply: Option<&RawValue>, error: Option<&RawValue>) -> Self {
        let Some(error) = error else {
            return Self::Reply(reply.map_or("null", RawValue::get).into());
        };

        let ErrorFields {
            code,
            message,
            data,
        } = match error.get().as_bytes().first() {
            Some(b'"') => ErrorFields {
                message: Some(error),
                ..ErrorFields::default()
            },
            Some(b'{') => serde_json::from_str(error.get()).unwrap_or_default(),
            _ => ErrorFields::default(),
        };

        // An error of another form is passed on whole.
        let data = data.or((code.is_none() && message.is_none()).then_some(error));
        let text = |value: &RawValue| {
            serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned())
        };
        let code: Option<String> = code.map(text);
        let message: Option<String> = message.map(text);
        Self::error(
            code.as_deref().unwrap_or(FAILED),
            message.as_deref().unwrap_or_default(),
            data,
        )
    }

    /// Creates an error.
    pub fn error(code: &str, message: &str, data: Option<&RawValue>) -> Self {
        #[derive(Serialize)]
        struct Fields<'a> {
            code: &'a str,
            message: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            data: Option<&'a RawValue>,
        }

        let fields = Fields {
            code,
            message,
            data,
        };
        let json = serde_json::to_string(&fields).expect("texts have a JSON form");
        Self::Error(json.into())
    }

    /// Name of its field in the response, and its outcome in metrics.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Reply(_) => "reply",
            Self::Error(_) => "error",
        }
    }
}
