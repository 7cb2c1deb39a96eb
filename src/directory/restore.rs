//! Initial state of a new cluster that is restored from the state of an old one.
//!
//! The new state has nothing that was tied to a session, because no process holds a lease of the
//! old cluster in the new one. Everything else stays. Revisions continue far above all that the old
//! cluster may have assigned. So nothing of the old cluster, not even changes after the backup, can
//! be mistaken for something of the new one.

use std::sync::Arc;

use super::apps::counts::AppCounts;
use super::command::Reason;
use super::ids::{Epoch, Revision};
use super::members::presence::Members;
use super::members::table::MemberTable;
use super::outcome::Applied;
use super::pages::Pages;
use super::rules::index::RuleChange;
use super::state::Directory;
use super::store_log::StoreProgress;
use super::streams::StoreChoice;
use super::topic_map::TopicMap;
use super::users::UserIndex;

/// Distance by which a new cluster begins above a known revision of the old one. At 25,000 entries
/// per second the old cluster takes sixteen months for it.
pub const RESTORE_DISTANCE: Revision = 1 << 40;

/// Maximum revision: JSON readers represent numbers exactly up to here.
pub const REVISION_MAX: Revision = 1 << 53;

/// Error: no revisions are left for another restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the state is at revision {0}: another restore would pass 2^53, beyond which JSON numbers are not exact"
)]
pub struct NoRevisionsLeft(pub Revision);

impl Directory {
    /// Like [`Self::begin_at`], [`RESTORE_DISTANCE`] above this state. Two clusters that begin with
    /// the same state get the same revisions.
    ///
    /// # Errors
    /// If the revision would exceed [`REVISION_MAX`].
    pub fn begin_anew(self) -> Result<Self, NoRevisionsLeft> {
        let base = self.revision() + RESTORE_DISTANCE;
        self.begin_at(base)
    }

    /// Turns a saved state into that of a new cluster at revision `base`: all sessions have ended,
    /// their memory is freed, the embedded store is empty, and webhooks are paused.
    ///
    /// # Errors
    /// If the revision would exceed [`REVISION_MAX`].
    ///
    /// # Panics
    /// If `base` is below the revision of this state.
    pub fn begin_at(mut self, base: Revision) -> Result<Self, NoRevisionsLeft> {
        if base > REVISION_MAX {
            return Err(NoRevisionsLeft(self.revision()));
        }
        self.advance(base);

        let live: Vec<Epoch> = self.sessions().map(|live| live.epoch).collect();
        for epoch in live {
            // The new cluster has no watchers yet, so the events are dropped.
            self.end_session(epoch, Reason::Expired, true, &mut Applied::default());
        }

        // No session is live, so all connections and topics go at once.
        self.ended.clear();
        self.contests.clear();
        self.involved.clear();
        self.pages = Pages::default();
        self.users = UserIndex::default();
        self.topics = TopicMap::default();
        self.app_counts = AppCounts::default();

        self.pause_webhooks();
        self.unassign_store();
        self.store_progress = StoreProgress::default();

        self.members = Members::default();
        self.rule_members = MemberTable::default();
        self.member_events.clear();
        self.channel_changes.clear();
        // The clients of waiting changes are gone, and no departure would follow their arrival.
        for (app, _) in self.outboxes.clone() {
            self.outboxes[&app].changes.clear();
        }
        Ok(self)
    }

    /// Takes the embedded store from its node, which a new cluster does not have. The streams keep
    /// their keys.
    fn unassign_store(&mut self) {
        if let Some(store) = self.rules.store().filter(|store| !store.is_external) {
            let node = StoreChoice::NOBODY;
            Arc::make_mut(&mut self.rules).change(RuleChange::Store(StoreChoice { node, ..store }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Batch, Command, Entry, GatewayAddresses, Op, OpenRefused, OpenSession, Outcome, Policy,
        Register, Secret, Stats, Webhook,
    };

    fn open(gateway: &str, attempt: u64) -> Command {
        Command::OpenSession(OpenSession {
            gateway: gateway.into(),
            nonce: "n".into(),
            attempt,
            lease_ms: 3000,
            addresses: GatewayAddresses::default(),
        })
    }

    fn batch(epoch: Epoch, serials: std::ops::Range<u64>) -> Command {
        let register = |serial| {
            Op::Register(Register {
                serial,
                user: format!("user-{serial}").into(),
                device: "web".into(),
                policy: Policy::multi(9),
                since: None,
                connected_at_ms: 5,
                remote: None,
                meta: None,
            })
        };
        Command::Batch(Batch {
            epoch,
            seq: Some(1),
            ops: serials.map(register).collect(),
        })
    }

    fn apply(directory: &mut Directory, command: Command) -> Outcome {
        let entry = Entry {
            at_ms: 0,
            commands: vec![command],
        };
        let outcome = directory
            .apply(directory.revision() + 1, &entry)
            .outcomes
            .remove(0);
        directory.check_invariants().unwrap();
        outcome
    }

    fn webhook() -> Webhook {
        let url = "http://a/".into();
        let secret = Secret::new("s");
        Webhook {
            key: 1,
            url,
            secret,
            types: Vec::new(),
            user: None,
            prefix: None,
        }
    }

    fn saved() -> Directory {
        let mut directory = Directory::new();
        apply(&mut directory, open("gw-1", 1));
        apply(&mut directory, open("gw-2", 1));
        apply(&mut directory, batch(1, 1..2000));
        apply(&mut directory, batch(2, 1..300));
        apply(&mut directory, Command::PutWebhook(webhook()));
        // One session has ended and is partly reclaimed.
        apply(
            &mut directory,
            Command::EndSession {
                epoch: 2,
                reason: Reason::Died,
                fenced: true,
            },
        );
        apply(
            &mut directory,
            Command::Reclaim {
                epoch: 2,
                limit: 100,
            },
        );
        directory
    }

    #[test]
    fn all_sessions_are_over_and_everything_new_is_above_everything_old() {
        let before = saved();
        let mut after = before.clone().begin_anew().unwrap();
        after.check_invariants().unwrap();
        assert_eq!(
            after.stats(),
            Stats {
                connections: 0,
                users: 0,
                sessions: 0
            }
        );
        assert_eq!(after.ended_sessions().count(), 0);
        // The webhook keeps its position, and so learns that the following changes are gone.
        assert!(after.webhooks().eq(before.webhooks()) && before.webhooks().count() == 1);
        assert!(after.is_webhook_paused(5) && !before.is_webhook_paused(5));
        assert_eq!(after.revision(), before.revision() + RESTORE_DISTANCE);
        assert_eq!(
            before.clone().begin_anew().unwrap().digest(),
            after.digest(),
            "it is deterministic"
        );

        // An old session is fenced, a late copy of its opening is recognised, and the next session
        // of the gateway is granted.
        let fenced = apply(&mut after, batch(1, 5000..5001));
        assert!(matches!(fenced, Outcome::Batch(Err(_))), "{fenced:?}");
        assert_eq!(
            apply(&mut after, open("gw-1", 1)),
            Outcome::Opened(Err(OpenRefused::Stale))
        );
        let Outcome::Opened(Ok(epoch)) = apply(&mut after, open("gw-1", 2)) else {
            panic!("not opened")
        };
        assert!(epoch > before.revision() + RESTORE_DISTANCE);
    }

    #[test]
    fn a_state_without_revisions_left_is_refused() {
        let mut directory = saved();
        directory.advance(REVISION_MAX - RESTORE_DISTANCE);
        assert_eq!(
            directory.clone().begin_anew().unwrap().revision(),
            REVISION_MAX
        );
        directory.advance(REVISION_MAX - RESTORE_DISTANCE + 1);
        assert_eq!(
            directory.clone().begin_anew().unwrap_err(),
            NoRevisionsLeft(directory.revision())
        );
    }
}
