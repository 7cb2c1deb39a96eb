//! Members of presence channels in a replica. A partial replica holds all of them, too.

use std::sync::Arc;

use switchboard_directory::scope::Membership;
use switchboard_directory::{Epoch, Members};

/// First membership of a user in a channel, or the end of the last one.
#[derive(Debug)]
pub(crate) struct MemberChange {
    pub(crate) topic: Arc<str>,
    pub(crate) is_added: bool,
}

/// Members, for the writer of a replica.
#[derive(Debug, Default)]
pub(super) struct MemberWriter {
    pub(super) members: Members,
    /// Changes since they were last taken; `None` while the memberships are the same.
    pub(super) changes: Option<Vec<MemberChange>>,
}

impl MemberWriter {
    /// Records that a session has joined or left a topic. Returns `false` if that is no membership.
    pub(super) fn apply(&mut self, topic: &Arc<str>, epoch: Epoch, is_added: bool) -> bool {
        let Some(member) = Membership::of(topic) else { return false };
        let was_member = self.members.contains(&member);
        match is_added {
            true => self.members.insert(topic, epoch),
            false => self.members.remove(topic, epoch),
        };
        let is_change = self.members.contains(&member) != was_member;
        self.changes
            .get_or_insert_default()
            .extend(is_change.then(|| MemberChange { topic: Arc::clone(topic), is_added }));
        true
    }
}
