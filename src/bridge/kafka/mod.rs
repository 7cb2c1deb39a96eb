//! Bridge of Kafka: topics as pushes, and changes into a topic.

mod assignments;
mod change_topic;
mod consumer;
mod error_log;
mod headers;
mod offsets;
mod partitions;
mod patterns;
mod producer;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::FutureRecord;
use switchboard_deadline::Deadline;
use switchboard_runtime::threads;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::delivery::{DeadLetter, DeadLetterFn, Deliveries, DeliveryLimits};
use crate::error::{BrokerError, DeadLetterError};
use crate::message::Content;
use crate::tasks::supervise;
use crate::{Bridge, DRAIN_TIMEOUT, changes};
use change_topic::ChangeTopic;
use consumer::TopicReader;
use producer::{Producer, ProducerClient};

/// Longest wait for an answer of the brokers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval of the checks whether the brokers answer.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Sources and targets in Kafka.
#[derive(Clone)]
pub struct KafkaSettings {
    /// `host:port` of some brokers, separated by commas.
    pub brokers: String,
    /// Topics to read: names, or regular expressions that begin with `^`.
    pub topics: Vec<String>,
    /// Consumer group. Bridges of one group share the partitions.
    pub group: String,
    /// Whether a new consumer group begins with the oldest record instead of the next.
    pub from_start: bool,
    /// Topic for dead letters.
    pub dead_letters: Option<String>,
    /// Topic for changes.
    pub changes_to: Option<String>,
    /// Properties of librdkafka, such as those for encryption and passwords.
    pub properties: Vec<(String, String)>,
}

impl fmt::Debug for KafkaSettings {
    /// Omits the properties, which contain passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaSettings")
            .field("brokers", &self.brokers)
            .finish_non_exhaustive()
    }
}

/// Parses properties of librdkafka: lines of `name=value`, and comments that begin with `#`.
///
/// # Errors
/// The number of a line of another form.
pub fn properties(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut properties = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let Some((name, value)) = line.split_once('=') else {
            return Err(format!("line {} is not of the form name=value", index + 1));
        };
        properties.push((name.trim().to_owned(), value.trim().to_owned()));
    }
    Ok(properties)
}

impl KafkaSettings {
    /// Configuration with defaults that the operator can override.
    fn client(&self, defaults: &[(&str, &str)]) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("client.id", "switchboard-bridge");
        for (name, value) in defaults {
            config.set(*name, *value);
        }
        for (name, value) in &self.properties {
            config.set(name, value);
        }
        config.set("bootstrap.servers", &self.brokers);
        config
    }

    fn dead_letter_fn(&self) -> Result<Option<DeadLetterFn>, KafkaError> {
        let Some(topic) = &self.dead_letters else {
            return Ok(None);
        };

        let topic = Arc::<str>::from(topic.as_str());
        let producer = Arc::new(Producer::new(self)?);
        Ok(Some(Arc::new(move |letter| {
            let topic = Arc::clone(&topic);
            let producer = Arc::clone(&producer);
            async move { store(&producer.client()?, &topic, &letter).await }.boxed()
        })))
    }
}

/// Stores a dead letter: the record as it was, with its origin and the reason in headers. Of a
/// record that is too large for the topic, only these headers and its size are stored.
async fn store(
    producer: &ProducerClient,
    topic: &str,
    letter: &DeadLetter,
) -> Result<(), DeadLetterError> {
    let DeadLetter { message, reason } = letter;
    let mut headers = OwnedHeaders::new();
    let own = [
        ("dead-reason", reason.as_bytes()),
        ("dead-topic", message.channel.as_bytes()),
        ("dead-offset", message.place.as_bytes()),
    ];
    for (key, value) in own {
        headers = headers.insert(Header {
            key,
            value: Some(value),
        });
    }

    // Only the entries of Redis streams have fields instead.
    let Content::Payload(payload) = &message.content else {
        return Ok(());
    };
    let mut all = headers.clone();
    for (key, value) in &message.headers {
        all = all.insert(Header {
            key,
            value: Some(value),
        });
    }
    let mut record = FutureRecord::<[u8], [u8]>::to(topic)
        .payload(payload)
        .headers(all);
    record.key = message.key.as_deref();

    let stored = match producer.send(record, ANSWER_TIMEOUT).await {
        Err((KafkaError::MessageProduction(RDKafkaErrorCode::MessageSizeTooLarge), _)) => {
            let headers = headers.insert(Header {
                key: "dead-omitted-bytes",
                value: Some(&payload.len().to_string()),
            });
            let record = FutureRecord::<[u8], [u8]>::to(topic).headers(headers);
            producer.send(record, ANSWER_TIMEOUT).await
        }
        stored => stored,
    };
    stored.map(drop).map_err(|(error, _)| error.into())
}

/// Runs the bridge until `stop`, and finishes what is under way.
pub(crate) async fn run(
    settings: KafkaSettings,
    bridge: Bridge,
    stop: CancellationToken,
) -> Result<(), BrokerError> {
    let mut tasks = JoinSet::new();
    if !settings.topics.is_empty() {
        let store_dead_letter = settings
            .dead_letter_fn()
            .map_err(BrokerError::KafkaSettings)?;
        let deliveries = Deliveries::new(bridge.sink(store_dead_letter), DeliveryLimits::shared(1));
        let reader = TopicReader::new(&settings, deliveries, &bridge.health)
            .map_err(BrokerError::KafkaSettings)?;
        tasks.spawn(reader.run(stop.clone()));
    }

    if let Some(topic) = &settings.changes_to {
        let log = ChangeTopic::new(&settings, topic).map_err(BrokerError::KafkaSettings)?;
        let health = bridge.health.part(format!("changes to {topic}"));
        let bridge = bridge.clone();
        let stop = stop.clone();
        tasks.spawn(async move {
            changes::copy(log, &bridge.api, &bridge.changes, health, stop).await;
            Ok(())
        });
    }

    let result = supervise(&mut tasks, stop.cancelled()).await;
    stop.cancel();

    let ended = async { while tasks.join_next().await.is_some() {} };
    if Deadline::after(DRAIN_TIMEOUT).limit(ended).await.is_err() {
        tracing::warn!("some messages are not pushed yet; Kafka gives them to the next bridge");
    }
    // A consumer that is dropped waits for its brokers.
    let _ = Deadline::after(ANSWER_TIMEOUT)
        .limit(tasks.shutdown())
        .await;
    result
}

/// Runs a blocking call of librdkafka outside the async threads.
async fn call_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, KafkaError> + Send + 'static,
) -> Result<T, BrokerError> {
    Ok(threads::run_blocking(work).await??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_lines_with_names_and_values() {
        let text = "# for the cluster\nsasl.username = bridge\r\n\nsasl.password=a=b \n";
        let pairs = [("sasl.username", "bridge"), ("sasl.password", "a=b")];
        assert_eq!(
            properties(text).unwrap(),
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
        assert_eq!(
            properties("a=b\nhush").unwrap_err(),
            "line 2 is not of the form name=value"
        );
    }
}
