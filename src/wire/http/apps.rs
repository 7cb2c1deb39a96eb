//! Bodies of requests that create, change and list apps.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use switchboard_directory::{AppEvent, AppSettings, AppWebhook};
use switchboard_runtime::net::http::with_headers;

/// Body of `POST /v1/apps` and `PATCH /v1/apps/{id}`. A missing field gets its default in a new
/// app, and keeps its value in an existing one.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppBody {
    /// Unique id, which never changes. Default: random digits.
    pub id: Option<AppId>,
    /// Whether the app speaks the Pusher protocol. Default: only if the request has a `key` or
    /// turns on a feature of that protocol.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pusher: Option<bool>,
    /// Unique public key for the Pusher protocol. Default: random.
    pub key: Option<String>,
    /// Secret of a new app. Default: random.
    pub secret: Option<String>,
    /// Whether clients and services of the app are served.
    pub enabled: Option<bool>,
    /// Whether clients may send events to private and presence channels.
    pub client_events: Option<bool>,
    /// Whether subscribers learn the number of subscribers of their channels.
    pub subscription_count: Option<bool>,
    /// Whether a gateway without client authentication admits clients of the app at `/ws`.
    pub clients_without_token: Option<bool>,
    /// Maximum connections in the cluster; 0: no limit.
    pub connections_max: Option<u32>,
    /// Maximum events of services per second at each process; 0: no limit.
    pub events_per_second: Option<u32>,
    /// Maximum client events per second of each connection; 0: no limit of the app.
    pub client_events_per_second: Option<u32>,
    /// Maximum size of the data of an event, in bytes.
    pub event_bytes_max: Option<u32>,
    /// Maximum events in a batch.
    pub batch_events_max: Option<u32>,
    /// Maximum members of a presence channel.
    pub presence_members_max: Option<u32>,
    /// Time for which a member stays after its gateway was lost or drained, in ms.
    pub presence_grace_ms: Option<u32>,
    /// All receivers of webhooks.
    pub webhooks: Option<Vec<AppWebhookBody>>,
}

/// Id of an app in a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "not a text or a whole number")]
pub enum AppId {
    /// Any id.
    Text(String),
    /// Id of digits.
    Number(u64),
}

impl fmt::Display for AppId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => text.fmt(f),
            Self::Number(number) => number.fmt(f),
        }
    }
}

/// Receiver of an app's webhooks in a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "AppWebhookFields")]
pub struct AppWebhookBody {
    /// URL that gets the requests. The field `headers` of a request becomes its credentials.
    pub url: String,
    /// Wanted events; empty: all.
    pub events: Vec<AppEvent>,
    /// Prefix of the wanted channels; empty: all.
    pub channel_prefix: String,
    /// Whether a request may have several events.
    pub batch: bool,
}

/// Receiver of an app's webhooks in a request.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct AppWebhookFields {
    /// URL that gets the requests.
    url: String,
    /// Headers of the requests. Answers hide them, like a password of the URL.
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// Wanted events; empty: all.
    #[serde(default)]
    events: Vec<AppEvent>,
    /// Prefix of the wanted channels; empty: all.
    #[serde(default)]
    channel_prefix: String,
    /// Whether a request may have several events.
    #[serde(default)]
    batch: bool,
}

impl TryFrom<AppWebhookFields> for AppWebhookBody {
    type Error = String;

    fn try_from(fields: AppWebhookFields) -> Result<Self, String> {
        let url =
            with_headers(&fields.url, &fields.headers).map_err(|why| format!("headers: {why}"))?;

        Ok(Self {
            url,
            events: fields.events,
            channel_prefix: fields.channel_prefix,
            batch: fields.batch,
        })
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for AppWebhookBody {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "AppWebhookBody".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        AppWebhookFields::json_schema(generator)
    }
}

/// Body of `POST /v1/apps/{id}/rotate`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RotateBody {
    /// New secret. Default: random.
    pub secret: Option<String>,
    /// Time for which the previous secret stays valid, in ms. Default: one hour.
    pub grace_ms: Option<u64>,
}

/// App as answers show it.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppDetails {
    /// Id, by which services name the app.
    pub id: String,
    /// Public key, by which clients of the Pusher protocol name the app, if it speaks that one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Secret. Only the answers to a creation and to a rotation contain it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// End of the secret before the last rotation, while that secret is valid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_secret_expires: Option<String>,
    /// Features and limits.
    #[serde(flatten)]
    pub settings: AppSettings,
    /// Receivers of webhooks, without the passwords in their URLs.
    pub webhooks: Vec<AppWebhook>,
    /// Whether a file defines the app.
    pub fixed: bool,
    /// Time of creation. For a fixed app, the time at which its file was read.
    pub created: String,
    /// Revision of the last change.
    pub revision: u64,
}

/// List of apps.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppList {
    /// Apps without their secrets, ordered by id.
    pub apps: Vec<AppDetails>,
    /// Revision that this list shows.
    pub revision: u64,
}
