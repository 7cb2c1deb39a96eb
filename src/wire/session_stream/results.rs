//! Results of deliveries. A `deliver_url` answers with the same bodies.
//!
//! Replies stay text. A parser would refuse the deep nesting or the large number of one client, and
//! with it the results of all.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::{is_default, present};
use crate::receipt::{ReplyError, TargetStatus};

/// Short result: all connections have the push, or the process has taken it.
pub const WRITTEN: &str = "written";

/// Result of a push to named connections.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ConnectionResults {
    /// One element for each connection.
    pub results: Vec<ConnectionResult>,
}

/// Outcome of a push at one connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConnectionResult {
    /// The connection.
    pub connection: String,
    /// Status of the message.
    pub status: TargetStatus,
    /// Reply of a client that has acknowledged the message.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub reply: Option<Box<RawValue>>,
    /// Reason why that reply is lacking.
    #[serde(
        default,
        deserialize_with = "any_reason",
        skip_serializing_if = "is_default"
    )]
    pub reply_error: Option<ReplyError>,
}

/// Takes a value of any form as a reason.
fn any_reason<'de, D: Deserializer<'de>>(from: D) -> Result<Option<ReplyError>, D::Error> {
    let reason = Option::<&RawValue>::deserialize(from)?;
    Ok(reason.map(|reason| serde_json::from_str(reason.get()).unwrap_or(ReplyError::Missing)))
}

/// Result of a broadcast, or of a message to the process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BroadcastResult {
    /// Connections that have the message.
    pub delivered: u64,
    /// Those of them that have acknowledged it.
    #[serde(default)]
    pub acked: u64,
    /// Connections that lack the message.
    #[serde(default)]
    pub failed: u64,
    /// Connections that `except` has left out.
    #[serde(default)]
    pub excepted: u64,
    /// Acknowledgements whose reply is lacking.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reply_errors: u64,
}

/// Result of a call.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallResultBody {
    /// `None` from a process that knows no calls, and has written nothing.
    pub call: Option<CallResult>,
}

/// Outcome of a call at its connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallResult {
    /// Status of the call.
    pub status: CallStatus,
    /// Result of the client's handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<Box<RawValue>>,
    /// Failure of that handler, usually with `code`, `message` and `data`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<RawValue>>,
}

/// Status of a call. The last four promise that nothing was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CallStatus {
    /// The client has answered.
    Answered,
    /// The time is over.
    Timeout,
    /// The connection has ended before the answer.
    Disconnected,
    /// The process has no such connection.
    Gone,
    /// The connection is exclusive, and has no grant or no lease.
    Fenced,
    /// The client takes no calls.
    Unsupported,
    /// Too many calls are open.
    Busy,
}

#[derive(Serialize)]
struct CallFailure<'a> {
    code: &'a str,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<&'a RawValue>,
}

impl CallResult {
    /// Answer with the result of the handler.
    #[must_use]
    pub fn replied(reply: Box<RawValue>) -> Self {
        Self {
            reply: Some(reply),
            ..CallStatus::Answered.into()
        }
    }

    /// Answer with a failure of the handler.
    #[must_use]
    pub fn failed(code: &str, message: &str, data: Option<&RawValue>) -> Self {
        let failure = CallFailure {
            code,
            message,
            data,
        };
        Self {
            error: Some(to_raw_value(&failure).expect("texts and JSON have a JSON form")),
            ..CallStatus::Answered.into()
        }
    }
}

impl From<CallStatus> for CallResult {
    fn from(status: CallStatus) -> Self {
        Self {
            status,
            reply: None,
            error: None,
        }
    }
}
