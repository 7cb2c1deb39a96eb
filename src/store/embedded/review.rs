//! Removals after a change of the rules: streams of removed apps and of former generations, idle
//! streams without a rule, and messages beyond lowered limits.
//!
//! The rules of this node may be older than those of a sender, and lack a whole app. So a review
//! first notes a *fence*: the time and the latest stamp. Rules that were confirmed after that time
//! are at least as new as every head up to that stamp, and only those heads are judged by them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use redb::Error;
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{AppRules, MessageRules, Retention, StreamName, scope};
use switchboard_push::view::View;
use tokio::time::Instant;

use super::eviction::HEADS_PER_RECORD;
use super::ledger::{AppUsage, account_of, prefix_of};
use super::records::{Head, heads, stream_key};
use super::streams::{NOTHING, StreamWriter, expiry_max_ms};
use crate::generation::split_generation;

/// Shortest time between two comparisons of all apps with their rules.
pub(super) const PLAN_EVERY: Duration = Duration::from_millis(200);

/// Heads that an app gets before the next app has its turn.
const TURN_HEADS: usize = 16 * HEADS_PER_RECORD;

/// Rules of the cluster, as a node knows them.
#[derive(Debug, Clone)]
pub struct ConfirmedRules {
    pub(super) rules: Arc<MessageRules>,
    /// The rules include every change that was committed before this time.
    pub(super) confirmed: Instant,
}

impl ConfirmedRules {
    /// Rules of a view; `None` if the view was never confirmed.
    pub fn of(view: &dyn View) -> Option<Self> {
        // In this order, the time is never later than the rules.
        let confirmed = Instant::now().checked_sub(view.staleness()?)?;
        let rules = view.message_rules();
        Some(Self { rules, confirmed })
    }
}

/// Verdict on the streams of an app.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Verdict {
    /// Their keys have an unknown form.
    Keep,
    Remove,
    Limit(Arc<AppRules>),
}

/// Rules that are at least as new as all heads up to a stamp.
#[derive(Debug, Default)]
struct FencedRules {
    rules: Arc<MessageRules>,
    by_generation: BTreeMap<u64, Arc<AppRules>>,
    stamp: u64,
}

impl FencedRules {
    fn adopt(&mut self, rules: Arc<MessageRules>, stamp: u64) {
        if !Arc::ptr_eq(&self.rules, &rules) {
            self.by_generation = rules
                .apps()
                .map(|of_app| (of_app.generation, Arc::clone(of_app)))
                .collect();
        }
        self.rules = rules;
        self.stamp = stamp;
    }

    fn verdict(&self, app: &str) -> Verdict {
        let (of_store, app) = split_generation(app);
        let (Some(store), Some(generation)) = (self.rules.store(), StreamName::generation_of(app))
        else {
            return Verdict::Keep;
        };

        let of_app = self
            .by_generation
            .get(&generation)
            .filter(|_| of_store == store.generation);
        of_app.cloned().map_or(Verdict::Remove, Verdict::Limit)
    }

    /// Limits of the stream with this head key; `None` without a rule.
    fn limits(&self, of_app: &AppRules, name: &[u8]) -> Option<Retention> {
        let StreamName { kind, name, .. } =
            StreamName::parse(split_generation(stream_key(name)).1)?;
        self.rules
            .rule(kind, &scope::stored(of_app.id(), name))
            .map(|rule| rule.retention)
    }
}

/// Walk over the heads of an app.
#[derive(Debug, Clone)]
struct Pass {
    verdict: Verdict,
    /// Head key at which the walk goes on; `None` at its end.
    next: Option<Vec<u8>>,
    /// Whether a head was newer than the rules, so that another walk has to follow.
    has_skipped: bool,
}

/// Time, with the latest stamp of any head at that time.
#[derive(Debug, Clone, Copy)]
struct Fence {
    at: Instant,
    stamp: u64,
}

impl Fence {
    fn now(stamp: u64) -> Self {
        Self {
            at: Instant::now(),
            stamp,
        }
    }
}

/// State of the review of all apps.
#[derive(Debug, Default)]
pub(super) struct Review {
    fence: Option<Fence>,
    /// Current rules, which apply only after a fence.
    latest: Arc<MessageRules>,
    fenced: FencedRules,
    /// Time of the fence that `fenced` was confirmed after.
    judged: Option<Instant>,
    /// Latest pass of each app.
    passes: BTreeMap<Arc<str>, Pass>,
    /// Apps whose pass has not ended, in the order of their turns.
    queue: VecDeque<Arc<str>>,
    /// Whether more than one app has a rule.
    pub(super) is_shared: bool,
}

impl Review {
    pub(super) fn is_due(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether rules or heads from before this time are not planned for yet.
    pub(super) fn is_behind(&self, time: Instant) -> bool {
        self.fence.is_some() && self.judged.is_none_or(|judged| judged < time)
    }

    /// Id of an app, for operators.
    pub(super) fn app_id(&self, app: &str) -> Arc<str> {
        let (of_store, app) = split_generation(app);
        let is_current = self
            .latest
            .store()
            .is_some_and(|store| store.generation == of_store);
        let generation = StreamName::generation_of(app).filter(|_| is_current);

        let found = self
            .latest
            .apps()
            .find(|of_app| Some(of_app.generation) == generation);
        found
            .map_or("(unknown)", |of_app| of_app.id().unwrap_or(DEFAULT_APP))
            .into()
    }

    /// Takes the current rules. `stamp` is the latest one of any head.
    pub(super) fn follow(
        &mut self,
        rules: Option<ConfirmedRules>,
        apps: &BTreeMap<Arc<str>, AppUsage>,
        stamp: u64,
    ) {
        let Some(ConfirmedRules { rules, confirmed }) = rules else {
            *self = Self::default();
            return;
        };

        self.latest = Arc::clone(&rules);
        self.is_shared = rules
            .apps()
            .filter(|of_app| !of_app.rules.is_empty())
            .nth(1)
            .is_some();

        let fence = *self.fence.get_or_insert(Fence::now(stamp));
        if confirmed >= fence.at + PLAN_EVERY {
            self.fence = Some(Fence::now(stamp));
            self.judged = Some(fence.at);
            self.fenced.adopt(rules, fence.stamp);
            self.plan(apps);
        }
    }

    fn plan(&mut self, apps: &BTreeMap<Arc<str>, AppUsage>) {
        self.passes.retain(|app, _| apps.contains_key(app));
        for app in apps.keys() {
            let verdict = self.fenced.verdict(app);
            let is_current = |pass: &Pass| {
                let needs_another = pass.has_skipped || verdict == Verdict::Remove;
                pass.verdict == verdict && (pass.next.is_some() || !needs_another)
            };
            if verdict == Verdict::Keep || self.passes.get(app).is_some_and(is_current) {
                continue;
            }

            let pass = Pass {
                verdict,
                next: Some(Vec::new()),
                has_skipped: false,
            };
            let former = self.passes.insert(Arc::clone(app), pass);
            let is_queued = former.is_some_and(|former| former.next.is_some());
            if !is_queued {
                self.queue.push_back(Arc::clone(app));
            }
        }

        self.queue.retain(|app| apps.contains_key(app));
    }
}

impl StreamWriter<'_> {
    /// Applies the rules to about `budget` records. Returns whether more are due.
    pub(super) fn review(&mut self, mut budget: u64) -> Result<bool, Error> {
        while budget > 0
            && let Some(app) = self.records.ledger.review.queue.pop_front()
        {
            let mut pass = self.records.ledger.review.passes[&app].clone();
            budget = self.take_turn(&app, &mut pass, budget)?;

            let review = &mut self.records.ledger.review;
            if pass.next.is_some() {
                review.queue.push_back(Arc::clone(&app));
            }
            review.passes.insert(app, pass);
        }
        Ok(self.records.ledger.review.is_due())
    }

    /// Goes on with a pass, and returns the rest of the budget.
    fn take_turn(&mut self, app: &str, pass: &mut Pass, mut budget: u64) -> Result<u64, Error> {
        let from = pass.next.take().unwrap_or_default();
        let next = heads(&self.records.table, &prefix_of(app), &from)?.take(TURN_HEADS + 1);
        let found = next.collect::<Result<Vec<_>, Error>>()?;
        let looks = found.len() / HEADS_PER_RECORD + 1;

        for (place, (name, head)) in found.into_iter().enumerate() {
            if place == TURN_HEADS || !self.apply_verdict(&name, head, pass, &mut budget)? {
                pass.next = Some(name);
                break;
            }
        }
        Ok(budget.saturating_sub(looks as u64))
    }

    /// Applies the verdict to a stream. Returns whether the budget was enough.
    fn apply_verdict(
        &mut self,
        name: &[u8],
        mut head: Head,
        pass: &mut Pass,
        budget: &mut u64,
    ) -> Result<bool, Error> {
        let fenced = &self.records.ledger.review.fenced;
        // Without limits, the whole stream is removed.
        let limits = match &pass.verdict {
            Verdict::Keep => return Ok(true),
            Verdict::Remove => None,
            Verdict::Limit(of_app) => match fenced.limits(of_app, name) {
                Some(limits) if head.differs_from(limits, self.now_ms) => Some(limits),
                // Without a rule, a position is of no use.
                None if account_of(&head).is_none() => None,
                _ => return Ok(true),
            },
        };

        if head.extra.stamp > fenced.stamp {
            pass.has_skipped = true;
            return Ok(true);
        }

        *budget -= self.trim(&mut head, limits.unwrap_or(NOTHING), *budget)?;
        if let Some(limits) = limits {
            head.age_s = limits.age_s;
            head.expires_ms = head.expires_ms.min(expiry_max_ms(limits, self.now_ms));
        } else {
            *budget -= self.forget_keys(&mut head, 0, *budget)?;
        }

        let is_done = *budget > 0;
        if is_done && limits.is_none() {
            if let Some(inbox) = &mut head.marks.inbox {
                self.stop_timer(name, inbox)?;
            }
            self.remove_head(name, &head)?;
        } else {
            self.save(name, &mut head)?;
        }
        *budget = budget.saturating_sub(1);
        Ok(is_done)
    }
}
