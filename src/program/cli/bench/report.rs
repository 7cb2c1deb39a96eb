//! Figures of a load test.

use std::time::Duration;

use serde::Serialize;

use super::super::{CommandError, Exit, OutputOptions};
use super::BenchArgs;
use super::load::PushTotals;

/// Times of the phase in which the clients connect.
pub(super) struct ConnectTotals {
    /// Time of each client until its welcome.
    pub(super) welcomes: Vec<Duration>,
    /// Duration of the whole phase.
    pub(super) took: Duration,
}

/// Result of a load test.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    clients: u32,
    connected: usize,
    sent: u64,
    received: usize,
    is_interrupted: bool,
    /// From the first packet of a client to its welcome.
    connect: Figures,
    /// From the request to the answer of the API.
    push_answer: Figures,
    /// From the request to the client.
    push_to_client: Figures,
    error: Option<String>,
}

/// Figures of one kind of times, in milliseconds.
#[derive(Debug, Clone, Serialize)]
struct Figures {
    count: usize,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    max_ms: Option<f64>,
    per_second: f64,
}

impl Figures {
    fn of(mut times: Vec<Duration>, within: Duration) -> Self {
        times.sort_unstable();

        // The smallest time that at least this share of all times does not exceed.
        let percentile = |percent: usize| {
            let place = (times.len() * percent).div_ceil(100).max(1);
            times
                .get(place - 1)
                .map(|time| (time.as_secs_f64() * 1e6).round() / 1e3)
        };
        // The lower bound avoids a division by zero.
        let per_second = times.len() as f64 / within.as_secs_f64().max(f64::EPSILON);

        Self {
            count: times.len(),
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            max_ms: percentile(100),
            per_second: (per_second * 10.0).round() / 10.0,
        }
    }

    fn cells(&self, what: &str) -> [String; 6] {
        let ms = |time: Option<f64>| {
            time.map_or_else(|| String::from("-"), |time| format!("{time:.3} ms"))
        };
        let per_second = format!("{:.1}", self.per_second);
        [
            what.to_owned(),
            self.count.to_string(),
            ms(self.p50_ms),
            ms(self.p99_ms),
            ms(self.max_ms),
            per_second,
        ]
    }
}

impl Report {
    pub(super) fn new(
        args: &BenchArgs,
        connected: ConnectTotals,
        pushed: PushTotals,
        received: Vec<Duration>,
        is_interrupted: bool,
    ) -> Self {
        Self {
            clients: args.clients,
            connected: connected.welcomes.len(),
            sent: pushed.sent,
            received: received.len(),
            is_interrupted,
            connect: Figures::of(connected.welcomes, connected.took),
            push_answer: Figures::of(pushed.answers, pushed.took),
            push_to_client: Figures::of(received, pushed.took),
            error: pushed.error,
        }
    }

    /// Prints the figures.
    pub(super) fn show(&self, output: OutputOptions) -> Result<(), CommandError> {
        if !output.is_text() {
            return output.value(self);
        }

        let mut table = output.table(&["", "count", "p50", "p99", "max", "per second"], &[]);
        table.row(self.connect.cells("connect"), []);
        table.row(self.push_answer.cells("push, answer of the API"), []);
        table.row(self.push_to_client.cells("push, to the client"), []);
        table.show()
    }

    /// Error if the test is not complete.
    pub(super) fn check_complete(&self) -> Result<(), CommandError> {
        let failed = |why: String| Err(CommandError::new(Exit::Failed, format!("bench: {why}")));
        if self.is_interrupted {
            return failed(String::from("interrupted; all clients are disconnected"));
        }

        let sent = self.sent;
        let lost = sent.saturating_sub(self.received as u64);
        if lost == 0 {
            return Ok(());
        }

        let summary = format!("{lost} of {sent} messages did not arrive");
        match &self.error {
            Some(error) => failed(format!("{summary}; the first error: {error}")),
            None => failed(summary),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_times_that_were_measured() {
        let times = (1..=200).rev().map(Duration::from_millis).collect();
        let figures = Figures::of(times, Duration::from_secs(2));
        assert_eq!(
            (figures.p50_ms, figures.p99_ms, figures.max_ms),
            (Some(100.0), Some(198.0), Some(200.0))
        );
        assert_eq!((figures.count, figures.per_second), (200, 100.0));
        let none = Figures::of(Vec::new(), Duration::ZERO);
        assert_eq!((none.p50_ms, none.cells("x")[2].as_str()), (None, "-"));
    }
}
