//! Wait for the results of a batch that has entered the outboxes.

use std::ops::Range;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::ConnectionId;
use switchboard_push::early_results::{self, LINGER, OnEarlyResults};
use switchboard_wire::delivery::{Delivery, DeliveryResult, Receipt, SmallList};
use switchboard_wire::peer::TargetStatus;
use tokio::time::Instant;

use super::{Deliveries, PendingBatch, PendingDelivery, fanout};
use crate::delivery_results::PendingResults;

impl Deliveries {
    /// Waits until every recipient is settled, or until the timeout of its message.
    pub(crate) async fn results(
        &self,
        deliveries: &[Delivery],
        batch: PendingBatch,
        on_early: OnEarlyResults<'_>,
    ) -> SmallList<DeliveryResult> {
        // One wait for all named connections saves a wake for each of them.
        let linger = Deadline::since(batch.entered, LINGER);
        if on_early.is_some() {
            batch.named.is_complete_by(linger).await;
        } else {
            batch.wait_for_named(deliveries).await;
        }

        let result = |(index, pending): (usize, PendingDelivery)| {
            self.result(&deliveries[index], pending, &batch.named, batch.entered)
        };
        let pending = batch.deliveries.into_iter().enumerate().map(result);
        early_results::collect(pending, linger, on_early).await
    }

    async fn result(
        &self,
        delivery: &Delivery,
        pending: PendingDelivery,
        named: &PendingResults,
        entered: Instant,
    ) -> DeliveryResult {
        let deadline = || end_of(delivery.message.timeout_ms, entered);
        let positions = match pending {
            PendingDelivery::Named(first) => positions_of(delivery, first),
            PendingDelivery::Known(result) => return *result,
            PendingDelivery::Broadcast(broadcast) => {
                return Box::pin(fanout::result(&self.sockets, broadcast, deadline())).await;
            }
        };

        if !named.are_settled(positions.clone()) {
            Box::pin(named.wait_for(positions.clone(), deadline())).await;
        }

        let metrics = &self.sockets.connection_context.metrics;
        let receipt = |(position, id): (usize, &ConnectionId)| {
            let mut receipt = Receipt::new(*id, named.status(position));
            metrics.targets(receipt.status, 1);
            // An acknowledgement can arrive right after the timeout.
            if receipt.status == TargetStatus::Acked {
                receipt.reply = named.reply(position);
            }
            receipt
        };
        positions.zip(delivery.connections()).map(receipt).collect()
    }
}

impl PendingBatch {
    /// Waits until all named connections are settled, each at most for the timeout of its message.
    async fn wait_for_named(&self, deliveries: &[Delivery]) {
        let timeouts = || deliveries.iter().map(|one| one.message.timeout_ms);

        // Nearly always all messages have the same timeout, and this waits once.
        let mut shortest = timeouts().min();
        while let Some(timeout_ms) = shortest {
            let deadline = end_of(timeout_ms, self.entered);
            if self.named.is_complete_by(deadline).await {
                return;
            }

            for (delivery, pending) in deliveries.iter().zip(&self.deliveries) {
                if let PendingDelivery::Named(first) = pending
                    && delivery.message.timeout_ms == timeout_ms
                {
                    self.named.expire(positions_of(delivery, *first));
                }
            }
            shortest = timeouts().filter(|ms| *ms > timeout_ms).min();
        }
    }
}

/// Positions of the results of a delivery to named connections.
fn positions_of(delivery: &Delivery, first: usize) -> Range<usize> {
    first..first + delivery.connections().len()
}

fn end_of(timeout_ms: u32, entered: Instant) -> Deadline {
    Deadline::since(entered, Duration::from_millis(timeout_ms.into()))
}
