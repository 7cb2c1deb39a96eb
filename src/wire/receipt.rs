//! Receipts of pushes: what the sender waits for, and what became of the message.

use serde::{Deserialize, Serialize};

/// Condition for the answer to a push.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Ack {
    /// The message is in the outbox.
    None,
    /// The message is in the socket.
    #[default]
    Written,
    /// The client has acknowledged the message.
    Client,
}

/// Result of a message for one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TargetStatus {
    /// The client acknowledged the message.
    Acked,
    /// The message was written to the socket, or only queued if the sender does not wait for that.
    Written,
    /// The gateway has no such connection. Nothing was written.
    Gone,
    /// The gateway must not serve the connection now. Nothing was written.
    Fenced,
    /// The outbox was full, and the connection was closed.
    Slow,
    /// The gateway was not reached. The result is unknown.
    Unreachable,
    /// The client did not acknowledge in time. The message may still arrive.
    Timeout,
    /// The client is detached, and gets the message if it resumes in time.
    Queued,
    /// The client rejected the message by closing the connection over it.
    Refused,
}

impl TargetStatus {
    /// All statuses, in the order of their numbers.
    #[doc(hidden)]
    pub const ALL: [Self; 9] = [
        Self::Acked,
        Self::Written,
        Self::Gone,
        Self::Fenced,
        Self::Slow,
        Self::Unreachable,
        Self::Timeout,
        Self::Queued,
        Self::Refused,
    ];

    /// Name of the status in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acked => "acked",
            Self::Written => "written",
            Self::Gone => "gone",
            Self::Fenced => "fenced",
            Self::Slow => "slow",
            Self::Unreachable => "unreachable",
            Self::Timeout => "timeout",
            Self::Queued => "queued",
            Self::Refused => "refused",
        }
    }
}

/// Reason why the result of an acknowledged message lacks the reply of its client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReplyError {
    /// A listener of the client has failed.
    ListenerFailed,
    /// The reply is too large for a frame.
    TooLarge,
    /// The reply has no JSON form.
    Invalid,
    /// The client has replied, but a broadcast carries no replies, and a repeated push only short
    /// ones.
    Dropped,
    /// The client has acknowledged the message without waiting for its listeners, or only together
    /// with a later one.
    #[serde(other)]
    Missing,
}
