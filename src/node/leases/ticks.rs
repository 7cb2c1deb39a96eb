//! Ticks for the duties of a leader. Other nodes get few of them, because waking costs an idle node
//! more than anything else.

use std::time::Duration;

use switchboard_runtime::clock;
use tokio::sync::watch;

/// Period of the ticks while this node does not lead.
const FOLLOWER_PERIOD: Duration = Duration::from_secs(1);

/// Ticks of one duty.
#[derive(Debug)]
pub(crate) struct LeaderTicks {
    pub(super) leads: watch::Receiver<bool>,
    pub(super) period: Duration,
}

impl LeaderTicks {
    /// Waits for the next tick, or for a change of leadership since the last one.
    pub(crate) async fn next(&mut self) {
        let period = if *self.leads.borrow() {
            self.period
        } else {
            FOLLOWER_PERIOD
        };

        tokio::select! {
            () = clock::tick(period) => {}
            Ok(()) = self.leads.changed() => {}
        }
    }
}
