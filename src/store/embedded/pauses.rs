//! Pause of the embedded store, as one of its callers knows it.
//!
//! Only a message of the store's node begins a pause. So callers wait for a node that restarts, and
//! fail at once for one that has died.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_push::storage::store::{PAUSE_MAX, Pause};
use tokio::sync::watch;
use tokio::time::Instant;

/// Time for which one refusal of a running node keeps a pause going.
const REFUSAL_LASTS: Duration = Duration::from_secs(1);

/// Latest pause. It stays recorded after its time, until the store answers.
#[derive(Debug, Default)]
pub(super) struct Pauses(watch::Sender<Option<PauseRecord>>);

#[derive(Debug, Clone, Copy)]
struct PauseRecord {
    /// A store that replaces another does not inherit its pause.
    generation: u32,
    began: Instant,
    until: Instant,
    /// Set if a planned stop began the pause.
    stop: Option<Pause>,
}

/// Planned stop of the store's node.
pub(super) struct AnnouncedStop {
    pub(super) at: Instant,
    /// Incarnation of the file that the stop has ended, if known.
    pub(super) incarnation: Option<u64>,
}

impl Pauses {
    fn running(&self) -> Option<PauseRecord> {
        self.0
            .borrow()
            .filter(|record| Instant::now() < record.until)
    }

    /// Pause that calls wait for.
    pub(super) fn current(&self) -> Option<Pause> {
        self.running()
            .map(|record| record.stop.unwrap_or(Pause { stopped: None }))
    }

    /// Planned stop that calls wait for.
    pub(super) fn stop(&self) -> Option<AnnouncedStop> {
        let record = self.running()?;
        Some(AnnouncedStop {
            at: record.began,
            incarnation: record.stop?.stopped,
        })
    }

    /// Whether the store has paused for longer than calls wait.
    pub(super) fn is_overdue(&self) -> bool {
        self.0
            .borrow()
            .is_some_and(|record| record.began.elapsed() >= PAUSE_MAX)
    }

    /// Records that the node has refused a request because it pauses.
    pub(super) fn note_refusal(&self, generation: u32) {
        let now = Instant::now();
        self.0.send_if_modified(|record| {
            record.take_if(|record| record.generation != generation);
            let is_new = record.is_none();

            let record = record.get_or_insert(PauseRecord {
                generation,
                began: now,
                until: now,
                stop: None,
            });
            record.until = record
                .until
                .max(now + REFUSAL_LASTS)
                .min(record.began + PAUSE_MAX);
            is_new
        });
    }

    /// Records a planned stop, with the incarnation of the file that it has ended.
    pub(super) fn note_stop(&self, generation: u32, at: Instant, stopped: Option<u64>) {
        self.0.send_if_modified(|record| {
            let is_new = record.is_none_or(|record| record.stop.is_none() || record.began < at);
            if is_new {
                *record = Some(PauseRecord {
                    generation,
                    began: at,
                    until: at + PAUSE_MAX,
                    stop: Some(Pause { stopped }),
                });
            }
            is_new
        });
    }

    /// Records that the store serves.
    pub(super) fn end(&self) {
        if self.0.borrow().is_some() {
            self.0.send_replace(None);
        }
    }

    /// Waits until a pause is running.
    pub(super) async fn begun(&self) {
        // The sender lives as long as `self`.
        let _ = self
            .0
            .subscribe()
            .wait_for(|record| record.is_some_and(|record| Instant::now() < record.until))
            .await;
    }

    /// Waits until no pause is running.
    pub(super) async fn over(&self) {
        let mut changes = self.0.subscribe();
        while let Some(record) = self.running() {
            let _ = Deadline::since(record.until, Duration::ZERO)
                .limit(changes.changed())
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_soon_after_the_last_refusal_and_is_never_longer_than_its_limit() {
        let pauses = Pauses::default();
        let began = Instant::now();
        pauses.note_refusal(1);
        pauses.over().await;
        assert!(began.elapsed() < 2 * REFUSAL_LASTS && !pauses.is_overdue());
        while began.elapsed() < PAUSE_MAX {
            pauses.note_refusal(1);
            assert!(pauses.current().is_some());
            advance(REFUSAL_LASTS / 2).await;
        }
        pauses.note_refusal(1);
        assert!(pauses.current().is_none() && pauses.is_overdue());
        pauses.note_refusal(2);
        assert!(
            pauses.current().is_some() && !pauses.is_overdue(),
            "another store opens"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_that_is_noted_again_does_not_begin_again() {
        let pauses = Pauses::default();
        let at = Instant::now();
        pauses.note_stop(1, at, Some(7));
        pauses.note_refusal(1);
        assert_eq!(pauses.current(), Some(Pause { stopped: Some(7) }));
        pauses.over().await;
        pauses.note_stop(1, at, Some(7));
        assert!(at.elapsed() >= PAUSE_MAX && pauses.current().is_none());
    }
}
