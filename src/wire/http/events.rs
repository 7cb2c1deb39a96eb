//! Changes of the directory, as watches, histories and webhooks show them.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use switchboard_directory::{Epoch, Reason, Revision};

use super::{BannedBody, LastEnd, LogoutAnswer, ServerEndCause};

/// Change of the directory. Fields that its type does not have are omitted.
#[derive(Debug, Serialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "Event")
)]
pub struct EventLine<'a> {
    /// Revision of the change.
    pub revision: Revision,
    /// Number of the change within its revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n: Option<u32>,
    /// Type of the change.
    #[serde(rename = "type")]
    pub kind: &'a str,
    /// User id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// Id of the connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// Name of the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<&'a str>,
    /// Epoch of the gateway's session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    /// Revision at which the connection was granted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub granted: Option<Revision>,
    /// Name of the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<&'a str>,
    /// Device of the connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<&'a str>,
    /// New metadata: a JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<&'a RawValue>,
    /// Version of the metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta_version: Option<u32>,
    /// Reason for the end of a connection or session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// In `inbox.unconfirmed`: position of the newest overdue message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<&'a str>,
    /// In `inbox.unconfirmed`: number of retained messages up to there that are not confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// Time of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<&'a str>,
    /// Mark to resume after, in a watch with a grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mark: Option<&'a str>,
    /// In the `gateway.down` of a server: `closed`, `crashed`, `cut_off` or `key_revoked`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<String>"))]
    pub cause: Option<ServerEndCause>,
}

/// Answer to `GET /v1/users/{user}/history`, with the reasons for which the user may be offline.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HistoryBody {
    /// Events of the user in the format of a watch, the oldest first.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<EventLine<'static>>"))]
    pub events: Vec<Box<RawValue>>,
    /// The list has all events after this revision, and none up to it.
    pub oldest_revision: u64,
    /// Ban, logout and last end.
    #[serde(flatten)]
    pub causes: OfflineCauses,
}

/// Reasons for which a user may be offline.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OfflineCauses {
    /// Current ban of the user. Its reason is null unless the key has the role `control`.
    pub ban: Option<BannedBody>,
    /// Current revocation of the user's tokens.
    pub logout: Option<LogoutAnswer>,
    /// Latest end of a connection of the user, if it is still retained.
    pub last_end: Option<LastEnd>,
}
