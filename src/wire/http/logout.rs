//! Bodies of the request that revokes the tokens of a user.

use serde::{Deserialize, Serialize};

/// Body of `POST /v1/users/{user}/logout`; optional.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LogoutBody {
    /// Tokens issued before this time are refused, RFC 3339; default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issued_before: Option<String>,
    /// Time at which the last of these tokens has expired by itself; default: in 400 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// Answer to `POST /v1/users/{user}/logout`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogoutAnswer {
    /// User whose tokens are refused.
    pub user: String,
    /// Time before which the refused tokens were issued.
    pub issued_before: String,
    /// Time after which the revocation is removed.
    pub until: String,
    /// Revision of the revocation.
    pub revision: u64,
}
