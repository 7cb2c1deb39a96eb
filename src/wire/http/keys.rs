//! Bodies of requests that create and list keys of services.

use serde::{Deserialize, Serialize};

/// Body of `POST /v1/keys`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyBody {
    /// Unique name of the key.
    pub name: String,
    /// Roles: `read`, `push`, `control`, `gateway`, `admin`.
    pub roles: Vec<String>,
    /// End of the key, RFC 3339; null: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Duration of the key, such as `90d`, instead of `expires`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// Maximum requests per second and process; 0: no limit.
    pub rate_per_second: u32,
    /// Patterns of the users that the key may reach. A key without any patterns reaches all users
    /// and topics, and any other key only what it names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<String>>,
    /// Patterns of the topics that the key may reach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
}

/// Key as lists show it, without its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyDetails {
    /// Name of the key.
    pub name: String,
    /// Roles of the key.
    pub roles: Vec<String>,
    /// Patterns of users. A key without any patterns reaches all users and topics, and any other
    /// key only what it names.
    pub users: Vec<String>,
    /// Patterns of topics.
    pub topics: Vec<String>,
    /// Maximum requests per second and process; 0: no limit.
    pub rate_per_second: u32,
    /// End of the key; null: never.
    pub expires: Option<String>,
    /// Time of creation.
    pub created: String,
}

/// Answer to `POST /v1/keys`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyCreated {
    /// Text of the key. No other answer contains it.
    pub key: String,
    /// The new key.
    #[serde(flatten)]
    pub details: KeyDetails,
    /// Revision at which the key was created.
    pub revision: u64,
}

/// List of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyList<K = KeyDetails> {
    /// Keys, ordered by name.
    pub keys: Vec<K>,
    /// Revision that this list shows.
    pub revision: u64,
}
