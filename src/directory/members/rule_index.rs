//! Member rules of all apps, with their parsed patterns. Nodes and gateways hold the same
//! structure.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::rules::MemberRule;
use crate::changes::changes;
use crate::ids::Revision;
use crate::limits::MEMBERSHIPS_MAX_DEFAULT;
use crate::pattern::Pattern;
use crate::scope;

/// Member rules of an app that has or had one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppMemberRules {
    /// Id of the app; empty for the default app.
    pub app: Arc<str>,
    /// Revision of the latest change.
    pub version: Revision,
    /// Rules, ordered by name.
    pub rules: Vec<Arc<MemberRule>>,
}

/// Change of [`MemberRules`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRuleChange {
    /// An app has these rules.
    Put(Arc<AppMemberRules>),
    /// The app with this id was removed.
    Removed(Arc<str>),
    /// The latest change in any app, also in a removed one, has this revision.
    Version(Revision),
    /// Each app may have this number of memberships.
    Limit(u64),
}

#[derive(Debug, PartialEq, Eq)]
struct ParsedRules {
    source: Arc<AppMemberRules>,
    patterns: Vec<(Pattern, Arc<MemberRule>)>,
}

impl ParsedRules {
    fn new(source: Arc<AppMemberRules>) -> Self {
        let mut patterns = Vec::new();
        for rule in &source.rules {
            for text in &rule.topics {
                patterns.push((Pattern::new(text), Arc::clone(rule)));
            }
        }
        Self { source, patterns }
    }
}

/// Member rules of all apps, and the limit of their memberships. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MemberRules {
    by_app: OrdMap<Arc<str>, Arc<ParsedRules>>,
    count: usize,
    version: Revision,
    memberships_max: u64,
}

impl Default for MemberRules {
    fn default() -> Self {
        Self {
            by_app: OrdMap::new(),
            count: 0,
            version: 0,
            memberships_max: MEMBERSHIPS_MAX_DEFAULT,
        }
    }
}

impl MemberRules {
    /// Whether a rule covers the topic with this stored name.
    pub fn covers(&self, stored_topic: &str) -> bool {
        if self.count == 0 {
            return false;
        }

        let (app, topic) = scope::split(stored_topic);
        self.covering(app.unwrap_or_default(), topic)
            .next()
            .is_some()
    }

    /// Rules that cover a topic of an app, once for each matching pattern.
    pub(super) fn covering(&self, app: &str, topic: &str) -> impl Iterator<Item = &MemberRule> {
        self.by_app
            .get(app)
            .filter(|_| !scope::is_internal_topic(topic))
            .into_iter()
            .flat_map(|parsed| &parsed.patterns)
            .filter(move |(pattern, _)| pattern.fits(topic))
            .map(|(_, rule)| &**rule)
    }

    /// Longest grace in the rules of an app, in ms; 0 without rules.
    pub(super) fn grace_ms_max(&self, app: &str) -> u32 {
        let of_app = self.by_app.get(app).into_iter();
        let rules = of_app.flat_map(|parsed| &parsed.source.rules);
        rules.map(|rule| rule.grace_ms).max().unwrap_or(0)
    }

    /// Rules of an app, or with `None` of the default app. `None` if the app never had a rule.
    pub fn of_app(&self, app: Option<&str>) -> Option<&AppMemberRules> {
        self.by_app
            .get(app.unwrap_or_default())
            .map(|parsed| &*parsed.source)
    }

    /// Rules of all apps that have or had one, ordered by id.
    pub fn apps(&self) -> impl DoubleEndedIterator<Item = &Arc<AppMemberRules>> {
        self.by_app.values().map(|parsed| &parsed.source)
    }

    /// Revision of the latest change in any app; 0 if there was none.
    pub fn version(&self) -> Revision {
        self.version
    }

    /// Maximum number of memberships of each app.
    pub fn memberships_max(&self) -> u64 {
        self.memberships_max
    }

    /// Number of rules in all apps.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Applies a change.
    pub fn change(&mut self, change: MemberRuleChange) {
        match change {
            MemberRuleChange::Put(source) => {
                self.remove(&source.app);
                self.count += source.rules.len();
                self.version = self.version.max(source.version);
                self.by_app
                    .insert(Arc::clone(&source.app), Arc::new(ParsedRules::new(source)));
            }
            MemberRuleChange::Removed(app) => self.remove(&app),
            MemberRuleChange::Version(version) => self.version = self.version.max(version),
            MemberRuleChange::Limit(max) => self.memberships_max = max,
        }
    }

    fn remove(&mut self, app: &str) {
        if let Some(former) = self.by_app.remove(app) {
            self.count -= former.source.rules.len();
        }
    }

    /// Changes that lead from `former` to these rules.
    pub fn changes_since(&self, former: &Self) -> Vec<MemberRuleChange> {
        let of_apps = changes(&former.by_app, &self.by_app).map(|(app, parsed)| match parsed {
            Some(parsed) => MemberRuleChange::Put(Arc::clone(&parsed.source)),
            None => MemberRuleChange::Removed(Arc::clone(app)),
        });

        let mut all = Vec::from_iter(of_apps);
        if self.version != former.version {
            all.push(MemberRuleChange::Version(self.version));
        }
        if self.memberships_max != former.memberships_max {
            all.push(MemberRuleChange::Limit(self.memberships_max));
        }
        all
    }
}
