//! Check of all invariants of the state, from scratch. For tests and for `check`; it takes seconds
//! on a large state.

use std::collections::BTreeMap;

use super::command::{FORMAT_4, FORMAT_5};
use super::ids::Epoch;
use super::limits::{AUDIT_RECORDS_MAX, NAME_BYTES_MAX};
use super::ownership::{Claim, Contest};
use super::packed::PackedConnection;
use super::state::Directory;
use super::users::hash_of;

impl Directory {
    /// Checks that all parts of the state agree.
    ///
    /// # Errors
    /// Description of the first violated invariant.
    pub fn check_invariants(&self) -> Result<(), String> {
        self.pages.check()?;
        let held = self.check_connections()?;
        self.check_sessions(&held)?;
        self.users.check(&self.pages)?;
        self.check_claims()?;
        self.check_contests()?;

        self.bans.check()?;
        self.revocations.check()?;
        self.check_format()?;
        self.check_drains()?;
        self.check_webhooks()?;
        self.check_keys()?;
        self.check_apps()?;
        self.check_rules()?;
        self.check_members()?;
        self.audit
            .check(self.revision(), self.limit_of_all_apps(AUDIT_RECORDS_MAX))?;
        self.topics.check()
    }

    /// Checks that the state has nothing that a release with its format would refuse.
    fn check_format(&self) -> Result<(), String> {
        let longest = self
            .pages
            .iter()
            .map(|(_, packed)| packed.user.len())
            .max()
            .unwrap_or(0);
        let needs_4 = longest > NAME_BYTES_MAX
            || self.revocations.len() > 0
            || !self.offline_delays.is_empty();
        let needs_5 = self.keys.len() > 0 || !self.first_keys.is_empty() || self.audit.len() > 0;
        let is_newer =
            (needs_4 && self.format() < FORMAT_4) || (needs_5 && self.format() < FORMAT_5);

        for id in self.offline_delays.keys() {
            if !self.webhooks.contains_key(id) {
                return Err(format!("there is no webhook {id} to be patient"));
            }
        }
        if is_newer {
            return Err(String::from("the state has what its form does not"));
        }
        Ok(())
    }

    /// Checks that no two live connections of a user have overlapping claims.
    fn check_claims(&self) -> Result<(), String> {
        let mut of_users: BTreeMap<&str, Vec<PackedConnection<'_>>> = BTreeMap::new();
        for (id, packed) in self.pages.iter() {
            if packed.claim.is_some() && self.sessions.contains_key(&id.epoch) {
                of_users.entry(packed.user).or_default().push(packed);
            }
        }

        for claims in of_users.values() {
            for (at, one) in claims.iter().enumerate() {
                let claim = Claim::of_connection(one.claim, one.device());
                let clash = claims[at + 1..].iter().find(|other| {
                    claim.overlaps(Claim::of_connection(other.claim, other.device()))
                });
                if let Some(other) = clash {
                    return Err(format!("{one:?} and {other:?} claim the same"));
                }
            }
        }
        Ok(())
    }

    /// Checks that all connections in contests have an entry by id, and that none waits for
    /// nothing.
    fn check_contests(&self) -> Result<(), String> {
        for (user, contest) in &self.contests {
            self.check_contest(user, contest)?;
        }

        for (id, involved) in &self.involved {
            if !self.has_session(id.epoch) {
                return Err(format!("{id} has no session: {involved:?}"));
            }
        }
        Ok(())
    }

    fn check_contest(&self, user: &str, contest: &Contest) -> Result<(), String> {
        if contest.pending.is_empty() && contest.shadows.is_empty() {
            return Err(format!("nobody takes part in the contest for {user}"));
        }

        let waiting = contest
            .pending
            .iter()
            .map(|pending| (pending.id, &pending.connection));
        let superseded = contest
            .shadows
            .iter()
            .map(|shadow| (shadow.id, &shadow.connection));
        for (id, connection) in waiting.chain(superseded) {
            let is_indexed = self
                .involved
                .get(&id)
                .is_some_and(|involved| &*involved.user == user);
            if self.pages.get(id).is_some()
                || &*connection.user != user
                || !self.has_session(id.epoch)
                || !is_indexed
            {
                return Err(format!(
                    "{id} can't take part in the contest for {user}: {contest:?}"
                ));
            }
        }

        for pending in &contest.pending {
            if !self.sessions.contains_key(&pending.id.epoch) {
                continue;
            }

            let is_blocked = pending.waits_for.iter().any(|id| {
                let exists = self.pages.get(*id).is_some()
                    || contest.shadows.iter().any(|shadow| shadow.id == *id);
                exists && self.has_session(id.epoch)
            });
            let lost = pending
                .waits_for
                .iter()
                .find(|id| !self.involved.contains_key(*id));
            if !is_blocked || lost.is_some() {
                return Err(format!(
                    "{pending:?} of {user} waits for nobody, or {lost:?} is not found"
                ));
            }
        }
        Ok(())
    }

    /// Whether a session is live, or has ended and is not reclaimed yet.
    pub(super) fn has_session(&self, epoch: Epoch) -> bool {
        self.sessions.contains_key(&epoch) || self.ended.contains_key(&epoch)
    }

    /// Checks that every connection belongs to a session, is in the index of its user, and was
    /// granted within the session. Returns the number of connections in each session.
    fn check_connections(&self) -> Result<BTreeMap<Epoch, u64>, String> {
        let mut held = BTreeMap::new();
        for (id, connection) in self.pages.iter() {
            *held.entry(id.epoch).or_insert(0) += 1;
            if connection.granted < id.epoch || connection.granted > self.revision {
                return Err(format!(
                    "{id} was granted at {}, the state is {}",
                    connection.granted, self.revision
                ));
            }

            let found = self
                .users
                .get(hash_of(connection.user), connection.user, &self.pages);
            if !found.is_some_and(|held| held.contains(id)) {
                return Err(format!("{id} is not found by its user {}", connection.user));
            }
        }
        Ok(held)
    }

    /// Checks the counts of the sessions, and that the records of gateways match them.
    fn check_sessions(&self, held: &BTreeMap<Epoch, u64>) -> Result<(), String> {
        let mut recorded: BTreeMap<Epoch, u64> = BTreeMap::new();
        let mut live = 0;
        for (epoch, alive) in &self.sessions {
            recorded.insert(*epoch, alive.connections);
            let exclusive = self
                .pages
                .scan(*epoch, None)
                .filter(|(_, connection)| connection.claim.is_some())
                .count();
            let topics = self.topics.count_in(*epoch) + self.members.pairs.count_in(*epoch);
            if (alive.exclusive, alive.topics) != (exclusive as u64, topics) {
                return Err(format!(
                    "session {epoch} has {exclusive} exclusive ones, {topics} topics: {alive:?}"
                ));
            }

            live += alive.connections;
            let last = self
                .pages
                .scan(*epoch, None)
                .map(|(id, _)| id.serial)
                .last();
            if last > alive.last_serial || !alive.window.is_plausible() || *epoch > self.revision {
                return Err(format!("session {epoch} holds serial {last:?}: {alive:?}"));
            }

            if self
                .gateways
                .get(&alive.session.gateway)
                .is_none_or(|incumbent| incumbent.epoch != *epoch)
            {
                return Err(format!(
                    "session {epoch} is not the one of its gateway {}",
                    alive.session.gateway
                ));
            }
        }

        for (epoch, ended) in &self.ended {
            if recorded.insert(*epoch, ended.held).is_some() {
                return Err(format!("session {epoch} is both alive and ended"));
            }
        }

        recorded.retain(|_, count| *count > 0);
        if recorded != *held || live != self.live {
            return Err(format!(
                "sessions hold {held:?} and say {recorded:?}; {live} are live, counted as {}",
                self.live
            ));
        }

        for (name, incumbent) in &self.gateways {
            if incumbent.epoch > self.revision {
                return Err(format!(
                    "gateway {name} is of a later revision: {incumbent:?}"
                ));
            }
        }
        Ok(())
    }
}
