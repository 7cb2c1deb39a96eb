//! Log lines about the hops of a push with a trace context. Their number grows with the gateways of
//! a push, not with its receivers.

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_directory::scope;
use switchboard_wire::peer::{Delivery, DetachedStatus, Message, TargetStatus};

use crate::key;
use crate::request::{PushRefused, PushReport, PushRequest, Target};
use crate::trace::{PUSH_LOG, Trace, log_hop};

/// Log of one message. Without a trace context it is empty, and writes nothing.
#[derive(Debug)]
pub struct HopLog(Option<(Arc<Trace>, Arc<Message>)>);

impl HopLog {
    /// Creates the log of a message.
    pub fn new(trace: Option<&Arc<Trace>>, message: &Arc<Message>) -> Self {
        Self(trace.map(|trace| (Arc::clone(trace), Arc::clone(message))))
    }

    pub(super) fn of(request: &PushRequest) -> Self {
        Self::new(request.trace.as_ref(), &request.message)
    }

    /// Logs an attempt to reach a gateway, by `link` or by `deliver_url`.
    pub(super) fn sending(&self, gateway: &str, by: &str) {
        let Some((trace, message)) = &self.0 else { return };
        log_hop!(PUSH_LOG, trace, message_id = &*message.id, gateway, by, "sending a push");
    }

    /// Logs the result at the sockets of this gateway. `from` is the sender, if that is another
    /// process.
    pub fn handled(&self, from: Option<&str>, delivery: &Delivery) {
        let Some((trace, message)) = &self.0 else { return };
        let result = || Counts::of_delivery(message, delivery).text();
        log_hop!(PUSH_LOG, trace, message_id = &*message.id, from, result = result(), "handled a push");
    }
}

/// Requests of one request that have a trace context. Requests that share a message count as one.
#[derive(Debug)]
pub(super) struct TracedRequests(Vec<(HopLog, Target, std::ops::Range<usize>)>);

impl TracedRequests {
    pub(super) fn new(requests: &[PushRequest]) -> Self {
        let (mut traced, mut start) = (Vec::new(), 0);
        for list in requests.chunk_by(|one, next| Arc::ptr_eq(&one.message, &next.message)) {
            if list[0].trace.is_some() {
                traced.push((HopLog::of(&list[0]), list[0].target.clone(), start..start + list.len()));
            }
            start += list.len();
        }
        Self(traced)
    }

    /// Logs the results, of which each request has one.
    pub(super) fn finished(self, results: &[Result<PushReport, PushRefused>]) {
        for (HopLog(traced), target, positions) in self.0 {
            let Some((trace, message)) = traced else { continue };
            let (app, to) = receivers(&target, &message, positions.len());
            let result = || Counts::of_results(&results[positions.clone()]).text();
            log_hop!(PUSH_LOG, &trace, message_id = &*message.id, app, to, result = result(), "finished a push");
        }
    }
}

/// App and description of the receivers of `requests` requests, of which the first has this target.
fn receivers<'a>(target: &'a Target, message: &'a Message, requests: usize) -> (Option<&'a str>, String) {
    match target {
        Target::User(user) if requests > 1 => (scope::app_of(user), format!("{requests} users")),
        Target::User(user) => (scope::app_of(user), format!("user {}", scope::bare(user))),
        Target::Connection(id) => (None, format!("connection {id}")),
        Target::Topic(topic) => (scope::app_of(topic), format!("topic {}", scope::bare(topic))),
        Target::All => (message.topic.as_deref().and_then(scope::app_of), String::from("all")),
    }
}

/// Numbers of receivers, by result.
#[derive(Debug, Default)]
struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    fn of_delivery(message: &Message, delivery: &Delivery) -> Self {
        let mut counts = Self::default();
        match delivery {
            _ if key::is_refusal(delivery) => counts.add("key_reused", 1),
            Delivery::Each(statuses) | Delivery::Replied { statuses, .. } => {
                statuses.iter().for_each(|status| counts.add(status_word(*status), 1));
            }
            Delivery::Many(reached) => counts.add_broadcast(reached.delivered, reached.failed, reached.queued),
            Delivery::Away(all) => all.iter().for_each(|of| counts.add(detached_word(*of, message), 1)),
            Delivery::Busy => counts.add("rate_limited", 1),
        }
        counts
    }

    fn of_results(results: &[Result<PushReport, PushRefused>]) -> Self {
        let mut counts = Self::default();
        for result in results {
            match result {
                Ok(PushReport { totals: Some(all), .. }) => counts.add_broadcast(all.delivered, all.failed, all.queued),
                Ok(report) => report.results.iter().for_each(|result| counts.add(status_word(result.status), 1)),
                Err(refused) => counts.add(refused.word(), 1),
            }
        }
        counts
    }

    fn add(&mut self, result: &'static str, count: u64) {
        if count > 0 {
            *self.0.entry(result).or_default() += count;
        }
    }

    fn add_broadcast(&mut self, delivered: u64, failed: u64, queued: u64) {
        self.add("delivered", delivered);
        self.add("failed", failed);
        self.add("queued", queued);
    }

    /// Text such as `1 gone, 2 written`.
    fn text(&self) -> String {
        let parts: Vec<_> = self.0.iter().map(|(result, count)| format!("{count} {result}")).collect();
        if parts.is_empty() { String::from("no receivers") } else { parts.join(", ") }
    }
}

fn status_word(status: TargetStatus) -> &'static str {
    match status {
        TargetStatus::Acked => "acked",
        TargetStatus::Written => "written",
        TargetStatus::Gone => "gone",
        TargetStatus::Fenced => "fenced",
        TargetStatus::Slow => "slow",
        TargetStatus::Unreachable => "unreachable",
        TargetStatus::Timeout => "timeout",
        TargetStatus::Queued => "queued",
        TargetStatus::Refused => "refused",
    }
}

fn detached_word(statuses: DetachedStatus, message: &Message) -> &'static str {
    match statuses {
        DetachedStatus::Away if message.keep_ms == 0 => "missed",
        DetachedStatus::Away => "queued",
        DetachedStatus::Moved(_) => "moved",
        DetachedStatus::Unknown => "gone",
    }
}
