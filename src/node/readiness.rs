//! Readiness of a directory node for traffic, and the reason why it is not ready.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_directory::KeyHash;
use switchboard_peer::Cause;
use switchboard_peer::links::Routes;
use switchboard_push::view::View;
use switchboard_raft::{Absentee, MemberRole, Raft, Role, Standing, Status};
use switchboard_runtime::{clock, random};

use crate::changes::hub::{BACKFILLING, WatchHub};
use crate::log::view::NodeView;
use crate::requests::{loading, members};
use crate::watchdog;

/// Age from which a view counts as unconfirmed. It is longer than an election, so that a change of
/// leader makes no node unready.
const STALENESS_MAX: Duration = Duration::from_secs(2);

/// Interval at which a node without a quorum probes the others, before jitter.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Reason of a node whose reads are confirmed, and whose writes are not.
const NO_COMMITS: &str = "no quorum for writes: a majority answers, but does not store new entries; \
    `switchboard status` names the nodes that make no progress";

/// Readiness check of a directory node. Clones share the list of absent members.
#[derive(Debug, Clone)]
pub struct Readiness {
    raft: Raft,
    pub(super) view: Arc<NodeView>,
    hub: Arc<WatchHub>,
    routes: Routes,
    /// Advertised peer address of this node.
    address: String,
    /// Members that do not answer, each with its address and the cause. `None` if this node has not
    /// probed them.
    absentees: Arc<Mutex<Option<Vec<String>>>>,
    /// Whether no majority stores the entries in the log of this node. The watchdog writes it.
    pub(super) lacks_commits: Arc<AtomicBool>,
}

impl Readiness {
    pub(super) fn new(
        raft: Raft,
        view: Arc<NodeView>,
        hub: Arc<WatchHub>,
        routes: Routes,
        address: String,
    ) -> Self {
        Self {
            raft,
            view,
            hub,
            routes,
            address,
            absentees: Arc::default(),
            lacks_commits: Arc::default(),
        }
    }

    /// Checks whether the node should get traffic.
    ///
    /// # Errors
    /// A sentence that says what the node waits for and what to do.
    pub fn check(&self) -> Result<(), String> {
        self.check_parts()
            .map_err(|why| self.routes.with_addresses(why))
    }

    fn check_parts(&self) -> Result<(), String> {
        let unfit = members::shut_out(&self.raft).or_else(|| self.stall());
        if let Some(why) = unfit.or_else(|| self.loading()) {
            return Err(why);
        }

        let is_confirmed = self.is_confirmed();
        // A rolling restart must not go on while this node's vote is still missing.
        if let Some(obstacle) = self.raft.obstacle()
            && (!is_confirmed || self.lacks_full_vote())
        {
            return Err(obstacle);
        }
        if is_confirmed && self.hub.awaits_backfill() {
            return Err(BACKFILLING.to_owned());
        }
        if is_confirmed && self.lacks_commits() {
            return Err(NO_COMMITS.to_owned());
        }
        if is_confirmed {
            return Ok(());
        }

        let status = self.raft.status();
        let absentees = self.absentees().clone();
        Err(match status.standing {
            Standing::Joining => format!(
                "this node waits to be added to a cluster; do that with: switchboard members add {} {}",
                status.id, self.address
            ),
            Standing::Founding => founding(absentees),
            _ => without_quorum(&status, absentees),
        })
    }

    /// Whether this node is a learner, or its promotion may be half done. Until that is complete,
    /// the cluster still needs a majority of the former voters.
    fn lacks_full_vote(&self) -> bool {
        let status = self.raft.status();
        status.role == Role::Learner || status.joint
    }

    /// Progress of the running load of the state, as a sentence.
    pub fn loading(&self) -> Option<String> {
        loading::progress(&self.raft)
    }

    /// Part of this node that stands still, as a sentence.
    pub fn stall(&self) -> Option<String> {
        self.raft.stall().map(watchdog::sentence)
    }

    /// Whether entries in the log of this node have waited too long for a majority.
    pub(super) fn lacks_commits(&self) -> bool {
        self.lacks_commits.load(Ordering::Relaxed)
    }

    /// Waits until no load runs. A failed load ends the node instead.
    pub async fn loaded(&self) {
        self.raft.loaded().await;
    }

    /// Whether the node belongs to a founded cluster. Otherwise it waits for other nodes, which may
    /// be started later.
    pub fn is_member(&self) -> bool {
        self.raft.standing() == Standing::Member
    }

    /// Whether the state of this node has had this first key, be it valid or revoked.
    pub fn knows_first_key(&self, key: &KeyHash) -> bool {
        self.view.state.read().was_first_key(key)
    }

    /// Whether the state of this node has had any first key.
    pub fn knows_any_first_key(&self) -> bool {
        self.view.state.read().had_first_key()
    }

    /// Whether the default app has or had a message rule in the state of this node.
    pub fn knows_first_rule(&self) -> bool {
        self.view.state.rules().of_app(None).is_some()
    }

    /// Whether this node is shut out, waits for its clearance, or has found too few voters for a
    /// majority.
    pub(super) fn can_not_catch_up(&self) -> bool {
        let status = self.raft.status();
        let absent = self.absentees().as_ref().map_or(0, Vec::len);
        members::shut_out(&self.raft).is_some()
            || self.raft.awaits_clearance()
            || voters(&status).saturating_sub(absent) < status.quorum
    }

    /// Probes the other members while this node has no quorum.
    pub(super) async fn keep_probing(self) {
        loop {
            let waits_for_others =
                !self.is_confirmed() && self.raft.standing() != Standing::Joining;
            let absentees = if waits_for_others {
                Some(self.raft.absentees().await)
            } else {
                None
            };
            *self.absentees() = absentees.map(|absentees| absentees.iter().map(sentence).collect());

            if waits_for_others {
                tokio::time::sleep(random::jittered(ASK_EVERY, 0.3)).await;
            } else {
                clock::rest_tick().await;
            }
        }
    }

    /// Whether a majority has confirmed the state of this node lately.
    pub(super) fn is_confirmed(&self) -> bool {
        self.view
            .staleness()
            .is_some_and(|age| age <= STALENESS_MAX)
    }

    fn absentees(&self) -> std::sync::MutexGuard<'_, Option<Vec<String>>> {
        self.absentees
            .lock()
            .expect("no code panics while holding this lock")
    }
}

fn sentence(absentee: &Absentee) -> String {
    format!(
        "node {} at {}: {}",
        absentee.id,
        absentee.address,
        Cause::from(&absentee.error)
    )
}

fn founding(absentees: Option<Vec<String>>) -> String {
    match absentees {
        Some(absentees) if !absentees.is_empty() => format!(
            "the cluster is not founded yet: not all initial members answer ({}); start them with the same --peers",
            absentees.join("; ")
        ),
        _ => String::from(
            "the cluster is being founded; that needs all initial members, started with the same --peers",
        ),
    }
}

fn voters(status: &Status) -> usize {
    status
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Voter)
        .count()
}

fn without_quorum(status: &Status, absentees: Option<Vec<String>>) -> String {
    let voters = voters(status);
    let quorum = status.quorum;
    let Some(absentees) = absentees else {
        return format!("no leader is confirmed; that needs {quorum} of the {voters} voters");
    };

    let answering = voters.saturating_sub(absentees.len());
    let absent = if absentees.is_empty() {
        String::new()
    } else {
        format!(" ({})", absentees.join("; "))
    };

    if answering < quorum {
        return format!(
            "no quorum: {answering} of {voters} voters answer, {quorum} must{absent}; start the others, or mend the way to them. Use force-new-cluster only if their data is lost"
        );
    }

    if status.leader.is_some()
        && let Some(committed) = status.committed
        && committed > status.applied
    {
        let applied = status.applied;
        return format!(
            "this node catches up: it has applied {applied} of at least {committed} entries; wait for it"
        );
    }

    format!(
        "no leader: {answering} of {voters} voters answer{absent}, and {quorum} are enough to elect one; if that takes longer \
         than seconds, see their logs: they may still load their state, or a leader may be unable to reach this node"
    )
}

#[cfg(test)]
mod tests {
    use switchboard_raft::{Addresses, Member, MemberState};

    use super::*;

    #[test]
    fn a_node_that_is_behind_its_leader_blames_no_election() {
        let role = MemberRole::Voter;
        let state = MemberState::Unknown;
        let voter = |id| Member {
            id,
            addresses: Addresses::default(),
            role,
            state,
            short: None,
            matched: None,
            loading: false,
            stall: None,
        };
        let behind = Status {
            id: 1,
            cluster: String::new(),
            cluster_id: None,
            standing: Standing::Member,
            role: Role::Follower,
            leader: Some(2),
            term: 2,
            last_log: Some(900),
            committed: Some(900),
            applied: 500,
            snapshot: None,
            purged: None,
            quorum_acked_ms_ago: None,
            members: (1..=3).map(voter).collect(),
            quorum: 2,
            joint: false,
        };
        let why =
            |status: &Status, absent| without_quorum(status, Some(vec![String::new(); absent]));
        assert!(
            why(&behind, 0).contains("catches up: it has applied 500 of at least 900"),
            "{}",
            why(&behind, 0)
        );
        assert!(why(&behind, 2).starts_with("no quorum"));
        assert!(
            why(
                &Status {
                    leader: None,
                    ..behind
                },
                0
            )
            .starts_with("no leader")
        );
    }

    #[test]
    fn absent_founders_are_named() {
        let absent = vec![
            String::from("node 2 at b:1: no answer"),
            String::from("node 3 at c:1: no answer"),
        ];
        let why = founding(Some(absent));
        assert!(
            why.contains("(node 2 at b:1: no answer; node 3 at c:1: no answer)")
                && why.contains("--peers"),
            "{why}"
        );
        assert!(founding(Some(Vec::new())).contains("is being founded"));
    }
}
