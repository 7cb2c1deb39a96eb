//! Members of topics: users with a subscribed connection.
//!
//! A session joins and leaves a [`Membership`] like a topic. A member outlives its sessions until
//! the log removes it, so that its client can reconnect unnoticed. There are two kinds:
//!
//! - Memberships of Pusher's [`presence`] channels are copied to all gateways. Their grace begins
//!   with the end of their session.
//! - Memberships of [`rules`] stay in the nodes. Their grace begins when their last session leaves
//!   them, or is released after its end. Their *ranks* give the order of their arrivals.

pub(super) mod absences;
mod key;
mod lists;
pub(super) mod occupied;
pub(super) mod presence;
pub(super) mod records;
pub(super) mod rule_index;
pub(super) mod rules;
pub(super) mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::command::{FORMAT_12, FORMAT_17};
use crate::ids::{Epoch, Revision};
use crate::limits::{APP_ID_BYTES_MAX, EXCEPTED_APPS_MAX, MEMBER_SLICE_MAX, SHARES};
use crate::rules::RuleRefused;
use crate::scope::{self, Membership};
use crate::state::Directory;
use absences::{Absence, AbsenceQueue};
use key::MemberKey;
use rules::MemberRule;

/// Requested change of a member rule, or of the members that no live session holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberCommand {
    /// Stores a rule in place of the one with its name.
    PutRule {
        /// Rule to store. The directory sets its `since`.
        rule: Arc<MemberRule>,
        /// Limit as in [`Self::SetLimit`], so that it holds from the first join on.
        memberships_max: u64,
    },
    /// Removes the rule with this stored name. The sessions leave its memberships.
    RemoveRule(Arc<str>),
    /// Sets the maximum number of memberships of each app. Existing members stay.
    SetLimit(u64),
    /// Leaves memberships on behalf of an ended session.
    Release {
        /// Ended session.
        epoch: Epoch,
        /// Maximum number of memberships in this slice.
        limit: u32,
    },
    /// Removes absent members whose grace is over, the oldest first.
    Expire {
        /// Id of the app; empty for the default app.
        app: Arc<str>,
        /// Grace with which the absences began, in ms.
        grace_ms: u32,
        /// Absences that began after this revision stay.
        up_to: Revision,
        /// Maximum number of members in this slice.
        limit: u32,
    },
    /// Raises the format, so that further members get ranks. Existing ones keep the rank 0.
    BeginOrder,
}

/// Arrival or departure of a member, in the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEvent {
    /// Stored name of the topic.
    pub topic: Arc<str>,
    /// User id, without its app.
    pub user: Arc<str>,
    /// Whether the user has joined, and not left.
    pub is_join: bool,
    /// Whether the user is the first member of the topic, or was its last.
    pub is_alone: bool,
}

impl Directory {
    /// Whether an absence began with the latest entry.
    pub fn has_new_absences(&self) -> bool {
        self.rule_members.absences.latest == Some(self.revision)
    }

    /// Whether new members get ranks.
    pub fn has_member_order(&self) -> bool {
        self.newest_format >= FORMAT_17
    }

    /// Next [`MemberCommand::Release`] of each ended session with memberships.
    pub fn member_releases(&self) -> impl Iterator<Item = MemberCommand> {
        let epochs = self.rule_members.epochs();
        let ended = epochs.filter(|epoch| !self.sessions.contains_key(epoch));

        ended.map(|epoch| {
            let held = self.rule_members.count_in(epoch);
            let limit = held.min(MEMBER_SLICE_MAX) as u32;
            MemberCommand::Release { epoch, limit }
        })
    }

    /// Queues with absent members.
    pub fn absence_queues(&self) -> impl Iterator<Item = AbsenceQueue> {
        let heads = self.rule_members.absences.heads();
        heads.map(|(app, head)| AbsenceQueue {
            app: Arc::clone(app),
            grace_ms: head.grace_ms,
            wait_ms: head.grace_ms.min(self.member_rules.grace_ms_max(app)),
            oldest: head.since,
        })
    }

    /// Next [`MemberCommand::Expire`] for the absences of a queue that began up to a revision.
    pub fn member_expiry(&self, queue: &AbsenceQueue, up_to: Revision) -> Option<MemberCommand> {
        let absences = &self.rule_members.absences;
        let due = absences.due(&queue.app, queue.grace_ms, up_to);
        let limit = due.take(MEMBER_SLICE_MAX).count() as u32;

        (limit > 0).then(|| MemberCommand::Expire {
            app: Arc::clone(&queue.app),
            grace_ms: queue.grace_ms,
            up_to,
            limit,
        })
    }

    /// Applies a command, and returns whether it changed anything.
    pub(super) fn change_members(&mut self, command: &MemberCommand) -> Result<bool, RuleRefused> {
        Ok(match command {
            MemberCommand::PutRule {
                rule,
                memberships_max,
            } => {
                let is_change = self.put_member_rule(rule)?;
                self.set_memberships_max(*memberships_max);
                is_change
            }
            MemberCommand::RemoveRule(name) => self.remove_member_rule(name),
            MemberCommand::SetLimit(max) => self.set_memberships_max(*max),
            MemberCommand::Release { epoch, limit } => self.release_members(*epoch, *limit),
            MemberCommand::Expire {
                app,
                grace_ms,
                up_to,
                limit,
            } => self.expire_members(app, *grace_ms, *up_to, *limit),
            MemberCommand::BeginOrder => false,
        })
    }

    /// Whether a name in a join or leave is meant as a membership of a rule.
    pub(super) fn is_rule_membership(&self, name: &str) -> bool {
        self.newest_format >= FORMAT_12 && scope::has_rule_marker(name)
    }

    /// Membership of a rule that a checked name stands for, if any.
    pub(super) fn rule_membership<'a>(&self, name: &'a str) -> Option<Membership<'a>> {
        if self.is_rule_membership(name) {
            Membership::of(name)
        } else {
            None
        }
    }

    /// Whether the limits allow all new members among these names.
    pub(super) fn has_room_for_members(&self, names: &[Arc<str>]) -> bool {
        let table = &self.rule_members;
        let max = self.member_rules.memberships_max();
        if table.count() + names.len() as u64 <= max {
            return true;
        }

        let mut new_by_app: BTreeMap<&str, BTreeSet<&Arc<str>>> = BTreeMap::new();
        for name in names {
            if let Some(member) = self.rule_membership(name)
                && self.has_app(member.app)
                && !table.contains(member.app, &MemberKey::of(&member))
            {
                new_by_app.entry(member.app).or_default().insert(name);
            }
        }

        let added: usize = new_by_app.values().map(BTreeSet::len).sum();
        let fits_cluster = table.count() + added as u64 <= max.saturating_mul(SHARES as u64);
        new_by_app
            .iter()
            .all(|(app, new)| fits_cluster && table.count_of(app) + new.len() as u64 <= max)
    }

    /// Adds a membership to a session. Returns whether that is a change.
    pub(super) fn join_member(&mut self, member: &Membership<'_>, epoch: Epoch) -> bool {
        if !self.has_app(member.app) {
            return false;
        }

        let key = MemberKey::of(member);
        let is_ranked = self.has_member_order();
        self.rule_members
            .join(member.app, &key, epoch, is_ranked, &mut self.member_events)
    }

    /// Removes a membership from a session. Returns whether the session had it.
    pub(super) fn leave_member(&mut self, member: &Membership<'_>, epoch: Epoch) -> bool {
        self.leave_with_grace(member.app, &MemberKey::of(member), epoch)
    }

    /// Records the version of the rules for which a session has sent all its memberships.
    pub(super) fn report_members(
        &mut self,
        epoch: Epoch,
        version: Revision,
        except_apps: &[Arc<str>],
    ) {
        let Some(alive) = self.sessions.get_mut(&epoch).map(Arc::make_mut) else {
            return;
        };

        let is_within_limits = except_apps.len() <= EXCEPTED_APPS_MAX
            && except_apps.iter().all(|id| id.len() <= APP_ID_BYTES_MAX);
        if is_within_limits {
            // A higher number would vouch for rules that do not exist yet.
            alive.members_version = version.min(self.member_rules.version());
            alive.excepted_apps = except_apps.to_vec();
        } else {
            alive.members_version = 0;
        }
    }

    /// Whether the app with this id exists. The default app has the empty id.
    fn has_app(&self, app: &str) -> bool {
        app.is_empty() || self.apps.get(app).is_some()
    }

    fn leave_with_grace(&mut self, app: &str, key: &MemberKey, epoch: Epoch) -> bool {
        let rules = self.member_rules.covering(app, key.topic());
        let absence = Absence {
            grace_ms: rules.map(|rule| rule.grace_ms).max().unwrap_or(0),
            since: self.revision,
        };

        self.rule_members
            .leave(app, key, epoch, absence, &mut self.member_events)
    }

    fn release_members(&mut self, epoch: Epoch, limit: u32) -> bool {
        if self.sessions.contains_key(&epoch) {
            return false;
        }

        let slice = Vec::from_iter(self.rule_members.of_session(epoch).take(limit as usize));
        for (app, key) in &slice {
            self.leave_with_grace(app, key, epoch);
        }
        !slice.is_empty()
    }

    fn expire_members(&mut self, app: &str, grace_ms: u32, up_to: Revision, limit: u32) -> bool {
        let due = self.rule_members.absences.due(app, grace_ms, up_to);
        let slice = Vec::from_iter(due.take(limit as usize).map(MemberKey::from_user_first));

        for key in &slice {
            self.rule_members.expire(app, key, &mut self.member_events);
        }
        !slice.is_empty()
    }

    /// Checks the memberships of both kinds, and the rules.
    pub(super) fn check_members(&self) -> Result<(), String> {
        let is_used = self.rule_members.count() > 0 || self.member_rules.version() > 0;
        if is_used && self.format() < FORMAT_12 {
            return Err(String::from("the state has members, and its form does not"));
        }

        self.check_member_rules()?;
        self.rule_members.check()?;
        self.members.check()
    }
}
