//! Delivery to sessions on a stream, through their carriers.
//!
//! Messages that no carrier takes wait for the next attachment, in their order. Every message
//! without an answer of the process leaves a notice, so a carrier has nothing to hand over.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use smallvec::smallvec;
use switchboard_directory::{AttachmentId, Epoch, Session};
use switchboard_wire::delivery::{Batch, Delivery, DeliveryFailure, DeliveryResult};
use switchboard_wire::trace::Trace;

use crate::deliver_url::Failure;
use crate::departure::Departure;
use crate::links::GatewayPeer;
use crate::reattachments::Reattachment;
use crate::recovery::backlog::Way;
use crate::router::{Local, Router, Terms};
use crate::view::View;

fn id_of(epoch: Epoch, session: &Session) -> AttachmentId {
    AttachmentId {
        epoch,
        number: session
            .attachment
            .as_ref()
            .map_or(0, |attachment| attachment.number),
    }
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends messages to a session with an attachment, and returns one result for each.
    pub(super) async fn send_to_stream(
        &self,
        (epoch, session): (Epoch, &Session),
        deliveries: &[Delivery],
        Terms {
            trace,
            deadline,
            departure,
        }: Terms<'_>,
    ) -> Batch<DeliveryResult> {
        let sending = async {
            if let Some(wait) = self.reattachments.ongoing(epoch) {
                return Box::pin(self.send_in_turn(wait, epoch, deliveries, trace)).await;
            }
            let results = self
                .send_to_carrier((epoch, session), deliveries, trace, departure)
                .await;
            if results
                .iter()
                .any(|result| result.failure != Some(DeliveryFailure::NotSent))
            {
                return results;
            }
            let wait = self.reattachments.after(id_of(epoch, session));
            Box::pin(self.send_in_turn(wait, epoch, deliveries, trace)).await
        };
        let unanswered = |_| smallvec![DeliveryFailure::NoAnswer.into(); deliveries.len()];
        let mut results: Batch<_> = deadline.limit(sending).await.unwrap_or_else(unanswered);
        for (delivery, result) in deliveries.iter().zip(&mut results) {
            let Some(failure) = &mut result.failure else {
                continue;
            };
            if *failure == DeliveryFailure::Busy {
                *failure = DeliveryFailure::NotSent;
            }
            let cause = if *failure == DeliveryFailure::NotSent {
                Failure::Unreachable
            } else {
                Failure::Broken
            };
            self.notices.add(
                (epoch, Way::Stream),
                delivery,
                trace.map(Arc::as_ref),
                cause,
            );
        }
        results
    }

    /// Sends messages after those that have waited longer, to the next attachment if one comes.
    async fn send_in_turn(
        &self,
        wait: Arc<Reattachment>,
        epoch: Epoch,
        deliveries: &[Delivery],
        trace: Option<&Arc<Trace>>,
    ) -> Batch<DeliveryResult> {
        let turn = wait.turn.lock().await;
        let Some(session) = self.linked_session(epoch, &wait).await else {
            return smallvec![DeliveryFailure::NotSent.into(); deliveries.len()];
        };
        // With an open link, the first poll puts the messages on their way.
        let mut sending = pin!(self.send_to_carrier((epoch, &session), deliveries, trace, None));
        let first = poll_fn(|context| Poll::Ready(sending.as_mut().poll(context))).await;
        drop(turn);
        drop(wait);
        match first {
            Poll::Ready(results) => results,
            Poll::Pending => sending.await,
        }
    }

    /// The session after a wait, if it lives and its carrier can be reached.
    async fn linked_session(&self, epoch: Epoch, wait: &Reattachment) -> Option<Arc<Session>> {
        let session = loop {
            let at = self.view.session(epoch);
            let session = at.value?;
            if id_of(epoch, &session).number > wait.lost || wait.deadline.has_passed() {
                break session;
            }
            // The loop looks at the new revision.
            let _ = self.view.reach(at.revision + 1, wait.deadline.left()).await;
        };
        if self
            .local
            .carrier()
            .and_then(|carrier| carrier.stream(id_of(epoch, &session)))
            .is_none()
        {
            self.links
                .open(&GatewayPeer::carrier_of(&session)?, None)
                .await?;
        }
        Some(session)
    }

    async fn send_to_carrier(
        &self,
        (epoch, session): (Epoch, &Session),
        deliveries: &[Delivery],
        trace: Option<&Arc<Trace>>,
        departure: Option<&Departure>,
    ) -> Batch<DeliveryResult> {
        let id = id_of(epoch, session);
        if let Some(stream) = self.local.carrier().and_then(|carrier| carrier.stream(id)) {
            let entered = stream.enter(deliveries, trace.map(Arc::as_ref));
            departure.into_iter().for_each(Departure::enter);
            return entered.results(deliveries).await;
        }
        let carrier = GatewayPeer::carrier_of(session).expect("the session has an attachment");
        self.links
            .deliver((&carrier, Some(id)), deliveries, trace, departure)
            .await
    }
}
