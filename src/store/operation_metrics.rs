//! Metrics and log lines about the requests of a process to its store.

use std::sync::Arc;

use metrics::{Counter, Histogram, counter, histogram};
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::stored::StoreError;
use tokio::time::Instant;

/// Metrics of one operation, looked up once.
#[derive(Debug)]
pub(crate) struct OperationMetrics {
    operation: &'static str,
    results: [Counter; 5],
    duration: Histogram,
    failures: LogThrottle,
}

impl OperationMetrics {
    pub(crate) fn new(process: &Arc<str>, operation: &'static str) -> Self {
        let process = || Arc::clone(process);
        let results = ["ok", "key_reused", "unavailable", "unknown", "full"].map(|result| {
            counter!("switchboard_store_requests_total", "process" => process(), "operation" => operation, "result" => result)
        });
        let duration = histogram!("switchboard_store_request_duration_seconds", "process" => process(), "operation" => operation);
        Self {
            operation,
            results,
            duration,
            failures: LogThrottle::default(),
        }
    }

    /// Records a call with its results: one, or one for each appended message.
    pub(crate) fn record<T>(&self, began: Instant, results: &[Result<T, StoreError>]) {
        self.duration.record(began.elapsed());
        results
            .iter()
            .for_each(|result| self.count(result.as_ref().err()));
    }

    fn count(&self, error: Option<&StoreError>) {
        let (result, why) = match error {
            None => (0, None),
            Some(StoreError::KeyReused) => (1, None),
            Some(StoreError::Unavailable(why) | StoreError::Paused(why)) => (2, Some(why)),
            Some(StoreError::Unknown(why)) => (3, Some(why)),
            Some(StoreError::Full(why)) => (4, Some(why)),
        };
        self.results[result].increment(1);
        if let Some(why) = why.filter(|_| self.failures.is_due()) {
            tracing::warn!(operation = self.operation, %why, "requests to the message store fail");
        }
    }
}
