//! Order on a `deliver_url`, which has no queue.
//!
//! Its requests can overtake each other, and only an answer shows that one has arrived.
//! So a request waits for the answers to earlier ones that may share a receiver with it. Parts that
//! wait for the same answer share the next request.

use std::collections::BTreeSet;

use switchboard_directory::ConnectionId;
use switchboard_runtime::lock::Lock;
use switchboard_wire::delivery::{Delivery, DeliveryResult, SmallList};
use tokio::sync::{Notify, oneshot};

use super::LinePlace;

/// Open and waiting requests of one line.
#[derive(Debug, Default)]
pub(super) struct Requests {
    state: Lock<State>,
    ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Requests in the order of their creation.
    requests: Vec<Request>,
    created: u64,
}

#[derive(Debug)]
struct Request {
    id: u64,
    receivers: Receivers,
    /// Parts that follow the first one. `None` once the request is sent.
    followers: Option<Vec<Follower>>,
}

#[derive(Debug)]
struct Follower {
    deliveries: Vec<Delivery>,
    results: oneshot::Sender<SmallList<DeliveryResult>>,
}

#[derive(Debug)]
struct Receivers {
    has_broadcast: bool,
    connections: BTreeSet<ConnectionId>,
}

/// Role of a part in its request.
enum Role {
    /// The part sends the request with this id.
    Leader(u64),
    Follower(oneshot::Receiver<SmallList<DeliveryResult>>),
}

/// Request whose leader has not finished. Dropping it lets later requests go.
struct OpenRequest<'a> {
    requests: &'a Requests,
    id: u64,
}

impl Receivers {
    fn of(deliveries: &[Delivery]) -> Self {
        let connections = deliveries.iter().flat_map(Delivery::connections);
        Self {
            has_broadcast: deliveries.iter().any(Delivery::is_broadcast),
            connections: connections.copied().collect(),
        }
    }

    fn may_overlap(&self, other: &Self) -> bool {
        self.has_broadcast
            || other.has_broadcast
            || !self.connections.is_disjoint(&other.connections)
    }
}

impl LinePlace {
    /// Sends a part, which has its turn, in a request that `send` makes. Returns `None` if the part
    /// that was to send the request has given up.
    pub(crate) async fn send_in_request<F: Future<Output = SmallList<DeliveryResult>>>(
        &self,
        deliveries: &[Delivery],
        send: impl FnOnce(Vec<Delivery>) -> F,
    ) -> Option<SmallList<DeliveryResult>> {
        let requests = self.requests();
        let role = requests.add(deliveries);
        // The list of requests keeps the order from here on, and later parts may join this one.
        self.leave();

        let request = match role {
            Role::Follower(results) => return results.await.ok(),
            Role::Leader(id) => OpenRequest { requests, id },
        };
        let followers = request.start().await;

        let later = followers.iter().flat_map(|part| &part.deliveries);
        let all = deliveries.iter().chain(later).cloned().collect();
        let mut results = send(all).await.into_iter();

        let own = results.by_ref().take(deliveries.len()).collect();
        for part in followers {
            let theirs = results.by_ref().take(part.deliveries.len()).collect();
            // The follower may have given up.
            let _ = part.results.send(theirs);
        }
        Some(own)
    }
}

impl Requests {
    /// Adds a part to the latest request that it must follow, or else to a new one.
    fn add(&self, deliveries: &[Delivery]) -> Role {
        let state = &mut *self.state.lock();
        let receivers = Receivers::of(deliveries);

        let mut requests = state.requests.iter_mut();
        if let Some(latest) = requests.rfind(|request| request.receivers.may_overlap(&receivers))
            && let Some(followers) = &mut latest.followers
        {
            let (results, receiver) = oneshot::channel();
            followers.push(Follower {
                deliveries: deliveries.to_vec(),
                results,
            });
            latest.receivers.has_broadcast |= receivers.has_broadcast;
            latest.receivers.connections.extend(receivers.connections);
            return Role::Follower(receiver);
        }

        state.created += 1;
        state.requests.push(Request {
            id: state.created,
            receivers,
            followers: Some(Vec::new()),
        });
        Role::Leader(state.created)
    }
}

impl State {
    /// Takes the followers of a request, unless it must wait for an earlier one.
    fn try_start(&mut self, id: u64) -> Option<Vec<Follower>> {
        let index = self.requests.partition_point(|request| request.id < id);
        let (earlier, rest) = self.requests.split_at_mut(index);
        let request = &mut rest[0];

        let is_before = |other: &Request| other.receivers.may_overlap(&request.receivers);
        if earlier.iter().any(is_before) {
            return None;
        }
        request.followers.take()
    }
}

impl OpenRequest<'_> {
    /// Waits until the request may be sent, and returns its followers.
    async fn start(&self) -> Vec<Follower> {
        let Self { requests, id } = self;
        loop {
            // The future exists before the check, so it misses no end in between.
            let ended = requests.ended.notified();
            if let Some(followers) = requests.state.lock().try_start(*id) {
                return followers;
            }
            ended.await;
        }
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        let Self { requests, id } = self;
        let is_other = |request: &Request| request.id != *id;
        requests.state.lock().requests.retain(is_other);
        requests.ended.notify_waiters();
    }
}
