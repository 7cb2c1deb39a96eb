//! Log for the errors of a client. While the brokers are away, it reports many each second.

use rdkafka::ClientContext;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use switchboard_runtime::net::LogThrottle;

/// Callbacks that log one error a minute.
#[derive(Debug, Default)]
pub(super) struct ErrorLog(LogThrottle);

impl ClientContext for ErrorLog {
    fn error(&self, error: KafkaError, reason: &str) {
        let is_end = error.rdkafka_error_code() == Some(RDKafkaErrorCode::PartitionEOF);
        if !is_end && self.0.is_due() {
            tracing::warn!(%error, reason, "the client of Kafka reports an error");
        }
    }
}

impl ConsumerContext for ErrorLog {}
