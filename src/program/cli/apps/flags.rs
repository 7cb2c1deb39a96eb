//! Flags for the fields of an app.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use switchboard_directory::{AppEvent, AppWebhook};
use switchboard_runtime::net::http::location_of;
use switchboard_runtime::secret_file::read_secret;
use switchboard_wire::http::{AppBody, AppWebhookBody};

use crate::cli::{CommandError, Exit, times};

/// Source of a secret. No flag takes the text, because other users of a machine can read flags.
#[derive(Debug, Clone, Args)]
pub(super) struct SecretFlags {
    /// File with the secret, such as /dev/stdin. By default, the secret is random
    #[arg(long, value_name = "FILE")]
    app_secret_file: Option<PathBuf>,
}

impl SecretFlags {
    /// Secret in the file.
    pub(super) fn read(&self) -> Result<Option<String>, CommandError> {
        let Some(file) = &self.app_secret_file else {
            return Ok(None);
        };

        let text = read_secret(file).map_err(|error| {
            CommandError::new(Exit::Failed, format!("--app-secret-file: {error}"))
        })?;
        Ok(Some(text))
    }
}

/// Key, settings and webhooks of an app.
#[derive(Debug, Clone, Args)]
pub(super) struct AppFlags {
    /// Speak the Pusher protocol, with a public key. --app-key, --client-events,
    /// --subscription-count and --webhook turn this on, too
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pusher: Option<bool>,
    /// Public key, by which clients of the Pusher protocol name the app. By default, a random one
    #[arg(long, value_name = "KEY")]
    app_key: Option<String>,
    /// Serve clients and services of the app
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enabled: Option<bool>,
    /// Let clients send events to private and presence channels
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    client_events: Option<bool>,
    /// Tell subscribers the number of subscribers of their channels
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    subscription_count: Option<bool>,
    /// Admit clients of the app at /ws of gateways without client authentication
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    clients_without_token: Option<bool>,
    /// Maximum connections in the cluster. 0 is no limit
    #[arg(long, value_name = "N")]
    connections_max: Option<u32>,
    /// Maximum events of services per second, at each process. 0 is no limit
    #[arg(long, value_name = "N")]
    events_per_second: Option<u32>,
    /// Maximum client events per second of each connection. 0 is no limit of the app
    #[arg(long, value_name = "N")]
    client_events_per_second: Option<u32>,
    /// Maximum bytes in the data of an event
    #[arg(long, value_name = "N")]
    event_bytes_max: Option<u32>,
    /// Maximum events in a batch
    #[arg(long, value_name = "N")]
    batch_events_max: Option<u32>,
    /// Maximum members of a presence channel
    #[arg(long, value_name = "N")]
    presence_members_max: Option<u32>,
    /// Time for which a member stays after its gateway was lost or drained
    #[arg(long, value_name = "TIME", value_parser = times::duration)]
    presence_grace: Option<Duration>,
    /// Receiver of webhooks. Repeatable. The other receivers stay
    #[arg(long, value_name = "URL")]
    webhook: Vec<String>,
    /// Events for these receivers, such as member_added. For a new one by default, all events
    #[arg(long, value_name = "EVENT,…", value_delimiter = ',', value_parser = event, requires = "webhook")]
    webhook_events: Vec<AppEvent>,
    /// Prefix of the channels for these receivers. For a new one by default, all channels
    #[arg(long, value_name = "PREFIX", requires = "webhook")]
    webhook_channel_prefix: Option<String>,
    /// Send these receivers several events in one request
    #[arg(long, requires = "webhook")]
    webhook_batch: bool,
    /// Remove all former receivers of webhooks
    #[arg(long)]
    no_webhooks: bool,
}

fn event(text: &str) -> Result<AppEvent, String> {
    serde_json::from_value(text.trim().to_ascii_lowercase().into())
        .map_err(|error| error.to_string().replace("variant", "event"))
}

impl AppFlags {
    /// Whether the request builds on the receivers that the app has.
    pub(super) fn keeps_webhooks(&self) -> bool {
        !self.webhook.is_empty() && !self.no_webhooks
    }

    /// The `former` receivers, with the additions and changes of the flags.
    fn webhooks(&self, former: &[AppWebhook]) -> Vec<AppWebhookBody> {
        let unchanged = |webhook: &AppWebhook| AppWebhookBody {
            url: webhook.url.to_string(),
            events: webhook.events.clone(),
            channel_prefix: webhook.channel_prefix.to_string(),
            batch: webhook.batch,
        };
        let mut all: Vec<AppWebhookBody> = former.iter().map(unchanged).collect();

        for url in &self.webhook {
            let is_meant = |webhook: &AppWebhookBody| location_of(&webhook.url) == location_of(url);
            if !all.iter().any(is_meant) {
                all.push(AppWebhookBody {
                    url: url.clone(),
                    events: Vec::new(),
                    channel_prefix: String::new(),
                    batch: false,
                });
            }
            for webhook in all.iter_mut().filter(|webhook| is_meant(webhook)) {
                self.change(webhook, url);
            }
        }
        all
    }

    fn change(&self, webhook: &mut AppWebhookBody, url: &str) {
        // A masked URL keeps the password and the headers that it hides.
        if webhook.url.replacen("://***@", "://", 1) != url {
            url.clone_into(&mut webhook.url);
        }
        if !self.webhook_events.is_empty() {
            webhook.events.clone_from(&self.webhook_events);
        }
        if let Some(prefix) = &self.webhook_channel_prefix {
            webhook.channel_prefix.clone_from(prefix);
        }
        webhook.batch |= self.webhook_batch;
    }

    /// Request with the given flags, for an app that keeps these `former` receivers.
    pub(super) fn body(&self, former: &[AppWebhook]) -> AppBody {
        let names_webhooks = self.no_webhooks || !self.webhook.is_empty();

        AppBody {
            id: None,
            pusher: self.pusher,
            key: self.app_key.clone(),
            secret: None,
            enabled: self.enabled,
            client_events: self.client_events,
            subscription_count: self.subscription_count,
            clients_without_token: self.clients_without_token,
            connections_max: self.connections_max,
            events_per_second: self.events_per_second,
            client_events_per_second: self.client_events_per_second,
            event_bytes_max: self.event_bytes_max,
            batch_events_max: self.batch_events_max,
            presence_members_max: self.presence_members_max,
            presence_grace_ms: self
                .presence_grace
                .map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX)),
            webhooks: names_webhooks.then(|| self.webhooks(former)),
        }
    }
}
