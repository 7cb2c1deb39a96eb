//! Permissions that a client's token grants, and their expiry.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use switchboard_runtime::clock;

use crate::tokens::{Grant, TokenRights};

/// Permissions of a client, and the time at which they expire.
#[derive(Debug)]
pub(crate) struct ClientPermissions {
    /// Expiry of the token on the wall clock, in milliseconds since 1970, because tokens use that
    /// clock. `u64::MAX`: never.
    expires_at_ms: AtomicU64,
    /// Time at which the token was issued, in milliseconds since 1970. 0: the token does not say;
    /// `u64::MAX`: there is no token.
    issued_at_ms: AtomicU64,
    /// `None` without client authentication: such a client may do everything but publish.
    rights: Mutex<Option<Arc<TokenRights>>>,
}

impl Default for ClientPermissions {
    /// Permissions without limits and without an expiry.
    fn default() -> Self {
        Self {
            expires_at_ms: AtomicU64::new(u64::MAX),
            issued_at_ms: AtomicU64::new(u64::MAX),
            rights: Mutex::default(),
        }
    }
}

impl Clone for ClientPermissions {
    fn clone(&self) -> Self {
        let copy = |of: &AtomicU64| AtomicU64::new(of.load(Ordering::Relaxed));
        let rights = Mutex::new(self.rights().clone());
        Self {
            expires_at_ms: copy(&self.expires_at_ms),
            issued_at_ms: copy(&self.issued_at_ms),
            rights,
        }
    }
}

impl ClientPermissions {
    /// Sets the permissions of the first token.
    pub(crate) fn issue(&self, grant: &Grant) {
        self.expires_at_ms
            .store(grant.expires_ms.unwrap_or(u64::MAX), Ordering::Relaxed);
        self.issued_at_ms
            .store(grant.issued_ms.unwrap_or(0), Ordering::Relaxed);
        *self.rights() = Some(Arc::clone(&grant.rights));
    }

    /// Replaces the permissions with those of a newer token. A client may send its tokens in any
    /// order, so the later expiry stays, unless it belongs to other rights.
    pub(crate) fn renew(&self, grant: &Grant) {
        if self.rights().as_ref() != Some(&grant.rights) {
            return self.issue(grant);
        }

        self.expires_at_ms
            .fetch_max(grant.expires_ms.unwrap_or(u64::MAX), Ordering::Relaxed);
        self.issued_at_ms
            .fetch_max(grant.issued_ms.unwrap_or(0), Ordering::Relaxed);
    }

    /// Time at which the token was issued, in milliseconds since 1970. `Some(0)`: the token does
    /// not say; `None`: there is no token.
    pub(crate) fn issued_ms(&self) -> Option<u64> {
        Some(self.issued_at_ms.load(Ordering::Relaxed)).filter(|issued_ms| *issued_ms != u64::MAX)
    }

    /// Expiry on the clock that shows `now_ms`. For expired permissions this is `now_ms`.
    pub(crate) fn expires_ms(&self, now_ms: u64) -> u64 {
        match self.expires_at_ms.load(Ordering::Relaxed) {
            u64::MAX => u64::MAX,
            at_ms => now_ms.saturating_add(at_ms.saturating_sub(clock::wall_ms())),
        }
    }

    /// Whether the client may subscribe to a topic.
    pub(crate) fn may_subscribe(&self, topic: &str) -> bool {
        self.rights()
            .as_ref()
            .is_none_or(|rights| rights.may_subscribe(topic))
    }

    /// Whether the client may publish to a topic. Without a token nobody has verified its identity.
    pub(crate) fn may_publish(&self, topic: &str) -> bool {
        self.rights()
            .as_ref()
            .is_some_and(|rights| rights.may_publish(topic))
    }

    /// Whether the authorization service wants to decide about further topics.
    pub(crate) fn asks_on_subscribe(&self) -> bool {
        self.rights()
            .as_ref()
            .is_some_and(|rights| rights.asks_on_subscribe)
    }

    /// Whether the client may see the other subscribers of a topic.
    pub(crate) fn may_see(&self, topic: &str) -> bool {
        self.rights()
            .as_ref()
            .is_none_or(|rights| rights.may_see(topic))
    }

    /// Whether the client may see the subscribers of any topic.
    pub(crate) fn has_presence(&self) -> bool {
        self.rights()
            .as_ref()
            .is_none_or(|rights| !rights.presence.is_empty())
    }

    /// Whether the client may follow the online state of a user.
    pub(crate) fn may_follow(&self, user: &str) -> bool {
        self.rights()
            .as_ref()
            .is_none_or(|rights| rights.may_follow(user))
    }

    fn rights(&self) -> MutexGuard<'_, Option<Arc<TokenRights>>> {
        self.rights
            .lock()
            .expect("no code panics while holding this lock")
    }
}
