//! Pauses of steady probes: times between two successes while a process reached a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::availability::STALL;
use crate::history::{History, Kind, Operation, Process};
use crate::run::nemesis::REACH;

/// If the harness stood still for more than this part of a pause (one eighth), the machine is too
/// busy for a verdict.
const STARVED_PART: u64 = 8;

/// Start and end, in nanoseconds since the start of the run.
pub type Span = (u64, u64);

/// Time between two successes of a probe.
#[derive(Debug, Clone)]
pub struct Pause<'a> {
    /// Name of the probe: `read`.
    pub f: &'a str,
    /// Process of the probe, or its source and target.
    pub key: &'a str,
    /// Start and end of the pause.
    pub span: Span,
    /// Total stalls of the harness during the pause, in nanoseconds.
    pub stalled: u64,
    /// Successes before and at the end of the pause. `None` if the pause begins or ends because the
    /// process gained or lost the majority.
    pub between: [Option<Operation<'a>>; 2],
}

/// Verdict on a pause, given a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseVerdict {
    /// The pause is within the limit.
    Within,
    /// The harness stood still for too long to be certain, and the process may have, too.
    Doubtful,
    /// The pause is too long, regardless of the harness.
    Beyond,
}

impl Pause<'_> {
    /// Length in nanoseconds.
    pub fn length(&self) -> u64 {
        self.span.1 - self.span.0
    }

    /// Compares the pause with a limit.
    pub fn beyond(&self, limit: Duration) -> PauseVerdict {
        let limit = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX);
        match self.length() {
            length if length <= limit => PauseVerdict::Within,
            length if length.saturating_sub(self.stalled) <= limit || self.is_starved() => {
                PauseVerdict::Doubtful
            }
            _ => PauseVerdict::Beyond,
        }
    }

    /// Part of the pause within a span, if they overlap.
    #[must_use]
    pub fn within(&self, (from, to): Span) -> Option<Self> {
        let span = (self.span.0.max(from), self.span.1.min(to));
        let length = span.1.checked_sub(span.0).filter(|length| *length > 0)?;
        let part = length as f64 / self.length() as f64;
        Some(Self {
            span,
            stalled: (self.stalled as f64 * part) as u64,
            ..self.clone()
        })
    }

    /// Whether the machine was too busy during the pause.
    pub fn is_starved(&self) -> bool {
        self.stalled > self.length() / STARVED_PART
    }

    /// Indexes of the events that show the pause.
    pub fn events(&self) -> Vec<usize> {
        self.between
            .iter()
            .flatten()
            .filter_map(|operation| operation.ended)
            .map(|event| event.index)
            .collect()
    }
}

/// Times during which each process reached a majority and was not harmed, as recorded by the
/// nemesis.
fn served(history: &History) -> BTreeMap<&str, Vec<Span>> {
    let names = |value: &'_ Value| -> BTreeSet<String> {
        value
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    };
    let over = history.events.last().map_or(0, |event| event.time);
    let mut spans: BTreeMap<&str, Vec<Span>> = BTreeMap::new();
    let mut step_began = 0;
    for event in history
        .events
        .iter()
        .filter(|event| matches!(event.process, Process::Nemesis(_)))
    {
        if event.kind == Kind::Invoke {
            step_began = event.time;
        }
        if event.f != REACH {
            continue;
        }
        let harmed = names(&event.value["harmed"]);
        let all = event.value["served"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let now: BTreeSet<&str> = all.collect();
        for (name, spans) in &mut spans {
            if let Some(open) = spans.last_mut().filter(|span| span.1 == over)
                && (harmed.contains(*name) || !now.contains(name))
            {
                // The change happened at some moment since the start of this step.
                open.1 = step_began.max(open.0);
            }
        }
        for name in now {
            let spans = spans.entry(name).or_default();
            if spans.last().is_none_or(|span| span.1 != over) {
                spans.push((event.time, over));
            }
        }
    }
    spans
}

/// Intersection of two lists of spans.
fn common(one: &[Span], other: &[Span]) -> Vec<Span> {
    let pairs = one
        .iter()
        .flat_map(|a| other.iter().map(move |b| (a.0.max(b.0), a.1.min(b.1))));
    pairs.filter(|(from, to)| from < to).collect()
}

/// Stalls of the harness.
fn stalls(history: &History) -> Vec<Span> {
    let stall = |operation: &Operation<'_>| {
        let length = operation.result()?["ms"].as_u64()? * 1_000_000;
        Some((operation.began().saturating_sub(length), operation.began()))
    };
    history.of(STALL).iter().filter_map(stall).collect()
}

/// Pauses of all steady probes of these kinds. The field `of` of a probe lists the processes that
/// must reach a majority for its success.
pub fn of<'a>(history: &'a History, kinds: &[&str]) -> Vec<Pause<'a>> {
    let (served, stalls) = (served(history), stalls(history));
    let mut probes: BTreeMap<(&str, &str), Vec<Operation<'a>>> = BTreeMap::new();
    for event in history.operations() {
        if kinds.contains(&event.f()) && event.invoked.value["of"].is_array() {
            let (f, key) = (
                event.invoked.f.as_str(),
                event.invoked.key.as_deref().unwrap_or_default(),
            );
            probes.entry((f, key)).or_default().push(event);
        }
    }
    let mut pauses = Vec::new();
    for ((f, key), probes) in probes {
        let of = probes[0].invoked.value["of"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        let spans = of.map(|name| served.get(name).cloned().unwrap_or_default());
        let spans = spans
            .reduce(|one, other| common(&one, &other))
            .unwrap_or_default();
        for (span, between) in gaps(&probes, &spans) {
            let stalled = common(&[span], &stalls)
                .iter()
                .map(|(from, to)| to - from)
                .sum();
            pauses.push(Pause {
                f,
                key,
                span,
                stalled,
                between,
            });
        }
    }
    pauses
}

type Gap<'a> = (Span, [Option<Operation<'a>>; 2]);

/// Gaps between successes within these spans. Times before the first success and after the start of
/// the last probe are omitted.
fn gaps<'a>(probes: &[Operation<'a>], spans: &[Span]) -> Vec<Gap<'a>> {
    let mut successes: Vec<(u64, Operation<'a>)> = probes
        .iter()
        .filter(|probe| probe.result().is_some())
        .filter_map(|probe| Some((probe.known()?, *probe)))
        .collect();
    successes.sort_by_key(|(time, _)| *time);
    let first = successes
        .first()
        .map_or_else(|| probes[0].began(), |(time, _)| *time);
    let last = probes.iter().map(Operation::began).max().unwrap_or(0);
    let mut gaps = Vec::new();
    for (from, to) in common(spans, &[(first, last)]) {
        let mut before = (from, None);
        for (time, success) in successes
            .iter()
            .filter(|(time, _)| (from..=to).contains(time))
        {
            gaps.push(((before.0, *time), [before.1, Some(*success)]));
            before = (*time, Some(*success));
        }
        gaps.push(((before.0, to), [before.1, None]));
    }
    gaps.retain(|((from, to), _)| from < to);
    gaps
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::check::made_up::SequentialHistory;

    const MS: u64 = 1_000_000;

    fn reach(story: &mut SequentialHistory, served: &[&str], harmed: &[&str]) {
        story.fault_noted(REACH, json!({ "served": served, "harmed": harmed }));
    }

    fn longest(story: &SequentialHistory, f: &str) -> u64 {
        let history = story.history();
        of(&history, &[f])
            .iter()
            .map(Pause::length)
            .max()
            .unwrap_or(0)
            / MS
    }

    #[test]
    fn the_time_between_two_successes_is_a_pause_also_while_others_hang() {
        let mut story = SequentialHistory::default();
        reach(&mut story, &["gw-1"], &[]);
        let of = json!({ "of": ["gw-1"] });
        story.ok("read", "gw-1", of.clone(), Value::Null);
        story.begin("read", "gw-1", of.clone());
        story.pass(4_000);
        story.ok("read", "gw-1", of, Value::Null);
        assert!(
            (4_000..4_010).contains(&longest(&story, "read")),
            "{}",
            longest(&story, "read")
        );
    }

    #[test]
    fn nothing_is_held_against_who_was_harmed_or_cut_off() {
        let mut story = SequentialHistory::default();
        let both = json!({ "of": ["node-1", "gw-1"] });
        reach(&mut story, &["node-1", "gw-1"], &[]);
        story.ok("push", "node-1 to gw-1", both.clone(), Value::Null);
        story.fault("kill", json!(["gw-1"]));
        reach(&mut story, &["node-1"], &["gw-1"]);
        story.pass(9_000);
        reach(&mut story, &["node-1", "gw-1"], &[]);
        story.pass(500);
        story.ok("push", "node-1 to gw-1", both.clone(), Value::Null);
        assert!(
            (500..510).contains(&longest(&story, "push")),
            "it counts from the moment at which it is back"
        );
        // A restart within one step.
        story.fault("rolling-restart", json!(["gw-1"]));
        story.pass(9_000);
        reach(&mut story, &["node-1", "gw-1"], &["gw-1"]);
        story.ok("push", "node-1 to gw-1", both, Value::Null);
        assert!((500..510).contains(&longest(&story, "push")));
    }

    #[test]
    fn a_pause_is_doubtful_while_the_harness_may_have_made_it_too_long() {
        let mut story = SequentialHistory::default();
        let probe = json!({ "of": ["gw-1"] });
        reach(&mut story, &["gw-1"], &[]);
        story.ok("read", "gw-1", probe.clone(), Value::Null);
        for (stalled_ms, doubtful) in [(500, PauseVerdict::Beyond), (2_500, PauseVerdict::Doubtful)]
        {
            story.pass(5_000);
            story.ok(STALL, "harness", Value::Null, json!({ "ms": stalled_ms }));
            story.ok("read", "gw-1", probe.clone(), Value::Null);
            let history = story.history();
            let pauses = of(&history, &["read"]);
            let last = pauses
                .iter()
                .rfind(|pause| pause.length() > 1_000 * MS)
                .unwrap();
            let judged =
                [6_000, 4_800, 4_000].map(|limit_ms| last.beyond(Duration::from_millis(limit_ms)));
            assert_eq!(
                judged,
                [PauseVerdict::Within, PauseVerdict::Doubtful, doubtful],
                "{stalled_ms}"
            );
        }
    }
}
