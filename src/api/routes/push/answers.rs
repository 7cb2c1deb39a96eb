//! Answers to pushes. The released structs have no place for further fields, so these wrap them.

use serde::Serialize;
use serde_json::value::RawValue;
use switchboard_push::{Order, PushRefused, PushReport, StoredPush, TargetResult};
use switchboard_wire::client::RawValueEq;
use switchboard_wire::http::{ErrorBody, PushAnswer, PushOutcome, PushTarget};
use switchboard_wire::peer::{Ack, TargetStatus};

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

/// Answer to a batch.
#[derive(Serialize)]
pub(super) struct BatchResults {
    pub(super) results: Vec<BatchResult>,
}

/// Result of one push of a batch.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum BatchResult {
    Done(WithPosition<PushAnswer>),
    Failed(ErrorBody),
}

/// Answer that says whether its pushes were resolved in an old view.
#[derive(Serialize)]
pub(super) struct WithAge<T> {
    #[serde(flatten)]
    pub(super) answer: T,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) stale: bool,
}

pub(super) fn is_stale(pushed: &[Result<PushReport, PushRefused>]) -> bool {
    pushed.iter().flatten().any(|pushed| pushed.is_stale)
}

/// Whether the answer is `accepted`: a push to many connections without acknowledgements.
pub(super) fn is_accepted(order: &Order) -> bool {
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
        let (delivered, failed, queued) = match &pushed.spread {
            Some(spread) => (spread.delivered, spread.failed, spread.queued),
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
pub(super) fn answer(id: &str, mut pushed: PushReport, accepted: bool) -> WithPosition<PushAnswer> {
    let Outcome { delivered, failed, queued, word } = Outcome::of(&pushed);
    let outcome = if accepted && word != PushOutcome::Failed { PushOutcome::Accepted } else { word };
    let unanswered = pushed.spread.take().map(|spread| spread.unanswered).unwrap_or_default();
    let target = |result: TargetResult| PushTarget {
        connection: result.id.to_string(),
        gateway: result.gateway.to_string(),
        epoch: result.id.epoch,
        status: result.status,
        reply: result.reply.and_then(|reply| RawValue::from_string(reply.to_string()).ok()).map(RawValueEq),
    };
    let answer = PushAnswer {
        id: pushed.stored.as_ref().map_or(id, |stored| &stored.id).to_owned(),
        outcome,
        delivered,
        failed,
        queued,
        revision: pushed.revision,
        results: std::mem::take(&mut pushed.results).into_iter().map(target).collect(),
        unanswered: unanswered.iter().map(ToString::to_string).collect(),
    };
    WithPosition::new(answer, Some(&pushed))
}
