//! Metrics that every request records. Their handles are kept, because finding a series by its
//! labels takes as long as a lookup of a user.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};
use switchboard_runtime::lock::Lock;

use crate::telemetry::PROCESS_LABEL;

/// Handles of the metrics about requests, by route.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    process: Arc<str>,
    requests: Lock<ByRoute<u16>>,
    pushes: Lock<ByRoute<&'static str>>,
}

/// Duration of each route, and its counters by result.
type ByRoute<R> = BTreeMap<Box<str>, (Histogram, BTreeMap<R, Counter>)>;

impl RequestMetrics {
    pub(crate) fn new(process: Arc<str>) -> Self {
        Self { process, requests: Lock::default(), pushes: Lock::default() }
    }

    /// Records an answered HTTP request.
    pub(crate) fn http_request(&self, route: &str, code: u16, took: Duration) {
        let names = ("switchboard_http_request_duration_seconds", "switchboard_http_requests_total", "code");
        self.record(&self.requests, names, route, took, [code]);
    }

    /// Records the pushes of one request. `route` is their kind, such as `user` or `batch`.
    pub(crate) fn pushes(&self, route: &str, took: Duration, outcomes: impl IntoIterator<Item = &'static str>) {
        let names = ("switchboard_push_duration_seconds", "switchboard_push_requests_total", "outcome");
        self.record(&self.pushes, names, route, took, outcomes);
    }

    fn record<R: Ord + Copy + ToString>(
        &self,
        by_route: &Lock<ByRoute<R>>,
        (duration, total, label): (&'static str, &'static str, &'static str),
        route: &str,
        took: Duration,
        results: impl IntoIterator<Item = R>,
    ) {
        let (process, by_route) = (|| Arc::clone(&self.process), &mut *by_route.lock());
        let (durations, counters) = match by_route.get_mut(route) {
            Some(known) => known,
            None => by_route.entry(route.into()).or_insert((
                histogram!(duration, PROCESS_LABEL => process(), "route" => route.to_owned()),
                BTreeMap::new(),
            )),
        };
        durations.record(took);
        for result in results {
            let new = || counter!(total, PROCESS_LABEL => process(), "route" => route.to_owned(), label => result.to_string());
            counters.entry(result).or_insert_with(new).increment(1);
        }
    }
}
