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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_that_has_waited_in_a_buffer_changes_nothing() {
        let mut clock = RemoteClock::default();
        assert_eq!(clock.local(5000), None);

        clock.observe(5000, 100);
        clock.observe(5400, 9000);
        assert_eq!(clock.local(5400), Some(600));

        clock.observe(14_000, 9100);
        assert_eq!(
            [13_000, 14_000].map(|ms| clock.local(ms)),
            [8100, 9100].map(Some)
        );
    }

    #[test]
    fn a_slow_clock_of_the_sender_makes_no_frame_look_late() {
        let mut clock = RemoteClock::default();
        for now_ms in (0..3_600_000).step_by(500) {
            let remote_ms = now_ms * 4 / 5;
            assert!(clock.local(remote_ms).is_none_or(|local| local >= now_ms));
            clock.observe(remote_ms, now_ms);
        }
    }

    #[test]
    fn no_number_of_a_sender_overflows() {
        let mut clock = RemoteClock::default();
        clock.observe(0, 7);
        assert_eq!(clock.local(u64::MAX).map(after), Some(u64::MAX));
    }
}
