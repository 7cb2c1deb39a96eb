//! Metrics that every request records. Their handles are kept, because finding a series by its
//! labels takes as long as a lookup of a user.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use crate::telemetry::PROCESS_LABEL;

/// Handles of the metrics about requests, by route.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    process: Arc<str>,
    requests: ArcSwap<ByRoute<u16>>,
    pushes: ArcSwap<ByRoute<&'static str>>,
    calls: ArcSwap<ByRoute<&'static str>>,
    /// Calls that wait for a connection or for an answer.
    pub(crate) open_calls: Gauge,
    pub(crate) session_streams: Gauge,
}

/// Duration of each route, and its counters by result.
type ByRoute<R> = BTreeMap<Box<str>, (Histogram, BTreeMap<R, Counter>)>;

impl RequestMetrics {
    pub(crate) fn new(process: Arc<str>) -> Self {
        let (requests, pushes, calls) = Default::default();
        let open_calls = gauge!("switchboard_calls_open", PROCESS_LABEL => Arc::clone(&process));
        let session_streams =
            gauge!("switchboard_session_streams", PROCESS_LABEL => Arc::clone(&process));
        Self {
            process,
            requests,
            pushes,
            calls,
            open_calls,
            session_streams,
        }
    }

    /// Records an answered HTTP request.
    pub(crate) fn http_request(&self, route: &str, code: u16, took: Duration) {
        let names = (
            "switchboard_http_request_duration_seconds",
            "switchboard_http_requests_total",
            "code",
        );
        self.record(&self.requests, names, route, took, [code]);
    }

    /// Records the pushes of one request. `route` is their kind, such as `user` or `batch`.
    pub(crate) fn pushes(
        &self,
        route: &str,
        took: Duration,
        outcomes: impl IntoIterator<Item = &'static str>,
    ) {
        let names = (
            "switchboard_push_duration_seconds",
            "switchboard_push_requests_total",
            "outcome",
        );
        self.record(&self.pushes, names, route, took, outcomes);
    }

    /// Records a call. `route` is `user` or `connection`.
    pub(crate) fn call(&self, route: &str, took: Duration, outcome: &'static str) {
        let names = (
            "switchboard_call_duration_seconds",
            "switchboard_call_requests_total",
            "outcome",
        );
        self.record(&self.calls, names, route, took, [outcome]);
    }

    fn record<R: Ord + Copy + ToString>(
        &self,
        by_route: &ArcSwap<ByRoute<R>>,
        (duration, total, label): (&'static str, &'static str, &'static str),
        route: &str,
        took: Duration,
        results: impl IntoIterator<Item = R>,
    ) {
        let mut known = by_route.load();
        let labels = || {
            [
                (PROCESS_LABEL, self.process.to_string()),
                ("route", route.to_owned()),
            ]
        };
        for result in results {
            if let Some(counter) = known
                .get(route)
                .and_then(|(_, counters)| counters.get(&result))
            {
                counter.increment(1);
                continue;
            }
            let counter = counter!(
                total,
                &[&labels()[..], &[(label, result.to_string())]].concat()
            );
            counter.increment(1);
            by_route.rcu(|all| {
                let mut all = ByRoute::clone(all);
                let of_route = all
                    .entry(route.into())
                    .or_insert_with(|| (histogram!(duration, &labels()), BTreeMap::new()));
                of_route.1.insert(result, counter.clone());
                all
            });
            known = by_route.load();
        }
        known
            .get(route)
            .into_iter()
            .for_each(|(durations, _)| durations.record(took));
    }
}
