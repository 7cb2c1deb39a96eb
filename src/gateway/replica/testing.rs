//! Replica without a watch, for tests, which pass it all frames and answers.

use std::sync::Arc;

use switchboard_directory::{Connection, ConnectionId, Epoch, Revision};
use switchboard_peer::{self as client, Directory};
use switchboard_push::view::{AtRevision, Drains, View};
use switchboard_wire::peer::{FoundUsers, WatchFrame, WatchFrom};

use super::Replica;
use super::follow::WatchFollower;
use crate::settings::ReplicaMode;

/// Replica without a watch.
pub struct LoneReplica {
    replica: Arc<Replica>,
    follower: WatchFollower,
}

impl LoneReplica {
    /// Creates a replica for all users, or for at most `users_max`.
    pub fn new(users_max: Option<usize>) -> Self {
        let replica = Arc::new(Replica::alone(users_max.map_or(ReplicaMode::Full, ReplicaMode::Lru)));
        let nobody = client::Settings { cluster: "test".into(), name: "a test".into(), nodes: Vec::new() };
        Self { follower: WatchFollower::new(Arc::clone(&replica), Directory::new(nobody)), replica }
    }

    /// Position at which the next watch begins.
    pub fn begin(&mut self) -> WatchFrom {
        self.follower.begin()
    }

    /// Applies a frame. Returns `false` if the watch can't go on.
    pub fn take(&mut self, frame: WatchFrame) -> bool {
        let goes_on = self.follower.take(frame).is_ok();
        self.follower.reclaim(2);
        goes_on
    }

    /// Delivers the answer of a directory node to a lookup.
    pub fn answered(&mut self, answer: FoundUsers) {
        if let Some(asked) = &self.replica.asked {
            asked.keep(answer);
        }
        self.follower.take_answers();
    }

    /// Revision that is shown; `None` before the first snapshot.
    pub fn revision(&self) -> Option<Revision> {
        self.replica.is_loaded().then(|| self.replica.revision())
    }

    /// Connections of a user. `None` if the replica does not hold the user.
    pub fn look(&self, user: &str) -> Option<AtRevision<Vec<(ConnectionId, Connection)>>> {
        let AtRevision { value, revision } = self.replica.store.load().user(user)?;
        let value = value.into_iter().map(|found| (found.id, Connection::clone(&found.connection))).collect();
        Some(AtRevision { value, revision })
    }

    /// Gateways that are drained.
    pub fn drains(&self) -> Drains {
        self.replica.drains()
    }

    /// Sessions with subscribers of a topic.
    pub fn subscribed(&self, topic: &str) -> AtRevision<Vec<Epoch>> {
        let AtRevision { value, revision } = self.replica.subscribed(topic);
        AtRevision { value: value.into_iter().map(|(epoch, _)| epoch).collect(), revision }
    }

    /// Number of users and connections in memory.
    pub fn held(&self) -> (u64, usize) {
        (self.replica.store.load().users_held(), self.replica.scan(None, usize::MAX).value.len())
    }
}
