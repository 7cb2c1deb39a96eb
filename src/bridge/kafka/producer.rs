//! Producer that stores records once and in order.

use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::{FutureProducer, Producer as _};
use switchboard_runtime::lock::Lock;

use super::KafkaSettings;
use super::error_log::ErrorLog;

pub(super) type ProducerClient = FutureProducer<ErrorLog>;

/// Producer that outlasts fatal errors, after which a client refuses all records.
pub(super) struct Producer {
    config: ClientConfig,
    client: Lock<ProducerClient>,
}

impl Producer {
    /// Creates a producer with further defaults, which the operator can override.
    pub(super) fn new(
        settings: &KafkaSettings,
        defaults: &[(&str, &str)],
    ) -> Result<Self, KafkaError> {
        // Keys get the same partitions as with clients in Java.
        let common = [
            ("partitioner", "murmur2_random"),
            ("message.timeout.ms", "30000"),
        ];
        let mut config = settings.client(&[&common, defaults].concat());
        config.set("enable.idempotence", "true");

        let client = Lock::new(config.create_with_context(ErrorLog::default())?);
        Ok(Self { config, client })
    }

    /// Client without a fatal error. Only the records of one client stay in order.
    pub(super) fn client(&self) -> Result<ProducerClient, KafkaError> {
        let mut current = self.client.lock();
        if current.client().fatal_error().is_some() {
            *current = self.config.create_with_context(ErrorLog::default())?;
        }
        Ok(current.clone())
    }
}
