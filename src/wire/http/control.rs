//! Bodies of requests that disconnect users, change metadata and manage bans.

use serde::{Deserialize, Serialize};

/// Body of `POST /v1/users/{user}/disconnect`; optional.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct DisconnectBody {
    /// Close code, 4000 to 4999; default 4003.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<u16>,
    /// Reason for the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Connections that stay open.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// Only connections of these devices, at least one; default: all.
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub devices: Option<Vec<String>>,
    /// Maximum wait until the connections are gone, in ms; 0: no wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// Answer to `POST /v1/users/{user}/disconnect`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DisconnectAnswer {
    /// Number of connections that gateways are asked to close.
    pub disconnected: u64,
    /// Connections that were not gone in time.
    pub pending: Vec<String>,
    /// Revision of the request.
    pub revision: u64,
}

/// Answer to `PUT /v1/connections/{id}/meta`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MetaAnswer {
    /// New version of the metadata.
    pub meta_version: u32,
    /// Revision of the change.
    pub revision: u64,
}

/// Body of `PUT /v1/bans/{user}`; optional.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BanBody {
    /// End of the ban, RFC 3339; null: never.
    pub until: Option<String>,
    /// Reason for operators and for the disconnected clients.
    pub reason: Option<String>,
    /// Maximum wait until the user's connections are gone, in ms; 0: no wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// Ban of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BannedBody {
    /// Banned user.
    pub user: String,
    /// End of the ban; null: never.
    pub until: Option<String>,
    /// Reason for operators and clients.
    pub reason: Option<String>,
    /// Revision at which the ban was made.
    pub revision: u64,
}

/// Answer to `PUT /v1/bans/{user}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BanAnswer {
    /// The new ban.
    #[serde(flatten)]
    pub ban: BannedBody,
    /// Number of connections that gateways are asked to close.
    pub disconnected: u64,
    /// Connections that were not gone in time.
    pub pending: Vec<String>,
}

/// Page of bans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BanList {
    /// Bans, ordered by user.
    pub bans: Vec<BannedBody>,
    /// Cursor of the next page; null on the last.
    pub next_cursor: Option<String>,
    /// Revision that this page shows.
    pub revision: u64,
}
