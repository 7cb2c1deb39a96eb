//! Bodies of calls.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Body of `POST /v1/users/{user}/call` and `POST /v1/connections/{id}/call`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CallBody {
    /// Name of the call, by which the client finds its handler.
    pub event: String,
    /// Payload: any JSON; `null` without a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// Only a connection of these devices, at least one; default: of any.
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub devices: Option<Vec<String>>,
    /// Maximum wait for a connection of the user, in ms, up to 300,000. None by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// Maximum wait for the answer, in ms, up to 300,000. It follows `wait_ms`, and is 30,000 by
    /// default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

impl CallBody {
    /// Default of `timeout_ms`.
    pub const TIMEOUT_MS: u64 = 30_000;

    /// Maximum of `wait_ms` and of `timeout_ms`.
    pub const MS_MAX: u64 = 300_000;
}

/// Answer of a client to a call, with either `reply` or `error`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct CallResponse {
    /// Id of the call, as the client saw it.
    pub id: String,
    /// Result of the client's handler: any JSON.
    #[serde(
        default,
        deserialize_with = "super::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub reply: Option<Box<RawValue>>,
    /// Failure of the client's handler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<HandlerError>,
    /// Connection that has answered.
    pub connection: String,
    /// Name of its gateway.
    pub gateway: String,
    /// Revision at which the connection was granted.
    pub granted: u64,
}

/// Failure that a client has answered.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct HandlerError {
    /// Code of the handler, or `failed`, `no_handler`, `too_large` or `invalid`.
    pub code: String,
    /// Error message for people; may be empty.
    pub message: String,
    /// Further facts: any JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
}
