//! Latest pushes of this process that failed for lack of the directory or the message store.

use std::collections::BTreeMap;

use switchboard_runtime::lock::Lock;
use switchboard_wire::http::{OutageCause, PushOutage};

use super::series::{INTERVAL_MS, INTERVALS};

/// Time and error of the latest such push, by cause.
#[derive(Debug, Default)]
pub(super) struct Outages(Lock<BTreeMap<OutageCause, LatestError>>);

#[derive(Debug)]
struct LatestError {
    at_ms: u64,
    message: String,
}

impl Outages {
    pub(super) fn note(&self, cause: OutageCause, message: String, at_ms: u64) {
        self.0.lock().insert(cause, LatestError { at_ms, message });
    }

    /// Outages within the intervals that the numbers of pushes cover.
    pub(super) fn list(&self, process: &str, now_ms: u64) -> Vec<PushOutage> {
        let body = |(cause, latest): (&OutageCause, &LatestError)| PushOutage {
            cause: *cause,
            message: latest.message.clone(),
            age_ms: now_ms.saturating_sub(latest.at_ms),
            process: process.to_owned(),
        };

        self.0
            .lock()
            .iter()
            .map(body)
            .filter(|outage| outage.age_ms < INTERVALS * INTERVAL_MS)
            .collect()
    }
}
