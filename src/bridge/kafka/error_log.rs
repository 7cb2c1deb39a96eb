//! Log for the errors of a client. While the brokers are away, it reports many each second.

use rdkafka::ClientContext;
use rdkafka::client::DefaultClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use switchboard_runtime::net::LogThrottle;

/// Facility of the log lines about failed connections.
const FAILED_CONNECTION: &str = "FAIL";

/// Callbacks that log one error or failed connection a minute.
#[derive(Debug, Default)]
pub(super) struct ErrorLog(LogThrottle);

impl ClientContext for ErrorLog {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        if facility != FAILED_CONNECTION || self.0.is_due() {
            DefaultClientContext.log(level, facility, line);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let is_end = error.rdkafka_error_code() == Some(RDKafkaErrorCode::PartitionEOF);
        if !is_end && self.0.is_due() {
            tracing::warn!(%error, reason, "the client of Kafka reports an error");
        }
    }
}

impl ConsumerContext for ErrorLog {}
