//! Reader of a Redis channel: pushes the backlog of its subscription, and reports its place.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use redis::RedisResult;
use switchboard_deadline::Deadline;
use tokio_util::sync::CancellationToken;

use super::backlog::BacklogPosition;
use super::leases::LeaseEnd;
use super::server::Connection;
use super::subscription::Subscription;
use crate::delivery::Deliveries;

/// Interval of reports. The successor of a killed bridge repeats the pushes of this time.
const REPORT_EVERY: Duration = Duration::from_millis(250);

/// Longest wait for Redis when the reader stops.
const LAST_WITHIN: Duration = Duration::from_secs(2);

/// Role of this bridge as the reader of a channel. Dropping it leaves the backlog to others.
pub(super) struct ChannelReader {
    subscription: Arc<Subscription>,
    /// End of the lease, after which another bridge may be the reader.
    lease: LeaseEnd,
}

impl ChannelReader {
    pub(super) fn new(subscription: Arc<Subscription>, lease: LeaseEnd) -> Self {
        let evicted = subscription.backlog.lock().take_over();
        if evicted > 0 {
            subscription.count_dropped(evicted);
        }

        Self {
            subscription,
            lease,
        }
    }

    /// Pushes messages until `stop`, and then all that were published before.
    pub(super) async fn run(self, deliveries: Deliveries<u64>, stop: CancellationToken) {
        let mut reporter = Reporter {
            subscription: &self.subscription,
            connection: None,
            reported: None,
        };
        let reports = async {
            loop {
                // The next report makes up for one that fails.
                let _ = reporter.report().await;
                tokio::time::sleep(REPORT_EVERY).await;
            }
        };

        tokio::select! {
            () = self.forward(deliveries, &stop) => {}
            () = reports => {}
        }

        // Without this report the successor repeats some pushes.
        let _ = Deadline::after(LAST_WITHIN).limit(reporter.report()).await;
    }

    async fn forward(&self, mut deliveries: Deliveries<u64>, stop: &CancellationToken) {
        let Subscription {
            backlog, arrival, ..
        } = &*self.subscription;
        let mut last = std::pin::pin!(self.end_after_stop(stop));
        let mut next = 0;
        let mut end = None;

        loop {
            // Messages wait while Redis stalls, until it says who the reader is.
            if self.lease.is_valid() {
                let until = end.unwrap_or(u64::MAX).min(backlog.lock().end()).max(next);
                let messages = backlog.lock().messages(next..until);
                for (number, message) in messages {
                    deliveries.add(message, number);
                }
                next = until;
            }
            if end.is_some_and(|end| next >= end) && deliveries.count() == 0 {
                return;
            }

            tokio::select! {
                number = deliveries.settled() => backlog.lock().settle(number),
                () = arrival.notified() => {}
                () = tokio::time::sleep(REPORT_EVERY), if !self.lease.is_valid() => {}
                number = &mut last, if end.is_none() => end = Some(number),
            }
        }
    }

    /// Waits for `stop`, and returns the number after the messages that were published until then.
    /// Every bridge that can take over has subscribed by that time.
    async fn end_after_stop(&self, stop: &CancellationToken) -> u64 {
        stop.cancelled().await;

        let subscription = &self.subscription;
        let arrived = async {
            let mark = subscription
                .mark(&subscription.server.connect().await?)
                .await?;
            while !subscription.backlog.lock().has_mark(&mark) {
                tokio::time::sleep(REPORT_EVERY / 25).await;
            }
            RedisResult::Ok(())
        };
        if subscription.has_marks.load(Ordering::Relaxed) {
            // Without Redis nothing more arrives.
            let _ = Deadline::after(LAST_WITHIN).limit(arrived).await;
        }

        subscription.backlog.lock().end()
    }
}

impl Drop for ChannelReader {
    fn drop(&mut self) {
        self.subscription.backlog.lock().stand_by();
    }
}

/// Sender of the reader's place.
struct Reporter<'a> {
    subscription: &'a Subscription,
    connection: Option<Connection>,
    reported: Option<BacklogPosition>,
}

impl Reporter<'_> {
    async fn report(&mut self) -> RedisResult<()> {
        let place = self.subscription.backlog.lock().settled();
        let Some(place) = place.filter(|place| self.reported.as_ref() != Some(place)) else {
            return Ok(());
        };

        let connection = self.subscription.server.reuse(&mut self.connection).await?;
        self.subscription.report(&connection, &place).await?;

        self.connection = Some(connection);
        self.reported = Some(place);
        Ok(())
    }
}
