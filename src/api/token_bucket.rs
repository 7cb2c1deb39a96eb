//! Rate limits for the messages of a client, the requests of a key, and the events of an app.

use std::collections::HashMap;
use std::hash::Hash;

use switchboard_runtime::clock;
use switchboard_runtime::lock::Lock;
use tokio::time::Instant;

/// Maximum buckets in [`Rates`]. Beyond that, all begin again with a full one.
const BUCKETS_MAX: usize = 10_000;

/// Token bucket. Times are milliseconds on any monotonic clock.
#[derive(Debug)]
pub struct TokenBucket {
    /// Available tokens, in thousandths.
    left: u64,
    at_ms: u64,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub fn new(burst: u32, now_ms: u64) -> Self {
        Self {
            left: u64::from(burst) * 1000,
            at_ms: now_ms,
        }
    }

    /// Takes the token for one message or request. Returns `false` if there is none.
    pub fn take(&mut self, per_second: u32, burst: u32, now_ms: u64) -> bool {
        self.take_many(1, per_second, burst, now_ms)
    }

    /// Returns the token that was just taken.
    pub fn refund(&mut self) {
        self.left += 1000;
    }

    /// Takes all of these tokens, or none.
    fn take_many(&mut self, tokens: u32, per_second: u32, burst: u32, now_ms: u64) -> bool {
        let cost = u64::from(tokens) * 1000;
        let refill = now_ms
            .saturating_sub(self.at_ms)
            .saturating_mul(u64::from(per_second));
        self.left = self
            .left
            .saturating_add(refill)
            .min(u64::from(burst) * 1000);
        self.at_ms = now_ms;

        let allowed = self.left >= cost;
        if allowed {
            self.left -= cost;
        }
        allowed
    }
}

/// Token buckets of keys or apps. Each process counts for itself.
#[derive(Debug)]
pub(crate) struct Rates<K> {
    began: Instant,
    buckets: Lock<HashMap<K, TokenBucket>>,
}

impl<K> Default for Rates<K> {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            buckets: Lock::default(),
        }
    }
}

impl<K: Clone + Eq + Hash> Rates<K> {
    /// Counts requests or events. Returns `false` if they exceed `rate` per second; 0 is no limit.
    /// Those of one second may arrive at once.
    pub(crate) fn take(&self, owner: &K, rate: u32, count: usize) -> bool {
        if rate == 0 {
            return true;
        }

        let mut buckets = self.buckets.lock();
        let now_ms = clock::millis(self.began.elapsed());
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        if buckets.len() >= BUCKETS_MAX && !buckets.contains_key(owner) {
            buckets.clear();
        }

        buckets
            .entry(owner.clone())
            .or_insert_with(|| TokenBucket::new(rate, now_ms))
            .take_many(count, rate, rate, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_passes_and_then_the_steady_rate() {
        let mut rate = TokenBucket::new(200, 0);
        let passed = |rate: &mut TokenBucket, now| {
            (0..1000).take_while(|_| rate.take(100, 200, now)).count()
        };
        assert_eq!(passed(&mut rate, 0), 200);
        assert_eq!(passed(&mut rate, 0), 0);
        assert_eq!(passed(&mut rate, 1000), 100);
        assert_eq!(passed(&mut rate, 1005), 0, "half a message is none");
        assert_eq!(passed(&mut rate, 1010), 1);
        assert_eq!(
            passed(&mut rate, 1_000_000),
            200,
            "idle time is not saved beyond one burst"
        );
    }
}
