//! Bodies for custom gateways.

use serde::{Deserialize, Serialize};
#[cfg(feature = "directory")]
use switchboard_directory::{ConnectionId, Release};

use super::ErrorDetail;

/// Connection to release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReleaseRequest {
    /// Id of the connection.
    pub connection: String,
    /// Close code for the client.
    pub code: u16,
    /// Reason for the client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[cfg(feature = "directory")]
impl ReleaseRequest {
    /// Creates the request for one connection.
    #[must_use]
    pub fn new(id: ConnectionId, release: &Release) -> Self {
        let Release { code, reason } = release;
        Self {
            connection: id.to_string(),
            code: *code,
            reason: reason.as_deref().map(str::to_owned),
        }
    }
}

/// Request to a `deliver_url` to release a connection. The gateway confirms it with an
/// `unregister`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseBody {
    /// Always `release`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Connection to release, with close code and reason for the client.
    #[serde(flatten)]
    pub request: ReleaseRequest,
}

/// Body of `DELETE /v1/sessions/{s}`; optional.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndSessionBody {
    /// Random identity of the calling process. With it, the request ends no session of another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    /// Whether the gateway had stopped serving all connections before it sent this request.
    #[serde(default)]
    pub fenced: bool,
}

/// Result of one operation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpAnswer {
    /// `true` if the operation succeeded; left out if it was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ok: Option<bool>,
    /// For `register`: id of the connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// For `register`: revision at which the connection was granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<u64>,
    /// For `register`: `true` if the connection waits until the superseded ones are released. The
    /// event `connection.opened` then reports the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<bool>,
    /// For `register`: superseded connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Vec<String>>,
    /// For `unregister`: whether the connection existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// For `meta`: new version of the metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta_version: Option<u32>,
    /// Reason why the operation was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorDetail>,
}
