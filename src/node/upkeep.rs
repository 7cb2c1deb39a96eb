//! Upkeep of the state by the leader: removal of expired bans, token revocations, audit records
//! and names of former gateways; the first key; the membership limit.
//!
//! The leader compares end times with its own wall clock and proposes an ordinary command for each
//! one that has passed. The command names the exact ban, so a ban renewed meanwhile stays. Bans are
//! sorted by end time, so the search visits only expired ones, however many users are banned.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_directory::{ApiKey, Apps, Command, Directory, MemberCommand, Outcome, Revision};
use switchboard_runtime::clock;
use tokio::time::Instant;

use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Interval of the search. A ban ends at most this much late.
const TICK: Duration = Duration::from_millis(250);

/// Interval of the search for remains of removed apps while the apps look the same. A ban may
/// arrive after the removal, and an app may come and go between two turns.
const SWEEP_EVERY: Duration = Duration::from_secs(3);

/// Maximum commands in flight.
const AT_ONCE_MAX: usize = 256;

/// Longest interval between two removals of audit records. Removals are rare, so that a record
/// costs little more than its own log entry.
const AUDIT_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Maximum audit records that one command removes, except for those of the same log entry.
const AUDIT_AT_ONCE_MAX: usize = 1000;

/// Maximum names of gateways that one command removes.
const NAMES_AT_ONCE_MAX: usize = 1000;

/// Upkeep of the state while this node leads.
pub(super) struct Upkeep {
    pub(super) state: Arc<ReplicatedDirectory>,
    pub(super) leases: Leases,
    pub(super) proposals: Proposals,
    /// Key that lets an operator in.
    pub(super) first_key: Option<ApiKey>,
    /// Time for which audit records are retained.
    pub(super) audit_keep: Duration,
    /// Maximum memberships of each app.
    pub(super) memberships_max: u64,
}

/// Complete search for the remains of removed apps.
struct Sweep {
    /// Apps at the start of the search.
    apps: Apps,
    finished: Instant,
}

impl Upkeep {
    /// Does what is due, until the task is dropped.
    pub(super) async fn run(mut self) {
        let mut audit_due = Instant::now();
        let mut last_sweep = None;
        let mut turns = self.leases.turns(TICK, &self.state);

        loop {
            turns.next(self.has_work_soon()).await;
            if !self.leads() {
                last_sweep = None;
                continue;
            }

            self.store_first_key().await;
            self.store_memberships_max().await;
            self.end_expired().await;
            self.end_remains(&mut last_sweep).await;
            self.forget_gateways().await;
            if audit_due <= Instant::now() {
                self.forget_audit().await;
                audit_due = Instant::now() + AUDIT_PAUSE_MAX.min(self.audit_keep / 8);
            }
        }
    }

    /// Whether the first key waits, or a ban or a revocation ends before a rest would.
    fn has_work_soon(&self) -> bool {
        let soon_ms = clock::wall_ms() + clock::millis(clock::REST_PERIOD);
        self.first_key.is_some() || !expiry_commands(&self.state.read(), soon_ms).is_empty()
    }

    fn leads(&self) -> bool {
        self.leases.table().leadership.is_some()
    }

    /// Proposes the first key until the log has decided it. The state knows whether the key was
    /// stored before.
    async fn store_first_key(&mut self) {
        let Some(key) = &self.first_key else { return };
        if self.state.read().was_first_key(&key.hash) {
            self.first_key = None;
            return;
        }

        match self.proposals.propose(Command::FirstKey(key.clone())).await {
            Ok((revision, Outcome::KeyPut(Ok(true)))) => {
                tracing::info!(name = %key.name, revision, "the first key is valid from now on");
            }
            Ok((_, Outcome::KeyPut(Ok(false)))) => {}
            Ok((_, Outcome::KeyPut(Err(why)))) => {
                tracing::error!(%why, "the first key was refused");
                self.first_key = None;
            }
            Ok((_, other)) => unreachable!("a first key has the outcome of a key, not {other:?}"),
            Err(error) => {
                tracing::debug!(%error, "the first key could not be stored; it is tried again")
            }
        }
    }

    /// Proposes the limit of this node if the state has another one.
    async fn store_memberships_max(&self) {
        let max = self.memberships_max;
        if self.state.member_rules().memberships_max() == max {
            return;
        }

        // The next turn retries after a failure.
        let command = Command::Member(MemberCommand::SetLimit(max));
        if let Ok((revision, _)) = self.proposals.propose(command).await {
            tracing::info!(max, revision, "the limit of memberships has changed");
        }
    }

    /// Ends expired bans and revocations.
    async fn end_expired(&self) {
        while self.leads() {
            let expired = expiry_commands(&self.state.read(), clock::wall_ms());
            let count = expired.len();
            let are_decided = self.propose_removals(expired).await;

            // The next turn retries commands that were refused or whose outcome is unknown.
            if count < AT_ONCE_MAX || !are_decided {
                break;
            }
        }
    }

    /// Proposes commands side by side. Returns whether the log decided all of them.
    async fn propose_removals(&self, commands: Vec<Command>) -> bool {
        let proposals = commands
            .into_iter()
            .map(|command| propose_removal(&self.proposals, command));
        !join_all(proposals).await.contains(&false)
    }

    /// Ends the sessions, bans and logouts of removed apps.
    async fn end_remains(&self, last_sweep: &mut Option<Sweep>) {
        let apps = self.state.read().apps().clone();
        if let Some(sweep) = last_sweep
            && apps.changes_since(&sweep.apps).is_empty()
            && sweep.finished.elapsed() < SWEEP_EVERY
        {
            return;
        }

        while self.leads() {
            let commands: Vec<_> = self
                .state
                .frozen()
                .removal_of_remains()
                .take(AT_ONCE_MAX)
                .collect();
            if commands.is_empty() {
                *last_sweep = Some(Sweep {
                    apps,
                    finished: Instant::now(),
                });
                return;
            }

            if !self.propose_removals(commands).await {
                return;
            }
        }
    }

    /// Removes the oldest names of former gateways.
    async fn forget_gateways(&self) {
        // A copy, because the first search in an old state may take long.
        let surplus = self.state.frozen().surplus_gateways();
        for names in surplus.chunks(NAMES_AT_ONCE_MAX) {
            let command = Command::ForgetGateways {
                names: names.to_vec(),
            };
            if !propose_removal(&self.proposals, command).await {
                break;
            }
        }
    }

    /// Removes the audit records that are older than the configured time.
    async fn forget_audit(&self) {
        let keep_ms = clock::millis(self.audit_keep);
        while self.leads() {
            let expired =
                audit_cutoff(&self.state.read(), clock::wall_ms().saturating_sub(keep_ms));
            let Some(before) = expired else { break };
            if !propose_removal(&self.proposals, Command::ForgetAudit { before }).await {
                break;
            }
        }
    }
}

/// Commands that end expired bans and then expired revocations, the earliest first.
fn expiry_commands(directory: &Directory, now_ms: u64) -> Vec<Command> {
    let bans = directory
        .bans_by_end()
        .take_while(|banned| banned.ban.until_ms.is_some_and(|until| until <= now_ms));
    let bans = bans.map(|banned| Command::Unban {
        user: Arc::clone(banned.user),
        made: Some(banned.made),
    });

    let revocations = directory
        .revocations_by_end()
        .take_while(|(.., until_ms)| *until_ms <= now_ms);
    let revocations = revocations.map(|(user, made, _)| Command::ForgetRevocation {
        user: Arc::clone(user),
        made,
    });

    bans.chain(revocations).take(AT_ONCE_MAX).collect()
}

/// Revision before which audit records are old enough to be removed, if there are any.
fn audit_cutoff(directory: &Directory, until_ms: u64) -> Option<Revision> {
    let oldest = directory.audit_before(None).rev().take(AUDIT_AT_ONCE_MAX);
    let ((revision, _), _) = oldest
        .take_while(|(_, record)| record.at_ms < until_ms)
        .last()?;
    Some(revision + 1)
}

/// Proposes a command. Returns whether the log decided it.
async fn propose_removal(proposals: &Proposals, command: Command) -> bool {
    match proposals.propose(command.clone()).await {
        Ok((revision, Outcome::Unbanned(lifted))) => {
            if lifted && let Command::Unban { user, made } = command {
                tracing::info!(%user, made, revision, "a ban is over; the user may connect again");
            }
            true
        }
        Ok((
            _,
            Outcome::Ended(_)
            | Outcome::Undrained(_)
            | Outcome::RevocationForgotten(_)
            | Outcome::AuditForgotten(_)
            | Outcome::GatewaysForgotten(_),
        )) => true,
        Ok((_, other)) => unreachable!("ending it has an outcome of its own, not {other:?}"),
        Err(error) => {
            tracing::debug!(
                ?command,
                %error,
                "an expired entry could not be removed; it is tried again"
            );
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_directory::{AuditRecord, Entry};

    #[test]
    fn old_audit_records_are_over_in_slices_and_younger_ones_stay() {
        let record = |at_ms| AuditRecord {
            at_ms,
            key: None,
            from: "127.0.0.1".into(),
            process: "node 1".into(),
            action: "user.ban".into(),
            target: "ann".into(),
            status: 200,
            request_id: "r".into(),
        };
        let mut directory = Directory::new();
        assert_eq!(audit_cutoff(&directory, u64::MAX), None);
        let times = [(0..AUDIT_AT_ONCE_MAX as u64), 2000..2001, 2001..2002];
        for (revision, times) in (1..).zip(times) {
            let commands = vec![Command::RecordAudit(times.map(record).collect())];
            directory.apply(revision, &Entry { at_ms: 0, commands });
        }
        let mut expired = Vec::new();
        while let Some(before) = audit_cutoff(&directory, 2001) {
            expired.push(before);
            directory.apply(
                directory.revision() + 1,
                &Entry {
                    at_ms: 0,
                    commands: vec![Command::ForgetAudit { before }],
                },
            );
        }
        assert_eq!(
            (expired, directory.audit_before(None).count()),
            (vec![2, 3], 1)
        );
    }
}
