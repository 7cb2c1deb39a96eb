//! Bridges between message brokers and the HTTP API: messages of Redis and Kafka become pushes, and
//! changes of the directory become their messages.
//!
//! A bridge is a client of the API, like any service.
//!
//! - [`message`], `formats`, [`rules`], `narrowing`, [`receiver`]: from a message to a push
//! - `fingerprint`: one set of rules for each source of a group
//! - [`delivery`]: order, retries and dead letters, for every broker
//! - [`changes`]: changes for a log of any broker
//! - [`redis`], `kafka`: the brokers; [`error`]: their failures
//! - [`api`], [`health`], [`listener`]: requests to the API, readiness, metrics

pub mod api;
mod backoff;
pub mod changes;
pub mod delivery;
pub mod error;
mod fingerprint;
mod formats;
pub mod health;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod listener;
pub mod message;
mod narrowing;
pub mod receiver;
pub mod redis;
pub mod rules;
mod slow_topics;
mod tasks;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use switchboard_client::Client;
use tokio_util::sync::CancellationToken;

use api::Api;
use changes::ChangesRequest;
use delivery::{DeadLetterFn, Sink};
use error::BrokerError;
use health::Health;
use rules::Rules;

/// Time for messages under way when the bridge stops. Orchestrators kill a process after 30 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The half of a bridge that all brokers share.
#[derive(Debug, Clone)]
pub struct Bridge {
    api: Arc<Api>,
    rules: Arc<Rules>,
    changes: Arc<ChangesRequest>,
    health: Health,
}

/// Broker with its settings.
#[derive(Debug, Clone)]
pub enum Broker {
    /// Redis.
    Redis(redis::RedisSettings),
    /// Kafka.
    #[cfg(feature = "kafka")]
    Kafka(kafka::KafkaSettings),
}

impl Broker {
    fn has_sources(&self) -> bool {
        match self {
            Self::Redis(redis) => !redis.channels.is_empty() || !redis.streams.is_empty(),
            #[cfg(feature = "kafka")]
            Self::Kafka(kafka) => !kafka.topics.is_empty(),
        }
    }

    fn takes_changes(&self) -> bool {
        match self {
            Self::Redis(redis) => redis.changes_to.is_some(),
            #[cfg(feature = "kafka")]
            Self::Kafka(kafka) => kafka.changes_to.is_some(),
        }
    }
}

impl Bridge {
    /// Creates a bridge to the APIs of this client. `app` is the app that the client names.
    pub fn new(client: Client, app: Option<&str>, rules: Rules, changes: ChangesRequest) -> Self {
        let health = Health::default();
        let api = Arc::new(Api::new(client, app, health.part("API")));
        Self {
            api,
            rules: Arc::new(rules),
            changes: Arc::new(changes),
            health,
        }
    }

    /// Readiness of the bridge.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Connects the bridge to a broker until `stop`, and finishes what is under way.
    ///
    /// # Errors
    /// When a setting of the broker can't be used, or a part of the bridge can't go on.
    pub async fn run(self, broker: Broker, stop: CancellationToken) -> Result<(), BrokerError> {
        let mut roles = Vec::new();
        if broker.has_sources() {
            roles.push("push");
        }
        if broker.takes_changes() {
            roles.push("read");
        }

        let api = Arc::clone(&self.api);
        let work = async {
            match broker {
                Broker::Redis(settings) => redis::run(settings, self, stop).await,
                #[cfg(feature = "kafka")]
                Broker::Kafka(settings) => kafka::run(settings, self, stop).await,
            }
        };
        tokio::select! {
            done = work => done,
            () = api.keep_checking(&roles) => Ok(()),
        }
    }

    /// Way of messages to the API, or else to the stream or topic `dead_letters`.
    fn sink(&self, dead_letters: &str, store_dead_letter: DeadLetterFn) -> Sink {
        let api = Arc::clone(&self.api);
        let push = Arc::new(move |push| {
            let api = Arc::clone(&api);
            async move { api.push(push).await }.boxed()
        });

        Sink {
            rules: Arc::clone(&self.rules),
            push,
            dead_letters: dead_letters.into(),
            store_dead_letter,
            logs: Arc::default(),
            health: self.health.clone(),
        }
    }
}
