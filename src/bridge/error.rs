//! Failures of the brokers.

#[cfg(feature = "kafka")]
use rdkafka::error::KafkaError;
use redis::RedisError;

/// Failure of a broker, or of the log of changes in it.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// Redis is not reached, or refuses a command.
    #[error(transparent)]
    Redis(#[from] RedisError),
    /// The stored position of the changes is unreadable.
    #[error(transparent)]
    Position(#[from] InvalidPosition),
    /// Another writer has appended changes to the Redis stream with this key.
    #[error("{0:?} has another position, because another writer has changed it")]
    OtherWriter(String),
    /// Another bridge stays in the group with other rules.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// The stream or topic with this name is a source, and also the place of dead letters.
    #[error(
        "the bridge would read its own dead letters in {0:?} without end; name another place with --dead-letters"
    )]
    ReadsDeadLetters(String),
    /// Kafka is not reached, or refuses a request.
    #[cfg(feature = "kafka")]
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    /// librdkafka refuses the settings.
    #[cfg(feature = "kafka")]
    #[error("the settings for Kafka can't be used: {0}")]
    KafkaSettings(#[source] KafkaError),
    /// The consumer has a fatal error, such as another member with its `group.instance.id`.
    #[cfg(feature = "kafka")]
    #[error("the bridge can't stay in its consumer group: {0}")]
    FatalConsumerError(String),
    /// The producer has ended before it reported on a record.
    #[cfg(feature = "kafka")]
    #[error("the producer has ended")]
    ProducerEnded,
    /// A task of the bridge has panicked, or was cancelled.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl BrokerError {
    /// Whether another start with the same settings would fail, too.
    pub fn is_about_settings(&self) -> bool {
        match self {
            Self::Conflict(_) | Self::ReadsDeadLetters(_) => true,
            #[cfg(feature = "kafka")]
            Self::KafkaSettings(_) => true,
            _ => false,
        }
    }
}

/// Source that another bridge of the group serves with other rules.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "another bridge of the group {group:?} serves the {subject} with other rules, or for another \
     cluster or app; stop that bridge, or give this one the same flags or a --group of its own"
)]
pub struct Conflict {
    pub(crate) group: String,
    /// Kind and name of the source.
    pub(crate) subject: String,
}

/// Text that is no [`Position`](crate::changes::Position).
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no position in changes")]
pub struct InvalidPosition(pub(crate) String);

/// Reason why a dead letter is not stored.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    /// Redis is not reached, or refuses the entry.
    #[error("{}", explained(.0))]
    Redis(#[from] RedisError),
    /// Kafka is not reached, or refuses the record.
    #[cfg(feature = "kafka")]
    #[error("topic {topic}: {error}")]
    Kafka {
        /// Topic of dead letters.
        topic: std::sync::Arc<str>,
        /// Cause.
        error: KafkaError,
    },
}

/// Text of an error, with its usual cause.
pub(crate) fn explained(error: &RedisError) -> String {
    let text = error.to_string();
    let cause = match error.code() {
        Some("NOPERM") => {
            "the user also needs the keys ~{switchboard:GROUP}:*; see the rights in the manual"
        }
        _ if text.contains("READONLY") || error.code() == Some("READONLY") => {
            "this is a replica; name the master, or its Sentinels with redis+sentinel://"
        }
        _ if text.contains("unknown command") => {
            "the address of a Sentinel is redis+sentinel://HOST:PORT/MASTER"
        }
        _ => return text,
    };
    format!("{text} ({cause})")
}
