//! Results of a run, each with its target and with the floor or the peer of the same run.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;

/// Result of a measurement that has panicked.
const FAILED: &str = "FAILED";

/// Table of results, printed at the end as Markdown.
#[derive(Debug, Default)]
pub(crate) struct Table {
    lines: Vec<[String; 5]>,
    /// Start of the names of further lines.
    prefix: &'static str,
}

/// Minimum or maximum for a good result.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Target {
    AtLeast(f64),
    AtMost(f64),
    /// The same for the ratio to the floor or peer.
    RatioAtLeast(f64),
    RatioAtMost(f64),
    None,
}

impl Table {
    /// Begins the names of further lines with this text.
    pub(crate) fn set_prefix(&mut self, prefix: &'static str) {
        self.prefix = prefix;
    }

    /// Adds a line, and prints it at once. `beside` is the name of the floor or peer and its value,
    /// in the unit of `measured`.
    pub(crate) fn line(
        &mut self,
        what: &str,
        unit: &str,
        target: Target,
        measured: f64,
        beside: Option<(&str, f64)>,
    ) {
        let times = beside.map_or(f64::NAN, |(_, value)| measured / value);
        let met = |met: bool| if met { "" } else { " MISSED" };
        let (target, verdict) = match target {
            Target::AtLeast(least) => (format!(">= {}", shown(least)), met(measured >= least)),
            Target::AtMost(most) => (format!("<= {}", shown(most)), met(measured <= most)),
            Target::RatioAtLeast(least) => (format!("ratio >= {least}"), met(times >= least)),
            Target::RatioAtMost(most) => (format!("ratio <= {most}"), met(times <= most)),
            Target::None => (String::new(), ""),
        };
        let (floor, ratio) = beside.map_or_else(Default::default, |(name, value)| {
            (format!("{name}: {}", shown(value)), format!("{times:.2}"))
        });
        let line = [
            format!("{}{what}, {unit}", self.prefix),
            target,
            format!("{}{verdict}", shown(measured)),
            floor,
            ratio,
        ];

        println!("  {}", line.join(" | ").trim_end_matches([' ', '|']));
        self.lines.push(line);
    }

    /// Runs a measurement. If it panics, the table gets a line that says so, and the run goes on.
    pub(crate) async fn attempt<T>(
        &mut self,
        what: &str,
        measurement: impl Future<Output = T>,
    ) -> Option<T> {
        let result = AssertUnwindSafe(measurement).catch_unwind().await.ok();
        if result.is_none() {
            println!("  {what}: {FAILED}");
            self.lines
                .push([what, "", FAILED, "", ""].map(str::to_owned));
        }
        result
    }

    /// Like [`Self::attempt`], for a measurement that adds its own lines.
    pub(crate) async fn attempt_lines(&mut self, what: &str, measure: impl AsyncFnOnce(&mut Self)) {
        let mut lines = Self::default();
        self.attempt(what, measure(&mut lines)).await;
        self.lines.extend(lines.lines);
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.lines
            .iter()
            .any(|[_, _, measured, ..]| measured == FAILED)
    }

    pub(crate) fn print(&self) {
        let head = [
            "what",
            "target",
            "measured",
            "floor or peer, same run",
            "ratio",
        ]
        .map(str::to_owned);
        let rule = ["---", "--:", "--:", "---", "--:"].map(str::to_owned);
        for line in [&head, &rule].into_iter().chain(&self.lines) {
            println!("| {} |", line.join(" | "));
        }
    }
}

/// Number with three significant digits, or all before the point.
pub(crate) fn shown(value: f64) -> String {
    match value {
        100.0.. => thousands(value),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

fn thousands(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Measured durations, in any order.
#[derive(Debug, Default, Clone)]
pub(crate) struct Times(Vec<Duration>);

impl Times {
    pub(crate) fn push(&mut self, time: Duration) {
        self.0.push(time);
    }

    pub(crate) fn extend(&mut self, others: Times) {
        self.0.extend(others.0);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Duration, in milliseconds, that this share of them does not exceed.
    pub(crate) fn percentile_ms(&mut self, share: f64) -> f64 {
        self.0.sort_unstable();
        let rank = (share * self.0.len() as f64).ceil() as usize;
        self.0
            .get(rank.clamp(1, self.0.len().max(1)) - 1)
            .map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
    }
}

/// Median, minimum and maximum.
pub(crate) fn median(values: &[f64]) -> (f64, f64, f64) {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    (
        sorted[sorted.len() / 2],
        sorted[0],
        sorted[sorted.len() - 1],
    )
}
