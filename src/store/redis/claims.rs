//! Apps that a cluster has or had, and the verdict of its leader on a stream.
//!
//! Several clusters may share a server, and a key names only the generation of its app. So a key of
//! an unknown generation proves nothing. Each leader records the generations of its cluster in
//! Redis, and an app counts as removed if rules that were confirmed *after* a read of that record
//! lack the app. No generation returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{AppRules, MessageRules, Retention, StreamName, scope};
use tokio::time::Instant;

use super::ledger::Record;
use super::walk::UNLIMITED;
use crate::generation::split_generation;

/// Interval between two writes of a record that has not changed.
const RENEW_INTERVAL: Duration = Duration::from_secs(30);

/// Age up to which the record of another cluster protects its apps. A cluster that was restored
/// from a backup has the generations of its origin, which may still run.
const CLAIM_LIFE: Duration = Duration::from_secs(300);

/// Time for which a removed app stays in the record, because a sender may not know of the removal.
const REMOVED_KEPT: Duration = Duration::from_secs(600);

/// Mark of a removed app in a record.
const REMOVED: char = '-';

/// Fate of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The stream belongs to another cluster, or to none that is known.
    Foreign,
    /// Another cluster has the app, too.
    Disputed,
    Limit(Retention),
    /// The app with this generation was removed, or the stream is of a former choice of the store.
    Remove(u64),
}

/// Apps of one cluster, by their generations.
#[derive(Default)]
pub(super) struct Claims {
    rules: Arc<MessageRules>,
    live: BTreeMap<u64, Arc<AppRules>>,
    /// With the time since which this leader knows of the removal.
    removed: BTreeMap<u64, Instant>,
    /// Apps that another cluster has.
    disputed: BTreeSet<u64>,
    updated: Option<Instant>,
}

impl Claims {
    /// Whether the claims are young, and of these rules.
    pub(super) fn are_of(&self, rules: &Arc<MessageRules>) -> bool {
        Arc::ptr_eq(&self.rules, rules)
            && self.updated.is_some_and(|at| at.elapsed() < RENEW_INTERVAL)
    }

    /// Takes the records of all clusters, and rules that were confirmed after their read.
    pub(super) fn update(&mut self, cluster: u64, records: &[Record], rules: Arc<MessageRules>) {
        let mut known: Vec<u64> = self.live.keys().copied().collect();
        self.disputed.clear();
        for record in records {
            let words = record.text.split(' ');
            if record.cluster == cluster {
                known.extend(words.filter_map(|word| {
                    StreamName::generation_of(word.trim_start_matches(REMOVED))
                }));
            } else if record.age < CLAIM_LIFE {
                self.disputed
                    .extend(words.filter_map(StreamName::generation_of));
            }
        }

        self.live = rules
            .apps()
            .map(|of_app| (of_app.generation, Arc::clone(of_app)))
            .collect();
        for generation in known {
            if !self.live.contains_key(&generation) {
                self.removed.entry(generation).or_insert_with(Instant::now);
            }
        }

        self.rules = rules;
        self.updated = Some(Instant::now());
    }

    /// Text for the record of the cluster.
    pub(super) fn text(&self) -> String {
        let live = self
            .live
            .keys()
            .map(|generation| StreamName::app_part(*generation));
        let removed = self
            .removed
            .keys()
            .map(|generation| format!("{REMOVED}{}", StreamName::app_part(*generation)));
        live.chain(removed).collect::<Vec<_>>().join(" ")
    }

    /// Number of the cluster's apps that another cluster has, too.
    pub(super) fn disputes(&self) -> usize {
        self.disputed
            .iter()
            .filter(|it| self.live.contains_key(it) || self.removed.contains_key(it))
            .count()
    }

    /// Forgets the apps that were removed long before a whole walk found none of their keys.
    /// Returns whether there were any.
    pub(super) fn forget(&mut self, found: &BTreeSet<u64>, walk_began: Instant) -> bool {
        let count = self.removed.len();
        self.removed.retain(|generation, since| {
            found.contains(generation)
                || self.disputed.contains(generation)
                || *since + REMOVED_KEPT > walk_began
        });
        self.removed.len() < count
    }

    /// Verdict on a stream that existed before the rules were confirmed.
    pub(super) fn verdict(&self, key: &str) -> Verdict {
        let (of_store, key) = split_generation(key);
        let Some(StreamName {
            generation,
            kind,
            name,
        }) = StreamName::parse(key)
        else {
            return Verdict::Foreign;
        };
        let Some(store) = self.rules.store() else {
            return Verdict::Foreign;
        };

        match self.live.get(&generation) {
            None if !self.removed.contains_key(&generation) => Verdict::Foreign,
            _ if self.disputed.contains(&generation) => Verdict::Disputed,
            Some(of_app) if of_store == store.generation => {
                let rule = self.rules.rule(kind, &scope::stored(of_app.id(), name));
                Verdict::Limit(rule.map_or(UNLIMITED, |rule| rule.retention))
            }
            _ => Verdict::Remove(generation),
        }
    }
}
