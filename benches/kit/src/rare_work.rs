//! Counts of rare work in a quiet cluster, above those of the idle one.

use std::process::Command;
use std::time::Duration;

use switchboard_test_kit::thread_sleeps;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::Cluster;

/// Idle phases, and as many busy ones, which take turns.
const ROUNDS: usize = 3;

/// Pace of rare work.
#[derive(Debug, Clone, Copy)]
pub struct RareWork {
    /// Length of an idle phase, and of a busy one.
    pub phase: Duration,
    /// Interval between two pieces of work.
    pub every: Duration,
}

impl RareWork {
    /// Growth of a counter for each call of `work`, which gets its number. Median of the rounds.
    pub async fn above_idle(
        self,
        counter: impl Fn() -> u64,
        mut work: impl AsyncFnMut(usize),
    ) -> f64 {
        let (count, mut rounds) = (
            self.phase.div_duration_f64(self.every) as usize,
            [0.0; ROUNDS],
        );
        let read = || (counter() as f64, Instant::now());
        for (round, each) in rounds.iter_mut().enumerate() {
            let before = read();
            sleep(self.phase).await;
            let (between, mut turns) = (read(), interval(self.every));
            turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for turn in 0..count {
                turns.tick().await;
                work(round * count + turn).await;
            }
            turns.tick().await;
            let after = read();
            let idle = (between.0 - before.0)
                * (after.1 - between.1).div_duration_f64(between.1 - before.1);
            *each = (after.0 - between.0 - idle) / count as f64;
        }
        rounds.sort_by(f64::total_cmp);
        rounds[ROUNDS / 2]
    }
}

/// Lowest growth of a counter in a second at rest. The first seconds may have the end of a start.
pub async fn rate_at_rest(counter: impl Fn() -> u64) -> f64 {
    let mut lowest = f64::MAX;
    for _ in 0..=ROUNDS {
        let before = counter();
        let began = Instant::now();
        sleep(Duration::from_secs(1)).await;

        // The sum of all threads falls when one of them ends.
        if let Some(growth) = counter().checked_sub(before) {
            lowest = lowest.min(growth as f64 / began.elapsed().as_secs_f64());
        }
    }
    lowest
}

impl Cluster {
    /// Times that the threads of the nodes have gone to sleep.
    pub fn sleeps(&self) -> u64 {
        self.nodes
            .iter()
            .map(|node| thread_sleeps(node.pid()))
            .sum()
    }

    /// Packets of all open TCP connections with an end in this cluster. Needs `ss`.
    pub fn packets(&self) -> u64 {
        let network = format!("{}.0/24", self.prefix());
        let listed = Command::new("ss")
            .args(["-HOtin", "src", &network, "or", "dst", &network])
            .output();
        let listed = listed.expect("ss, of iproute2, is installed");
        assert!(
            listed.status.success(),
            "{}",
            String::from_utf8_lossy(&listed.stderr)
        );
        let sent = |field: &str| field.strip_prefix("segs_out:")?.parse::<u64>().ok();
        String::from_utf8_lossy(&listed.stdout)
            .split_whitespace()
            .filter_map(sent)
            .sum()
    }
}
