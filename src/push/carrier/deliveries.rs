//! Pushes, calls and releases on a session stream.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use switchboard_directory::{ConnectionId, Release};
use switchboard_wire::call::{Call, CallOutcome, Interruption, Obstacle};
use switchboard_wire::delivery::{
    Batch, BroadcastTotals, Delivery, DeliveryFailure, DeliveryResult, Receipt, Recipients,
};
use switchboard_wire::http::{ReleaseBody, ReleaseRequest};
use switchboard_wire::peer::TargetStatus;
use switchboard_wire::trace::Trace;

use super::stream::{CarriedStream, NoResult, OnStall, Request, SentFrame};
use crate::custom_bodies::{CallBody, PushBody, outcome_of, result_of};
use crate::trace::log_traced;

/// Type of these frames.
pub(super) const DELIVER: &str = "deliver";

/// Short form of the usual result.
const WRITTEN: &[u8] = br#""written""#;

/// Messages that have entered a stream, or were refused by it.
#[derive(Debug, Default)]
pub struct EnteredDeliveries(Batch<Result<SentFrame, NoResult>>);

impl EnteredDeliveries {
    /// Waits for one result for each delivery. Those that met no stream were not sent.
    pub async fn results(self, deliveries: &[Delivery]) -> Batch<DeliveryResult> {
        let mut results = Batch::with_capacity(deliveries.len());
        for (sent, delivery) in self.0.into_iter().zip(deliveries) {
            results.push(match async { sent?.result().await }.await {
                Ok(body) if body == WRITTEN => all_written(delivery),
                Ok(body) => result_of(delivery, &body).unwrap_or_else(|error| {
                    log_traced!(DEBUG, None, %error, "a result on a session stream can't be read");
                    DeliveryFailure::NoAnswer.into()
                }),
                Err(NoResult::Closed) => DeliveryFailure::NotSent.into(),
                Err(NoResult::Full | NoResult::Stalled) => DeliveryFailure::Busy.into(),
                Err(NoResult::Late | NoResult::Lost) => DeliveryFailure::NoAnswer.into(),
            });
        }
        results.resize(deliveries.len(), DeliveryFailure::NotSent.into());
        results
    }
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
struct OpenCall<'a>(&'a CarriedStream, u64);

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.0.cancel(self.1);
    }
}

impl CarriedStream {
    /// Puts messages into the stream, in this order.
    pub fn enter(&self, deliveries: &[Delivery], trace: Option<&Trace>) -> EnteredDeliveries {
        let send = |delivery: &Delivery| {
            let mut body = PushBody::new(self.id.epoch, delivery).with_terms(&delivery.message);
            let payload = body
                .data_b64
                .take()
                .map(|text| STANDARD.decode(text).unwrap_or_default());
            let within = Duration::from_millis(delivery.message.timeout_ms.into());
            let mut request = Request::new((DELIVER, &body), trace, within, OnStall::Send);
            request.payload = payload;
            self.send(&request)
        };
        EnteredDeliveries(deliveries.iter().map(send).collect())
    }

    pub(super) async fn call(&self, call: &Call) -> CallOutcome {
        let result = async {
            let (trace, within) = (call.trace.as_deref(), call.answer_within());
            let sent = self.send(&Request::new(
                (DELIVER, &CallBody::new(call)),
                trace,
                within,
                OnStall::Persist,
            ))?;
            let _open = OpenCall(self, sent.seq);
            sent.result().await
        };
        match result.await {
            Ok(body) => outcome_of(&body),
            Err(NoResult::Closed) => Obstacle::Unreachable.into(),
            Err(NoResult::Full) => Obstacle::Busy.into(),
            Err(NoResult::Stalled) => Obstacle::Stalled.into(),
            Err(NoResult::Late) => Interruption::Timeout.into(),
            Err(NoResult::Lost) => Interruption::GatewayLost.into(),
        }
    }

    pub(super) fn release(&self, id: ConnectionId, release: &Release) {
        let body = ReleaseBody {
            kind: String::from("release"),
            request: ReleaseRequest::new(id, release),
        };
        // The process confirms it with an `unregister`.
        let _ = self.send(&Request::new(
            (DELIVER, &body),
            None,
            Duration::ZERO,
            OnStall::Send,
        ));
    }
}
