//! Fixed CPU cost of a fleet, apart from the cost of a message.
//!
//! Some work begins with the first messages and hardly grows with their rate, such as the reads
//! that keep the views of gateways fresh. So the cost of a message is the difference between two
//! rates, and not that between one rate and an idle fleet.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::commands::Load;
use super::fleet::Fleet;
use super::meter::Meter;

/// Most rounds of a comparison. Each takes three turns of every fleet.
pub(super) const ROUNDS: usize = 5;

/// Names and units of the results of [`measure`].
pub(super) const MEASURES: [(&str, &str); 5] = [
    ("idle, all processes", "% of a core"),
    ("idle, cluster or Redis", "% of a core"),
    ("a tenth of the pace, all processes", "% of a core"),
    ("a tenth of the pace, cluster or Redis", "% of a core"),
    ("CPU time of a further message", "us"),
];

/// Time for the results of the last messages, so that all turns have the same length.
const AFTERMATH: Duration = Duration::from_millis(100);

/// CPU time and messages of one turn.
struct Usage {
    all_us: f64,
    /// Part of `all_us` outside of the servers.
    backend_us: f64,
    messages: f64,
    took: Duration,
}

impl Usage {
    /// Runs one turn with this number of messages per second, or without any.
    async fn of_turn(fleet: &Fleet, rate: Option<f64>, time: Duration) -> Self {
        let system = &fleet.system;
        let before = system.clients.received();
        let all = Meter::start(&system.pids);
        let backend = Meter::start(&system.pids[fleet.addresses.len()..]);
        let began = Instant::now();

        let messages = match rate {
            Some(rate) => Load::paced(&fleet.addresses, rate).run(time).await,
            None => 0,
        };
        system.clients.expect(before + messages).await;
        sleep_until(began + time + AFTERMATH).await;

        Self {
            all_us: all.us(),
            backend_us: backend.us(),
            messages: messages as f64,
            took: began.elapsed(),
        }
    }
}

/// Runs an idle turn, one at a tenth of `rate`, and one at `rate`. Returns the [`MEASURES`].
pub(super) async fn measure(fleet: &Fleet, rate: f64, time: Duration) -> [f64; 5] {
    let idle = Usage::of_turn(fleet, None, time).await;
    let slow = Usage::of_turn(fleet, Some(rate / 10.0), time).await;
    let fast = Usage::of_turn(fleet, Some(rate), time).await;

    [
        percent_of_core(idle.all_us, idle.took),
        percent_of_core(idle.backend_us, idle.took),
        percent_of_core(slow.all_us, slow.took),
        percent_of_core(slow.backend_us, slow.took),
        (fast.all_us - slow.all_us) / (fast.messages - slow.messages),
    ]
}

pub(super) fn percent_of_core(cpu_us: f64, took: Duration) -> f64 {
    cpu_us / 1e4 / took.as_secs_f64()
}
