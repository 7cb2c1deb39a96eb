//! Bodies of pushes, as the SDK, the command line and the bridges send them.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::receipt::Ack;

/// Body of a push.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PushBody {
    /// Payload: any JSON. Either this field or `data_b64` is set.
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<Box<RawValue>>,
    /// Payload: binary data in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_b64: Option<String>,
    /// Name of the message for the receiving program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// Condition for the answer.
    #[serde(default)]
    pub ack: Ack,
    /// Maximum wait for `ack`, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Only these devices of the user, at least one; default: all.
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub devices: Option<Vec<String>>,
    /// Excluded connections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// Maximum wait for detached clients, in ms. 0 means none. So does a missing value, if
    /// the push goes to a user or a connection and the operator has set no default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Connections per second of a broadcast with `ack` `none`; 0: as fast as possible.
    #[serde(default)]
    pub rate_per_s: u64,
    /// Whether the message is stored. Without a value it is if it goes to a topic with a rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<bool>,
}

/// Body of `POST /v1/users:push`: one message for many users. The other fields are as in
/// [`PushBody`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UsersPushBody {
    /// Users to push to.
    pub users: Vec<String>,
    /// As in [`PushBody`].
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<Box<RawValue>>,
    /// As in [`PushBody`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_b64: Option<String>,
    /// As in [`PushBody`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// As in [`PushBody`].
    #[serde(default)]
    pub ack: Ack,
    /// As in [`PushBody`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// As in [`PushBody`].
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub devices: Option<Vec<String>>,
    /// As in [`PushBody`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// As in [`PushBody`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Whether the message is stored. Without a value it is if it goes to a topic with a rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<bool>,
}
