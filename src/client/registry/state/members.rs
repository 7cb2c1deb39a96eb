//! Members that one session has in the topics of member rules. The first granted socket of a user
//! in a topic causes a `join_member`, and the last one a `leave_member`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use switchboard_wire::session_stream::Operation;

use super::rules::Rules;
use super::topics::Listing;
use super::{Moment, Serial};

/// Pause after a refusal, before one refused member is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct MemberKey {
    pub(super) topic: Arc<str>,
    pub(super) user: Arc<str>,
}

#[derive(Debug, Default)]
struct Member {
    sockets: Vec<Serial>,
    listing: Listing,
    /// Place among the refused members.
    turn: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) rules: Rules,
    /// Serial from which sockets are still to be compared with changed rules.
    pub(super) scan_from: Option<Serial>,
    members: HashMap<MemberKey, Member>,
    /// Members that need an operation.
    unsent: BTreeSet<MemberKey>,
    /// Unconfirmed members of existing subscriptions, for which the report waits.
    backlog: HashSet<MemberKey>,
    /// Members beyond the limit, in the order of their next attempts.
    refused: BTreeMap<u64, MemberKey>,
    refusals: u64,
    retry_at: Moment,
    /// Whether a refused member has got in since the latest refusal, so that the rest follow.
    has_room: bool,
    reported_version: u64,
}

impl Members {
    pub(super) fn unsent_count(&self) -> usize {
        self.unsent.len()
    }

    /// `is_registering` says whether sockets of an earlier session still lack a result.
    pub(super) fn has_unsent(&self, is_registering: bool) -> bool {
        !self.unsent.is_empty()
            || self.scan_from.is_some()
            || self.rules.is_outdated
            || self.version_to_report(is_registering) != self.reported_version
    }

    /// Time of the next attempt for a refused member.
    pub(super) fn next_retry(&self) -> Option<Moment> {
        let at = if self.has_room {
            Moment::ZERO
        } else {
            self.retry_at
        };
        (!self.refused.is_empty()).then_some(at)
    }

    /// Whether the directory has listed or refused a member.
    pub(super) fn is_settled(&self, key: &MemberKey) -> bool {
        let member = self.members.get(key);
        member.is_some_and(|member| matches!(member.listing, Listing::Joined | Listing::Refused))
    }

    pub(super) fn add(&mut self, key: &MemberKey, serial: Serial) {
        let member = self.members.entry(key.clone()).or_default();
        member.sockets.push(serial);

        // A further subscription gets an answer of its own.
        if member.listing == Listing::Refused {
            member.listing = Listing::Absent;
        }
        self.review(key);
    }

    pub(super) fn remove(&mut self, key: &MemberKey, serial: Serial) {
        if let Some(member) = self.members.get_mut(key) {
            member.sockets.retain(|other| *other != serial);
            self.review(key);
        }
    }

    /// Lets the report wait for a member, unless the directory has it.
    pub(super) fn await_listing(&mut self, key: MemberKey) {
        let member = self.members.get(&key);
        if member.is_some_and(|member| member.listing != Listing::Joined) {
            self.backlog.insert(key);
        }
    }

    /// Takes a report and up to `max` further operations. All earlier ones have their results.
    pub(super) fn take(&mut self, max: usize, is_registering: bool, now: Moment) -> Vec<Operation> {
        if self.next_retry().is_some_and(|at| at <= now) {
            self.retry(if self.has_room { max } else { 1 }, now);
        }

        let mut operations = Vec::new();
        let version = self.version_to_report(is_registering);
        if version != self.reported_version {
            self.reported_version = version;
            operations.push(Operation::MembersReported { version });
        }

        while operations.len() < max
            && let Some(key) = self.unsent.pop_first()
        {
            let member = self.members.get_mut(&key).expect("an unsent member exists");
            let MemberKey { topic, user } = key;
            if member.listing == Listing::Absent {
                member.listing = Listing::Joining;
                operations.push(Operation::JoinMember { topic, user });
            } else {
                member.listing = Listing::Leaving;
                operations.push(Operation::LeaveMember { topic, user });
            }
        }

        operations
    }

    /// Notes that the directory has applied a join or a leave.
    pub(super) fn confirm(&mut self, key: &MemberKey, listing: Listing) {
        let Some(member) = self.members.get_mut(key) else {
            return;
        };
        member.listing = listing;

        if listing == Listing::Joined {
            self.backlog.remove(key);
            if let Some(turn) = member.turn.take() {
                self.refused.remove(&turn);
                self.has_room = true;
            }
        }
        self.review(key);
    }

    /// Notes the refusal of a join, and returns the sockets of the member. The member is tried
    /// again while it has sockets.
    pub(super) fn refuse(&mut self, key: &MemberKey, now: Moment) -> Vec<Serial> {
        let Some(member) = self.members.get_mut(key) else {
            return Vec::new();
        };
        member.listing = Listing::Refused;

        // Refusals of new subscriptions must not put off the attempt for earlier ones.
        if self.refused.is_empty() {
            self.retry_at = now + RETRY_AFTER;
        }
        self.has_room = false;
        self.refusals += 1;
        if let Some(turn) = member.turn.replace(self.refusals) {
            self.refused.remove(&turn);
        }
        self.refused.insert(self.refusals, key.clone());

        let sockets = member.sockets.clone();
        self.review(key);
        sockets
    }

    /// Version 0 makes the lists say that they are incomplete.
    fn version_to_report(&self, is_registering: bool) -> u64 {
        if !self.refused.is_empty() {
            0
        } else if self.scan_from.is_some() || !self.backlog.is_empty() || is_registering {
            self.reported_version
        } else {
            self.rules.version
        }
    }

    fn retry(&mut self, max: usize, now: Moment) {
        self.retry_at = now + RETRY_AFTER;
        for key in self.refused.values().take(max) {
            let member = self.members.get_mut(key).expect("a refused member exists");
            member.listing = Listing::Absent;
            self.unsent.insert(key.clone());
        }
    }

    /// Queues a member while the directory disagrees with its sockets.
    fn review(&mut self, key: &MemberKey) {
        let member = self.members.get_mut(key).expect("the caller has found it");
        let is_wanted = !member.sockets.is_empty();
        let disagreeing = if is_wanted {
            Listing::Absent
        } else {
            Listing::Joined
        };
        if member.listing == disagreeing {
            self.unsent.insert(key.clone());
        } else {
            self.unsent.remove(key);
        }
        if is_wanted {
            return;
        }

        self.backlog.remove(key);
        if let Some(turn) = member.turn.take() {
            self.refused.remove(&turn);
        }
        if matches!(member.listing, Listing::Absent | Listing::Refused) {
            self.members.remove(key);
        }
    }
}
