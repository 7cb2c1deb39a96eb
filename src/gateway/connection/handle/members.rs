//! Facts about a client that decide whether its user is a member of its topics.

use std::sync::atomic::Ordering;

use switchboard_wire::goim::is_user_of_key;

use super::Handle;
use crate::connection::client_kind::ClientKind;

impl Handle {
    /// Whether the client was admitted, and has not left on purpose or been thrown out since. An
    /// alias is present once the client has signed in under that name.
    pub(crate) fn is_present(&self) -> bool {
        self.is_present.load(Ordering::SeqCst)
    }

    pub(crate) fn set_present(&self, is_present: bool) {
        self.is_present.store(is_present, Ordering::SeqCst);
    }

    /// Whether this is the first registration of a client, and its name is that of a real user.
    pub(crate) fn has_own_user(&self) -> bool {
        match self.kind {
            ClientKind::Native => true,
            ClientKind::Goim => !is_user_of_key(&self.client.user),
            ClientKind::Pusher => false,
        }
    }

    /// Registration that has the subscriptions of the client.
    pub(crate) fn first_registration(&self) -> &Self {
        self.owner.as_deref().unwrap_or(self)
    }

    /// Counts a subscription that would exceed the limit of memberships.
    pub(crate) fn note_membership_limit(&self) {
        self.context.metrics.limit_exceeded("memberships_max");
    }
}
