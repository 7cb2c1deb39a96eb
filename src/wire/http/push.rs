//! Answers to pushes.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{ErrorBody, is_zero};
use crate::raw_value::RawValueEq;
use crate::receipt::{ReplyError, TargetStatus};

/// Answer to `POST /v1/users:push`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UsersPushAnswer {
    /// Id of the message.
    pub id: String,
    /// Number of users for each outcome.
    pub outcomes: BTreeMap<String, u64>,
    /// One result for each user, in the order of the request.
    pub results: Vec<UserPushed>,
    /// Minimum revision that the results show.
    pub revision: u64,
    /// `true` if no majority has confirmed the view: the push may have missed new clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// Result of a push for one of many users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UserPushed {
    /// The user.
    pub user: String,
    /// `delivered`, `partial`, `failed` or `accepted` as in [`PushOutcome`]; `offline`,
    /// `unavailable`, `timeout` or `forbidden` as in the codes of errors.
    pub outcome: String,
    /// Number of connections that got the message.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delivered: u64,
    /// Number of connections that did not get the message.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failed: u64,
    /// Number of detached clients that get the message if they resume in time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub queued: u64,
    /// With `offline`: revision at which this is exact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of_revision: Option<u64>,
    /// Number of connections that have acknowledged the message, and whose reply is lacking.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reply_errors: u64,
    /// Position of a stored message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// With `position`: whether nobody is connected, which is exact. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offline: Option<bool>,
}

/// Answer to `POST /v1/push:batch`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PushBatchAnswer {
    /// One answer or error for each push, in order.
    pub results: Vec<PushResult>,
    /// `true` if no majority has confirmed the view: the push may have missed new clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// Result of one push of a batch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum PushResult {
    /// Answer to the push.
    Done(PushAnswer),
    /// Error of the push.
    Failed(ErrorBody),
}

/// Answer to a push.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PushAnswer {
    /// Id of the message.
    pub id: String,
    /// Result in one word.
    pub outcome: PushOutcome,
    /// Number of connections that got the message.
    pub delivered: u64,
    /// Number of connections that did not get the message.
    pub failed: u64,
    /// Number of detached clients that get the message if they resume in time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub queued: u64,
    /// Revision at which the targets were resolved.
    pub revision: u64,
    /// One result for each connection. For a broadcast at most 100 of them, failures first.
    pub results: Vec<PushTarget>,
    /// For a broadcast: gateways that did not answer. Each counts as one failed connection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unanswered: Vec<String>,
    /// Number of connections that have acknowledged the message, and whose reply is lacking.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reply_errors: u64,
    /// Position of a stored message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// With `position`: whether nobody is connected, which is exact. Absent if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offline: Option<bool>,
    /// `true` if no majority has confirmed the view: the push may have missed new clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

impl PushAnswer {
    /// Reads the replies of the receivers, in the order of `results`. A receiver without a reply is
    /// left out, also one whose reply was lost.
    ///
    /// # Errors
    /// If a reply has another form.
    pub fn replies<T: DeserializeOwned>(&self) -> serde_json::Result<Vec<T>> {
        let replies = self
            .results
            .iter()
            .filter_map(|result| result.reply.as_ref());
        replies
            .map(|reply| serde_json::from_str(reply.0.get()))
            .collect()
    }
}

/// Result of a push in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PushOutcome {
    /// All connections got the message.
    Delivered,
    /// Some connections got the message.
    Partial,
    /// No connection got the message.
    Failed,
    /// The message was accepted, and the answer does not wait for its delivery.
    Accepted,
}

impl PushOutcome {
    /// Name of the outcome in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Partial => "partial",
            Self::Failed => "failed",
            Self::Accepted => "accepted",
        }
    }
}

/// Result of a push for one connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PushTarget {
    /// Id of the connection.
    pub connection: String,
    /// Name of the gateway.
    pub gateway: String,
    /// Epoch of the gateway's session.
    pub epoch: u64,
    /// Status of the message.
    pub status: TargetStatus,
    /// Answer of the client, any JSON; only with `ack` `client`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply: Option<RawValueEq>,
    /// With the status `acked`: reason why the reply of the client is lacking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reply_error: Option<ReplyError>,
}
