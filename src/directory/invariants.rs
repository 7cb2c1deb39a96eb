//! Check of all invariants of the state, from scratch. For tests and for `check`; it takes seconds
//! on a large state.

use std::collections::BTreeMap;

use super::command::{FORM_4, FORM_5, Per};
use super::ids::Epoch;
use super::limits::AUDIT_RECORDS_MAX;
use super::limits::NAME_BYTES_MAX;
use super::ownership::overlap;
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
        self.check_form()?;
        self.check_drains()?;
        self.check_webhooks()?;
        self.check_keys()?;
        self.check_apps()?;
        self.check_rules()?;
        self.audit
            .check(self.revision(), self.of_all_apps(AUDIT_RECORDS_MAX))?;
        self.topics.check()
    }

    /// Checks that the state has nothing that a release with its format would refuse.
    fn check_form(&self) -> Result<(), String> {
        let longest = self
            .pages
            .iter()
            .map(|(_, there)| there.user.len())
            .max()
            .unwrap_or(0);
        let needs_4 =
            longest > NAME_BYTES_MAX || self.revocations.len() > 0 || !self.patience.is_empty();
        let needs_5 = self.keys.len() > 0 || !self.first_keys.is_empty() || self.audit.len() > 0;
        let is_newer = needs_4 && self.form() < FORM_4 || needs_5 && self.form() < FORM_5;
        match self
            .patience
            .keys()
            .find(|id| !self.webhooks.contains_key(*id))
        {
            Some(id) => Err(format!("there is no webhook {id} to be patient")),
            None if is_newer => Err(String::from("the state has what its form does not")),
            None => Ok(()),
        }
    }

    /// Checks that no two live connections of a user have overlapping claims.
    fn check_claims(&self) -> Result<(), String> {
        let mut of_users: BTreeMap<&str, Vec<PackedConnection<'_>>> = BTreeMap::new();
        for (id, there) in self.pages.iter() {
            if there.claim.is_some() && self.sessions.contains_key(&id.epoch) {
                of_users.entry(there.user).or_default().push(there);
            }
        }
        for claims in of_users.values() {
            for (at, one) in claims.iter().enumerate() {
                let claim =
                    |connection: &PackedConnection<'_>| connection.claim.unwrap_or(Per::Device);
                let clash = claims[at + 1..].iter().find(|other| {
                    overlap((claim(one), one.device()), (claim(other), other.device()))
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
            if contest.pending.is_empty() && contest.shadows.is_empty() {
                return Err(format!("nobody takes part in the contest for {user}"));
            }
            let waiting = contest
                .pending
                .iter()
                .map(|pending| (pending.id, &pending.connection));
            let absent = waiting.chain(
                contest
                    .shadows
                    .iter()
                    .map(|shadow| (shadow.id, &shadow.connection)),
            );
            for (id, connection) in absent {
                let known =
                    self.sessions.contains_key(&id.epoch) || self.ended.contains_key(&id.epoch);
                let found = self
                    .involved
                    .get(&id)
                    .is_some_and(|involved| involved.user == *user);
                if self.pages.get(id).is_some() || connection.user != *user || !known || !found {
                    return Err(format!(
                        "{id} can't take part in the contest for {user}: {contest:?}"
                    ));
                }
            }
            for pending in contest
                .pending
                .iter()
                .filter(|pending| self.sessions.contains_key(&pending.id.epoch))
            {
                let stuck = pending.waits_for.iter().all(|id| {
                    let there = self.pages.get(*id).is_some()
                        || contest.shadows.iter().any(|shadow| shadow.id == *id);
                    !there
                        || !(self.sessions.contains_key(&id.epoch)
                            || self.ended.contains_key(&id.epoch))
                });
                let lost = pending
                    .waits_for
                    .iter()
                    .find(|id| !self.involved.contains_key(*id));
                if stuck || lost.is_some() {
                    return Err(format!(
                        "{pending:?} of {user} waits for nobody, or {lost:?} is not found"
                    ));
                }
            }
        }
        match self.involved.iter().find(|(id, _)| {
            !self.sessions.contains_key(&id.epoch) && !self.ended.contains_key(&id.epoch)
        }) {
            Some((id, involved)) => Err(format!("{id} has no session: {involved:?}")),
            None => Ok(()),
        }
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
        let mut said: BTreeMap<Epoch, u64> = BTreeMap::new();
        let mut live = 0;
        for (epoch, alive) in &self.sessions {
            said.insert(*epoch, alive.connections);
            let exclusive = self
                .pages
                .scan(*epoch, None)
                .filter(|(_, connection)| connection.claim.is_some())
                .count();
            let topics = self
                .topics
                .of_session(*epoch, None)
                .chain(self.members.0.of_session(*epoch, None))
                .count();
            if (alive.exclusive, alive.topics) != (exclusive as u64, topics as u64) {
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
            if said.insert(*epoch, ended.held).is_some() {
                return Err(format!("session {epoch} is both alive and ended"));
            }
        }
        said.retain(|_, count| *count > 0);
        if said != *held || live != self.live {
            return Err(format!(
                "sessions hold {held:?} and say {said:?}; {live} are live, counted as {}",
                self.live
            ));
        }
        match self
            .gateways
            .iter()
            .find(|(_, incumbent)| incumbent.epoch > self.revision)
        {
            Some((name, incumbent)) => Err(format!(
                "gateway {name} is of a later revision: {incumbent:?}"
            )),
            None => Ok(()),
        }
    }
}
