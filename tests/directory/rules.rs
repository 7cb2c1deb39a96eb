//! Naive model of the message rules of the default app, and a generator of their commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use switchboard_directory::{
    MessageRule, MessageRules, Retention, RuleCommand, RuleRefused, StoreChoice, Stream, StreamKind,
};

/// Patterns, the most specific first, each with the names that it matches.
const PATTERNS: [(&str, &[&str]); 4] = [
    ("ab", &["ab"]),
    ("ab*", &["ab", "abc"]),
    ("a*", &["a", "ab", "abc"]),
    ("*", &["a", "ab", "abc", "b"]),
];

#[derive(Default)]
pub(crate) struct ModelRules {
    rules: BTreeMap<Arc<str>, Arc<MessageRule>>,
    generation: Option<u64>,
    store: Option<StoreChoice>,
}

impl ModelRules {
    pub(crate) fn apply(&mut self, command: &RuleCommand) -> Result<bool, RuleRefused> {
        Ok(match command {
            RuleCommand::Put { rule, .. }
                if rule.retention.count == 0 || rule.topics.len() + rule.users.len() == 0 =>
            {
                return Err(RuleRefused::Invalid);
            }
            RuleCommand::Put { rule, .. } if rule.is_preset && self.generation.is_some() => false,
            RuleCommand::Put {
                rule,
                generation,
                store,
            } => {
                self.generation.get_or_insert(*generation);
                self.store.get_or_insert(StoreChoice {
                    generation: 0,
                    ..*store
                });
                self.rules
                    .insert(Arc::clone(&rule.name), Arc::clone(rule))
                    .as_ref()
                    != Some(rule)
            }
            RuleCommand::Remove(name) => self.rules.remove(name).is_some(),
            RuleCommand::ChooseStore { former, .. }
                if former.is_some() && *former != self.store =>
            {
                false
            }
            RuleCommand::ChooseStore { store, .. } => {
                let place = |store: &StoreChoice| (!store.is_external).then_some(store.node);
                let generation = self.store.map_or(0, |old| {
                    old.generation + u32::from(place(&old) != place(store))
                });
                let store = StoreChoice {
                    generation,
                    ..*store
                };
                self.store.replace(store) != Some(store)
            }
            RuleCommand::MoveStore { former, .. }
                if former.is_external || self.store != Some(*former) =>
            {
                false
            }
            RuleCommand::MoveStore { former, node } => {
                self.store = Some(StoreChoice {
                    node: *node,
                    ..*former
                });
                former.node != *node
            }
        })
    }

    pub(crate) fn compare(&self, real: &MessageRules) {
        assert_eq!(real.store(), self.store);
        assert!(
            real.apps()
                .flat_map(|of_app| &of_app.rules)
                .eq(self.rules.values())
        );
        for name in ["a", "ab", "abc", "b"] {
            assert_eq!(
                real.stream(StreamKind::Inbox, name),
                self.stream('u', name, |rule| &rule.users)
            );
            assert_eq!(
                real.stream(StreamKind::Topic, name),
                self.stream('t', name, |rule| &rule.topics)
            );
        }
    }

    fn stream(
        &self,
        letter: char,
        name: &str,
        patterns: fn(&MessageRule) -> &[Arc<str>],
    ) -> Option<Stream> {
        let mut matching = PATTERNS.iter().filter(|(_, names)| names.contains(&name));
        let with = |pattern: &str| {
            self.rules
                .values()
                .find(|rule| patterns(rule).contains(&pattern.into()))
        };
        let retention = matching.find_map(|(pattern, _)| with(pattern))?.retention;
        Some(Stream {
            key: format!("{:016x}:{letter}:{name}", self.generation?).into(),
            retention,
        })
    }
}

pub(crate) fn command(rng: &mut Rng) -> RuleCommand {
    let store = |rng: &mut Rng| StoreChoice {
        node: rng.u64(1..3),
        is_external: rng.bool(),
        generation: rng.u32(..2),
    };
    let patterns = |rng: &mut Rng| {
        (0..rng.usize(..3))
            .map(|_| PATTERNS[rng.usize(..4)].0.into())
            .collect()
    };
    let name = rng.char('a'..='c').to_string().into();
    match rng.u32(..10) {
        0..2 => RuleCommand::Remove(name),
        2..4 => RuleCommand::ChooseStore {
            store: store(rng),
            former: rng.bool().then(|| store(rng)),
        },
        4..6 => RuleCommand::MoveStore {
            former: store(rng),
            node: rng.u64(1..3),
        },
        _ => {
            let retention = Retention {
                count: rng.u32(..6),
                ..Retention::DEFAULT
            };
            let is_preset = rng.u32(..4) == 0;
            let rule = MessageRule {
                name,
                topics: patterns(rng),
                users: patterns(rng),
                retention,
                is_preset,
                unconfirmed_after_s: None,
            };
            RuleCommand::Put {
                rule: Arc::new(rule),
                generation: rng.u64(..),
                store: store(rng),
            }
        }
    }
}
