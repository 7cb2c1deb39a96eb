//! Pauses between attempts, each twice as long as the one before.
//!
//! Callers add the jitter, because the simulation has to control their random numbers.

use std::time::Duration;

/// Pauses that double from a first one up to a longest one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    taken: u32,
}

impl Backoff {
    /// Creates pauses that begin with `first`, and never exceed `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            taken: 0,
        }
    }

    /// Pause that follows this many earlier ones, for a caller that counts its attempts itself.
    pub fn pause_after(self, earlier: u32) -> Duration {
        let factor = 2_u32.saturating_pow(earlier);
        self.first.saturating_mul(factor).min(self.longest)
    }

    /// Takes the next pause.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause_after(self.taken);
        self.taken = self.taken.saturating_add(1);
        pause
    }

    /// Begins again with the first pause.
    pub fn reset(&mut self) {
        self.taken = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(3), Duration::from_millis(20));
        let pauses = [(); 5].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [3, 6, 12, 20, 20]);
        assert_eq!(backoff.pause_after(u32::MAX).as_millis(), 20);

        backoff.reset();
        assert_eq!(backoff.next_pause().as_millis(), 3);
    }
}
