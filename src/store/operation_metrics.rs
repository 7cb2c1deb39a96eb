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
    ok: Counter,
    key_reused: Counter,
    unavailable: Counter,
    unknown: Counter,
    full: Counter,
    duration: Histogram,
    failures: LogThrottle,
}

impl OperationMetrics {
    pub(crate) fn new(process: &Arc<str>, operation: &'static str) -> Self {
        let process = || Arc::clone(process);
        let requests = |result: &'static str| {
            counter!(
                "switchboard_store_requests_total",
                "process" => process(),
                "operation" => operation,
                "result" => result
            )
        };

        Self {
            operation,
            ok: requests("ok"),
            key_reused: requests("key_reused"),
            unavailable: requests("unavailable"),
            unknown: requests("unknown"),
            full: requests("full"),
            duration: histogram!(
                "switchboard_store_request_duration_seconds",
                "process" => process(),
                "operation" => operation
            ),
            failures: LogThrottle::default(),
        }
    }

    /// Runs and records a call with one result.
    pub(crate) async fn measure<T>(
        &self,
        call: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let began = Instant::now();
        let result = call.await;
        self.record(began, std::slice::from_ref(&result));
        result
    }

    /// Records a call with its results.
    pub(crate) fn record<T>(&self, began: Instant, results: &[Result<T, StoreError>]) {
        self.duration.record(began.elapsed());
        for result in results {
            self.count(result.as_ref().err());
        }
    }

    fn count(&self, error: Option<&StoreError>) {
        let (counter, why) = match error {
            None => (&self.ok, None),
            Some(StoreError::KeyReused) => (&self.key_reused, None),
            Some(StoreError::Unavailable(why) | StoreError::NotServing(why)) => {
                (&self.unavailable, Some(why))
            }
            Some(StoreError::Unknown(why)) => (&self.unknown, Some(why)),
            Some(StoreError::Full(why)) => (&self.full, Some(why)),
        };
        counter.increment(1);

        if let Some(why) = why
            && self.failures.is_due()
        {
            tracing::warn!(operation = self.operation, %why, "requests to the message store fail");
        }
    }
}
