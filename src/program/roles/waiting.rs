//! Reports of a process about its readiness: lines on stdout for programs, log lines for people.

use std::fmt::Display;
use std::time::Duration;

use switchboard_runtime::clock;
use tokio::time::{Instant, sleep};

/// Longest wait for the first line on stdout. In a healthy cluster a process is ready earlier, so
/// its first line is its only one.
pub(super) const FIRST_LINE_WITHIN: Duration = Duration::from_millis(500);

/// Minimum length of a wait that is logged. An election takes less, and by then the process has
/// tried every address.
const LOGGED_AFTER: Duration = Duration::from_secs(2);

/// Shortest interval between two log lines about waits, even if waits end and begin again.
const LOGGED_EVERY: Duration = Duration::from_secs(30);

/// Interval between checks. It is short until the process is ready for the first time.
pub(super) fn check_interval(was_ready: bool) -> Duration {
    Duration::from_millis(if was_ready { 250 } else { 20 })
}

/// Checks the readiness of a process until dropped.
///
/// `print` is called with `true` when the process is ready for the first time. If that takes longer
/// than `first_within`, `print` is called with `false` first. Whenever the process is not ready for
/// longer, the log gives the reason.
pub(super) async fn report_readiness<E: Display>(
    process: String,
    first_within: Duration,
    check: impl Fn() -> Result<(), E>,
    mut print: impl FnMut(bool),
) {
    let began = Instant::now();
    let mut printed = None;
    let mut waits = WaitLog::default();

    loop {
        let ready = check().map_err(|why| why.to_string());
        let is_ready = ready.is_ok();
        let is_first_ready = is_ready && printed != Some(true);
        let is_first_line_due = printed.is_none() && began.elapsed() >= first_within;
        if is_first_ready || is_first_line_due {
            print(is_ready);
            printed = Some(is_ready);
        }

        match waits.update(Instant::now(), is_ready) {
            Some(WaitEvent::Waits) => {
                let why = ready.err().unwrap_or_default();
                tracing::warn!("{process} is not ready: {why}");
            }
            Some(WaitEvent::Ready(after)) => {
                tracing::info!("{process} is ready after {} s", after.as_secs())
            }
            None => {}
        }

        if is_ready {
            clock::rest_tick().await;
        } else {
            sleep(check_interval(printed == Some(true))).await;
        }
    }
}

/// Log line that is due.
#[derive(Debug, PartialEq, Eq)]
enum WaitEvent {
    /// The process is not ready.
    Waits,
    /// The process is ready again, after a logged wait of this length.
    Ready(Duration),
}

/// Schedule of log lines about waits.
#[derive(Debug, Default)]
struct WaitLog {
    since: Option<Instant>,
    /// Time of the last line about a wait.
    logged: Option<Instant>,
    /// Whether the end of that wait has yet to be logged.
    is_open: bool,
}

impl WaitLog {
    fn update(&mut self, now: Instant, is_ready: bool) -> Option<WaitEvent> {
        if is_ready {
            let since = self.since.take().unwrap_or(now);
            let was_open = std::mem::take(&mut self.is_open);
            return was_open.then(|| WaitEvent::Ready(now - since));
        }

        let since = *self.since.get_or_insert(now);
        let is_due = now - since >= LOGGED_AFTER
            && self
                .logged
                .is_none_or(|logged| now - logged >= LOGGED_EVERY);
        if !is_due {
            return None;
        }

        self.logged = Some(now);
        self.is_open = true;
        Some(WaitEvent::Waits)
    }
}

#[cfg(test)]
#[cfg(feature = "testing")]
mod tests {
    use std::cell::RefCell;

    use switchboard_deadline::Deadline;

    use super::*;

    /// Lines that a process prints until `end` if it is ready after `ready_after`.
    async fn printed(ready_after: Duration, first_within: Duration) -> Vec<(u64, bool)> {
        let began = Instant::now();
        let lines = RefCell::new(Vec::new());
        let check = || {
            if began.elapsed() >= ready_after {
                Ok(())
            } else {
                Err(String::from("it starts"))
            }
        };
        let print = |ready| lines.borrow_mut().push((began.elapsed().as_secs(), ready));
        let end = Duration::from_secs(60);
        Deadline::after(end)
            .limit(report_readiness(
                String::from("a test"),
                first_within,
                check,
                print,
            ))
            .await
            .expect_err("it goes on");
        lines.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_that_is_soon_ready_prints_one_line_and_a_later_one_two() {
        assert_eq!(
            printed(FIRST_LINE_WITHIN / 2, FIRST_LINE_WITHIN).await,
            [(0, true)]
        );
        assert_eq!(
            printed(Duration::from_secs(7), FIRST_LINE_WITHIN).await,
            [(0, false), (7, true)]
        );
        assert_eq!(
            printed(FIRST_LINE_WITHIN / 2, Duration::ZERO).await,
            [(0, false), (0, true)]
        );
        assert_eq!(
            printed(Duration::from_secs(90), FIRST_LINE_WITHIN).await,
            [(0, false)]
        );
    }

    /// Log lines that are due, with their seconds, for a process that is ready according to
    /// `is_ready`.
    fn lines(seconds: u64, is_ready: impl Fn(u64) -> bool) -> Vec<(u64, WaitEvent)> {
        let mut log = WaitLog::default();
        let began = Instant::now();
        let update = |second| {
            Some((
                second,
                log.update(began + Duration::from_secs(second), is_ready(second))?,
            ))
        };
        (0..seconds).filter_map(update).collect()
    }

    #[test]
    fn a_wait_is_logged_when_it_begins_every_30_s_and_when_it_ends() {
        let waits = [2, 32, 62].map(|second| (second, WaitEvent::Waits));
        let ready = (70, WaitEvent::Ready(Duration::from_secs(70)));
        assert_eq!(
            lines(200, |second| second >= 70),
            waits.into_iter().chain([ready]).collect::<Vec<_>>()
        );
        assert_eq!(lines(200, |second| second != 50), [], "an election");
    }

    #[test]
    fn a_process_that_flaps_logs_no_more_often() {
        let lines = lines(300, |second| second % 5 == 4);
        let waits = lines
            .iter()
            .filter(|(_, line)| *line == WaitEvent::Waits)
            .count();
        assert!(
            (8..=10).contains(&waits) && lines.len() <= 2 * waits,
            "{lines:?}"
        );
    }
}
