//! Request to the authorization service.

use std::collections::BTreeMap;

use serde::Serialize;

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
