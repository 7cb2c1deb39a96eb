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
    pub(crate) service_streams: Gauge,
}

type ByRoute<R> = BTreeMap<Box<str>, RouteMetrics<R>>;

/// Durations of a route, and its counters by result.
#[derive(Debug, Clone)]
struct RouteMetrics<R> {
    durations: Histogram,
    counters: BTreeMap<R, Counter>,
}

/// Names of the metrics about one kind of request.
#[derive(Clone, Copy)]
struct MetricNames {
    duration: &'static str,
    total: &'static str,
    result_label: &'static str,
}

impl RequestMetrics {
    pub(crate) fn new(process: Arc<str>) -> Self {
        let open_calls = gauge!("switchboard_calls_open", PROCESS_LABEL => Arc::clone(&process));
        let session_streams =
            gauge!("switchboard_session_streams", PROCESS_LABEL => Arc::clone(&process));
        let service_streams =
            gauge!("switchboard_service_streams", PROCESS_LABEL => Arc::clone(&process));
        Self {
            process,
            requests: ArcSwap::default(),
            pushes: ArcSwap::default(),
            calls: ArcSwap::default(),
            open_calls,
            session_streams,
            service_streams,
        }
    }

    /// Records an answered HTTP request.
    pub(crate) fn http_request(&self, route: &str, code: u16, took: Duration) {
        let names = MetricNames {
            duration: "switchboard_http_request_duration_seconds",
            total: "switchboard_http_requests_total",
            result_label: "code",
        };
        self.record(&self.requests, names, route, took, [code]);
    }

    /// Records the pushes of one request. `route` is their kind, such as `user` or `batch`.
    pub(crate) fn pushes(
        &self,
        route: &str,
        took: Duration,
        outcomes: impl IntoIterator<Item = &'static str>,
    ) {
        let names = MetricNames {
            duration: "switchboard_push_duration_seconds",
            total: "switchboard_push_requests_total",
            result_label: "outcome",
        };
        self.record(&self.pushes, names, route, took, outcomes);
    }

    /// Records a call. `route` is `user` or `connection`.
    pub(crate) fn call(&self, route: &str, took: Duration, outcome: &'static str) {
        let names = MetricNames {
            duration: "switchboard_call_duration_seconds",
            total: "switchboard_call_requests_total",
            result_label: "outcome",
        };
        self.record(&self.calls, names, route, took, [outcome]);
    }

    fn record<R: Ord + Copy + ToString>(
        &self,
        by_route: &ArcSwap<ByRoute<R>>,
        names: MetricNames,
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
            if let Some(of_route) = known.get(route)
                && let Some(counter) = of_route.counters.get(&result)
            {
                counter.increment(1);
                continue;
            }

            // The first such result registers its counter, and adds it to a copy of the table.
            let result_label = [(names.result_label, result.to_string())];
            let counter = counter!(names.total, &[&labels()[..], &result_label].concat());
            counter.increment(1);

            by_route.rcu(|all| {
                let mut all = ByRoute::clone(all);
                let of_route = all.entry(route.into()).or_insert_with(|| RouteMetrics {
                    durations: histogram!(names.duration, &labels()),
                    counters: BTreeMap::new(),
                });
                of_route.counters.insert(result, counter.clone());
                all
            });
            known = by_route.load();
        }

        if let Some(of_route) = known.get(route) {
            of_route.durations.record(took);
        }
    }
}
