//! Revocations of tokens: those of a user that were issued before a certain time are no longer
//! valid.
//!
//! Only gateways see tokens. Their watches include the revocations. A gateway then refuses the
//! revoked tokens, and closes the connections that were opened with them.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::changes::changes;
use super::expiring::ExpiringEntry;
use super::ids::Revision;
use super::limits::REVOCATIONS_MAX;
use super::state::Directory;

/// Revocation of a user's tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// Tokens issued before this time are revoked: wall clock, in ms since 1970.
    pub issued_before_ms: u64,
    /// Time at which all these tokens have expired by themselves, so that the leader may remove the
    /// revocation: wall clock, in ms since 1970. The directory only stores it.
    pub until_ms: u64,
}

/// Reason why no tokens were revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RevocationRefused {
    /// The user id is invalid.
    #[error("a user is 1 to 255 bytes of text without control characters")]
    User,
    /// The maximum number of users have revoked tokens.
    #[error(
        "tokens of 1,000,000 users of this app, or of 4,000,000 in all, are revoked already; give revocations an earlier end"
    )]
    TooMany,
}

/// Revocation with the revision at which it was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RevocationEntry {
    pub(super) made: Revision,
    pub(super) revocation: Revocation,
}

impl ExpiringEntry for RevocationEntry {
    fn until_ms(&self) -> Option<u64> {
        Some(self.revocation.until_ms)
    }

    fn made(&self) -> Revision {
        self.made
    }
}

/// Revocations of one state. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RevokedUsers(OrdMap<Arc<str>, RevocationEntry>);

impl RevokedUsers {
    /// Users whose revocations differ from those of `former`, each with its revocation; `None` if
    /// it was removed.
    pub fn changes_since<'a>(
        &'a self,
        former: &'a Self,
    ) -> impl Iterator<Item = (&'a Arc<str>, Option<Revocation>)> {
        changes(&former.0, &self.0).map(|(user, entry)| (user, entry.map(|entry| entry.revocation)))
    }
}

impl Directory {
    /// Copy of all revocations.
    pub fn revoked_users(&self) -> RevokedUsers {
        RevokedUsers(self.revocations.by_user().clone())
    }

    /// Revokes tokens of a user. Tokens that were revoked before stay revoked.
    pub(super) fn revoke_tokens(
        &mut self,
        user: &Arc<str>,
        revocation: Revocation,
    ) -> Result<Revocation, RevocationRefused> {
        if !self.is_user(user) {
            return Err(RevocationRefused::User);
        }

        let former = self.revocations.get(user).map(|revoked| revoked.revocation);
        if former.is_none() {
            let in_app = self.revocations.count_in_app_of(user);
            if !self.has_room(in_app, self.revocations.len(), REVOCATIONS_MAX) {
                return Err(RevocationRefused::TooMany);
            }
        }

        let former = former.unwrap_or(revocation);
        let revocation = Revocation {
            issued_before_ms: revocation.issued_before_ms.max(former.issued_before_ms),
            until_ms: revocation.until_ms.max(former.until_ms),
        };
        self.revocations.insert(
            Arc::clone(user),
            RevocationEntry {
                made: self.revision,
                revocation,
            },
        );
        Ok(revocation)
    }

    /// Revocation of a user's tokens, with the revision at which it was made.
    pub fn revocation_of(&self, user: &str) -> Option<(Revision, Revocation)> {
        let revoked = self.revocations.get(user)?;
        Some((revoked.made, revoked.revocation))
    }

    /// All revocations, ordered by user.
    pub fn revocations(&self) -> impl Iterator<Item = (&Arc<str>, Revocation)> {
        self.revocations
            .after(None)
            .map(|(user, revoked)| (user, revoked.revocation))
    }

    /// Users with revoked tokens, each with the revision of the revocation and the time after which
    /// it is no longer needed, in ms since 1970. The earliest time comes first.
    pub fn revocations_by_end(&self) -> impl Iterator<Item = (&Arc<str>, Revision, u64)> {
        let made = |user: &Arc<str>| self.revocations.get(user).map(|revoked| revoked.made);
        self.revocations
            .by_end()
            .filter_map(move |(until_ms, user)| Some((user, made(user)?, *until_ms)))
    }
}
