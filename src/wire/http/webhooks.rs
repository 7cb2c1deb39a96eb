//! Bodies about webhooks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::is_zero;

/// Body of `POST /v1/webhooks`.
// No `Debug`, because of the secret.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookBody {
    /// Name that no other webhook of the app has. It can take the place of the id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// URL that gets the changes.
    pub url: String,
    /// Headers of the requests. Answers hide them, like a password of the URL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Only these types of events; empty: all except those about members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
    /// Only events of this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Only events of users whose id starts with this prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Time that a user has to stay offline before the webhook gets `user.offline`, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub offline_after_ms: u32,
    /// Secret that signs the requests; a missing one is generated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// Answer to `POST /v1/webhooks`. It may contain a secret, too.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookAnswer {
    /// Id of the webhook.
    pub id: String,
    /// Name of the webhook, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// URL that gets the changes.
    pub url: String,
    /// Only these types of events; empty: all except those about members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<String>,
    /// Only events of this user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Only events of users whose id starts with this prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Time that a user has to stay offline before the webhook gets `user.offline`, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub offline_after_ms: u32,
    /// Secret that signs the requests, if it was generated. No later answer has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// Revision after which changes are delivered.
    pub revision: u64,
    /// Filters of the request that have no effect. Left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Webhook with its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookStatus {
    /// Id of the webhook.
    pub id: String,
    /// Name of the webhook, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// URL that gets the changes.
    pub url: String,
    /// Only these types of events; empty: all.
    pub types: Vec<String>,
    /// Only events of this user.
    pub user: Option<String>,
    /// Only events of users whose id starts with this prefix.
    pub prefix: Option<String>,
    /// Time that a user has to stay offline before the webhook gets `user.offline`, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub offline_after_ms: u32,
    /// Whether requests are signed.
    pub signed: bool,
    /// Number of delivered changes.
    pub delivered: u64,
    /// Number of dead letters.
    pub dead: u64,
    /// Mark up to which every change was delivered or is a dead letter, except for the users in
    /// `behind`.
    pub mark: String,
    /// Users behind this mark, because the webhook refused one of their changes.
    pub behind: Vec<WebhookBehind>,
    /// Current failure; null: none.
    pub failing: Option<WebhookFailing>,
    /// Whether the receiver has answered 410 Gone, which is then the error in `failing`. Nothing
    /// more is sent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// Whether the webhook comes from a backup, and waits for `POST /v1/webhooks:resume`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
}

/// User who is behind the mark of a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookBehind {
    /// User id, or the topic of member events; null for other changes without a user.
    pub user: Option<String>,
    /// Mark up to which every change of this user was delivered or is a dead letter.
    pub mark: String,
}

/// Failure of a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookFailing {
    /// Start of the failure.
    pub since: String,
    /// Result of the latest attempt.
    pub error: String,
}

/// Answer to `GET /v1/webhooks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebhookList {
    /// Webhooks, in the order of their registration.
    pub webhooks: Vec<WebhookStatus>,
    /// Whether the cluster is restored, and its webhooks wait for `POST /v1/webhooks:resume`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Revision that the answer shows.
    pub revision: u64,
}

/// Answer to `GET /v1/webhooks/{id}/dead`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetters {
    /// Retained dead letters, the newest first.
    pub letters: Vec<DeadLetterBody>,
    /// Total number of dead letters, including those that are no longer retained.
    pub dead: u64,
    /// Revision that the answer shows.
    pub revision: u64,
}

/// Dead letter of a webhook.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLetterBody {
    /// Refused change. Its `revision` and `n` are its mark.
    #[cfg_attr(
        all(feature = "schema", feature = "directory"),
        schemars(with = "super::EventLine<'static>")
    )]
    pub event: Box<RawValue>,
    /// Time at which the change was given up.
    pub at: String,
    /// Number of attempts.
    pub attempts: u32,
    /// Result of the last attempt.
    pub error: String,
}
