//! Replica without a watch, for tests, which pass it all frames and answers.

use std::sync::Arc;

use switchboard_directory::{Connection, ConnectionId, Epoch, Members, Revision};
use switchboard_peer::WatchItem;
use switchboard_push::view::{AtRevision, Drains, NameChanges, Need, View};
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::peer::{WatchFrom, Who};
use tokio::sync::oneshot;

use super::Replica;
use super::follow::WatchFollower;
use super::lookups::Lookup;
use crate::settings::ReplicaMode;

/// Replica without a watch.
pub struct LoneReplica {
    replica: Arc<Replica>,
    follower: WatchFollower,
}

impl LoneReplica {
    /// Creates a replica for all users, or for at most `users_max`.
    pub fn new(users_max: Option<usize>) -> Self {
        let replica = Arc::new(Replica::alone(
            users_max.map_or(ReplicaMode::Full, ReplicaMode::Lru),
        ));
        Self {
            follower: WatchFollower::new(Arc::clone(&replica)),
            replica,
        }
    }

    /// Position at which the next watch begins.
    pub fn begin(&mut self) -> WatchFrom {
        self.follower.begin()
    }

    /// Starts a watch for this gateway.
    pub fn open(&mut self, gateway: &str) {
        self.follower.open();
        self.follower.filter(gateway.into());
    }

    /// Applies a frame. Returns `false` if the watch can't go on.
    pub fn take(&mut self, item: WatchItem) -> bool {
        let goes_on = self.follower.take(item).is_ok();
        self.follower.reclaim(2);
        goes_on
    }

    /// Asks for a user who is not held.
    pub fn ask(&mut self, user: &str) {
        let (asker, _answer) = oneshot::channel();
        self.replica.requests.look_up(Lookup::Users {
            whom: vec![Who::User(user.into())],
            asker,
        });
        self.follower.collect();
    }

    /// Asks for a topic that is not held.
    pub fn ask_topic(&mut self, topic: &str, need: Need) {
        let (asker, _answer) = oneshot::channel();
        self.replica.requests.look_up(Lookup::Topics {
            topics: vec![topic.into()],
            need,
            asker: Some(asker),
        });
        self.follower.collect();
    }

    /// Pins a topic.
    pub fn pin_topic(&self, topic: &str) -> NameChanges {
        self.replica.pin_topic(&topic.into())
    }

    /// Next request for the node.
    pub fn next_request(&mut self) -> Option<WatcherFrame> {
        self.follower.collect();
        self.follower.outgoing.0.pop_front()
    }

    /// Whether all connections are loaded.
    pub fn holds_all(&self) -> bool {
        self.replica.holds_all()
    }

    /// Whether all topics are loaded.
    pub fn holds_all_topics(&self) -> bool {
        self.replica.holds_all_topics()
    }

    /// Revision that is shown; `None` before the first snapshot.
    pub fn revision(&self) -> Option<Revision> {
        self.replica.is_loaded().then(|| self.replica.revision())
    }

    /// Connections of a user. `None` if the replica does not hold the user.
    pub fn look(&self, user: &str) -> Option<AtRevision<Vec<(ConnectionId, Connection)>>> {
        let AtRevision { value, revision } = self.replica.store.load().user(user)?;
        let value = value
            .into_iter()
            .map(|found| (found.id, Connection::clone(&found.connection)))
            .collect();
        Some(AtRevision { value, revision })
    }

    /// Gateways that are drained.
    pub fn drains(&self) -> Drains {
        self.replica.drains()
    }

    /// Sessions with subscribers of a topic. `None` if the replica does not hold the topic.
    pub fn subscribed(&self, topic: &str) -> Option<AtRevision<Vec<Epoch>>> {
        let AtRevision { value, revision } = self.replica.subscribed(&topic.into())?;
        Some(AtRevision {
            value: value.into_iter().map(|(epoch, _)| epoch).collect(),
            revision,
        })
    }

    /// Members in memory.
    pub fn members(&self) -> Members {
        self.replica.held_members(&[]).unwrap_or_default()
    }

    /// Number of users and connections in memory.
    pub fn held(&self) -> (u64, usize) {
        (
            self.replica.store.load().users_held(),
            self.replica.scan(None, usize::MAX).value.len(),
        )
    }
}
