//! Member rules, which name the topics whose members the directory records.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rule_index::{AppMemberRules, MemberRuleChange, MemberRules};
use crate::ids::Revision;
use crate::keys::are_patterns;
use crate::limits::{PRESENCE_GRACE_MS_MAX, RULES_MAX, RULES_OF_ALL_APPS_MAX, is_name};
use crate::rules::RuleRefused;
use crate::scope;
use crate::state::Directory;

/// Topics whose members are recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRule {
    /// Unique name, in the scope of the rule's app.
    pub name: Arc<str>,
    /// Patterns of topics.
    pub topics: Vec<Arc<str>>,
    /// Time for which a user stays a member after its last subscription, in ms.
    pub grace_ms: u32,
    /// Revision since which the rule has these patterns. The directory sets it.
    pub since: Revision,
}

impl MemberRule {
    /// Size of the texts, in bytes.
    pub fn bytes(&self) -> usize {
        let patterns = self.topics.iter().map(|pattern| pattern.len());
        self.name.len() + patterns.sum::<usize>()
    }

    fn is_within_limits(&self) -> bool {
        scope::is_valid(&self.name, is_name)
            && !self.topics.is_empty()
            && are_patterns(&self.topics)
            && self.grace_ms <= PRESENCE_GRACE_MS_MAX
    }
}

impl Directory {
    /// Member rules of all apps. Each change makes a new value while a clone exists.
    pub fn member_rules(&self) -> &Arc<MemberRules> {
        &self.member_rules
    }

    pub(super) fn put_member_rule(&mut self, rule: &MemberRule) -> Result<bool, RuleRefused> {
        if !rule.is_within_limits() {
            return Err(RuleRefused::Invalid);
        }
        if !self.has_app_of(&rule.name) {
            return Err(RuleRefused::NoApp);
        }

        let mut of_app = self.next_member_rules(scope::app_of(&rule.name));
        let rules = &mut of_app.rules;
        let is_full =
            rules.len() >= RULES_MAX || self.member_rules.count() >= RULES_OF_ALL_APPS_MAX;
        let with_start = |since| {
            Arc::new(MemberRule {
                since,
                ..rule.clone()
            })
        };

        match place_of(rules, &rule.name) {
            Ok(at) if rules[at].topics != rule.topics => rules[at] = with_start(self.revision),
            Ok(at) if rules[at].grace_ms == rule.grace_ms => return Ok(false),
            Ok(at) => rules[at] = with_start(rules[at].since),
            Err(_) if is_full => return Err(RuleRefused::TooMany),
            Err(at) => rules.insert(at, with_start(self.revision)),
        }

        self.change_member_rules(MemberRuleChange::Put(Arc::new(of_app)));
        Ok(true)
    }

    pub(super) fn remove_member_rule(&mut self, name: &str) -> bool {
        let mut of_app = self.next_member_rules(scope::app_of(name));
        let Ok(at) = place_of(&of_app.rules, name) else {
            return false;
        };

        of_app.rules.remove(at);
        self.change_member_rules(MemberRuleChange::Put(Arc::new(of_app)));
        true
    }

    /// Removes the rules of an app. The new version makes gateways leave its memberships.
    pub(crate) fn remove_member_rules_of(&mut self, app: &Arc<str>) {
        if self.member_rules.of_app(Some(app)).is_some() {
            self.change_member_rules(MemberRuleChange::Removed(Arc::clone(app)));
            self.change_member_rules(MemberRuleChange::Version(self.revision));
        }
    }

    pub(super) fn set_memberships_max(&mut self, max: u64) -> bool {
        let is_change = self.member_rules.memberships_max() != max;
        if is_change {
            self.change_member_rules(MemberRuleChange::Limit(max));
        }
        is_change
    }

    pub(super) fn change_member_rules(&mut self, change: MemberRuleChange) {
        Arc::make_mut(&mut self.member_rules).change(change);
    }

    /// Copy of the rules of an app, with the version that a change in this entry gives them.
    fn next_member_rules(&self, app: Option<&str>) -> AppMemberRules {
        let known = self.member_rules.of_app(app);
        AppMemberRules {
            app: app.unwrap_or_default().into(),
            version: self.revision,
            rules: known.map(|known| known.rules.clone()).unwrap_or_default(),
        }
    }

    /// Checks that all rules could have been stored.
    pub(super) fn check_member_rules(&self) -> Result<(), String> {
        for of_app in self.member_rules.apps() {
            let is_valid_rule = |rule: &Arc<MemberRule>| {
                rule.is_within_limits()
                    && rule.since <= of_app.version
                    && scope::app_of(&rule.name) == scope::app_with_id(&of_app.app)
            };

            let is_valid = self.has_app(&of_app.app)
                && of_app.version <= self.member_rules.version()
                && of_app.rules.len() <= RULES_MAX
                && of_app.rules.is_sorted_by(|one, next| one.name < next.name)
                && of_app.rules.iter().all(is_valid_rule);
            if !is_valid {
                return Err(format!(
                    "the member rules of an app are invalid: {of_app:?}"
                ));
            }
        }

        if self.member_rules.version() > self.revision {
            return Err(String::from("the member rules are newer than the state"));
        }
        Ok(())
    }
}

/// Position of the rule with this stored name, or the position for a new one.
fn place_of(rules: &[Arc<MemberRule>], name: &str) -> Result<usize, usize> {
    rules.binary_search_by(|rule| (*rule.name).cmp(name))
}
