//! Log lines about the hops of a push with a trace context. Their number grows with the gateways of
//! a push, not with its receivers.

use std::collections::BTreeMap;
use std::sync::Arc;

use switchboard_directory::scope;
use switchboard_wire::call::CallOutcome;
use switchboard_wire::delivery::{
    BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult, Message, Receipt, Recipients,
};
use switchboard_wire::peer::TargetStatus;

use crate::request::{PushReport, PushRequest, PushResult, Target};
use crate::trace::{PUSH_LOG, Trace, log_hop};

/// Logs an attempt to reach a gateway, by `link` or by `deliver_url`.
pub(super) fn sending(
    trace: Option<&Arc<Trace>>,
    deliveries: &[Delivery],
    gateway: &str,
    by: &str,
) {
    let Some(trace) = trace else { return };
    for delivery in deliveries {
        log_hop!(
            PUSH_LOG,
            trace,
            message_id = &*delivery.message.id,
            gateway,
            by,
            "sending a push"
        );
    }
}

/// Logs the results at the sockets of this gateway. `from` is the sender, if that is another
/// process.
pub fn handled(
    trace: Option<&Arc<Trace>>,
    from: Option<&str>,
    deliveries: &[Delivery],
    results: &[DeliveryResult],
) {
    let Some(trace) = trace else { return };
    for (delivery, result) in deliveries.iter().zip(results) {
        // The text is built only if the line is logged.
        let result = || Counts::of_delivery(&delivery.to, result).text();
        log_hop!(
            PUSH_LOG,
            trace,
            message_id = &*delivery.message.id,
            from,
            result = result(),
            "handled a push"
        );
    }
}

/// Logs the outcome of the call with this id at a socket of this gateway.
pub fn handled_call(trace: Option<&Trace>, id: &str, outcome: &CallOutcome) {
    let Some(trace) = trace else { return };
    log_hop!(
        PUSH_LOG,
        trace,
        message_id = id,
        result = outcome.word(),
        "handled a call"
    );
}

/// Logs the results of a batch. Pushes that share a message count as one.
pub(super) fn finished(requests: &[PushRequest], mut results: &[PushResult]) {
    let Some(trace) = requests.first().and_then(|request| request.trace.as_ref()) else {
        return;
    };

    for list in requests.chunk_by(|one, next| Arc::ptr_eq(&one.message, &next.message)) {
        let own = results.split_off(..list.len());
        let message = &list[0].message;
        let (app, to) = receivers(&list[0].target, message, list.len());
        let result = || Counts::of_results(own.unwrap_or_default()).text();
        log_hop!(
            PUSH_LOG,
            trace,
            message_id = &*message.id,
            app,
            to,
            result = result(),
            "finished a push"
        );
    }
}

/// App and description of the receivers of a list of pushes, of which the first has this target.
fn receivers<'a>(
    target: &'a Target,
    message: &'a Message,
    requests: usize,
) -> (Option<&'a str>, String) {
    match target {
        Target::User(user) if requests > 1 => (scope::app_of(user), format!("{requests} users")),
        Target::User(user) => (scope::app_of(user), format!("user {}", scope::bare(user))),
        Target::Connection(id) => (None, format!("connection {id}")),
        Target::Topic(topic) => (
            scope::app_of(topic),
            format!("topic {}", scope::bare(topic)),
        ),
        Target::All => (
            message.topic.as_deref().and_then(scope::app_of),
            String::from("all"),
        ),
        Target::Topics(topics) => (
            topics.first().and_then(|of| scope::app_of(of)),
            format!("{} topics", topics.len()),
        ),
        Target::Processes(of) => (
            of.topics.first().and_then(|of| scope::app_of(of)),
            format!("sessions of {} topics", of.topics.len()),
        ),
        Target::Session(epoch) => (
            message.topic.as_deref().and_then(scope::app_of),
            format!("session s-{epoch}"),
        ),
    }
}

/// Numbers of receivers, by result.
#[derive(Debug, Default)]
struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    fn of_delivery(to: &Recipients, result: &DeliveryResult) -> Self {
        let is_notice = matches!(to, Recipients::Detached(detached) if !detached.may_wait);
        let word = |receipt: &Receipt| {
            if receipt.moved_to.is_some() {
                "moved"
            } else if is_notice && receipt.status == TargetStatus::Queued {
                "missed"
            } else {
                receipt.status.as_str()
            }
        };

        let mut counts = Self::default();
        match (result.failure, &result.totals) {
            (Some(DeliveryFailure::Busy), _) => counts.add("rate_limited", 1),
            (Some(_), _) => counts.add("key_reused", 1),
            (None, Some(totals)) => counts.add_broadcast(totals),
            (None, None) => {
                for receipt in &result.receipts {
                    counts.add(word(receipt), 1);
                }
            }
        }
        counts
    }

    fn of_results(results: &[PushResult]) -> Self {
        let mut counts = Self::default();
        for result in results {
            match result {
                Ok(PushReport {
                    totals: Some(totals),
                    ..
                }) => counts.add_broadcast(totals),
                Ok(report) => {
                    for receipt in &report.results {
                        counts.add(receipt.status.as_str(), 1);
                    }
                }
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

    fn add_broadcast(&mut self, totals: &BroadcastTotals) {
        self.add("delivered", totals.delivered);
        self.add("failed", totals.failed);
        self.add("queued", totals.queued);
    }

    /// Text such as `1 gone, 2 written`.
    fn text(&self) -> String {
        let parts: Vec<_> = self
            .0
            .iter()
            .map(|(result, count)| format!("{count} {result}"))
            .collect();
        if parts.is_empty() {
            String::from("no receivers")
        } else {
            parts.join(", ")
        }
    }
}
