//! Metrics of a directory node that are counted at the event: proposed operations, served watches.

use std::sync::Arc;

use metrics::{Counter, Gauge, gauge};
use switchboard_directory::scope::has_rule_marker;
use switchboard_directory::{Command, Entry, Op, OpOutcome, OpRefused, Outcome};

/// Counters of proposed operations, looked up once.
#[derive(Debug)]
pub(super) struct OpMetrics {
    register_ok: Counter,
    register_pending: Counter,
    register_limit: Counter,
    register_conflict: Counter,
    register_refused: Counter,
    unregister: Counter,
    meta_ok: Counter,
    meta_refused: Counter,
    topics_ok: Counter,
    topics_refused: Counter,
    members_ok: Counter,
    members_limit: Counter,
    members_refused: Counter,
    takeovers: Counter,
    fenced: Counter,
}

impl OpMetrics {
    pub(super) fn new(process: &Arc<str>) -> Self {
        let counter = |op: &'static str, result: &'static str| {
            metrics::counter!(
                "switchboard_ops_total",
                "process" => Arc::clone(process),
                "op" => op,
                "result" => result
            )
        };

        Self {
            register_ok: counter("register", "ok"),
            register_pending: counter("register", "pending"),
            register_limit: counter("register", "limit"),
            register_conflict: counter("register", "conflict"),
            register_refused: counter("register", "refused"),
            unregister: counter("unregister", "ok"),
            meta_ok: counter("meta", "ok"),
            meta_refused: counter("meta", "refused"),
            topics_ok: counter("topics", "ok"),
            topics_refused: counter("topics", "refused"),
            members_ok: counter("members", "ok"),
            members_limit: counter("members", "limit"),
            members_refused: counter("members", "refused"),
            takeovers: metrics::counter!(
                "switchboard_takeovers_total",
                "process" => Arc::clone(process)
            ),
            fenced: counter("batch", "refused"),
        }
    }

    /// Counts the operations of an entry.
    pub(super) fn count(&self, entry: &Entry, outcomes: &[Outcome]) {
        for (command, outcome) in entry.commands.iter().zip(outcomes) {
            match (command, outcome) {
                (Command::Batch(batch), Outcome::Batch(Ok(done))) => {
                    for (op, outcome) in batch.ops.iter().zip(done.ops.iter()) {
                        self.count_op(op, outcome);
                    }
                }
                (Command::Batch(_), _) => self.fenced.increment(1),
                _ => {}
            }
        }
    }

    fn count_op(&self, op: &Op, outcome: &OpOutcome) {
        let counter = match (op, outcome) {
            (Op::Register(_), outcome) => match outcome {
                OpOutcome::Pending => &self.register_pending,
                OpOutcome::Refused(OpRefused::ConnectionLimit { .. }) => &self.register_limit,
                OpOutcome::Refused(OpRefused::Conflict { .. }) => &self.register_conflict,
                OpOutcome::Refused(_) => &self.register_refused,
                _ => &self.register_ok,
            },
            (Op::Unregister { .. }, _) => &self.unregister,
            (Op::Meta { .. }, OpOutcome::Refused(_)) => &self.meta_refused,
            (Op::Meta { .. }, _) => &self.meta_ok,
            (Op::MembersReported { .. }, _) => &self.members_ok,
            (Op::Join { topics } | Op::Leave { topics }, outcome)
                if topics.first().is_some_and(|name| has_rule_marker(name)) =>
            {
                match outcome {
                    OpOutcome::Refused(OpRefused::TopicLimit) => &self.members_limit,
                    OpOutcome::Refused(_) => &self.members_refused,
                    _ => &self.members_ok,
                }
            }
            (Op::Join { .. } | Op::Leave { .. }, OpOutcome::Refused(_)) => &self.topics_refused,
            (Op::Join { .. } | Op::Leave { .. }, _) => &self.topics_ok,
        };
        counter.increment(1);

        // A pending newcomer takes over, too, unless another one comes in between.
        if matches!(outcome, OpOutcome::Pending)
            || matches!(outcome, OpOutcome::Registered { superseded, .. } if !superseded.is_empty())
        {
            self.takeovers.increment(1);
        }
    }
}

/// Gauge of served watches, which counts one watch until it is dropped.
pub(super) struct WatchGauge(Gauge);

impl WatchGauge {
    pub(super) fn begin(process: &Arc<str>) -> Self {
        let watchers = gauge!("switchboard_watchers", "process" => Arc::clone(process));
        watchers.increment(1.0);
        Self(watchers)
    }
}

impl Drop for WatchGauge {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}
