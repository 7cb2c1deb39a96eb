//! Lists of the members of rules, and the sessions whose members a list may lack.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::rules::MemberRule;
use crate::ids::{Epoch, Revision};
use crate::scope;
use crate::sessions::SessionState;
use crate::state::Directory;
use crate::users::hash_of;

/// Start of the topics over which the processes of an adapter reach each other.
const ADAPTER_PREFIX: &str = "$";

impl Directory {
    /// Members of a topic in order, also absent ones, starting after the user `after`. All user ids
    /// are without their app.
    pub fn users_of_topic<'a>(
        &'a self,
        stored_topic: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = String> + use<'a> {
        let (app, topic) = scope::split(stored_topic);
        self.rule_members
            .users(app.unwrap_or_default(), topic, after.unwrap_or_default())
    }

    /// Members of a topic in the order of their arrivals; `None` if it has more than `max`. Those
    /// without a rank come first, by name.
    pub fn users_by_arrival(&self, stored_topic: &str, max: usize) -> Option<Vec<String>> {
        let (app, topic) = scope::split(stored_topic);
        let ranked = self.rule_members.ranked(app.unwrap_or_default(), topic);
        let mut ranked = Vec::from_iter(ranked.take(max + 1));

        ranked.sort_unstable();
        (ranked.len() <= max).then(|| ranked.into_iter().map(|(_, user)| user).collect())
    }

    /// Stored names of the topics of which a user is a member, in order.
    pub fn topics_of_member(&self, stored_user: &str) -> Vec<Arc<str>> {
        let (app, user) = scope::split(stored_user);
        let topics = self.rule_members.topics(app.unwrap_or_default(), user);
        Vec::from_iter(topics.into_iter().map(|topic| scope::stored(app, &topic)))
    }

    /// Number of distinct pairs of topic and member in an app, or with `None` in the default app.
    pub fn membership_count(&self, app: Option<&str>) -> u64 {
        self.rule_members.count_of(app.unwrap_or_default())
    }

    /// Sum of [`Self::membership_count`] over all apps.
    pub fn membership_total(&self) -> u64 {
        self.rule_members.count()
    }

    /// Names of the gateways that may have unreported members of a topic, in order.
    pub fn unreported_for_topic(&self, stored_topic: &Arc<str>) -> Vec<Arc<str>> {
        let (app, topic) = scope::split(stored_topic);
        let rules = self.member_rules.covering(app.unwrap_or_default(), topic);
        let since = rules.map(|rule| rule.since).min().unwrap_or(0);
        let subscribed = Vec::from_iter(self.topics.sessions(stored_topic));
        let adapters = LazyCell::new(|| self.adapters(app));

        self.unreported(app, since, |epoch, alive| {
            let is_server = alive.session.attachment.is_some() && alive.connections > 0;
            subscribed.binary_search(&epoch).is_ok() || (is_server && adapters.contains(&epoch))
        })
    }

    /// Names of the gateways that may have unreported memberships of a user, in order.
    pub fn unreported_for_user(&self, stored_user: &str) -> Vec<Arc<str>> {
        let Some(held) = self
            .users
            .get(hash_of(stored_user), stored_user, &self.pages)
        else {
            return Vec::new();
        };

        let app = scope::app_of(stored_user);
        self.unreported(app, self.member_version_of(app), |epoch, alive| {
            alive.topics > 0 && held.serials(epoch).next().is_some()
        })
    }

    /// Names of the gateways with topics that have not reported the rules of an app, in order.
    pub fn unreported_for_app(&self, app: Option<&str>) -> Vec<Arc<str>> {
        self.unreported(app, self.member_version_of(app), |_, alive| {
            alive.topics > 0
        })
    }

    /// Names of the gateways with topics that have not reported the members of a rule, in order.
    pub fn unreported_for_rule(&self, rule: &MemberRule) -> Vec<Arc<str>> {
        let app = scope::app_of(&rule.name);
        self.unreported(app, rule.since, |_, alive| alive.topics > 0)
    }

    fn member_version_of(&self, app: Option<&str>) -> Revision {
        let of_app = self.member_rules.of_app(app);
        of_app.map_or(0, |of_app| of_app.version)
    }

    /// Sessions of the adapters of an app. Their rooms need not be topics.
    fn adapters(&self, app: Option<&str>) -> BTreeSet<Epoch> {
        let prefix = scope::stored(app, ADAPTER_PREFIX);
        self.topics
            .from(&prefix)
            .take_while(|(topic, _)| topic.starts_with(&*prefix))
            .map(|(_, epoch)| epoch)
            .collect()
    }

    fn unreported(
        &self,
        app: Option<&str>,
        version: Revision,
        is_relevant: impl Fn(Epoch, &SessionState) -> bool,
    ) -> Vec<Arc<str>> {
        let id = app.unwrap_or_default();
        let mut names = Vec::new();
        for (epoch, alive) in &self.sessions {
            let is_excepted = alive.excepted_apps.iter().any(|excepted| **excepted == *id);
            let reported = if is_excepted {
                0
            } else {
                alive.members_version
            };
            let is_behind = reported < version && alive.session.serves(app);
            if is_behind && is_relevant(*epoch, alive) {
                names.push(Arc::clone(&alive.session.gateway));
            }
        }

        names.sort_unstable();
        names
    }
}
