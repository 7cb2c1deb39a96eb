//! Table of the comparison, in the form of `benches/README.md`.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use super::fleet::System;

/// Columns in their order.
const COLUMNS: [System; 3] = [System::Redis, System::CarefulRedis, System::Switchboard];

/// Lines with one cell for each system.
#[derive(Debug, Default)]
pub(crate) struct Table {
    lines: Vec<(String, [String; COLUMNS.len()])>,
    has_missed: bool,
}

impl Table {
    /// Adds a line. Systems without a figure get a dash.
    pub(crate) fn line(&mut self, what: &str, figures: &[(System, String)]) {
        let cell = |column| {
            figures
                .iter()
                .find(|(system, _)| *system == column)
                .map(|(_, figure)| figure.clone())
        };
        let cells = COLUMNS.map(|column| cell(column).unwrap_or_else(|| "–".to_owned()));
        println!("  {what}: {}", cells.join(", "));
        self.lines.push((what.to_owned(), cells));
    }

    /// Adds a line of counts. Switchboard promises 0.
    pub(crate) fn faults(&mut self, what: &str, counts: &[(System, f64)]) {
        let figure = |(system, count): &(System, f64)| {
            let is_missed = *system == System::Switchboard && *count > 0.0;
            self.has_missed |= is_missed;
            // Whole counts need no decimals.
            let digits = if count.fract() == 0.0 { 0 } else { 2 };
            (
                *system,
                format!("{count:.digits$}{}", if is_missed { " MISSED" } else { "" }),
            )
        };
        let figures: Vec<_> = counts.iter().map(figure).collect();
        self.line(what, &figures);
    }

    /// Whether Switchboard broke a promise.
    pub(crate) fn has_missed(&self) -> bool {
        self.has_missed
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| | {} |",
            COLUMNS.map(|column| column.to_string()).join(" | ")
        )?;
        writeln!(f, "|---|{}", "--:|".repeat(COLUMNS.len()))?;
        self.lines
            .iter()
            .try_for_each(|(what, cells)| writeln!(f, "| {what} | {} |", cells.join(" | ")))
    }
}

/// Median with the shortest and the longest time.
pub(crate) fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let [first, .., last] = times.as_slice() else {
        return times.first().copied().map(shown).unwrap_or_default();
    };
    format!(
        "{} ({} to {})",
        shown(times[times.len() / 2]),
        shown(*first),
        shown(*last)
    )
}

fn shown(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else {
        format!("{:.1} s", time.as_secs_f64())
    }
}
