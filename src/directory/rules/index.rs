//! Rules of all apps, indexed to find the stream of a user or topic. Nodes and gateways hold the
//! same structure.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::MessageRule;
use crate::changes::changes;
use crate::pattern::Pattern;
use crate::scope;
use crate::streams::{Retention, StoreChoice, Stream, StreamKind, StreamName};

/// Rules of an app that has or had one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppRules {
    /// Id of the app; empty for the default app.
    pub app: Arc<str>,
    /// Random number in the keys of all streams of the app. It lasts as long as the app, so neither
    /// a later app with this id nor another cluster finds the messages.
    pub generation: u64,
    /// Rules, ordered by name.
    pub rules: Vec<Arc<MessageRule>>,
}

impl AppRules {
    /// Id of the app; `None` for the default app.
    pub fn id(&self) -> Option<&str> {
        Some(&*self.app).filter(|id| !id.is_empty())
    }

    /// Values of `unconfirmed_after_s` in these rules.
    pub(crate) fn report_delays(&self) -> impl Iterator<Item = u32> {
        self.rules
            .iter()
            .filter_map(|rule| rule.unconfirmed_after_s)
    }

    /// Position of the rule with this stored name, or the position for a new one.
    pub(super) fn place_of(&self, name: &str) -> Result<usize, usize> {
        self.rules.binary_search_by(|rule| (*rule.name).cmp(name))
    }

    /// Patterns of one kind, the most specific first. Equal ones keep the order of their rules.
    fn patterns(
        &self,
        of_rule: fn(&MessageRule) -> &[Arc<str>],
    ) -> Vec<(Pattern, Arc<MessageRule>)> {
        let mut patterns = Vec::new();
        for rule in &self.rules {
            for text in of_rule(rule) {
                patterns.push((Pattern::new(text), Arc::clone(rule)));
            }
        }

        patterns.sort_by_cached_key(|(pattern, _)| pattern.generality());
        patterns
    }
}

/// Change of [`MessageRules`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleChange {
    /// An app has these rules.
    Put(Arc<AppRules>),
    /// The app with this id was removed.
    Removed(Arc<str>),
    /// The cluster has this store.
    Store(StoreChoice),
}

/// Rules of an app with their parsed patterns.
#[derive(Debug, PartialEq, Eq)]
struct ParsedRules {
    source: Arc<AppRules>,
    users: Vec<(Pattern, Arc<MessageRule>)>,
    topics: Vec<(Pattern, Arc<MessageRule>)>,
}

/// Rules of all apps, and the store of their messages. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct MessageRules {
    by_app: OrdMap<Arc<str>, Arc<ParsedRules>>,
    count: usize,
    store: Option<StoreChoice>,
}

impl MessageRules {
    /// Stream of the user or topic with this stored name, if a rule covers it. The most specific
    /// pattern decides the limits.
    pub fn stream(&self, kind: StreamKind, stored: &str) -> Option<Stream> {
        let (generation, rule) = self.find(kind, stored)?;
        let key = StreamName {
            generation,
            kind,
            name: scope::bare(stored),
        }
        .key();
        Some(Stream {
            key,
            retention: rule.retention,
        })
    }

    /// Rule that decides the limits of that stream.
    pub fn rule(&self, kind: StreamKind, stored: &str) -> Option<&MessageRule> {
        self.find(kind, stored).map(|(_, rule)| rule)
    }

    /// `unconfirmed_after_s` of the inbox with this stored name. Of equally specific patterns, the
    /// shortest delay counts, so that the name of a rule can't hide the events of another.
    pub fn report_delay(&self, stored: &str) -> Option<u32> {
        let (app, name) = scope::split(stored);
        let patterns = &self.by_app.get(app.unwrap_or_default())?.users;
        let first = patterns
            .iter()
            .position(|(pattern, _)| pattern.fits(name))?;
        let generality = patterns[first].0.generality();

        patterns[first..]
            .iter()
            .take_while(|(pattern, _)| pattern.generality() == generality)
            .filter_map(|(pattern, rule)| rule.unconfirmed_after_s.filter(|_| pattern.fits(name)))
            .min()
    }

    /// Generation of the app of a stored name, and the rule of the name.
    fn find(&self, kind: StreamKind, stored: &str) -> Option<(u64, &MessageRule)> {
        if self.count == 0 {
            return None;
        }

        let (app, name) = scope::split(stored);
        let parsed = self.by_app.get(app.unwrap_or_default())?;
        let patterns = match kind {
            StreamKind::Inbox => &parsed.users,
            StreamKind::Topic if scope::is_internal_topic(stored) => return None,
            StreamKind::Topic => &parsed.topics,
        };

        let (_, rule) = patterns.iter().find(|(pattern, _)| pattern.fits(name))?;
        Some((parsed.source.generation, rule))
    }

    /// Rule with this stored name.
    pub fn named(&self, name: &str) -> Option<&MessageRule> {
        let of_app = self.of_app(scope::app_of(name))?;
        let place = of_app.place_of(name).ok()?;
        Some(&of_app.rules[place])
    }

    /// Limits of a new or changed rule, raised to those of each rule from which one of its new
    /// patterns can take a stream.
    pub fn retention_without_loss(&self, rule: &MessageRule) -> Retention {
        let app = scope::app_of(&rule.name).unwrap_or_default();
        let Some(parsed) = self.by_app.get(app) else {
            return rule.retention;
        };

        let of_users = displaced(&rule.name, &rule.users, &parsed.users);
        let of_topics = displaced(&rule.name, &rule.topics, &parsed.topics);
        let raise = |own: Retention, other: &MessageRule| Retention {
            count: own.count.max(other.retention.count),
            age_s: own.age_s.max(other.retention.age_s),
            bytes: own.bytes.max(other.retention.bytes),
        };
        of_users.chain(of_topics).fold(rule.retention, raise)
    }

    /// Shortest `unconfirmed_after_s` of the rules from which a new pattern of this one can take an
    /// inbox.
    pub fn displaced_report_delay(&self, rule: &MessageRule) -> Option<u32> {
        let app = scope::app_of(&rule.name).unwrap_or_default();
        let others = displaced(&rule.name, &rule.users, &self.by_app.get(app)?.users);
        others.filter_map(|other| other.unconfirmed_after_s).min()
    }

    /// Shortest time after which any rule has unconfirmed messages reported.
    pub fn shortest_report_delay_s(&self) -> Option<u32> {
        let delays = self.apps().flat_map(|of_app| of_app.report_delays());
        delays.min()
    }

    /// Store of the cluster, if it has chosen one.
    pub fn store(&self) -> Option<StoreChoice> {
        self.store
    }

    /// Rules of an app, or with `None` of the default app. `None` if the app never had a rule.
    pub fn of_app(&self, app: Option<&str>) -> Option<&AppRules> {
        self.by_app
            .get(app.unwrap_or_default())
            .map(|parsed| &*parsed.source)
    }

    /// Rules of all apps that have or had one, ordered by id.
    pub fn apps(&self) -> impl DoubleEndedIterator<Item = &Arc<AppRules>> {
        self.by_app.values().map(|parsed| &parsed.source)
    }

    /// Number of rules in all apps.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Applies a change.
    pub fn change(&mut self, change: RuleChange) {
        let former = match change {
            RuleChange::Put(source) => {
                self.count += source.rules.len();
                let users = source.patterns(|rule| &rule.users);
                let topics = source.patterns(|rule| &rule.topics);
                self.by_app.insert(
                    Arc::clone(&source.app),
                    Arc::new(ParsedRules {
                        source,
                        users,
                        topics,
                    }),
                )
            }
            RuleChange::Removed(app) => self.by_app.remove(&app),
            RuleChange::Store(store) => {
                self.store = Some(store);
                None
            }
        };

        self.count -= former.map_or(0, |former| former.source.rules.len());
    }

    /// Changes that lead from `former` to these rules.
    pub fn changes_since(&self, former: &Self) -> Vec<RuleChange> {
        let of_apps = changes(&former.by_app, &self.by_app).map(|(app, parsed)| match parsed {
            Some(parsed) => RuleChange::Put(Arc::clone(&parsed.source)),
            None => RuleChange::Removed(Arc::clone(app)),
        });

        let store = self.store.filter(|_| self.store != former.store);
        store
            .map(RuleChange::Store)
            .into_iter()
            .chain(of_apps)
            .collect()
    }
}

/// Rules among the `current` patterns that can lose a stream if the rule `name` gets `texts`.
fn displaced<'a>(
    name: &'a str,
    texts: &[Arc<str>],
    current: &'a [(Pattern, Arc<MessageRule>)],
) -> impl Iterator<Item = &'a MessageRule> + use<'a> {
    let is_new = |added: &Pattern| {
        !current
            .iter()
            .any(|(pattern, rule)| pattern == added && *rule.name == *name)
    };
    let added = texts.iter().map(|text| Pattern::new(text)).filter(is_new);
    let added: Vec<Pattern> = added.collect();

    let loses = move |(pattern, rule): &&(Pattern, Arc<MessageRule>)| {
        let rank = (pattern.generality(), &*rule.name);
        added
            .iter()
            .any(|added| (added.generality(), name) < rank && added.overlaps(pattern))
    };
    current.iter().filter(loses).map(|(_, rule)| &**rule)
}
