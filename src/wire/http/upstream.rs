//! Requests of a gateway to the upstream and the authorization service, with their answers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use switchboard_directory::Reason;

use super::present;

/// Request to an upstream.
#[derive(Debug, Serialize)]
pub struct UpstreamBody<'a> {
    /// Type of the event.
    #[serde(rename = "type")]
    pub kind: UpstreamKind,
    /// User of the connection.
    pub user: &'a str,
    /// Device, if known.
    pub device: Option<&'a str>,
    /// Id of the connection.
    pub connection: String,
    /// Revision at which the connection was granted. Orders the connections of a user.
    pub granted: u64,
    /// Name of the gateway.
    pub gateway: &'a str,
    /// In `send`: name of the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event: Option<&'a str>,
    /// In `send`: payload of the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<&'a RawValue>,
    /// In `connect`: address of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<&'a str>,
    /// In `connect`: metadata, a JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<&'a RawValue>,
    /// In `rebound`: former id of the connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former: Option<String>,
    /// In `disconnect`: reason, as in a watch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// In `disconnect`: close code; 1006 if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<u16>,
    /// In all types but `send`: time of the event, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

impl<'a> UpstreamBody<'a> {
    /// Creates a request with the fields that all types have.
    pub fn new(
        kind: UpstreamKind,
        user: &'a str,
        device: Option<&'a str>,
        connection: String,
        granted: u64,
        gateway: &'a str,
    ) -> Self {
        Self {
            kind,
            user,
            device,
            connection,
            granted,
            gateway,
            event: None,
            data: None,
            remote: None,
            meta: None,
            former: None,
            reason: None,
            code: None,
            at: None,
        }
    }
}

/// Type of an event for the upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UpstreamKind {
    /// A client has sent a message.
    Send,
    /// A client has connected and got `welcome`.
    Connect,
    /// The gateway has a new session, so the connection has a new id.
    Rebound,
    /// A client has disconnected.
    Disconnect,
}

impl UpstreamKind {
    /// Name of the type in JSON.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::Connect => "connect",
            Self::Rebound => "rebound",
            Self::Disconnect => "disconnect",
        }
    }
}

/// Request to the authorization service. Unknown fields are left out.
#[derive(Debug, Serialize)]
pub struct AdmissionBody<'a> {
    /// Always `authorize`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// Name of the gateway.
    pub gateway: &'a str,
    /// User id that the client claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<&'a str>,
    /// Device that the client claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<&'a str>,
    /// Topics that the client requests for its new connection.
    pub topics: &'a [String],
    /// Token, as the client sent it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<&'a str>,
    /// Protocol of the client, if it is another one than that of this project: `goim`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<&'a str>,
    /// Authentication message of that protocol, as the client sent it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<&'a str>,
    /// The same message in base64, if it is no text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_b64: Option<&'a str>,
    /// Address of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<&'a str>,
    /// `Origin` header of the upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<&'a str>,
    /// `User-Agent` header of the upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<&'a str>,
    /// `Cookie` header of the upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<&'a str>,
    /// For a connected client that sends a newer token: id of its connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<&'a str>,
    /// Headers of the upgrade that the operator has named.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: &'a BTreeMap<String, String>,
    /// Query parameters of the upgrade that the operator has named.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub query: &'a BTreeMap<String, String>,
}

/// Answer of an upstream that accepts a request. All fields are optional.
#[derive(Debug, Default, Deserialize)]
pub struct UpstreamAnswer {
    /// Answer to the client.
    #[serde(default, deserialize_with = "present")]
    pub data: Option<Box<RawValue>>,
}

/// Answer of an upstream that refuses a request. All fields are optional.
#[derive(Debug, Default, Deserialize)]
pub struct UpstreamRefusal {
    /// Reason for the refusal.
    #[serde(default)]
    pub error: UpstreamError,
}

/// Reason for the client why the upstream refused a request.
#[derive(Debug, Default, Deserialize)]
pub struct UpstreamError {
    /// Error code for programs.
    #[serde(default)]
    pub code: Option<String>,
    /// Error message for people.
    #[serde(default)]
    pub message: Option<String>,
    /// Whether a later attempt may succeed.
    #[serde(default)]
    pub temporary: Option<bool>,
}
