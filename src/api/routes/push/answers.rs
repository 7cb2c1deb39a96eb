//! Answers to pushes: the one place that turns results into JSON. `PushAnswer` describes it.

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::value::RawValue;
use switchboard_push::{PushRefused, PushReport, PushRequest, PushResult, StoredPush};
use switchboard_wire::delivery::Receipt;
use switchboard_wire::http::PushOutcome;
use switchboard_wire::peer::{Ack, ReplyError, TargetStatus};

use crate::Error;
use crate::answer::{self, RevisionHeaders};
use crate::json_text::Json;

/// Usual size of the answer to one push, in bytes.
pub(super) const ANSWER_BYTES_USUAL: usize = 224;

/// Result of a push, with its request.
#[derive(Clone, Copy)]
pub(crate) struct CompletedPush<'a> {
    pub(crate) request: &'a PushRequest,
    pub(crate) report: &'a PushReport,
}

impl<'a> CompletedPush<'a> {
    /// Pairs a request with its report, or returns the error for its refusal.
    pub(crate) fn of(request: &'a PushRequest, result: &'a PushResult) -> Result<Self, Error> {
        let report = result.as_ref().map_err(Clone::clone)?;
        Ok(Self { request, report })
    }
}

/// Answer to a single push.
pub(crate) fn single(pushed: CompletedPush<'_>) -> Response {
    let (status, body) = single_body(pushed);
    RevisionHeaders::revision(pushed.report.revision).add_to(answer::encoded(status, body))
}

/// Status and body of that answer.
pub(crate) fn single_body(pushed: CompletedPush<'_>) -> (StatusCode, Vec<u8>) {
    let mut json = Json(Vec::with_capacity(ANSWER_BYTES_USUAL));
    let status = json.push(pushed);

    if let Some(totals) = &pushed.report.totals
        && pushed.request.target.is_for_processes()
    {
        json.raw(",\"sessions\":[");
        for (index, epoch) in totals.sessions.iter().enumerate() {
            json.field(if index == 0 { "\"s-" } else { ",\"s-" }, epoch)
                .raw("\"");
        }
        json.raw("]");
    }

    json.flag(",\"stale\":", &pushed.report.is_stale).raw("}");
    (status, json.0)
}

/// Answer to a batch. An independent push has all that its own request would have told.
pub(super) fn batch<'a>(
    items: impl ExactSizeIterator<Item = Result<CompletedPush<'a>, Error>>,
    is_independent: bool,
    is_stale: bool,
) -> Response {
    let mut json = Json(Vec::with_capacity(items.len() * ANSWER_BYTES_USUAL));
    json.raw("{\"results\":[");
    for (index, item) in items.enumerate() {
        json.raw(if index == 0 { "" } else { "," });
        json.item(item, is_independent).raw("}");
    }
    json.raw("]").flag(",\"stale\":", &is_stale).raw("}");

    answer::encoded(StatusCode::OK, json.0)
}

/// Adds the line for the independent push at this index of its batch.
pub(super) fn add_line(lines: &mut Vec<u8>, index: usize, item: Result<CompletedPush<'_>, Error>) {
    let mut json = Json(std::mem::take(lines));
    json.item(item, true)
        .field(",\"index\":", &index)
        .raw("}\n");
    *lines = json.0;
}

impl Json {
    /// Adds the result of an item of a batch without its closing brace.
    fn item(&mut self, item: Result<CompletedPush<'_>, Error>, is_independent: bool) -> &mut Self {
        let is_stale = item.as_ref().is_ok_and(|pushed| pushed.report.is_stale);
        let status = match item {
            Ok(pushed) => self.push(pushed),
            Err(error) => self.error(error),
        };

        if is_independent {
            self.flag(",\"stale\":", &is_stale)
                .field(",\"status\":", &status.as_u16());
        }
        self
    }

    /// Adds an error without its closing brace, and returns its status.
    fn error(&mut self, error: Error) -> StatusCode {
        let status = error.http_status();
        self.field("", &error.into_body());
        self.0.pop();
        status
    }

    /// Adds the answer to a push without its closing brace, and returns its status.
    fn push(&mut self, CompletedPush { request, report }: CompletedPush<'_>) -> StatusCode {
        let counts = Outcome::of(report);
        // Without acknowledgements, a broadcast is only accepted.
        let is_accepted = request.target.is_broadcast()
            && request.message.ack == Ack::None
            && counts.overall != PushOutcome::Failed;
        let outcome = if is_accepted {
            PushOutcome::Accepted
        } else {
            counts.overall
        };

        let id = report
            .stored
            .as_ref()
            .map_or(&*request.message.id, |stored| &stored.id);
        self.field("{\"id\":", id)
            .field(",\"outcome\":", &outcome)
            .field(",\"delivered\":", &counts.delivered)
            .field(",\"failed\":", &counts.failed)
            .flag(",\"queued\":", &counts.queued)
            .flag(",\"reply_errors\":", &reply_errors(report))
            .field(",\"revision\":", &report.revision);

        self.raw(",\"results\":[");
        for (index, receipt) in report.results.iter().enumerate() {
            self.raw(if index == 0 { "" } else { "," }).receipt(receipt);
        }
        self.raw("]");

        if let Some(totals) = &report.totals {
            self.flag(",\"unanswered\":", &totals.unanswered);
        }
        let stored = stored_fields(report);
        self.flag(",\"position\":", &stored.position)
            .flag(",\"offline\":", &stored.offline);

        if outcome == PushOutcome::Accepted {
            StatusCode::ACCEPTED
        } else {
            StatusCode::OK
        }
    }

    fn receipt(&mut self, receipt: &Receipt) {
        self.field("{\"connection\":\"c-", &receipt.id.epoch)
            .field("-", &receipt.id.serial)
            .field("\",\"gateway\":", &*receipt.gateway)
            .field(",\"epoch\":", &receipt.id.epoch)
            .field(",\"status\":", &receipt.status);

        match reply_of(receipt) {
            Ok(None) => self.raw("}"),
            Ok(Some(reply)) => self.field(",\"reply\":", reply).raw("}"),
            Err(error) => self.field(",\"reply_error\":", &error).raw("}"),
        };
    }
}

/// Fields of an answer that only a stored push has.
#[derive(Default)]
pub(super) struct StoredFields {
    pub(super) position: Option<String>,
    pub(super) offline: Option<bool>,
}

pub(super) fn stored_fields(report: &PushReport) -> StoredFields {
    let Some(stored) = &report.stored else {
        return StoredFields::default();
    };
    StoredFields {
        position: Some(stored.position.to_string()),
        offline: stored.is_routed.then_some(report.is_offline),
    }
}

/// Number of replies that the answer can't contain.
fn reply_errors(report: &PushReport) -> u64 {
    if let Some(totals) = &report.totals {
        return totals.reply_errors;
    }

    let replies = report.results.iter().map(reply_of);
    replies.filter(Result::is_err).count() as u64
}

fn reply_of(receipt: &Receipt) -> Result<Option<&RawValue>, ReplyError> {
    match &receipt.reply {
        None => Ok(None),
        Some(Ok(text)) => serde_json::from_str(text)
            .map(Some)
            .map_err(|_| ReplyError::Invalid),
        Some(Err(error)) => Err(*error),
    }
}

pub(super) fn is_stale(pushed: &PushResult) -> bool {
    matches!(
        pushed,
        Ok(PushReport { is_stale: true, .. }) | Err(PushRefused::Offline { is_stale: true, .. })
    )
}

/// Result of a push: counts of targets, and the overall outcome.
pub(crate) struct Outcome {
    pub(crate) delivered: u64,
    pub(crate) failed: u64,
    pub(crate) queued: u64,
    overall: PushOutcome,
}

impl Outcome {
    pub(crate) fn of(pushed: &PushReport) -> Self {
        let count = |statuses: &[TargetStatus]| {
            pushed
                .results
                .iter()
                .filter(|result| statuses.contains(&result.status))
                .count() as u64
        };

        let (delivered, failed, queued) = match &pushed.totals {
            Some(totals) => (totals.delivered, totals.failed, totals.queued),
            None => {
                let written = if pushed.ack == Ack::Client {
                    0
                } else {
                    count(&[TargetStatus::Written])
                };
                let delivered = written + count(&[TargetStatus::Acked]);
                let queued = count(&[TargetStatus::Queued]);
                let failed = pushed.results.len() as u64 - delivered - queued;
                (delivered, failed, queued)
            }
        };

        let is_all_excepted =
            |stored: &StoredPush| stored.is_routed && !pushed.is_offline && failed == 0;
        // Clients get a stored message later.
        let is_for_later = pushed
            .stored
            .as_deref()
            .is_some_and(|stored| !is_all_excepted(stored));
        let overall = match (delivered, failed, queued) {
            (0, ..) if is_for_later => PushOutcome::Accepted,
            (0, 0, 1..) => PushOutcome::Accepted,
            // If the caller excluded every target, there was nothing to do, so nothing failed.
            (_, 0, _) => PushOutcome::Delivered,
            (0, _, 0) => PushOutcome::Failed,
            _ => PushOutcome::Partial,
        };

        Self {
            delivered,
            failed,
            queued,
            overall,
        }
    }
}

pub(crate) fn outcome_label(pushed: &PushResult) -> &'static str {
    match pushed {
        Ok(pushed) => Outcome::of(pushed).overall.as_str(),
        Err(refused) => refused.word(),
    }
}
