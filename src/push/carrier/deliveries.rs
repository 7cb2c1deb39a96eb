//! Pushes, calls and releases on a session stream.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Release};
use switchboard_wire::call::{Call, CallOutcome, Interruption, Obstacle};
use switchboard_wire::delivery::{
    BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult, Receipt, Recipients, SmallList,
};
use switchboard_wire::http::ReleaseRequest;
use switchboard_wire::peer::{MissedPushes, TargetStatus};
use switchboard_wire::session_stream::{DeliveryKind, WRITTEN};
use switchboard_wire::trace::Trace;

use super::stream::{CarriedStream, NoResult, OnStall, Request, SentFrame};
use crate::custom_bodies::{WithKind, call_for_stream, outcome_of, push_for_stream, result_of};
use crate::early_results::{self, LINGER, OnEarlyResults};
use crate::trace::log_traced;

/// Type of these frames.
const DELIVER: &str = "deliver";

/// Messages that have entered a stream, or were refused by it.
#[derive(Debug, Default)]
pub struct EnteredDeliveries {
    frames: SmallList<Result<SentFrame, NoResult>>,
}

impl EnteredDeliveries {
    /// Waits for one result for each delivery. Those that met no stream were not sent.
    pub async fn results(
        self,
        deliveries: &[Delivery],
        on_early: OnEarlyResults<'_>,
    ) -> SmallList<DeliveryResult> {
        let frames = self.frames.into_iter().enumerate();
        let pending = frames.map(move |(index, sent)| result_of_frame(sent, &deliveries[index]));

        let mut results = early_results::collect(pending, Deadline::after(LINGER), on_early).await;
        results.resize(deliveries.len(), DeliveryFailure::NotSent.into());
        results
    }
}

async fn result_of_frame(sent: Result<SentFrame, NoResult>, delivery: &Delivery) -> DeliveryResult {
    let result = match sent {
        Ok(frame) => frame.result().await,
        Err(refusal) => Err(refusal),
    };

    match result {
        Ok(body) if is_written(&body) => all_written(delivery),
        Ok(body) => result_of(delivery, &body).unwrap_or_else(|error| {
            log_traced!(DEBUG, None, %error, "a result on a session stream can't be read");
            DeliveryFailure::NoAnswer.into()
        }),
        Err(NoResult::Closed) => DeliveryFailure::NotSent.into(),
        Err(NoResult::Full | NoResult::Stalled) => DeliveryFailure::Busy.into(),
        Err(NoResult::Late) => DeliveryFailure::StreamLate.into(),
        Err(NoResult::Interrupted) => DeliveryFailure::NoAnswer.into(),
        Err(NoResult::Lost) => DeliveryFailure::StreamLost.into(),
    }
}

/// Whether a result is the JSON text of [`WRITTEN`], which needs no parser.
fn is_written(body: &[u8]) -> bool {
    matches!(body, [b'"', text @ .., b'"'] if text == WRITTEN.as_bytes())
}

/// Result of a push that all its connections have, or that the process has taken. A broadcast to
/// clients needs its numbers.
fn all_written(delivery: &Delivery) -> DeliveryResult {
    match &delivery.to {
        Recipients::Broadcast(filter) if filter.is_for_process => BroadcastTotals {
            delivered: 1,
            ..BroadcastTotals::default()
        }
        .into(),
        Recipients::Broadcast(_) => DeliveryFailure::NoAnswer.into(),
        _ => delivery
            .connections()
            .iter()
            .map(|id| Receipt::new(*id, TargetStatus::Written))
            .collect(),
    }
}

/// Call that the process has got. Dropping it without a result cancels it there.
struct OpenCall<'a> {
    stream: &'a CarriedStream,
    seq: u64,
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.stream.cancel(self.seq);
    }
}

impl CarriedStream {
    /// Puts messages into the stream, in this order. With `is_cutover`, the process closes its
    /// former streams before it takes them.
    pub fn enter(
        &self,
        deliveries: &[Delivery],
        trace: Option<&Trace>,
        is_cutover: bool,
    ) -> EnteredDeliveries {
        if is_cutover {
            self.cut_over();
        }

        let send = |delivery: &Delivery| {
            let message = &delivery.message;
            let body = push_for_stream(self.id.epoch, delivery);
            let within = Duration::from_millis(message.timeout_ms.into());
            let mut request = Request::new(DELIVER, &body, trace, within, OnStall::Send);
            request.payload = message.data.binary();
            self.send(&request)
        };
        EnteredDeliveries {
            frames: deliveries.iter().map(send).collect(),
        }
    }

    pub(super) async fn call(&self, call: &Call) -> CallOutcome {
        let result = async {
            let trace = call.trace.as_deref();
            let within = call.answer_within();
            let body = call_for_stream(call);
            let request = Request::new(DELIVER, &body, trace, within, OnStall::Persist);

            let sent = self.send(&request)?;
            let _open = OpenCall {
                stream: self,
                seq: sent.seq,
            };
            sent.result().await
        };

        match result.await {
            Ok(body) => outcome_of(&body),
            Err(NoResult::Closed) => Obstacle::Unreachable.into(),
            Err(NoResult::Full) => Obstacle::Busy.into(),
            Err(NoResult::Stalled) => Obstacle::Stalled.into(),
            Err(NoResult::Late) => Interruption::Timeout.into(),
            Err(NoResult::Interrupted | NoResult::Lost) => Interruption::GatewayLost.into(),
        }
    }

    /// Frame with a notice of missed pushes.
    pub(super) fn notice(&self, fields: &MissedPushes, within: Duration) -> Request {
        let body = WithKind {
            kind: DeliveryKind::Missed,
            fields,
        };
        Request::new(DELIVER, &body, None, within, OnStall::Refuse)
    }

    pub(super) fn release(&self, id: ConnectionId, release: &Release) {
        let body = WithKind {
            kind: DeliveryKind::Release,
            fields: ReleaseRequest::new(id, release),
        };
        let request = Request::new(DELIVER, &body, None, Duration::ZERO, OnStall::Send);

        // The process confirms it with an `unregister`.
        let _ = self.send(&request);
    }
}
