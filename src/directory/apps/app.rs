//! App with its credentials, limits and webhooks, and the set of all apps.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::changes::changes;
use crate::ids::Revision;
use crate::limits::{
    APP_SECRET_BYTES_MAX, APP_WEBHOOKS_MAX, PRESENCE_GRACE_MS_MAX, TEXT_BYTES_MAX, is_app_id,
    is_app_key, is_optional_name,
};
use crate::webhooks::Secret;

/// Tenant of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct App {
    /// Unique id, by which services name the app.
    pub id: Arc<str>,
    /// Stored form of [`Self::pusher_key`]: empty if there is none.
    pub key: Arc<str>,
    /// Secret that signs tokens, and the requests, subscriptions and webhooks of Pusher.
    pub secret: Secret,
    /// Secret before the last rotation, and the end of its validity in ms since 1970.
    pub previous_secret: Option<(Secret, u64)>,
    /// Features and limits.
    pub settings: AppSettings,
    /// Receivers of webhooks in the format of Pusher.
    pub webhooks: Vec<AppWebhook>,
    /// Whether a file defines the app.
    pub is_fixed: bool,
    /// Time at which the app was made or its file was read, in ms since 1970. No rule reads it.
    pub created_ms: u64,
    /// Revision of the last change. A request names the version that it replaces, 0 for a new app.
    pub version: Revision,
}

/// Features and limits of an app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppSettings {
    /// Whether clients and services of the app are served.
    pub enabled: bool,
    /// Whether clients may send events to private and presence channels.
    pub client_events: bool,
    /// Whether subscribers learn the number of subscribers of their channels.
    pub subscription_count: bool,
    /// Whether a gateway without client authentication admits clients of our own protocol. Such a
    /// client can claim any user and read every channel.
    pub clients_without_token: bool,
    /// Maximum connections in the cluster; 0: no limit.
    pub connections_max: u32,
    /// Maximum events of services per second at each process; 0: no limit.
    pub events_per_second: u32,
    /// Maximum client events per second of each connection; 0: no limit of the app.
    pub client_events_per_second: u32,
    /// Maximum size of the data of an event, in bytes.
    pub event_bytes_max: u32,
    /// Maximum events in a batch.
    pub batch_events_max: u32,
    /// Maximum members of a presence channel.
    pub presence_members_max: u32,
    /// Time for which a member stays after its gateway was lost or drained, in ms.
    pub presence_grace_ms: u32,
}

impl Default for AppSettings {
    /// The limits of Pusher, with larger presence channels. The grace covers the second that
    /// pusher-js waits before it reconnects, and a new authorization.
    fn default() -> Self {
        Self {
            enabled: true,
            client_events: false,
            subscription_count: false,
            clients_without_token: false,
            connections_max: 0,
            events_per_second: 0,
            client_events_per_second: 10,
            event_bytes_max: 10_240,
            batch_events_max: 10,
            presence_members_max: 1000,
            presence_grace_ms: 3000,
        }
    }
}

/// Receiver of an app's webhooks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AppWebhook {
    /// URL that gets the requests.
    pub url: Arc<str>,
    /// Wanted events; empty: all.
    pub events: Vec<AppEvent>,
    /// Prefix of the wanted channels; empty: all.
    pub channel_prefix: Arc<str>,
    /// Whether a request may have several events.
    pub batch: bool,
}

impl AppWebhook {
    /// Whether the receiver wants this event of this channel.
    pub fn wants(&self, event: AppEvent, channel: &str) -> bool {
        (self.events.is_empty() || self.events.contains(&event))
            && channel.starts_with(&*self.channel_prefix)
    }
}

/// Kind of event in the webhooks of an app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum AppEvent {
    /// A channel got its first subscriber.
    ChannelOccupied,
    /// A channel lost its last subscriber.
    ChannelVacated,
    /// A user joined a presence channel.
    MemberAdded,
    /// A user left a presence channel.
    MemberRemoved,
    /// A client sent an event.
    ClientEvent,
    /// A client subscribed to an empty cache channel.
    CacheMiss,
    /// The number of subscribers of a channel changed.
    SubscriptionCount,
}

impl App {
    /// Creates an app with the default settings.
    pub fn new(id: &str, key: &str, secret: &str, created_ms: u64) -> Self {
        Self {
            id: id.into(),
            key: key.into(),
            secret: Secret::new(secret),
            previous_secret: None,
            settings: AppSettings::default(),
            webhooks: Vec::new(),
            is_fixed: false,
            created_ms,
            version: 0,
        }
    }

    /// Unique public key, by which clients of the Pusher protocol name the app. Without one, the
    /// app does not speak that protocol.
    pub fn pusher_key(&self) -> Option<&str> {
        Some(&*self.key).filter(|key| !key.is_empty())
    }

    /// Whether two apps differ at most in their versions.
    pub fn is_same(&self, other: &Self) -> bool {
        let at_same_version = Self {
            version: other.version,
            ..self.clone()
        };
        *other == at_same_version
    }

    /// Whether this is a later version of an app with the same id, and not a new app after its
    /// removal. Each change gives a fixed app the time of its file.
    pub fn continues(&self, former: &Self) -> bool {
        self.created_ms == former.created_ms || (self.is_fixed && self.key == former.key)
    }

    /// Size of the texts, in bytes.
    pub fn bytes(&self) -> usize {
        let webhooks = self
            .webhooks
            .iter()
            .map(|webhook| webhook.url.len() + webhook.channel_prefix.len());
        self.id.len() + self.key.len() + self.secret_lengths().chain(webhooks).sum::<usize>()
    }

    fn secret_lengths(&self) -> impl Iterator<Item = usize> {
        let previous = self.previous_secret.iter().map(|(secret, _)| secret);
        previous
            .chain([&self.secret])
            .map(|secret| secret.reveal().len())
    }

    pub(super) fn is_within_limits(&self) -> bool {
        let is_webhook = |webhook: &AppWebhook| {
            (1..=TEXT_BYTES_MAX).contains(&webhook.url.len())
                && webhook.events.is_sorted_by(|one, next| one < next)
                && is_optional_name(&webhook.channel_prefix)
        };

        is_app_id(&self.id)
            && self.pusher_key().is_none_or(is_app_key)
            // An encrypted secret is less than twice as long as the longest plain one.
            && self.secret_lengths().all(|length| (1..=2 * APP_SECRET_BYTES_MAX).contains(&length))
            && self.settings.presence_grace_ms <= PRESENCE_GRACE_MS_MAX
            && self.webhooks.len() <= APP_WEBHOOKS_MAX
            && self.webhooks.iter().all(is_webhook)
    }
}

/// Change of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppChange {
    /// The app exists, in place of the one with its id.
    Put(Arc<App>),
    /// The app with this id was removed.
    Removed(Arc<str>),
}

/// Apps, found by id and by key. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Apps {
    by_id: OrdMap<Arc<str>, Arc<App>>,
    by_key: OrdMap<Arc<str>, Arc<App>>,
}

impl Apps {
    /// App with this id.
    pub fn get(&self, id: &str) -> Option<&Arc<App>> {
        self.by_id.get(id)
    }

    /// App with this key.
    pub fn with_key(&self, key: &str) -> Option<&Arc<App>> {
        self.by_key.get(key)
    }

    /// All apps, ordered by id.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<App>> {
        self.by_id.values()
    }

    /// Number of apps.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether only the default app exists.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Applies a change. The changes of [`Self::changes_since`] may come in any order, also if two
    /// apps have exchanged their keys.
    pub fn change(&mut self, change: AppChange) {
        let former = match &change {
            AppChange::Put(app) => self.by_id.insert(Arc::clone(&app.id), Arc::clone(app)),
            AppChange::Removed(id) => self.by_id.remove(id),
        };

        // Another app may have taken the former key already.
        if let Some(former) = former
            && self.with_key(&former.key) == Some(&former)
        {
            self.by_key.remove(&former.key);
        }

        if let AppChange::Put(app) = change
            && app.pusher_key().is_some()
        {
            self.by_key.insert(Arc::clone(&app.key), app);
        }
    }

    /// Changes that lead from `former` to these apps.
    pub fn changes_since(&self, former: &Self) -> Vec<AppChange> {
        let change = |(id, app): (&Arc<str>, Option<&Arc<App>>)| {
            app.cloned()
                .map_or_else(|| AppChange::Removed(Arc::clone(id)), AppChange::Put)
        };
        changes(&former.by_id, &self.by_id).map(change).collect()
    }
}
