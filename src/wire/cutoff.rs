//! Cutoff of a broadcast: the time after which a new subscriber does not get it.
//!
//! A frame can wait for many seconds in the buffer of a socket, and would then overwrite what a
//! later client has loaded. Processes share no clock, so each receiver converts the cutoff to its
//! own monotonic clock. Every estimate errs towards a later time, which costs nobody a message.

/// Cutoffs are multiples of this time, so that neighbouring broadcasts share their audience.
const STEP_MS: u64 = 50;

/// Cutoff of a broadcast that has begun at this time.
#[must_use]
pub fn after(began_ms: u64) -> u64 {
    rounded(began_ms.saturating_add(STEP_MS))
}

/// Next cutoff from a time on.
#[must_use]
pub fn rounded(time_ms: u64) -> u64 {
    time_ms
        .checked_next_multiple_of(STEP_MS)
        .unwrap_or(u64::MAX)
}

/// Clock of the sender on one connection, as its frames show it.
#[derive(Debug, Clone, Copy, Default)]
pub struct RemoteClock {
    /// Reading that has arrived with the least delay.
    best: Option<Reading>,
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    remote_ms: u64,
    /// Local time of its arrival.
    local_ms: u64,
}

impl RemoteClock {
    /// Takes a reading of the sender's clock, which has arrived at the local time `now_ms`.
    pub fn observe(&mut self, remote_ms: u64, now_ms: u64) {
        if self.local(remote_ms).is_none_or(|bound| now_ms <= bound) {
            self.best = Some(Reading {
                remote_ms,
                local_ms: now_ms,
            });
        }
    }

    /// Latest local time at which the sender's clock shows `remote_ms`; `None` before the first
    /// reading.
    #[must_use]
    pub fn local(&self, remote_ms: u64) -> Option<u64> {
        let best = self.best?;
        let Some(later_ms) = remote_ms.checked_sub(best.remote_ms) else {
            return Some(best.local_ms.saturating_sub(best.remote_ms - remote_ms));
        };

        // As for leases, one clock may run at 0.8 of the rate of another.
        let passed_ms = later_ms.saturating_add(later_ms.div_ceil(4));
        Some(best.local_ms.saturating_add(passed_ms))
    }
}
