//! Subscriptions of a client that wait for other processes. Its events keep arriving meanwhile.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use switchboard_wire::delivery::CachedEvent;

use crate::driver::closing::DisconnectCause;

/// Subscription that every sender knows by now, or that the directory has refused.
pub(super) struct Confirmation {
    pub(super) topic: Arc<str>,
    pub(super) number: u64,
    pub(super) cached: Option<CachedEvent>,
    /// Whether the limit of memberships has ended the subscription.
    pub(super) is_over_limit: bool,
}

type Subscription<'a> = BoxFuture<'a, Result<Confirmation, DisconnectCause>>;

/// Waiting subscriptions. An idle client keeps no memory for them.
#[derive(Default)]
pub(super) struct PendingSubscriptions<'a>(Option<Box<FuturesOrdered<Subscription<'a>>>>);

impl<'a> PendingSubscriptions<'a> {
    pub(super) fn add_subscription(&mut self, subscription: Subscription<'a>) {
        self.0.get_or_insert_default().push_back(subscription);
    }

    /// Advances all subscriptions. Ready with the next one.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Confirmation, DisconnectCause>> {
        let Some(subscriptions) = &mut self.0 else {
            return Poll::Pending;
        };

        match subscriptions.poll_next_unpin(cx) {
            Poll::Ready(Some(confirmation)) => return Poll::Ready(confirmation),
            Poll::Ready(None) => self.0 = None,
            Poll::Pending => {}
        }
        Poll::Pending
    }
}
