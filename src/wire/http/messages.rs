//! Bodies of the routes that read, measure and delete stored messages.

use serde::{Deserialize, Serialize};

use crate::raw_value::RawValueEq;

/// Part of the stored messages of a user or a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MessagePage {
    /// Messages, oldest first.
    pub messages: Vec<StoredMessageBody>,
    /// End of this page, and `since` of the next read. After a read with `before`: position of
    /// the oldest message, and `before` of the next read.
    pub position: String,
    /// Whether the stream goes on beyond `position`, with messages or with a gap.
    pub more: bool,
    /// `false` if messages between the start of the read and `position` are missing.
    pub recovered: bool,
    /// Of an inbox: position up to which all messages are confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<String>,
    /// Of an inbox: number of retained messages after `confirmed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<u64>,
}

/// Body of `POST /v1/users/{user}/messages/confirm`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConfirmBody {
    /// Position or ID of the newest message that the user has received.
    pub position: String,
}

/// Confirmations of an inbox.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InboxState {
    /// Position up to which all messages are confirmed.
    pub confirmed: String,
    /// Number of retained messages after that position.
    pub unconfirmed: u64,
}

/// Stored message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct StoredMessageBody {
    /// Id of the message, as clients see it.
    pub id: String,
    /// Position after the message.
    pub position: String,
    /// Time at which the store took the message.
    pub at: String,
    /// Name of the message for the receiving program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// Payload: any JSON. Either this field or `data_b64` is set.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<RawValueEq>,
    /// Payload: binary data in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_b64: Option<String>,
    /// Devices that get the message; absent: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
}

fn present<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<RawValueEq>, D::Error> {
    Ok(super::present(from)?.map(RawValueEq))
}

/// Answer to the deletion of stored messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessagesDeleted {
    /// Number of deleted messages.
    pub deleted: u64,
}

/// Largest streams of the message store, and the room of each app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StreamList {
    /// Streams, the largest first.
    pub streams: Vec<StreamDetails>,
    /// Sums over all streams of each app, the largest first.
    pub apps: Vec<AppStreams>,
    /// `false` if the time was too short to look at all streams.
    pub complete: bool,
}

/// Stream of stored messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StreamDetails {
    /// ID of the app, or `default`.
    pub app: String,
    /// User with this inbox. Either this field or `topic` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Topic of the stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Rule that limits the stream; `null` if no rule covers it any more.
    pub rule: Option<String>,
    /// Number of messages.
    pub messages: u64,
    /// Room that the stream takes in the store, in bytes.
    pub bytes: u64,
}

/// Sums over the streams of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppStreams {
    /// ID of the app, or `default`; `null` for the remains of removed apps and former stores.
    pub app: Option<String>,
    /// Number of streams, also of those without messages.
    pub streams: u64,
    /// Number of messages.
    pub messages: u64,
    /// Room that the streams take in the store, in bytes.
    pub bytes: u64,
}
