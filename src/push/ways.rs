//! Ways from the router to the gateways: its own sockets, links, session streams and URLs.

use std::sync::Arc;

use futures_util::future::join_all;
use smallvec::smallvec;
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Epoch, Session};
use switchboard_wire::delivery::{
    Delivery, DeliveryFailure, DeliveryResult, Message, Recipients, SmallList,
};
use switchboard_wire::trace::Trace;

use crate::deliver_url::{Failure, Posts};
use crate::early_results::OnEarlyResults;
use crate::hops;
use crate::links::{Destination, GatewayPeer, timeout_of};
use crate::order::LinePlace;
use crate::router::{BatchContext, GatewayBatch, Local, Router};
use crate::view::View;

/// Longest wait for the answer to a probe, in ms.
const PROBE_TIMEOUT_MS: u32 = 2000;

/// Conditions under which deliveries take their way.
#[derive(Clone, Copy)]
pub(super) struct Dispatch<'a> {
    pub(super) trace: Option<&'a Arc<Trace>>,
    /// End of all waits that the timeouts of the messages do not limit.
    pub(super) deadline: Deadline,
    /// Place in the line of a sequence.
    pub(super) place: Option<&'a LinePlace>,
    pub(super) on_early: OnEarlyResults<'a>,
}

impl Dispatch<'_> {
    /// Lets the next part of the line enter the way.
    pub(super) fn leave_line(&self) {
        if let Some(place) = self.place {
            place.leave();
        }
    }
}

/// The same failure for each delivery.
pub(super) fn all_fail(
    deliveries: &[Delivery],
    failure: DeliveryFailure,
) -> SmallList<DeliveryResult> {
    smallvec![failure.into(); deliveries.len()]
}

/// Delivery without a receiver. Its answer shows that the earlier deliveries on its way are read.
pub(super) fn probe(nobody: SmallList<ConnectionId>, place: Option<&LinePlace>) -> [Delivery; 1] {
    let message = Message {
        id: "m-probe".into(),
        timeout_ms: PROBE_TIMEOUT_MS,
        order: place.map(|place| place.order),
        ..Message::default()
    };
    [Delivery {
        message: Arc::new(message),
        to: Recipients::Connections(nobody),
        resolved: 0,
        granted: 0,
    }]
}

impl<V: View, L: Local> Router<V, L> {
    /// Sends each gateway its part, and waits for all results. No gateway waits for another one.
    pub(super) async fn send_all(&self, batches: &mut [GatewayBatch], context: BatchContext<'_>) {
        context.join_lines(batches);

        if let [batch] = batches {
            self.send(batch, context).await;
        } else {
            let sends = batches.iter_mut().map(|batch| self.send(batch, context));
            Box::pin(join_all(sends)).await;
        }
    }

    /// Whether the way to a session brings early results.
    pub(super) fn has_early_results(&self, epoch: Epoch, session: &Session) -> bool {
        self.local.epoch() == Some(epoch)
            || session.addresses.peer.is_some()
            || session.attachment.is_some()
    }

    /// Sends a gateway its part, and waits for all results.
    pub(super) async fn send(&self, batch: &mut GatewayBatch, context: BatchContext<'_>) {
        let place = batch.place.take();
        let dispatch = Dispatch {
            trace: context.trace,
            deadline: context.deadline,
            place: place.as_ref(),
            on_early: None,
        };
        batch.results = self
            .dispatch(batch.epoch, &batch.session, &batch.deliveries, &dispatch)
            .await;

        for (delivery, result) in batch.deliveries.iter().zip(&mut batch.results) {
            complete(result, delivery, &batch.session.gateway);
        }
    }

    /// Sends deliveries to a session by whichever way it has.
    pub(super) async fn dispatch(
        &self,
        epoch: Epoch,
        session: &Session,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        if self.local.epoch() == Some(epoch) {
            let results = self.send_to_sockets(deliveries, dispatch).await;
            hops::handled(dispatch.trace, None, deliveries, &results);
            results
        } else if let Some(to) = GatewayPeer::of(session) {
            hops::sending(dispatch.trace, deliveries, &session.gateway, "link");
            let sending = self.send_on_link(&to, deliveries, dispatch);
            let results = dispatch.deadline.limit(sending).await;
            results.unwrap_or_else(|_| all_fail(deliveries, DeliveryFailure::NoAnswer))
        } else if session.attachment.is_some() {
            hops::sending(dispatch.trace, deliveries, &session.gateway, "stream");
            Box::pin(self.send_to_stream(epoch, deliveries, dispatch)).await
        } else if let Some(url) = &session.addresses.deliver_url {
            hops::sending(dispatch.trace, deliveries, &session.gateway, "deliver_url");
            Box::pin(self.send_to_url(epoch, url, deliveries, dispatch)).await
        } else {
            all_fail(deliveries, DeliveryFailure::NotSent)
        }
    }

    async fn send_to_sockets(
        &self,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        if let Some(place) = dispatch.place {
            place.wait().await;
            place.pace_local(deliveries).await;
        }
        let deliver = || {
            self.local
                .deliver(deliveries, || dispatch.leave_line(), dispatch.on_early)
        };

        // The sockets keep the timeouts, so only a late attempt needs a further timer.
        if dispatch.deadline.left() > timeout_of(deliveries) {
            return deliver().await;
        }
        let results = Box::pin(dispatch.deadline.limit(deliver())).await;
        results.unwrap_or_else(|_| all_fail(deliveries, DeliveryFailure::NoAnswer))
    }

    async fn send_on_link(
        &self,
        gateway: &GatewayPeer,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let to = Destination::gateway(gateway);
        let Some(place) = dispatch.place else {
            return self
                .links
                .deliver(to, deliveries, dispatch.trace, || (), None)
                .await;
        };
        Box::pin(self.send_on_link_in_turn(to, deliveries, place, dispatch)).await
    }

    async fn send_on_link_in_turn(
        &self,
        to: Destination<'_>,
        deliveries: &[Delivery],
        place: &LinePlace,
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let links = &self.links;
        let trace = dispatch.trace;
        place.wait().await;

        if links
            .open(to.gateway, trace.map(Arc::as_ref))
            .await
            .is_none()
        {
            return all_fail(deliveries, DeliveryFailure::NotSent);
        }

        let ask = || async move {
            let probe = probe(SmallList::new(), Some(place));
            links.deliver(to, &probe, None, || (), None).await
        };
        place.make_room(ask).await;

        // The part counts against the window of its line until this guard is dropped.
        let _open = place.enter(deliveries.len());
        links
            .deliver(to, deliveries, trace, || place.leave(), dispatch.on_early)
            .await
    }

    async fn send_to_url(
        &self,
        epoch: Epoch,
        url: &str,
        deliveries: &[Delivery],
        dispatch: &Dispatch<'_>,
    ) -> SmallList<DeliveryResult> {
        let posts = &Posts {
            http: &self.http,
            notices: &self.notices,
            epoch,
            url,
            trace: dispatch.trace.map(Arc::as_ref),
        };
        let sending = async {
            let Some(place) = dispatch.place else {
                return Some(posts.deliver(deliveries).await);
            };
            place.wait().await;
            let send = |all: Vec<Delivery>| async move { posts.deliver(&all).await };
            place.send_in_request(deliveries, send).await
        };

        let results = dispatch.deadline.limit(sending).await.ok().flatten();
        results.unwrap_or_else(|| all_fail(deliveries, posts.fail(deliveries, Failure::Broken)))
    }
}

/// Turns a result that lacks a part into a failure, and adds the name of the gateway.
pub(super) fn complete(result: &mut DeliveryResult, delivery: &Delivery, gateway: &Arc<str>) {
    let is_whole = if delivery.is_broadcast() {
        result.totals.is_some()
    } else {
        result.receipts.len() == delivery.connections().len()
    };
    if !is_whole {
        *result = result.failure.unwrap_or(DeliveryFailure::NoAnswer).into();
    }

    for receipt in &mut result.receipts {
        receipt.gateway = Arc::clone(gateway);
    }
}
