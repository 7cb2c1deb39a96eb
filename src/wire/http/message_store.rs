//! State and room of the message store.

use serde::{Deserialize, Serialize};

use super::MessageStoreDetails;

/// Answer to `GET /v1/message-store`. Until a store is chosen, it has only `engine` and `node`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageStoreReport {
    /// Engine and node.
    #[serde(flatten)]
    pub place: MessageStoreDetails,
    /// State of the store, as the answering process finds it now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StoreState>,
    /// Cause and remedy, unless the state is `ready`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Whether any app has a message rule. Without one, no push needs the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_use: Option<bool>,
    /// Size that counts against the limit, in bytes, if the store has told it. For a Cluster of
    /// Redis it is that of the fullest master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Limit of that size, if the store has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    /// Ids of the apps whose shares of the store refuse messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_apps: Vec<String>,
}

/// State of a message store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StoreState {
    /// The store takes messages.
    Ready,
    /// The store refuses messages for lack of room: those of all apps, or those of `full_apps`.
    Full,
    /// The process can't use the store, so its stored pushes fail.
    Unavailable,
    /// The store has not told its state.
    #[serde(other)]
    Unknown,
}

impl StoreState {
    /// All states.
    pub const ALL: [Self; 4] = [Self::Ready, Self::Full, Self::Unavailable, Self::Unknown];

    /// Name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Full => "full",
            Self::Unavailable => "unavailable",
            Self::Unknown => "unknown",
        }
    }
}
