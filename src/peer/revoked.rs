//! Revoked tokens, as received by watches.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, RwLock};

use tokio::sync::Notify;

use switchboard_wire::watch::Revocations;

/// Revocations by user, and the users with new ones.
#[derive(Debug, Default)]
pub struct RevokedTokens {
    known: RwLock<KnownRevocations>,
    /// Users with more revoked tokens since the last call of [`Self::news`].
    fresh: Mutex<Vec<Arc<str>>>,
    learned: Notify,
}

/// Times before which the revoked tokens of each user were issued, in ms since 1970.
#[derive(Debug, Default)]
struct KnownRevocations {
    current: HashMap<Arc<str>, u64>,
    /// Revocations of an earlier watch. They hold until the new watch has listed all of its own.
    former: HashMap<Arc<str>, u64>,
}

impl RevokedTokens {
    /// Applies changes, or a part of the list of all revocations.
    pub fn learn(&self, Revocations { anew, users }: Revocations) {
        let mut known = self
            .known
            .write()
            .expect("no code panics while holding this lock");
        let KnownRevocations { current, former } = &mut *known;
        if anew {
            // The former ones are few or none, unless a watch broke early in its list.
            std::mem::swap(current, former);
            former.extend(current.drain());
        }

        let mut fresh = Vec::new();
        for (user, revocation) in users {
            let issued_before_ms = revocation.issued_before_ms;
            let before = current
                .remove(&user)
                .or_else(|| former.remove(&user))
                .unwrap_or(0);
            if issued_before_ms > 0 {
                current.insert(Arc::clone(&user), issued_before_ms);
            }
            if issued_before_ms > before {
                fresh.push(user);
            }
        }
        drop(known);

        if !fresh.is_empty() {
            self.fresh
                .lock()
                .expect("no code panics while holding this lock")
                .extend(fresh);
            self.learned.notify_one();
        }
    }

    /// Ends the list of all revocations, and forgets those that it did not have.
    pub(crate) fn end_list(&self) {
        let mut known = self
            .known
            .write()
            .expect("no code panics while holding this lock");
        let former = std::mem::take(&mut known.former);

        // Freeing may take long, so the lock is released first.
        drop(known);
        drop(former);
    }

    /// Time before which the revoked tokens of a user were issued, in ms since 1970.
    pub fn issued_before_ms(&self, user: &str) -> Option<u64> {
        let known = self
            .known
            .read()
            .expect("no code panics while holding this lock");
        known
            .current
            .get(user)
            .or_else(|| known.former.get(user))
            .copied()
    }

    /// Waits until more tokens of some users are revoked, and returns these users.
    pub async fn news(&self) -> Vec<Arc<str>> {
        loop {
            let fresh = std::mem::take(
                &mut *self
                    .fresh
                    .lock()
                    .expect("no code panics while holding this lock"),
            );
            if !fresh.is_empty() {
                return fresh;
            }
            self.learned.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::Revocation;

    use super::*;

    fn revocations(anew: bool, users: &[(&str, u64)]) -> Revocations {
        let revocation = |issued_before_ms| Revocation {
            issued_before_ms,
            until_ms: u64::MAX,
        };
        Revocations {
            anew,
            users: users
                .iter()
                .map(|(user, at)| ((*user).into(), revocation(*at)))
                .collect(),
        }
    }

    #[tokio::test]
    async fn news_are_told_once_and_a_new_watch_replaces_what_was_known() {
        let revoked = RevokedTokens::default();
        revoked.learn(revocations(true, &[("ann", 5), ("bob", 5)]));
        assert_eq!(revoked.news().await.len(), 2);
        revoked.learn(revocations(true, &[("ann", 5), ("eve", 7)]));
        revoked.learn(revocations(false, &[("ann", 6)]));
        assert_eq!(revoked.news().await, ["eve".into(), "ann".into()]);
        revoked.end_list();
        let known = ["ann", "bob", "eve"].map(|user| revoked.issued_before_ms(user));
        assert_eq!(known, [Some(6), None, Some(7)]);
    }

    #[test]
    fn a_revocation_holds_while_new_watches_list_others_and_until_it_is_over() {
        let revoked = RevokedTokens::default();
        revoked.learn(revocations(true, &[("ann", 5), ("bob", 5)]));
        revoked.end_list();
        for _ in 0..2 {
            revoked.learn(revocations(true, &[("ann", 5)]));
            assert_eq!(revoked.issued_before_ms("bob"), Some(5));
        }
        revoked.learn(revocations(false, &[("bob", 5)]));
        revoked.end_list();
        revoked.learn(revocations(false, &[("ann", 0)]));
        assert_eq!(
            ["ann", "bob"].map(|user| revoked.issued_before_ms(user)),
            [None, Some(5)]
        );
    }
}
