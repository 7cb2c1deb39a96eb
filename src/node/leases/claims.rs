//! Release of exclusive claims, one whole lease after the end of a session.
//!
//! A session can end before its gateway is known to have stopped. The gateway serves exclusive
//! connections for four fifths of a lease after it sent the last renewal that was acknowledged, and
//! no renewal is acknowledged once the end is applied. So a lease after the end, the gateway has
//! stopped in any case. The leader counts from the moment at which it saw the end or took office,
//! which is never earlier.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Command, Entry, Epoch};
use switchboard_raft::Leadership;
use switchboard_runtime::clock;
use tokio::time::Instant;

use super::expiry::{Expiry, TICK};
use crate::log::replicated::encode_entry;

/// Time at which this leader first saw each end of a session that left claims.
#[derive(Debug, Default)]
struct ClaimTimers {
    leadership: Option<Leadership>,
    since: HashMap<Epoch, Instant>,
}

impl ClaimTimers {
    /// Updates the ended sessions, each with its lease. Returns those whose claims are due.
    fn due(
        &mut self,
        leadership: Option<Leadership>,
        ended: &[(Epoch, Duration)],
        now: Instant,
    ) -> Vec<Epoch> {
        if self.leadership != leadership {
            *self = Self {
                leadership,
                since: HashMap::new(),
            };
        }
        self.since
            .retain(|epoch, _| ended.iter().any(|(of, _)| of == epoch));

        let mut due = Vec::new();
        for (epoch, lease) in ended {
            let since = *self.since.entry(*epoch).or_insert(now);
            if now.saturating_duration_since(since) >= *lease {
                due.push(*epoch);
            }
        }
        due
    }
}

impl Expiry {
    /// Frees claims that are due, while this node leads.
    pub(crate) async fn release_claims(self) {
        let mut waiting = ClaimTimers::default();
        let mut ticks = self.leases.ticks(TICK);

        loop {
            ticks.next().await;
            let leadership = self.leases.table().leadership.clone();
            let ended = if leadership.is_some() {
                self.sessions_with_claims()
            } else {
                Vec::new()
            };

            // A follower makes this call too, which resets the timers.
            let due = waiting.due(leadership.clone(), &ended, Instant::now());
            let Some(leadership) = leadership else {
                continue;
            };

            for epoch in due {
                let gateway = self.gateway_of_ended(epoch);
                let entry = Entry {
                    at_ms: clock::wall_ms(),
                    commands: vec![Command::ReleaseClaims { epoch }],
                };

                // The next turn shows whether the log decided it.
                let proposal = self
                    .raft
                    .propose_as(&leadership, encode_entry(&entry).into());
                match proposal.await {
                    // A crash loop of servers would fill the log.
                    Ok(_) if gateway.is_none() => {}
                    Ok(_) => {
                        tracing::info!(
                            gateway = gateway.as_deref(),
                            epoch,
                            "the claims of a gateway are free, one lease after its session ended"
                        );
                    }
                    Err(error) => {
                        tracing::info!(
                            gateway = gateway.as_deref(),
                            epoch,
                            %error,
                            "claims of a session could not be freed; it is tried again"
                        );
                    }
                }
            }
        }
    }

    /// Ended sessions that keep their claims, each with the length of its lease.
    fn sessions_with_claims(&self) -> Vec<(Epoch, Duration)> {
        let directory = self.state.read();
        directory
            .ended_sessions()
            .filter(|ended| ended.claims)
            .map(|ended| {
                let lease = Duration::from_millis(ended.session.lease_ms.into());
                (ended.epoch, lease)
            })
            .collect()
    }

    /// Gateway of an ended session, for log lines; `None` for a server.
    fn gateway_of_ended(&self, epoch: Epoch) -> Option<Arc<str>> {
        let directory = self.state.read();
        let ended = directory
            .ended_sessions()
            .find(|ended| ended.epoch == epoch);
        ended
            .filter(|ended| ended.session.attachment.is_none())
            .map(|ended| Arc::clone(&ended.session.gateway))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_claim_is_due_one_lease_after_it_was_seen_and_another_leader_counts_anew() {
        let now = Instant::now();
        let lease = Duration::from_secs(3);
        let first = Some(Leadership::for_tests(1));
        let second = Some(Leadership::for_tests(2));
        let ended = [(5, lease), (6, 2 * lease)];
        let mut waiting = ClaimTimers::default();
        assert_eq!(waiting.due(first.clone(), &ended, now), [0; 0]);
        assert_eq!(waiting.due(first.clone(), &ended, now + lease / 2), [0; 0]);
        assert_eq!(waiting.due(first, &ended, now + lease), [5]);
        assert_eq!(waiting.due(second.clone(), &ended, now + lease), [0; 0]);
        assert_eq!(waiting.due(second.clone(), &ended, now + lease * 2), [5]);
        assert_eq!(waiting.due(second, &ended[1..], now + lease * 3), [6]);
    }
}
