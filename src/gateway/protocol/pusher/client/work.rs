//! Requests of a client that wait for other processes. Its events keep arriving meanwhile.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use switchboard_wire::delivery::CachedEvent;

use crate::driver::closing::DisconnectCause;

/// Maximum client events that wait behind each other.
const EVENTS_MAX: usize = 128;

/// Subscription that every sender knows by now.
pub(super) struct Confirmation {
    pub(super) topic: Arc<str>,
    pub(super) number: u64,
    pub(super) cached: Option<CachedEvent>,
}

type Subscription<'a> = BoxFuture<'a, Result<Confirmation, DisconnectCause>>;

/// Waiting requests. An idle client keeps no memory for them.
#[derive(Default)]
pub(super) struct Work<'a>(Option<Box<Queues<'a>>>);

#[derive(Default)]
struct Queues<'a> {
    subscriptions: FuturesOrdered<Subscription<'a>>,
    /// Client events. Only the first is under way, so that they keep their order.
    events: VecDeque<BoxFuture<'a, ()>>,
}

impl<'a> Work<'a> {
    pub(super) fn add_subscription(&mut self, subscription: Subscription<'a>) {
        self.0.get_or_insert_default().subscriptions.push_back(subscription);
    }

    /// Adds a client event. Returns `false` if too many wait.
    pub(super) fn add_event(&mut self, event: BoxFuture<'a, ()>) -> bool {
        let events = &mut self.0.get_or_insert_default().events;
        let has_room = events.len() < EVENTS_MAX;
        events.extend(has_room.then_some(event));
        has_room
    }

    /// Advances all requests. Ready with the next subscription.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Confirmation, DisconnectCause>> {
        let Some(queues) = &mut self.0 else { return Poll::Pending };
        while queues.events.pop_front_if(|event| event.poll_unpin(cx).is_ready()).is_some() {}
        match queues.subscriptions.poll_next_unpin(cx) {
            Poll::Ready(Some(confirmation)) => return Poll::Ready(confirmation),
            Poll::Ready(None) if queues.events.is_empty() => self.0 = None,
            Poll::Ready(None) | Poll::Pending => {}
        }
        Poll::Pending
    }

    /// Sends the remaining client events.
    pub(super) async fn flush(&mut self) {
        for event in self.0.take().map(|queues| queues.events).unwrap_or_default() {
            event.await;
        }
    }
}
