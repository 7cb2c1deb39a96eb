//! HTTP callbacks that tell custom gateways which connections to release.
//!
//! The leader sends each request once, as soon as it is decided. A request gets lost if leadership
//! moves, if the gateway does not answer, or if the queue is full. The gateway then gets the
//! request with the answer to its next renewal, and again until the connection is unregistered. So
//! only the speed of a handover depends on callbacks.

use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use switchboard_directory::{ConnectionId, Epoch, Event, Release, Revision};
use switchboard_runtime::keyed_queue::KeyedQueue;
use switchboard_runtime::net::http::{Client, without_secrets};
use switchboard_wire::http::{ReleaseBody, ReleaseRequest};

use super::Leases;
use crate::changes::hub::WatchHub;
use crate::log::replicated::ReplicatedDirectory;

/// Maximum callbacks in flight. Each gateway has only one, so its requests keep their order.
const IN_FLIGHT_MAX: usize = 64;

/// Maximum requests in the queues of all gateways together. Renewals deliver any further ones.
const WAITING_MAX: usize = 8192;

/// Timeout of a callback. By then, the gateway's next renewal is faster.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Changes read from the hub at a time.
const CHANGES_PER_READ: usize = 64;

/// Maximum bytes of an answer, whose content is ignored.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Sender of release callbacks to custom gateways.
pub(crate) struct ReleaseCallbacks {
    state: Arc<ReplicatedDirectory>,
    hub: Arc<WatchHub>,
    leases: Leases,
    http: Client,
    process: Arc<str>,
}

impl ReleaseCallbacks {
    pub(crate) fn new(
        state: Arc<ReplicatedDirectory>,
        hub: Arc<WatchHub>,
        leases: Leases,
        http: Client,
        process: Arc<str>,
    ) -> Self {
        Self {
            state,
            hub,
            leases,
            http: http.answer_bytes_max(ANSWER_BYTES_MAX),
            process,
        }
    }

    /// Follows the changes, and sends callbacks while this node leads.
    pub(crate) async fn run(self) {
        let mut cursor = self.hub.follow().borrow().applied;
        let mut queue = ReleaseQueue::default();
        let mut in_flight = FuturesUnordered::new();

        loop {
            while in_flight.len() < IN_FLIGHT_MAX
                && let Some((epoch, callback)) = queue.next()
            {
                in_flight.push(self.post(epoch, callback));
            }

            tokio::select! {
                first = self.hub.next_release() => {
                    // The changes before `first` have no request, and may no longer be retained.
                    cursor = self.enqueue_requests(cursor.max(first.saturating_sub(1)), &mut queue);
                }
                Some((epoch, answered)) = in_flight.next() => {
                    let dropped = queue.complete(epoch, answered);
                    self.count("dropped", dropped);
                }
            }
        }
    }

    /// Queues the release requests after `cursor`. Returns the revision up to which it has read.
    fn enqueue_requests(&self, mut cursor: Revision, queue: &mut ReleaseQueue) -> Revision {
        // A node that does not lead skips the requests. A node that fell behind leaves them to
        // renewals.
        while self.leads()
            && let Ok(changes) = self.hub.after(cursor, CHANGES_PER_READ)
            && let Some(last) = changes.last()
        {
            cursor = last.revision;
            let events: Vec<_> = changes.iter().map(|change| change.events()).collect();
            for event in events.iter().flat_map(|events| events.iter()) {
                let Event::ReleaseAsked { id, release, .. } = event else {
                    continue;
                };
                let Some(url) = self.deliver_url(id.epoch) else {
                    continue;
                };

                if !queue.add(*id, url, release) {
                    self.count("dropped", 1);
                }
            }
        }
        cursor
    }

    /// Whether this node leads. A function of its own, so that the table is unlocked before the
    /// state is locked: the lock order is the state before the table.
    fn leads(&self) -> bool {
        self.leases.table().leadership.is_some()
    }

    /// Callback URL of a custom gateway.
    fn deliver_url(&self, epoch: Epoch) -> Option<Arc<str>> {
        let directory = self.state.read();
        let live = directory.session(epoch)?;
        live.session.addresses.deliver_url.clone()
    }

    /// Sends one callback. Returns whether the gateway answered.
    async fn post(&self, epoch: Epoch, callback: ReleaseCallback) -> (Epoch, bool) {
        let ReleaseCallback { url, request } = callback;
        let connection = request.connection.clone();
        let body = ReleaseBody {
            kind: "release".to_owned(),
            request,
        };
        let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");
        let headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);

        match self
            .http
            .request(Method::POST, &url, headers, body.into(), CALLBACK_TIMEOUT)
            .await
        {
            Ok(answer) if answer.status.is_success() => self.count("told", 1),
            Ok(answer) => {
                tracing::debug!(
                    url = without_secrets(&url),
                    connection,
                    status = %answer.status,
                    "a deliver_url refused a release request"
                );
                self.count("refused", 1);
            }
            Err(error) => {
                tracing::debug!(
                    url = without_secrets(&url),
                    connection,
                    %error,
                    "a deliver_url did not answer a release request; the next renewal repeats it"
                );
                self.count("unreachable", 1);
                return (epoch, false);
            }
        }
        (epoch, true)
    }

    fn count(&self, result: &'static str, count: usize) {
        metrics::counter!(
            "switchboard_release_posts_total",
            "process" => Arc::clone(&self.process),
            "result" => result
        )
        .increment(count as u64);
    }
}

/// Callback that waits to be sent.
#[derive(Debug)]
struct ReleaseCallback {
    url: Arc<str>,
    request: ReleaseRequest,
}

/// Bounded queue of callbacks, in order for each session.
#[derive(Debug, Default)]
struct ReleaseQueue {
    callbacks: KeyedQueue<Epoch, ReleaseCallback>,
}

impl ReleaseQueue {
    /// Queues a request. Returns `false` if there is no room.
    fn add(&mut self, id: ConnectionId, url: Arc<str>, release: &Release) -> bool {
        if self.callbacks.item_count() >= WAITING_MAX {
            return false;
        }

        let request = ReleaseRequest::new(id, release);
        self.callbacks
            .push(id.epoch, ReleaseCallback { url, request });
        true
    }

    /// Takes the next callback. The caller reports its result with [`Self::complete`].
    fn next(&mut self) -> Option<(Epoch, ReleaseCallback)> {
        self.callbacks.pop()
    }

    /// Completes a callback. If the gateway did not answer, its other requests are dropped. Returns
    /// their number.
    fn complete(&mut self, epoch: Epoch, answered: bool) -> usize {
        let dropped = if answered {
            0
        } else {
            self.callbacks.items(&epoch).len()
        };
        self.callbacks.take_first(&epoch, dropped);
        self.callbacks.end_turn(epoch);
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(queue: &mut ReleaseQueue, epoch: Epoch, serial: u64) -> bool {
        queue.add(
            ConnectionId { epoch, serial },
            "http://x/".into(),
            &Release::superseded(),
        )
    }

    fn next(queue: &mut ReleaseQueue) -> Option<String> {
        queue
            .next()
            .map(|(_, callback)| callback.request.connection)
    }

    #[test]
    fn each_gateway_is_told_in_order_and_none_waits_for_another() {
        let mut queue = ReleaseQueue::default();
        for (epoch, serial) in [(1, 1), (1, 2), (2, 1), (1, 3)] {
            assert!(add(&mut queue, epoch, serial));
        }
        assert_eq!(
            (next(&mut queue).unwrap(), next(&mut queue).unwrap()),
            ("c-1-1".into(), "c-2-1".into())
        );
        assert_eq!(next(&mut queue), None, "each has a callback in flight");
        assert_eq!(queue.complete(1, true), 0);
        assert_eq!(next(&mut queue).unwrap(), "c-1-2");
        assert_eq!(
            queue.complete(1, false),
            1,
            "a gateway that does not answer gets no more callbacks"
        );
        assert_eq!(queue.complete(2, true), 0);
        assert_eq!(
            (
                next(&mut queue),
                queue.callbacks.item_count(),
                queue.callbacks.key_count()
            ),
            (None, 0, 0)
        );
        assert!(add(&mut queue, 1, 4));
        assert_eq!(next(&mut queue).unwrap(), "c-1-4");
    }

    #[test]
    fn what_waits_is_bounded() {
        let mut queue = ReleaseQueue::default();
        assert!((0..WAITING_MAX as u64).all(|serial| add(&mut queue, serial % 7, serial)));
        assert!(!add(&mut queue, 8, 1));
        assert!(next(&mut queue).is_some());
        assert!(add(&mut queue, 8, 1));
    }
}
