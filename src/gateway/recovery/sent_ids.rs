//! Ids of pushes that have left a replay buffer.
//!
//! A sender that fails at one connection of a user tries again at all new ones. One of them may
//! continue a connection that has the push, so these ids follow a client that resumes.

use std::collections::VecDeque;

use switchboard_push::key::id_digest;
use switchboard_runtime::limit::Limit;
use switchboard_wire::client::PushTail;

/// Messages that are remembered per client, until all copies on their way have arrived.
pub(crate) const REMEMBERED_MAX: Limit = Limit::new("replayed_ids", 1024);

/// Digests of ids, the oldest first.
#[derive(Debug, Default)]
pub(super) struct SentIds {
    digests: VecDeque<u64>,
    /// Number of digests that were added since the last [`Self::age`].
    young: usize,
}

/// Digest of the id of a message, equal in all processes.
pub(crate) fn digest_of(tail: &PushTail) -> u64 {
    u128::from_le_bytes(id_digest(tail.id())) as u64
}

/// Whether only its id shows a second copy of this message. A broadcast has its revision for that,
/// a keyed message its key, and a stored one its position.
pub(crate) fn is_known_by_id(tail: &PushTail) -> bool {
    !tail.is_shared() && !tail.is_keyed() && tail.link().is_none()
}

impl SentIds {
    pub(super) fn add(&mut self, tail: &PushTail) {
        if !is_known_by_id(tail) {
            return;
        }

        if self.digests.len() >= REMEMBERED_MAX.get() {
            self.digests.pop_front();
        }
        self.digests.push_back(digest_of(tail));
        self.young += 1;
    }

    /// Forgets the ids that were here at the last call.
    pub(super) fn age(&mut self) {
        let old = self.digests.len().saturating_sub(self.young);
        self.digests.drain(..old);
        self.young = 0;

        if self.digests.capacity() > 4 * self.digests.len() {
            self.digests.shrink_to_fit();
        }
    }

    pub(super) fn newest_first(self) -> Vec<u64> {
        self.digests.into_iter().rev().collect()
    }
}
