//! Comparison of one figure in two builds, with the noise that its rounds show.

use crate::table::{Table, Target};

/// Share by which two processes of one build can differ in all their rounds.
const NOISE_MIN: f64 = 0.1;

/// Least value of the other build.
const FLOOR: f64 = 0.01;

/// Standard errors that a difference must exceed.
const ERRORS: f64 = 3.0;

/// Adds a row from the rounds of this build and of the other one, in pairs. Means count, because a
/// median would hide snapshots.
pub(super) fn report(table: &mut Table, what: &str, unit: &str, rounds: [&[f64]; 2]) {
    let [own, other] = rounds.map(mean);
    // Only one build may write to the disk at all, and 0 has no ratio.
    let other = other.max(FLOOR);
    let differences = Vec::from_iter(rounds[0].iter().zip(rounds[1]).map(|(a, b)| a - b));
    let noise = NOISE_MIN.max(ERRORS * standard_error(&differences) / other);

    let ratio_max = (100.0 * (1.0 + noise)).ceil() / 100.0;
    let beside = Some(("the other build", other));
    table.line(what, unit, Target::RatioAtMost(ratio_max), own, beside);
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

fn standard_error(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let mean = mean(values);
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    (squares / (count - 1.0) / count).sqrt()
}
