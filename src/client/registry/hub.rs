//! Lock around the state of a registry, and the wake-ups that follow from its changes.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use switchboard_deadline::Deadline;
use tokio::sync::{Notify, watch};

use super::Health;
use super::state::{Moment, Signals, State};
use crate::clock;

pub(super) struct Hub {
    guarded: Mutex<Guarded>,
    signals: watch::Sender<Signals>,
    health: watch::Sender<Health>,
    /// Wakes the timer for a deadline before the one that it sleeps for.
    earlier_deadline: Notify,
}

/// The state, and what the tasks know of it.
struct Guarded {
    state: State,
    signals: Signals,
    health: Health,
    timer_at: Moment,
}

impl fmt::Debug for Hub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hub").finish_non_exhaustive()
    }
}

impl Hub {
    pub(super) fn new(state: State) -> Self {
        let signals = state.signals();
        let health = state.health();
        let guarded = Guarded {
            state,
            signals,
            health,
            timer_at: Moment::ZERO,
        };

        Self {
            guarded: Mutex::new(guarded),
            signals: watch::Sender::new(signals),
            health: watch::Sender::new(health),
            earlier_deadline: Notify::new(),
        }
    }

    /// Changes the state. `change` must drop nothing that holds this hub.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.update_guarded(|guarded| change(&mut guarded.state))
    }

    /// Reads the state without a look at the clock.
    #[cfg(feature = "simulation")]
    pub(super) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        let guarded = self.guarded.lock().unwrap_or_else(PoisonError::into_inner);
        read(&guarded.state)
    }

    pub(super) fn health(&self) -> watch::Receiver<Health> {
        self.health.subscribe()
    }

    /// Waits for a condition, and returns the signals that have met it.
    pub(super) async fn until(&self, holds: impl FnMut(&Signals) -> bool) -> Signals {
        let mut signals = self.signals.subscribe();
        *signals
            .wait_for(holds)
            .await
            .expect("the hub is the sender")
    }

    /// Does the work of each deadline, and sleeps between them.
    pub(super) async fn keep_time(&self) {
        loop {
            let pause = self.update_guarded(|guarded| {
                guarded.state.tick();
                guarded.timer_at = guarded.state.deadline().unwrap_or(Moment::MAX);
                guarded.timer_at.saturating_sub(guarded.state.now)
            });
            let _ = Deadline::after(pause)
                .limit(self.earlier_deadline.notified())
                .await;
        }
    }

    fn update_guarded<T>(&self, change: impl FnOnce(&mut Guarded) -> T) -> T {
        let guarded = &mut *self.guarded.lock().unwrap_or_else(PoisonError::into_inner);
        guarded.state.now = clock::now();
        let result = change(guarded);
        guarded.state.propagate();

        let signals = guarded.state.signals();
        if std::mem::replace(&mut guarded.signals, signals) != signals {
            self.signals.send_replace(signals);
        }
        let health = guarded.state.health();
        if std::mem::replace(&mut guarded.health, health) != health {
            self.health.send_replace(health);
        }
        if let Some(deadline) = guarded.state.deadline()
            && deadline < guarded.timer_at
        {
            guarded.timer_at = deadline;
            self.earlier_deadline.notify_one();
        }
        result
    }
}
