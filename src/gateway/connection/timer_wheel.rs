//! Timer wheel: one timer for the timeouts of all clients. An idle client costs nothing between
//! them.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;

use super::handle::Handle;

/// Slots of the wheel. A client that is due after more than one turn is checked once per turn
/// without effect.
const SLOTS: u64 = 1024;

/// Clients, ordered by the time of their next check. Times are in milliseconds since the gateway
/// started.
#[derive(Debug)]
pub(crate) struct TimerWheel {
    tick_ms: u64,
    state: Mutex<State>,
    /// Notified when an empty wheel gets a client.
    filled: Notify,
}

#[derive(Debug)]
struct State {
    slots: Vec<Vec<Arc<Handle>>>,
    /// Number of entries in all slots.
    len: usize,
    /// Number of ticks that are done.
    done: u64,
}

impl TimerWheel {
    /// Creates a wheel that turns by one slot every `tick_ms`.
    pub(crate) fn new(tick_ms: u64) -> Self {
        let slots = (0..SLOTS).map(|_| Vec::new()).collect();
        Self {
            tick_ms: tick_ms.max(1),
            state: Mutex::new(State {
                slots,
                len: 0,
                done: 0,
            }),
            filled: Notify::new(),
        }
    }

    /// Interval at which `turn` has to be called.
    pub(crate) fn tick(&self) -> Duration {
        Duration::from_millis(self.tick_ms)
    }

    /// Checks the client now, and from then on whenever one of its timeouts is due.
    pub(crate) fn add(&self, handle: Arc<Handle>, now_ms: u64) {
        if let Some(due_ms) = handle.check_timeouts(now_ms) {
            self.place(handle, due_ms);
        }
    }

    /// Waits until the wheel has a client.
    pub(crate) async fn filled(&self) {
        let filled = self.filled.notified();
        let is_empty = self.state().len == 0;
        if is_empty {
            filled.await;
        }
    }

    /// Checks all clients that are due by now.
    pub(crate) fn turn(&self, now_ms: u64) {
        let now = now_ms / self.tick_ms;
        loop {
            let due = {
                let mut state = self.state();
                if state.done >= now {
                    return;
                }

                // After a stall of more than one turn every slot is due once.
                state.done = (state.done + 1).max(now.saturating_sub(SLOTS));
                let slot = slot_of(state.done);
                state.len -= state.slots[slot].len();
                std::mem::take(&mut state.slots[slot])
            };

            for handle in due {
                if let Some(due_ms) = handle.check_timeouts(now_ms) {
                    self.place(handle, due_ms);
                }
            }
        }
    }

    fn place(&self, handle: Arc<Handle>, due_ms: u64) {
        let mut state = self.state();
        let tick = due_ms
            .div_ceil(self.tick_ms)
            .clamp(state.done + 1, state.done + SLOTS - 1);
        state.slots[slot_of(tick)].push(handle);

        state.len += 1;
        if state.len == 1 {
            self.filled.notify_waiters();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("no code panics while holding this lock")
    }
}

fn slot_of(tick: u64) -> usize {
    usize::try_from(tick % SLOTS).expect("there are far fewer slots than a usize can tell")
}
