//! Members that are short of disk space, as far as this member knows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::space::{Space, SpaceMonitor};
use crate::settings::NodeId;

/// A member that is short of disk space.
#[derive(Clone)]
pub(crate) struct Shortage {
    pub(crate) member: NodeId,
    pub(crate) space: Space,
}

/// Shortages of disk space in the group.
pub(crate) struct DiskPressure {
    id: NodeId,
    pub(crate) own: Arc<SpaceMonitor>,
    /// Members that reported a shortage with their last answer to this leader.
    others: Mutex<BTreeMap<NodeId, Space>>,
    /// On a leader: a voter that is short of space, if the voters with space are no majority. The
    /// leader then refuses proposals even if it has space itself.
    majority: Mutex<Option<Shortage>>,
    last_leader_contact: Mutex<Instant>,
}

impl DiskPressure {
    pub(crate) fn new(id: NodeId, own: Arc<SpaceMonitor>) -> DiskPressure {
        DiskPressure {
            id,
            own,
            others: Mutex::default(),
            majority: Mutex::default(),
            last_leader_contact: Mutex::new(Instant::now()),
        }
    }

    /// Shortage of this member, which the leader receives with every answer.
    pub(crate) fn own_shortage(&self) -> Option<Space> {
        self.own.is_short().then(|| self.own.last_checked())
    }

    /// Records whether another member is short of space.
    pub(crate) fn record(&self, member: NodeId, shortage: Option<Space>) {
        let mut others = self
            .others
            .lock()
            .expect("nothing panics while it holds this");
        if let Some(space) = shortage {
            others.insert(member, space);
        } else {
            others.remove(&member);
        }
    }

    /// Records a heartbeat of a leader.
    pub(crate) fn record_leader_contact(&self) {
        *self
            .last_leader_contact
            .lock()
            .expect("nothing panics while it holds this") = Instant::now();
    }

    /// Time since the last heartbeat of a leader, or since the start.
    pub(crate) fn leader_silence(&self) -> Duration {
        self.last_leader_contact
            .lock()
            .expect("nothing panics while it holds this")
            .elapsed()
    }

    /// Space left on a member, if it is short of space.
    pub(crate) fn shortage_of(&self, member: NodeId) -> Option<Space> {
        if member == self.id {
            return self.own_shortage();
        }
        self.others
            .lock()
            .expect("nothing panics while it holds this")
            .get(&member)
            .cloned()
    }

    /// Member because of which a leader refuses ordinary proposals: itself, or a voter without
    /// space when the voters with space are no majority.
    pub(crate) fn blocking_shortage(&self) -> Option<Shortage> {
        if let Some(space) = self.own_shortage() {
            return Some(Shortage {
                member: self.id,
                space,
            });
        }

        self.majority
            .lock()
            .expect("nothing panics while it holds this")
            .clone()
    }

    /// This member, if it lacks the space even for entries that end or free something.
    pub(crate) fn exhausted(&self) -> Option<Shortage> {
        self.own.is_exhausted().then(|| Shortage {
            member: self.id,
            space: self.own.last_checked(),
        })
    }

    /// Checks whether so many voters are short of space that the others are no majority. Only a
    /// leader passes voters.
    pub(crate) fn check_majority(&self, voters: &[NodeId]) {
        let short: Vec<_> = voters
            .iter()
            .filter_map(|&member| {
                self.shortage_of(member)
                    .map(|space| Shortage { member, space })
            })
            .collect();
        let lacks_majority = (voters.len() - short.len()) * 2 <= voters.len();
        let first = if lacks_majority {
            short.into_iter().next()
        } else {
            None
        };

        *self
            .majority
            .lock()
            .expect("nothing panics while it holds this") = first;
    }
}
