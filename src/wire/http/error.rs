//! Format of all errors.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Body of every response without success.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ErrorBody {
    /// Description of the error.
    pub error: ErrorDetail,
    /// Further fields that belong to the code, such as `as_of_revision` with `offline`.
    #[serde(flatten)]
    pub more: Map<String, Value>,
}

impl From<ErrorDetail> for ErrorBody {
    fn from(error: ErrorDetail) -> Self {
        Self {
            error,
            more: Map::new(),
        }
    }
}

/// Description of an error.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ErrorDetail {
    /// Error code for programs.
    pub code: ErrorCode,
    /// Error message for people: what happened, to what, and what to do.
    pub message: String,
    /// Whether a later attempt may succeed.
    pub temporary: bool,
    /// After a write: whether it took effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<Applied>,
    /// With `unavailable`: API address of the leader, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// With `conflict` over an exclusive connection: the present owner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Box<OwnerBody>>,
}

impl ErrorDetail {
    /// Creates an error that is not temporary.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            temporary: false,
            applied: None,
            leader: None,
            owner: None,
        }
    }
}

/// Owner of an exclusive connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct OwnerBody {
    /// Id of the connection.
    pub connection: String,
    /// Name of its gateway.
    pub gateway: String,
    /// Device, if known.
    pub device: Option<String>,
    /// Revision at which the connection was granted, or since which it waits.
    pub granted: u64,
    /// Whether lookups show the connection. If not, its claim will soon be released, or go to a
    /// connection that already waits for it.
    pub live: bool,
    /// URL at which clients connect to its gateway, if the session has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// Error codes for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ErrorCode {
    /// The request is invalid.
    BadRequest,
    /// The credentials are missing or invalid.
    Unauthorized,
    /// These credentials do not allow the request.
    Forbidden,
    /// The object does not exist.
    NotFound,
    /// The user or connection is not connected. This is exact.
    Offline,
    /// The current state does not allow the request.
    Conflict,
    /// The request names an old epoch or version.
    Fenced,
    /// The request exceeds a size limit.
    TooLarge,
    /// The request exceeds a rate limit.
    RateLimited,
    /// The state is not known, or the request is not possible now.
    Unavailable,
    /// The result did not arrive in time.
    Timeout,
    /// The requested changes are no longer retained.
    Compacted,
    /// The session has ended.
    Gone,
    /// This version does not offer the route.
    NotImplemented,
    /// The user has reached the connection limit of the policy.
    ConnectionLimit,
    /// The route does not offer the method.
    MethodNotAllowed,
}

impl ErrorCode {
    /// Usual HTTP status of an error with this code.
    #[must_use]
    pub fn status(self) -> u16 {
        match self {
            Self::BadRequest => 400,
            Self::Unauthorized => 401,
            Self::Forbidden => 403,
            Self::NotFound | Self::Offline => 404,
            Self::MethodNotAllowed => 405,
            Self::Conflict | Self::ConnectionLimit => 409,
            Self::Compacted | Self::Gone => 410,
            Self::Fenced => 412,
            Self::TooLarge => 413,
            Self::RateLimited => 429,
            Self::NotImplemented => 501,
            Self::Unavailable => 503,
            Self::Timeout => 504,
        }
    }
}

/// Whether a failed write took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Applied {
    /// The write did not take effect. It is safe to repeat it.
    No,
    /// The write may have taken effect, or may still do so. Repeat it with the same epoch and
    /// serial, or with the same key.
    Unknown,
}
