//! Delivery to sessions on a stream, through their carriers.
//!
//! Messages that meet no stream wait for the next one. So do keyed messages that were on a stream
//! when it broke, because a process writes those only once. Every message without an answer of the
//! process enters the backlog of its sender, so a carrier has nothing to hand over.

use std::sync::Arc;
use std::time::Duration;

use smallvec::smallvec;
use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, ConnectionId, Epoch, Session};
use switchboard_wire::delivery::{
    Delivery, DeliveryFailure, DeliveryResult, EarlyResults, SmallList,
};
use tokio::time::{Instant, sleep};

use crate::carrier::CarriedStream;
use crate::deliver_url::Failure;
use crate::links::{Destination, GatewayPeer};
use crate::order::LinePlace;
use crate::reattachments::Loss;
use crate::recovery::backlog::Way;
use crate::router::{Local, Router};
use crate::view::View;
use crate::ways::{Dispatch, all_fail, probe};

/// Receiver of a probe. No session has this epoch, so every process answers `gone`.
const NOBODY: ConnectionId = ConnectionId {
    epoch: 0,
    serial: 0,
};

/// Pause between two probes of a lost attachment.
const PROBE_EVERY: Duration = Duration::from_millis(100);

fn id_of(epoch: Epoch, session: &Session) -> AttachmentId {
    AttachmentId {
        epoch,
        number: session
            .attachment
            .as_ref()
            .map_or(0, |attachment| attachment.number),
    }
}

/// Whether a failure shows that the stream is gone, or the link to its carrier.
fn is_loss(failure: Option<DeliveryFailure>) -> bool {
    matches!(
        failure,
        Some(DeliveryFailure::NotSent | DeliveryFailure::StreamLost)
    )
}

/// Indexes of the deliveries that another stream may take: those after the last one that met a
/// stream, as far as they are harmless a second time and their timeout lasts.
fn repeatable(deliveries: &[Delivery], results: &[DeliveryResult], began: Instant) -> Vec<usize> {
    let last_taken = results.iter().rposition(|result| !is_loss(result.failure));
    let may_repeat = |index: &usize| {
        let message = &deliveries[*index].message;
        let timeout = Duration::from_millis(message.timeout_ms.into());
        results[*index].failure == Some(DeliveryFailure::NotSent)
            || (message.is_keyed && !Deadline::since(began, timeout).has_passed())
    };

    let first = last_taken.map_or(0, |index| index + 1);
    (first..results.len()).filter(may_repeat).collect()
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends messages to a session with an attachment, and returns one result for each.
    pub(super) async fn send_to_stream(
        &self,
        epoch: Epoch,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let sending = self.send_until_taken(epoch, deliveries, dispatch);
        let results = dispatch.deadline.limit(sending).await;
        let mut results =
            results.unwrap_or_else(|_| all_fail(deliveries, DeliveryFailure::NoAnswer));

        let trace = dispatch.trace.map(Arc::as_ref);
        for (delivery, result) in deliveries.iter().zip(&mut results) {
            let (failure, cause) = match result.failure {
                None => continue,
                // The attempt has put it into the backlog.
                Some(DeliveryFailure::StreamLate) => {
                    result.failure = Some(DeliveryFailure::NoAnswer);
                    continue;
                }
                Some(DeliveryFailure::NotSent | DeliveryFailure::Busy) => {
                    (DeliveryFailure::NotSent, Failure::Unreachable)
                }
                Some(_) => (DeliveryFailure::NoAnswer, Failure::Broken),
            };
            result.failure = Some(failure);
            self.notices.add(epoch, Way::Stream, delivery, trace, cause);
        }
        results
    }

    async fn send_until_taken(
        &self,
        epoch: Epoch,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let began = Instant::now();
        let Some(session) = self.wait_for_turn(epoch, dispatch).await else {
            return all_fail(deliveries, DeliveryFailure::NotSent);
        };

        let mut results = self.send_once(epoch, &session, deliveries, dispatch).await;
        if results.last().is_some_and(|last| is_loss(last.failure)) {
            let lost = id_of(epoch, &session);
            let again = self.send_again(lost, deliveries, &mut results, began, dispatch);
            Box::pin(again).await;
        }
        results
    }

    /// Sends the messages that have met a lost stream to the next one, and replaces their results.
    async fn send_again(
        &self,
        mut lost: AttachmentId,
        deliveries: &[Delivery],
        results: &mut [DeliveryResult],
        began: Instant,
        dispatch: &Dispatch<'_>,
    ) {
        let epoch = lost.epoch;
        loop {
            let indexes = repeatable(deliveries, results, began);
            if indexes.is_empty() || !self.may_return(lost) {
                return;
            }
            if let Some(place) = dispatch.place
                && place.is_overtaken().await
            {
                return;
            }
            let Some(session) = self.wait_for_turn(epoch, dispatch).await else {
                return;
            };

            let later = self
                .send_some(epoch, &session, deliveries, &indexes, dispatch)
                .await;
            for (index, result) in indexes.into_iter().zip(later) {
                // The process may have the message from an earlier attempt.
                let is_in_doubt = results[index].failure == Some(DeliveryFailure::StreamLost);
                results[index] = match result.failure {
                    Some(DeliveryFailure::Busy) if is_in_doubt => DeliveryFailure::NoAnswer.into(),
                    Some(DeliveryFailure::NotSent) if is_in_doubt => continue,
                    _ => result,
                };
            }
            lost = id_of(epoch, &session);
        }
    }

    /// Makes one attempt for the deliveries with these indexes.
    async fn send_some(
        &self,
        epoch: Epoch,
        session: &Session,
        deliveries: &[Delivery],
        indexes: &[usize],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let some: Vec<_> = indexes.iter().map(|at| deliveries[*at].clone()).collect();
        let Some(on_early) = dispatch.on_early else {
            return self.send_once(epoch, session, &some, dispatch).await;
        };

        let renumber = |mut early: EarlyResults| {
            for (index, _) in &mut early {
                *index = indexes[*index];
            }
            on_early(early);
        };
        let dispatch = Dispatch {
            on_early: Some(&renumber),
            ..*dispatch
        };
        self.send_once(epoch, session, &some, &dispatch).await
    }

    /// Whether the session has a later attachment than the lost one, or still has time for one.
    fn may_return(&self, lost: AttachmentId) -> bool {
        self.view.session(lost.epoch).value.is_some_and(|session| {
            id_of(lost.epoch, &session) != lost || self.reattachments.awaited(lost).is_some()
        })
    }

    /// Waits until a part may enter a stream. Returns the session with the attachment of that
    /// stream, or `None` if the session is over.
    async fn wait_for_turn(&self, epoch: Epoch, dispatch: &Dispatch<'_>) -> Option<Arc<Session>> {
        let Some(place) = dispatch.place else {
            return self.attached_session(epoch, dispatch).await;
        };
        let ask = |session: Arc<Session>| async move {
            self.probe(epoch, &session, dispatch).await.is_none()
        };

        loop {
            place.wait().await;
            let session = self.attached_session(epoch, dispatch).await?;
            place.attach(&session, ask).await;
            place.make_room(|| ask(Arc::clone(&session))).await;

            // An earlier part may have lost its stream during these waits, and then goes first.
            if place.is_first() {
                return Some(session);
            }
            place.rejoin();
        }
    }

    /// The session, after a wait for its next stream if it has just lost one.
    async fn attached_session(
        &self,
        epoch: Epoch,
        dispatch: &Dispatch<'_>,
    ) -> Option<Arc<Session>> {
        loop {
            let session = self.view.session(epoch).value?;
            let Some(loss) = self.reattachments.awaited(id_of(epoch, &session)) else {
                return Some(session);
            };
            // The next round sees that the time is over.
            let search = self.search_stream(epoch, &session, &loss, dispatch);
            let _ = Box::pin(loss.deadline.limit(search)).await;
        }
    }

    /// Waits until the session has another attachment, or the lost one can be reached again.
    async fn search_stream(
        &self,
        epoch: Epoch,
        session: &Session,
        loss: &Loss,
        dispatch: &Dispatch<'_>,
    ) {
        let lost = id_of(epoch, session);
        let _searching = loss.search.lock().await;
        // The sender that had the lock before may have found the way.
        if self.reattachments.awaited(lost).is_none() {
            return;
        }

        let replaced = async {
            loop {
                let at = self.view.session(epoch);
                if at.value.is_none_or(|now| id_of(epoch, &now) != lost) {
                    return;
                }
                let next = self.view.reach(at.revision + 1, loss.deadline.left());
                if next.await.is_err() {
                    // A stopped view fails at once, and would do so in every further round.
                    return loss.deadline.passed().await;
                }
            }
        };
        let returned = async {
            while is_loss(self.probe(epoch, session, dispatch).await) {
                sleep(PROBE_EVERY).await;
            }
            self.reattachments.note_return(lost);
        };

        tokio::select! {
            biased;
            () = replaced => {}
            () = returned => {}
        }
    }

    /// Asks the process for an answer that follows the earlier deliveries on this attachment.
    /// Returns the reason if none comes.
    async fn probe(
        &self,
        epoch: Epoch,
        session: &Session,
        dispatch: &Dispatch<'_>,
    ) -> Option<DeliveryFailure> {
        let probe = probe(smallvec![NOBODY], dispatch.place);
        let bare = Dispatch {
            trace: None,
            deadline: dispatch.deadline,
            place: None,
            on_early: None,
        };
        let results = self.send_to_carrier(epoch, session, &probe, &bare);
        results.await[0].failure
    }

    /// Makes one attempt. After the loss of the stream, the part is back in its line.
    async fn send_once(
        &self,
        epoch: Epoch,
        session: &Session,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let open = dispatch.place.map(|place| place.enter(deliveries.len()));
        let results = self
            .send_to_carrier(epoch, session, deliveries, dispatch)
            .await;

        let last_answer = results.iter().rposition(|result| result.failure.is_none());
        if let Some(open) = &open
            && let Some(index) = last_answer
        {
            open.note_answer(index);
        }

        for (delivery, result) in deliveries.iter().zip(&results) {
            if result.failure == Some(DeliveryFailure::StreamLate) {
                self.notices.add_late(id_of(epoch, session), delivery);
            }
        }

        if results.last().is_some_and(|last| is_loss(last.failure)) {
            self.reattachments.note_loss(id_of(epoch, session));
            if let Some(place) = dispatch.place {
                place.rejoin();
            }
        }
        results
    }

    async fn send_to_carrier(
        &self,
        epoch: Epoch,
        session: &Session,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let is_cutover = dispatch.place.is_some_and(LinePlace::needs_cutover);
        let entered = || dispatch.leave_line();

        if let Some(stream) = self.local_stream(epoch, session) {
            let open = stream.enter(deliveries, dispatch.trace.map(Arc::as_ref), is_cutover);
            entered();
            return open.results(deliveries, dispatch.on_early).await;
        }

        let Some(carrier) = GatewayPeer::carrier_of(session) else {
            return all_fail(deliveries, DeliveryFailure::NotSent);
        };
        let to = Destination {
            gateway: &carrier,
            stream: Some(id_of(epoch, session)),
            is_cutover,
        };
        self.links
            .deliver(to, deliveries, dispatch.trace, entered, dispatch.on_early)
            .await
    }

    /// Stream of a session, if this process carries it.
    pub(super) fn local_stream(
        &self,
        epoch: Epoch,
        session: &Session,
    ) -> Option<Arc<CarriedStream>> {
        self.local.carrier()?.stream(id_of(epoch, session))
    }
}
