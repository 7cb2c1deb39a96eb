//! Expiry of sessions whose lease ran out, and release of what they held. Only the leader does
//! this.

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Command, Entry, Epoch, Outcome, Reason, Revision};
use switchboard_raft::{Leadership, ProposalEffect, Raft, ReadError};
use switchboard_runtime::clock;
use tokio::time::Instant;

use super::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::{ReplicatedDirectory, decode_reply, encode_entry};

/// Interval of the deadline checks. A session ends at most this much late.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// Interval of the self-check that detects stalls of this process.
const SELF_CHECK_EVERY: Duration = Duration::from_millis(100);

/// Gap between two self-checks that counts as a stall of the process, and so of renewals.
const STALL: Duration = Duration::from_millis(500);

/// Longest wait for a decision before checking whether this node still leads.
const DECISION_WAIT: Duration = Duration::from_millis(200);

/// Maximum sessions that are ended at the same time.
const ENDINGS_MAX: usize = 64;

/// Interval of the checks of ended sessions. A newcomer that waits for one of their connections is
/// granted that much later.
const RECLAIM_TICK: Duration = Duration::from_millis(10);

/// Connections of an ended session whose memory one log entry frees.
const RECLAIM_LIMIT: u32 = 500;

/// Ends sessions while this node leads.
#[derive(Debug, Clone)]
pub(crate) struct Expiry {
    pub(crate) raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) leases: Leases,
    pub(crate) proposals: Proposals,
    pub(crate) process: Arc<str>,
}

impl Expiry {
    /// Follows changes of leadership and checks deadlines.
    pub(crate) async fn run(self) {
        let mut leadership = self.raft.leadership();
        let now = leadership.borrow_and_update().clone();
        self.change_leadership(now);

        let mut ticks = self.leases.ticks(TICK);
        loop {
            tokio::select! {
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = leadership.borrow_and_update().clone();
                    self.change_leadership(now);
                }
                () = ticks.next() => self.end_overdue().await,
            }
        }
    }

    /// Detects stalls of this process and extends the leases by the same time.
    pub(crate) async fn detect_stalls(self) {
        let mut ticks = self.leases.ticks(SELF_CHECK_EVERY);
        loop {
            ticks.next().await;

            let mut table = self.leases.table();
            let since = std::mem::replace(&mut table.last_self_check, Instant::now());
            let gap = table.last_self_check - since;
            if gap > STALL && table.leadership.is_some() {
                table.extend_after_stall(since);
                tracing::warn!(
                    ?gap,
                    "this node was stalled; leases are extended by the same time, at most by their own length"
                );
            }
        }
    }

    /// Grants connections that waited for ended sessions, and frees the memory of these sessions in
    /// slices, once their claims are free.
    pub(crate) async fn reclaim(self) {
        let mut ended = self.state.session_ends();
        loop {
            let has_work = self.state.read().ended_sessions().next().is_some();
            // An installed snapshot brings work without a signal.
            let period = if has_work {
                RECLAIM_TICK
            } else {
                clock::REST_PERIOD
            };
            tokio::select! {
                () = clock::tick(period) => {}
                Ok(()) = ended.changed() => {}
            }

            while self.leases.table().leadership.is_some() {
                let ended = self
                    .state
                    .read()
                    .ended_sessions()
                    .find(|ended| !ended.claims)
                    .map(|ended| ended.epoch);
                let Some(epoch) = ended else { break };

                // After a refusal or an unknown outcome, the next turn finds the rest.
                let reclaim = Command::Reclaim {
                    epoch,
                    limit: RECLAIM_LIMIT,
                };
                if self.proposals.propose(reclaim).await.is_err() {
                    break;
                }
            }
        }
    }

    /// Starts or ends this node's time as leader. Every live session gets a whole lease, because
    /// nobody knows when the previous leader acknowledged its last renewal.
    fn change_leadership(&self, leadership: Option<Leadership>) {
        let directory = self.state.read();
        let mut table = self.leases.table();
        if table.leadership != leadership {
            self.leases.leads.send_replace(leadership.is_some());
            table.leadership = leadership;
            // A follower checks itself rarely. That gap must not count as a stall.
            table.last_self_check = Instant::now();
            table.leases.clear();
            table.ending.clear();
            table.admit(&directory);
        }
    }

    /// Ends the sessions whose deadline has passed. Before that, the node confirms that it leads
    /// and checks once more for renewals that have arrived.
    async fn end_overdue(&self) {
        let leadership = {
            let directory = self.state.read();
            let mut table = self.leases.table();
            table.admit(&directory);
            let Some(leadership) = table.leadership.clone() else {
                return;
            };
            if !table.mark_overdue(ENDINGS_MAX) {
                return;
            }
            leadership
        };

        let confirmed = self.raft.confirm(&leadership).await;
        let overdue = {
            let mut table = self.leases.table();
            // A longer gap is a stall that the self-check has yet to notice. It extends the leases
            // first.
            if !confirmed
                || table.last_self_check.elapsed() > STALL
                || table.leadership.as_ref() != Some(&leadership)
            {
                table.ending.clear();
                return;
            }
            table.still_overdue()
        };

        let endings = overdue
            .into_iter()
            .map(|(epoch, late)| self.end(&leadership, epoch, Reason::Expired, late));
        futures_util::future::join_all(endings).await;
    }

    /// Proposes the end of a session. The log decides, and afterwards the state machine decides
    /// about renewals of the session.
    pub(crate) async fn end(
        &self,
        leadership: &Leadership,
        epoch: Epoch,
        reason: Reason,
        late: Duration,
    ) {
        // After the whole lease, a gateway has passed its own shorter deadline and fenced itself.
        let fenced = reason == Reason::Expired;
        let gateway = self
            .state
            .read()
            .session(epoch)
            .map(|alive| Arc::clone(&alive.session.gateway))
            .unwrap_or_default();
        let is_server = self.state.read().is_server(epoch);

        let command = Command::EndSession {
            epoch,
            reason,
            fenced,
        };
        let entry = Entry {
            at_ms: clock::wall_ms(),
            commands: vec![command],
        };
        // The end is valid only under the leadership that found it due, so it bypasses the shared
        // queue of proposals.
        let result = self
            .raft
            .propose_as(leadership, encode_entry(&entry).into())
            .await;

        match result {
            Ok(proposed) if decode_reply(&proposed.reply) == [Outcome::Ended(true)] => {
                // The end of a server is logged with its cause when the entry is applied.
                if is_server {
                    self.count_expiry(late);
                } else {
                    self.report_ended(&gateway, epoch, reason, proposed.index, late);
                }
            }
            // Something else has ended the session first.
            Ok(_) => {}
            Err(error) => {
                tracing::info!(
                    %gateway,
                    epoch,
                    %error,
                    "the end of a session could not be decided; it is tried again"
                );
                if error.applied() == ProposalEffect::Unknown {
                    self.wait_until_decided(leadership).await;
                }
            }
        }

        self.leases.table().ending.remove(&epoch);
    }

    fn report_ended(
        &self,
        gateway: &str,
        epoch: Epoch,
        reason: Reason,
        revision: Revision,
        late: Duration,
    ) {
        let process = || Arc::clone(&self.process);
        if reason == Reason::Died {
            metrics::counter!("switchboard_session_deaths_total", "process" => process())
                .increment(1);
            tracing::warn!(
                gateway,
                epoch,
                revision,
                after = ?late,
                "a gateway's process is gone; its session is over"
            );
            return;
        }

        self.count_expiry(late);
        tracing::warn!(
            gateway,
            epoch,
            revision,
            ?late,
            "a gateway's lease ran out; its session is over"
        );
    }

    fn count_expiry(&self, late: Duration) {
        let process = || Arc::clone(&self.process);
        metrics::counter!("switchboard_session_expirations_total", "process" => process())
            .increment(1);
        metrics::histogram!("switchboard_lease_expiry_lag_seconds", "process" => process())
            .record(late);
    }

    /// Waits until everything that this node has proposed in this term is decided. Until then, the
    /// end of a session may still come, and no renewal of that session may be acknowledged.
    async fn wait_until_decided(&self, leadership: &Leadership) {
        let proposed = self.raft.status().last_log.unwrap_or(0);
        while self.raft.leadership().borrow().as_ref() == Some(leadership) {
            match self.raft.wait_applied(proposed, DECISION_WAIT).await {
                Err(ReadError::Timeout) => {}
                // A log that has stopped decides nothing more, and confirms no renewal either.
                Ok(()) | Err(_) => return,
            }
        }
    }
}
