//! Results of the pushes that this process took in the last minutes, for the console.
//!
//! A successful push costs one atomic update and one atomic read. The lock is needed only by
//! pushes that fail, and by pushes that may concern a failing gateway.

mod failures;
mod outages;
mod series;

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;

use futures_util::FutureExt;
use switchboard_runtime::clock;
use switchboard_wire::delivery::SmallList;
use switchboard_wire::http::{OutageCause, PushCounts, PushOutage, PushStats};
use switchboard_wire::peer::{Ack, TargetStatus};

use crate::hops;
use crate::order::Sequence;
use crate::request::{NotStored, PushRefused, PushReport, PushRequest, PushResult, Target};
use crate::router::{Local, Router};
use crate::runs::{OnResults, RunResults};
use crate::view::View;
use failures::{Failures, Fault};
use outages::Outages;
use series::{INTERVAL_MS, INTERVALS, Series};

/// Numbers of recent pushes by result, and the gateways at which they fail.
#[derive(Debug, Default)]
pub struct PushTally {
    delivered: Series,
    offline: Series,
    missed: Series,
    failed: Series,
    unavailable: Series,
    failures: Failures,
    outages: Outages,
}

impl PushTally {
    /// As [`Router::push`], and counts and logs the results.
    pub async fn push<V: View, L: Local>(
        &self,
        router: &Router<V, L>,
        requests: &[PushRequest],
    ) -> SmallList<PushResult> {
        let results = router.push(requests).await;
        self.note(&*router.view, requests, &results, clock::wall_ms());
        results
    }

    /// As [`Router::push_sequence`], and counts and logs the results.
    pub async fn push_sequence<V: View, L: Local>(
        &self,
        router: &Router<V, L>,
        sequence: &Sequence,
        on_results: &OnResults<'_>,
    ) {
        let counted = |run: RunResults<'_>| {
            let now_ms = clock::wall_ms();
            for push in &run {
                self.note(
                    &*router.view,
                    from_ref(push.request),
                    from_ref(&push.result),
                    now_ms,
                );
            }
            on_results(run);
        };
        router.push_sequence(sequence, &counted).await;
    }

    fn note(&self, view: &dyn View, requests: &[PushRequest], results: &[PushResult], now_ms: u64) {
        hops::finished(requests, results);

        for (request, pushed) in requests.iter().zip(results) {
            self.count(view, &request.target, request.message.ack, pushed, now_ms);
        }
    }

    /// Results of this process, whose name is `process`.
    pub fn stats(&self, view: &dyn View, process: &str) -> PushStats {
        let now_ms = clock::wall_ms();
        let counts = |back| PushCounts {
            delivered: self.delivered.get(now_ms, back),
            offline: self.offline.get(now_ms, back),
            missed: self.missed.get(now_ms, back),
            failed: self.failed.get(now_ms, back),
            unavailable: self.unavailable.get(now_ms, back),
        };
        let sessions = view.sessions().value;
        let epochs = sessions
            .iter()
            .map(|live| (&*live.session.gateway, live.epoch))
            .collect();

        PushStats {
            interval_ms: INTERVAL_MS,
            intervals: (0..INTERVALS).rev().map(counts).collect(),
            failing: self.failures.list(&epochs, process, now_ms),
            ..PushStats::default()
        }
    }

    /// Causes of the pushes that this process has counted as unavailable.
    pub fn outages(&self, process: &str) -> Vec<PushOutage> {
        self.outages.list(process, clock::wall_ms())
    }

    fn count(&self, view: &dyn View, target: &Target, ack: Ack, pushed: &PushResult, now_ms: u64) {
        let faults = faults(view, target, pushed);
        if let Ok(report) = pushed
            && self.failures.has_any(now_ms)
        {
            self.note_recoveries(view, target, report, &faults);
        }

        if !faults.is_empty() {
            self.failures.make_room(|| {
                let sessions = view.sessions().value.into_iter();
                sessions
                    .map(|live| Arc::clone(&live.session.gateway))
                    .collect()
            });
            self.failures.add(faults, view.revision(), now_ms);
            self.failed.add(now_ms);
            return;
        }

        let unavailable = |cause, message| {
            self.outages.note(cause, message, now_ms);
            &self.unavailable
        };
        let series = match pushed {
            Ok(PushReport {
                stored: Some(stored),
                ..
            }) if !stored.is_routed => unavailable(
                OutageCause::Directory,
                String::from("the message is stored, but was not routed"),
            ),
            Ok(report) if report.is_offline && report.results.is_empty() => &self.offline,
            Ok(report) if is_missed(report, ack) => &self.missed,
            Ok(_) => &self.delivered,
            Err(PushRefused::Offline { .. } | PushRefused::Fenced { .. }) => &self.offline,
            Err(PushRefused::Unavailable(why)) => {
                unavailable(OutageCause::Directory, why.to_string())
            }
            Err(PushRefused::NotStored(NotStored::Store(why))) => {
                unavailable(OutageCause::MessageStore, why.to_string())
            }
            Err(PushRefused::Timeout | PushRefused::Unreached { .. }) => &self.failed,
            // These refusals concern the request, and say nothing about its receivers.
            Err(
                PushRefused::Busy { .. }
                | PushRefused::KeyReused { .. }
                | PushRefused::Unlisted { .. }
                | PushRefused::NotStored(_),
            ) => return,
        };
        series.add(now_ms);
    }

    /// Ends the failures of the gateways that answered a push.
    fn note_recoveries(
        &self,
        view: &dyn View,
        target: &Target,
        report: &PushReport,
        faults: &[Fault],
    ) {
        let answered = match report.totals {
            // The report of a broadcast names only some of its connections.
            Some(_) => gateways_of(view, target),
            None => {
                // A silent gateway and a silent client both have the status `timeout`.
                let results = report
                    .results
                    .iter()
                    .filter(|result| result.status != TargetStatus::Timeout);
                results.map(|result| Arc::clone(&result.gateway)).collect()
            }
        };

        for gateway in &answered {
            let fault = faults.binary_search_by(|fault| fault.gateway.cmp(gateway));
            if fault.is_err() {
                self.failures.end(gateway);
            }
        }
    }
}

/// Gateways at which a push failed, each once and ordered by name.
fn faults(view: &dyn View, target: &Target, pushed: &PushResult) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut add = |gateways: &[Arc<str>], status| {
        for gateway in gateways.iter().map(Arc::clone) {
            faults.push(Fault { gateway, status });
        }
    };

    match pushed {
        Ok(report) => {
            for result in &report.results {
                if let TargetStatus::Unreachable | TargetStatus::Fenced = result.status {
                    add(from_ref(&result.gateway), result.status);
                }
            }
            if let Some(totals) = &report.totals {
                add(&totals.unanswered, TargetStatus::Unreachable);
            }
        }
        Err(PushRefused::Unreached { gateways }) => add(gateways, TargetStatus::Unreachable),
        Err(PushRefused::Timeout) => add(&gateways_of(view, target), TargetStatus::Timeout),
        Err(_) => {}
    }

    faults.sort_by(|one, other| one.gateway.cmp(&other.gateway));
    faults.dedup_by(|one, other| one.gateway == other.gateway);
    faults
}

/// Names of the gateways with receivers, as far as they are in memory.
fn gateways_of(view: &dyn View, target: &Target) -> Vec<Arc<str>> {
    let sessions: Vec<_> = match target {
        Target::User(user) => {
            let found = view.user(user).now_or_never().and_then(Result::ok);
            found
                .into_iter()
                .flat_map(|at| at.value)
                .map(|found| found.session)
                .collect()
        }
        Target::Connection(id) => view.session(id.epoch).value.into_iter().collect(),
        Target::Session(epoch) => view.session(*epoch).value.into_iter().collect(),
        Target::Topic(_) | Target::Topics(_) | Target::Processes(_) => {
            let held = target
                .topics()
                .iter()
                .filter_map(|topic| view.subscribed(topic));
            // The map lists a session with several of the topics once.
            held.flat_map(|at| at.value)
                .collect::<BTreeMap<_, _>>()
                .into_values()
                .collect()
        }
        Target::All => {
            let sessions = view.sessions().value.into_iter();
            sessions
                .filter(|live| live.connections > 0 || !view.holds_all())
                .map(|live| live.session)
                .collect()
        }
    };

    sessions
        .iter()
        .map(|session| Arc::clone(&session.gateway))
        .collect()
}

/// Whether a push had receivers, and none of them has the message or can still get it.
fn is_missed(report: &PushReport, ack: Ack) -> bool {
    let has_it = |status| match status {
        TargetStatus::Written => ack != Ack::Client,
        status => matches!(status, TargetStatus::Acked | TargetStatus::Queued),
    };
    match &report.totals {
        Some(totals) => totals.failed > 0 && totals.delivered + totals.queued == 0,
        None => {
            !report.results.is_empty() && !report.results.iter().any(|result| has_it(result.status))
        }
    }
}
