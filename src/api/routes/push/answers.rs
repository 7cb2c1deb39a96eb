//! Answers to pushes: the one place that turns results into JSON. The released structs of
//! `wire::http` describe the same fields, and have no place for further ones.

use std::sync::Arc;

use axum::http::StatusCode;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use switchboard_directory::{ConnectionId, Epoch, Revision};
use switchboard_push::{PushRefused, PushReport, PushRequest, PushResult, StoredPush};
use switchboard_wire::delivery::Receipt;
use switchboard_wire::http::{ErrorBody, PushOutcome};
use switchboard_wire::peer::{Ack, ReplyError, TargetStatus};

use crate::Error;

/// Answer to one push.
#[derive(Serialize)]
pub(super) struct PushAnswer<'a> {
    id: &'a str,
    outcome: PushOutcome,
    delivered: u64,
    failed: u64,
    #[serde(skip_serializing_if = "is_default")]
    queued: u64,
    #[serde(skip_serializing_if = "is_default")]
    reply_errors: u64,
    revision: Revision,
    #[serde(serialize_with = "receipts")]
    results: &'a [Receipt],
    #[serde(skip_serializing_if = "is_default")]
    unanswered: &'a [Arc<str>],
    #[serde(skip_serializing_if = "is_default")]
    position: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    offline: Option<bool>,
    /// Whether the push may have passed over clients without their notice.
    #[serde(skip_serializing_if = "is_default")]
    stale: bool,
    /// Status of an independent push of a batch.
    #[serde(skip_serializing_if = "is_default")]
    status: Option<u16>,
}

impl<'a> PushAnswer<'a> {
    pub(super) fn new(request: &'a PushRequest, pushed: &'a PushReport) -> Self {
        let Outcome { delivered, failed, queued, word } = Outcome::of(pushed);
        // Without acknowledgements, a broadcast is only accepted.
        let is_accepted = request.target.is_many() && request.message.ack == Ack::None && word != PushOutcome::Failed;
        let lacking = || pushed.results.iter().filter(|receipt| reply_of(receipt).is_err()).count() as u64;
        let (position, offline) = stored_fields(pushed);
        Self {
            id: pushed.stored.as_ref().map_or(&*request.message.id, |stored| &stored.id),
            outcome: if is_accepted { PushOutcome::Accepted } else { word },
            delivered,
            failed,
            queued,
            reply_errors: pushed.totals.as_ref().map_or_else(lacking, |totals| totals.reply_errors),
            revision: pushed.revision,
            results: &pushed.results,
            unanswered: pushed.totals.as_ref().map_or(&[], |totals| &totals.unanswered),
            position,
            offline,
            stale: pushed.is_stale,
            status: None,
        }
    }

    pub(super) fn status(&self) -> StatusCode {
        if self.outcome == PushOutcome::Accepted { StatusCode::ACCEPTED } else { StatusCode::OK }
    }
}

/// Fields `position` and `offline`, which only a stored push has.
pub(super) fn stored_fields(pushed: &PushReport) -> (Option<String>, Option<bool>) {
    let Some(stored) = &pushed.stored else { return (None, None) };
    (Some(stored.position.to_string()), stored.is_routed.then_some(pushed.is_offline))
}

fn receipts<S: Serializer>(receipts: &[Receipt], to: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Fields<'a> {
        #[serde(serialize_with = "text")]
        connection: ConnectionId,
        gateway: &'a str,
        epoch: Epoch,
        status: TargetStatus,
        #[serde(skip_serializing_if = "Option::is_none")]
        reply: Option<&'a RawValue>,
        #[serde(skip_serializing_if = "is_default")]
        reply_error: Option<ReplyError>,
    }

    to.collect_seq(receipts.iter().map(|receipt @ Receipt { id, gateway, status, .. }| {
        let (reply, reply_error) = reply_of(receipt).map_or_else(|error| (None, Some(error)), |reply| (reply, None));
        Fields { connection: *id, gateway, epoch: id.epoch, status: *status, reply, reply_error }
    }))
}

fn text<S: Serializer>(id: &ConnectionId, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(id)
}

fn reply_of(receipt: &Receipt) -> Result<Option<&RawValue>, ReplyError> {
    let text = receipt.reply.as_ref().map(|reply| reply.as_deref().map_err(|error| *error)).transpose()?;
    text.map(|text| serde_json::from_str(text).map_err(|_| ReplyError::Invalid)).transpose()
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Answer to a batch.
#[derive(Serialize)]
pub(super) struct BatchAnswer<'a> {
    pub(super) results: Vec<ItemAnswer<'a>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) stale: bool,
}

/// Answer to one push of a batch.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum ItemAnswer<'a> {
    Done(PushAnswer<'a>),
    Failed(ErrorBody),
}

impl<'a> ItemAnswer<'a> {
    /// Creates the answer. An independent push has all that its own request would have told.
    pub(super) fn new(answer: Result<PushAnswer<'a>, Error>, is_independent: bool) -> Self {
        match (answer, is_independent) {
            (Ok(answer), true) => Self::Done(PushAnswer { status: Some(answer.status().as_u16()), ..answer }),
            (Ok(answer), false) => Self::Done(PushAnswer { stale: false, ..answer }),
            (Err(error), true) => Self::Failed(error.clone().with("status", error.http_status().as_u16()).into_body()),
            (Err(error), false) => Self::Failed(error.into_body()),
        }
    }
}

pub(super) fn is_stale(pushed: &PushResult) -> bool {
    matches!(pushed, Ok(PushReport { is_stale: true, .. }) | Err(PushRefused::Offline { is_stale: true, .. }))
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

pub(super) fn outcome_label(pushed: &PushResult) -> &'static str {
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
