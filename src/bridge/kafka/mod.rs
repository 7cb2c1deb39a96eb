//! Bridge of Kafka: topics as pushes, and changes into a topic.

mod assignments;
mod change_topic;
mod claim;
mod consumer;
mod dead_letters;
mod error_log;
mod headers;
mod native;
mod offsets;
mod partitions;
mod patterns;
mod producer;
mod starts;
mod watermarks;

use std::fmt;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use switchboard_deadline::Deadline;
use switchboard_runtime::threads;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::BrokerError;
use crate::tasks::supervise;
use crate::{Bridge, DRAIN_TIMEOUT, changes};
use change_topic::ChangeTopic;
use consumer::TopicReader;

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
    /// Topic for dead letters, instead of the group's own.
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

    /// Value of a property. Its last line counts, as in the client.
    fn property(&self, name: &str) -> Option<&str> {
        let (_, value) = self.properties.iter().rfind(|(own, _)| own == name)?;
        Some(value)
    }

    fn dead_letter_topic(&self) -> String {
        let default = || dead_letters::default_topic(&self.group);
        self.dead_letters.clone().unwrap_or_else(default)
    }
}

/// Runs the bridge until `stop`, and finishes what is under way.
pub(crate) async fn run(
    settings: KafkaSettings,
    bridge: Bridge,
    stop: CancellationToken,
) -> Result<(), BrokerError> {
    let dead_letters = settings.dead_letter_topic();
    if settings.topics.contains(&dead_letters) {
        return Err(BrokerError::ReadsDeadLetters(dead_letters));
    }

    let mut tasks = JoinSet::new();
    if !settings.topics.is_empty() {
        let reader = TopicReader::new(&settings, &bridge).map_err(BrokerError::KafkaSettings)?;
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
