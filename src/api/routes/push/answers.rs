//! Answers to pushes. The released structs have no place for further fields, so these wrap them.

use std::sync::Arc;

use serde::Serialize;
use serde_json::value::RawValue;
use switchboard_push::{PushRefused, PushReport, PushRequest, StoredPush, TargetResult};
use switchboard_wire::client::RawValueEq;
use switchboard_wire::http::{ErrorBody, PushOutcome, PushTarget};
use switchboard_wire::peer::{Ack, ReplyError, TargetStatus};

/// Result of one push, with the fields of a stored one.
#[derive(Serialize)]
pub(super) struct WithPosition<T> {
    #[serde(flatten)]
    pub(super) answer: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offline: Option<bool>,
}

impl<T> WithPosition<T> {
    pub(super) fn new(answer: T, pushed: Option<&PushReport>) -> Self {
        let stored = pushed.and_then(|pushed| Some((pushed.stored.as_deref()?, pushed.is_offline)));
        let offline = stored.and_then(|(stored, is_offline)| stored.is_routed.then_some(is_offline));
        Self { answer, position: stored.map(|(stored, _)| stored.position.to_string()), offline }
    }
}

/// A `PushAnswer` with the errors of replies.
#[derive(Serialize)]
pub(super) struct Pushed {
    id: String,
    pub(super) outcome: PushOutcome,
    delivered: u64,
    failed: u64,
    #[serde(skip_serializing_if = "is_zero")]
    queued: u64,
    #[serde(skip_serializing_if = "is_zero")]
    reply_errors: u64,
    pub(super) revision: u64,
    results: Vec<Receipt>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unanswered: Vec<String>,
}

/// Result for one connection, with the error of its reply.
#[derive(Serialize)]
struct Receipt {
    #[serde(flatten)]
    target: PushTarget,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_error: Option<ReplyError>,
}

impl From<TargetResult> for Receipt {
    fn from(TargetResult { id, gateway, status, reply }: TargetResult) -> Self {
        let json = |text: Arc<str>| RawValue::from_string(text.to_string()).map_err(|_| ReplyError::Invalid);
        let (reply, reply_error) = match reply.map(|reply| reply.and_then(json)).transpose() {
            Ok(reply) => (reply.map(RawValueEq), None),
            Err(error) => (None, Some(error)),
        };
        let (connection, gateway) = (id.to_string(), gateway.to_string());
        Self { target: PushTarget { connection, gateway, epoch: id.epoch, status, reply }, reply_error }
    }
}

pub(super) fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Answer to a batch.
#[derive(Serialize)]
pub(super) struct BatchResults {
    pub(super) results: Vec<BatchResult>,
}

/// Result of one push of a batch.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum BatchResult {
    Done(WithPosition<Pushed>),
    Failed(ErrorBody),
}

/// Answer that says whether its pushes may have passed over clients without their notice.
#[derive(Serialize)]
pub(super) struct WithAge<T> {
    #[serde(flatten)]
    pub(super) answer: T,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) stale: bool,
}

pub(super) fn is_stale(pushed: &[Result<PushReport, PushRefused>]) -> bool {
    pushed.iter().any(|pushed| {
        matches!(pushed, Ok(PushReport { is_stale: true, .. }) | Err(PushRefused::Offline { is_stale: true, .. }))
    })
}

/// Whether the answer is `accepted`: a push to many connections without acknowledgements.
pub(super) fn is_accepted(order: &PushRequest) -> bool {
    order.target.is_many() && order.message.ack == Ack::None
}

/// Result of a push: counts of targets, and the overall outcome.
pub(crate) struct Outcome {
    pub(crate) delivered: u64,
    pub(crate) failed: u64,
    pub(crate) queued: u64,
    word: PushOutcome,
}

impl Outcome {
    pub(crate) fn of(pushed: &PushReport) -> Self {
        let count = |statuses: &[TargetStatus]| {
            pushed.results.iter().filter(|result| statuses.contains(&result.status)).count() as u64
        };
        let (delivered, failed, queued) = match &pushed.totals {
            Some(totals) => (totals.delivered, totals.failed, totals.queued),
            None => {
                let written = if pushed.ack == Ack::Client { 0 } else { count(&[TargetStatus::Written]) };
                let delivered = written + count(&[TargetStatus::Acked]);
                let queued = count(&[TargetStatus::Queued]);
                (delivered, pushed.results.len() as u64 - delivered - queued, queued)
            }
        };
        let is_all_excepted = |stored: &StoredPush| stored.is_routed && !pushed.is_offline && failed == 0;
        let word = match (delivered, failed, queued) {
            // Clients get a stored message later.
            (0, ..) if pushed.stored.as_deref().is_some_and(|stored| !is_all_excepted(stored)) => PushOutcome::Accepted,
            (0, 0, 1..) => PushOutcome::Accepted,
            // If the caller excluded every target, there was nothing to do, so nothing failed.
            (_, 0, _) => PushOutcome::Delivered,
            (0, _, 0) => PushOutcome::Failed,
            _ => PushOutcome::Partial,
        };
        Self { delivered, failed, queued, word }
    }
}

pub(super) fn outcome_label(pushed: &Result<PushReport, PushRefused>) -> &'static str {
    match pushed {
        Ok(pushed) => match Outcome::of(pushed).word {
            PushOutcome::Delivered => "delivered",
            PushOutcome::Partial => "partial",
            PushOutcome::Failed => "failed",
            PushOutcome::Accepted => "accepted",
        },
        Err(refused) => refused.word(),
    }
}

/// Creates the answer. `accepted` replaces the outcome, unless no target accepted the message.
pub(super) fn answer(id: &str, mut pushed: PushReport, accepted: bool) -> WithPosition<Pushed> {
    let Outcome { delivered, failed, queued, word } = Outcome::of(&pushed);
    let outcome = if accepted && word != PushOutcome::Failed { PushOutcome::Accepted } else { word };
    let results: Vec<_> = std::mem::take(&mut pushed.results).into_iter().map(Receipt::from).collect();
    let (reply_errors, unanswered) = match pushed.totals.take() {
        Some(totals) => (totals.reply_errors, totals.unanswered),
        None => (results.iter().filter(|result| result.reply_error.is_some()).count() as u64, Vec::new()),
    };
    let answer = Pushed {
        id: pushed.stored.as_ref().map_or(id, |stored| &stored.id).to_owned(),
        outcome,
        delivered,
        failed,
        queued,
        reply_errors,
        revision: pushed.revision,
        results,
        unanswered: unanswered.iter().map(ToString::to_string).collect(),
    };
    WithPosition::new(answer, Some(&pushed))
}
