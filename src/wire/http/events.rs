//! Changes of the directory, as watches, histories and webhooks show them.

use serde::Serialize;
use serde_json::value::RawValue;
use switchboard_directory::{Epoch, Reason, Revision};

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
    /// Time of the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<&'a str>,
    /// Mark to resume after, in a watch with a grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mark: Option<&'a str>,
}
