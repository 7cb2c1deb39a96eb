//! Message rules, which name the users and topics with stored messages, and their commands.

pub(super) mod index;
mod record;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::FORMAT_9;
use super::keys::are_patterns;
use super::limits::{
    RETAINED_AGE_S, RETAINED_BYTES, RETAINED_COUNT, RULES_MAX, RULES_OF_ALL_APPS_MAX, is_name,
};
use super::scope;
use super::state::Directory;
use super::streams::{Retention, StoreChoice};
use index::{AppRules, MessageRules, RuleChange};
use record::RuleRecord;

/// Users and topics whose messages are stored, with the limits of each of their streams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RuleRecord", into = "RuleRecord")]
pub struct MessageRule {
    /// Unique name, in the scope of the rule's app.
    pub name: Arc<str>,
    /// Patterns of topics.
    pub topics: Vec<Arc<str>>,
    /// Patterns of user ids.
    pub users: Vec<Arc<str>>,
    /// Limits of each stream.
    pub retention: Retention,
    /// Whether the rule comes from the settings of a node. Such a rule is stored only as the first
    /// one of its app, so that it stays changed or removed.
    pub is_preset: bool,
    /// Time after which a message in an inbox is reported unless it is confirmed, in seconds. A
    /// preset rule has none.
    pub unconfirmed_after_s: Option<u32>,
}

impl MessageRule {
    /// Size of the texts, in bytes.
    pub fn bytes(&self) -> usize {
        let patterns = self.users.iter().chain(&self.topics);
        self.name.len() + patterns.map(|pattern| pattern.len()).sum::<usize>()
    }

    fn is_within_limits(&self) -> bool {
        let Retention {
            count,
            age_s,
            bytes,
        } = &self.retention;

        scope::is_valid(&self.name, is_name)
            && are_patterns(&self.topics)
            && are_patterns(&self.users)
            && !(self.topics.is_empty() && self.users.is_empty())
            && RETAINED_COUNT.contains(count)
            && RETAINED_AGE_S.contains(age_s)
            && RETAINED_BYTES.contains(bytes)
            && self
                .unconfirmed_after_s
                .is_none_or(|delay_s| (1..*age_s).contains(&delay_s))
    }
}

/// Requested change of a rule or of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleCommand {
    /// Stores a rule in place of the one with its name.
    Put {
        /// Rule to store.
        rule: Arc<MessageRule>,
        /// Random generation for the app, if this is its first rule ever.
        generation: u64,
        /// Store for the cluster, if it has none. So no rule exists without a store.
        store: StoreChoice,
    },
    /// Removes the rule with this stored name. Its app keeps its generation.
    Remove(Arc<str>),
    /// Records the store.
    ChooseStore {
        /// New store.
        store: StoreChoice,
        /// If set, replaces only this store; a later choice stays.
        former: Option<StoreChoice>,
    },
    /// Records that another node serves the embedded store, which keeps its generation.
    MoveStore {
        /// Store that has moved; a later choice stays.
        former: StoreChoice,
        /// Node that serves from now on.
        node: u64,
    },
}

/// Reason why a rule was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RuleRefused {
    /// The app of the rule does not exist.
    #[error("the app of the rule does not exist")]
    NoApp,
    /// The maximum number of rules exists.
    #[error(
        "100 message rules of this app, or 20,000 of all apps, exist already; remove one first"
    )]
    TooMany,
    /// A field is outside its limits.
    #[error(
        "the name, a pattern, the count, the age or the size of the rule is outside its limits"
    )]
    Invalid,
}

impl Directory {
    /// Rules of all apps, and the store. Each change makes a new value while a clone exists.
    pub fn message_rules(&self) -> &Arc<MessageRules> {
        &self.rules
    }

    /// Applies a command, and returns whether it changed anything.
    pub(super) fn change_rules(&mut self, command: &RuleCommand) -> Result<bool, RuleRefused> {
        Ok(match command {
            RuleCommand::Put {
                rule,
                generation,
                store,
            } => self.put_rule(rule, *generation, *store)?,
            RuleCommand::Remove(name) => self.remove_rule(name),
            RuleCommand::ChooseStore { store, former } => self.choose_store(*store, *former),
            RuleCommand::MoveStore { former, node } => self.move_store(*former, *node),
        })
    }

    fn put_rule(
        &mut self,
        rule: &Arc<MessageRule>,
        generation: u64,
        store: StoreChoice,
    ) -> Result<bool, RuleRefused> {
        if !rule.is_within_limits() {
            return Err(RuleRefused::Invalid);
        }
        if !self.has_app_of(&rule.name) {
            return Err(RuleRefused::NoApp);
        }

        let app = scope::app_of(&rule.name);
        let mut of_app = match self.rules.of_app(app) {
            Some(_) if rule.is_preset => return Ok(false),
            Some(known) => known.clone(),
            None => AppRules {
                app: app.unwrap_or_default().into(),
                generation,
                rules: Vec::new(),
            },
        };

        match of_app.place_of(&rule.name) {
            Ok(place) if of_app.rules[place] == *rule => return Ok(false),
            Ok(place) => of_app.rules[place] = Arc::clone(rule),
            Err(_)
                if of_app.rules.len() >= RULES_MAX
                    || self.rules.count() >= RULES_OF_ALL_APPS_MAX =>
            {
                return Err(RuleRefused::TooMany);
            }
            Err(place) => of_app.rules.insert(place, Arc::clone(rule)),
        }

        let rules = Arc::make_mut(&mut self.rules);
        rules.change(RuleChange::Put(Arc::new(of_app)));
        rules.change(RuleChange::Store(
            rules.store().unwrap_or(store.after(None)),
        ));
        Ok(true)
    }

    fn remove_rule(&mut self, name: &str) -> bool {
        let Some(mut of_app) = self.rules.of_app(scope::app_of(name)).cloned() else {
            return false;
        };
        let Ok(place) = of_app.place_of(name) else {
            return false;
        };

        of_app.rules.remove(place);
        Arc::make_mut(&mut self.rules).change(RuleChange::Put(Arc::new(of_app)));
        true
    }

    fn choose_store(&mut self, store: StoreChoice, former: Option<StoreChoice>) -> bool {
        let current = self.rules.store();
        let store = store.after(current);
        let is_change = current != Some(store) && (former.is_none() || former == current);
        if is_change {
            Arc::make_mut(&mut self.rules).change(RuleChange::Store(store));
        }
        is_change
    }

    fn move_store(&mut self, former: StoreChoice, node: u64) -> bool {
        let is_change =
            self.rules.store() == Some(former) && !former.is_external && former.node != node;
        if is_change {
            Arc::make_mut(&mut self.rules)
                .change(RuleChange::Store(StoreChoice { node, ..former }));
        }
        is_change
    }

    /// Removes the rules and the generation of an app.
    pub(super) fn remove_rules_of(&mut self, app: &Arc<str>) {
        if self.rules.of_app(Some(app)).is_some() {
            Arc::make_mut(&mut self.rules).change(RuleChange::Removed(Arc::clone(app)));
        }
    }

    /// Checks that all rules could have been stored.
    pub(super) fn check_rules(&self) -> Result<(), String> {
        let is_valid = |AppRules { app, rules, .. }: &AppRules| {
            let is_own =
                |rule: &MessageRule| scope::app_of(&rule.name).unwrap_or_default() == &**app;
            (app.is_empty() || self.apps.get(app).is_some())
                && rules.len() <= RULES_MAX
                && rules.is_sorted_by(|one, next| one.name < next.name)
                && rules
                    .iter()
                    .all(|rule| rule.is_within_limits() && is_own(rule))
        };
        if let Some(of_app) = self.rules.apps().find(|of_app| !is_valid(of_app)) {
            return Err(format!(
                "the message rules of an app are invalid: {of_app:?}"
            ));
        }

        let count: usize = self.rules.apps().map(|of_app| of_app.rules.len()).sum();
        if count != self.rules.count() {
            return Err(format!(
                "{count} rules are counted as {}",
                self.rules.count()
            ));
        }

        match self.rules.store() {
            None if self.rules.apps().next().is_some() => {
                Err(String::from("there are message rules, and no store"))
            }
            Some(_) if self.format() < FORMAT_9 => {
                Err(String::from("the state has a store, and its form does not"))
            }
            _ => Ok(()),
        }
    }
}
