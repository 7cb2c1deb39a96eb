//! Ticks for the duties of a leader. Other nodes, and duties without work, get few of them, because
//! waking costs an idle node more than anything else.

use std::time::Duration;

use switchboard_runtime::clock;
use tokio::sync::watch;

use crate::changes::hub::Position;

/// Ticks of a duty that watches the time.
#[derive(Debug)]
pub(crate) struct LeaderTicks {
    pub(super) leads: watch::Receiver<bool>,
    pub(super) period: Duration,
}

/// Turns of a duty whose work follows from the state.
#[derive(Debug)]
pub(crate) struct LeaderTurns {
    pub(super) ticks: LeaderTicks,
    pub(super) applied: watch::Receiver<Position>,
}

impl LeaderTicks {
    /// Waits for the next tick, or for a change of leadership since the last one.
    pub(crate) async fn next(&mut self) {
        let period = if *self.leads.borrow() {
            self.period
        } else {
            clock::REST_PERIOD
        };

        tokio::select! {
            () = clock::tick(period) => {}
            Ok(()) = self.leads.changed() => {}
        }
    }
}

impl LeaderTurns {
    /// Waits for the next turn. A leader without work rests until an entry is applied.
    pub(crate) async fn next(&mut self, has_work: bool) {
        let leads = *self.ticks.leads.borrow();
        if has_work || !leads || self.rest().await {
            self.ticks.next().await;
        }
        self.applied.mark_unchanged();
    }

    /// Returns whether an entry has ended the rest.
    async fn rest(&mut self) -> bool {
        tokio::select! {
            biased;
            Ok(()) = self.ticks.leads.changed() => false,
            Ok(()) = self.applied.changed() => true,
            () = clock::rest_tick() => false,
        }
    }
}
