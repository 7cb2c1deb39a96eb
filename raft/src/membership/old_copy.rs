//! Detection of an old copy: a data directory that has forgotten changes of the members.
//!
//! Raft trusts a disk to forget nothing. Old copies that are a majority of the voters that they
//! remember elect a leader beside the real one. `clearance` prevents that where the list shows the
//! risk. This module ends it when the two sides meet.
//!
//! Both ends of a connection tell their [`MembershipVersion`]. A node that is behind is usually
//! just late. It is an old copy if one of these holds, none of which a sound node can show:
//!
//! - *It is the only voter*, and its log lacks the later membership. One of two voters may lack it:
//!   the other one and a new third voter commit that promotion by themselves.
//! - *It has applied beyond the index* of the later membership, without meeting that membership.
//! - *It is still behind after a linearizable read*, so a second majority confirms its leader.
//!
//! Generations are totally ordered, so of two branches only the earlier one ends. Its log may
//! have other entries under the ids of the real ones, so no leader can repair it. Its
//! first node that ends takes the majority for that read with it, and so tells the others.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;
use switchboard_deadline::Deadline;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;

use super::bootstrap::Bootstrap;
use super::changes::Members;
use crate::data_dir::old_copy_mark;
use crate::elections::Trust;
use crate::leadership::{leader_of, leads};
use crate::membership_version::MembershipVersion;
use crate::net::discovery::ANY_NODE;
use crate::net::frame::Purpose;
use crate::net::link::{Destination, Link};
use crate::reads::Reads;
use crate::settings::{NodeId, Settings};
use crate::status::Standing;

/// Interval at which a leader asks the listed nodes that do not follow it.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Heartbeats for which a connection waits for a linearizable read. A leader gives up after three.
const READ_HEARTBEATS: u32 = 2;

/// Cause and remedy, for a node on an old copy.
const EXPLANATION: &str = "the data directory of this node is an old copy: the cluster has changed its members since, so \
                           this node takes no part any more. Stop it, and start it with an empty data directory; it then \
                           joins as a new node. Changes that were acknowledged on the copy exist only there. If the rest \
                           of the cluster is lost for good, use force-new-cluster";

/// Check of whether this node's data directory is an old copy.
pub(crate) struct OldCopyDetector {
    members: Arc<Members>,
    bootstrap: Arc<Bootstrap>,
    reads: Reads,
    data_dir: PathBuf,
    nodes: BTreeSet<String>,
    /// Reason why the process must end.
    fatal: watch::Sender<Option<String>>,
}

impl OldCopyDetector {
    pub(crate) fn new(
        members: Arc<Members>,
        bootstrap: Arc<Bootstrap>,
        reads: Reads,
        settings: &Settings,
    ) -> Self {
        let detector = OldCopyDetector {
            members,
            bootstrap,
            reads,
            data_dir: settings.data_dir.clone(),
            nodes: settings.nodes.clone(),
            fatal: watch::Sender::new(None),
        };
        if old_copy_mark::exists(&detector.data_dir) {
            detector.shut_out();
        }
        detector
    }

    /// Whether the data directory is known to be an old copy.
    pub(crate) fn has_found(&self) -> bool {
        matches!(self.bootstrap.standing(), Standing::OldCopy(_))
    }

    /// Judges this node by the membership of a node that connects, before anything is taken from
    /// that node.
    pub(crate) async fn meet(&self, other: &MembershipVersion) {
        self.judge(other, self.members.local.heartbeat * READ_HEARTBEATS)
            .await;
    }

    /// Judges this node by the membership of another one. A read may take `read_within`.
    pub(super) async fn judge(&self, other: &MembershipVersion, read_within: Duration) {
        // The index comes first, because it advances after the membership.
        let applied = self.members.local.last_committed().index().unwrap_or(0);
        let own = self.members.local.membership_version();
        if self.bootstrap.standing() != Standing::Member {
            return;
        }

        // The other node is on the same branch, and has found that their leader is a second one.
        let is_alike = own.cluster_id == other.cluster_id && own.generation == other.generation;
        if is_alike && other.second_leader == Some(self.last_leader()) {
            return self.declare_old_copy(other.node);
        }
        if !own.is_behind(other) {
            return;
        }

        let proof =
            async { self.missed_required_change(other).await || self.stays_behind(other).await };
        if applied >= other.applied_at
            || Deadline::after(read_within).limit(proof).await == Ok(true)
        {
            self.declare_old_copy(other.node);
        }
    }

    /// Term and id of the leader that this node has last voted for.
    fn last_leader(&self) -> (u64, NodeId) {
        let leader = self
            .members
            .raft
            .server_metrics()
            .borrow_watched()
            .vote
            .leader_id;
        (leader.term, leader.node_id)
    }

    /// Whether the membership of `other` can't have been committed without this node's log.
    async fn missed_required_change(&self, other: &MembershipVersion) -> bool {
        let Members { raft, local, .. } = &*self.members;
        // Metrics may be behind the log.
        let Ok(logged) = raft
            .with_raft_state(|state| state.membership_state.effective().clone())
            .await
        else {
            return false;
        };

        let own = local.membership_version();
        logged.voter_ids().eq([local.id])
            && logged.log_id().index() == Some(own.applied_at)
            && own.is_behind(other)
    }

    /// Whether this node lacks the membership of `other` even after a linearizable read.
    async fn stays_behind(&self, other: &MembershipVersion) -> bool {
        let Members { raft, local, .. } = &*self.members;
        let has_other_leader = leader_of(raft).is_some_and(|(leader, _)| leader != other.node);
        has_other_leader
            && local.membership_version().lacks(other)
            && self.reads.index().await.is_ok()
            && local.membership_version().is_behind(other)
    }

    /// Ends this node's part in the cluster. A node that waits for its clearance leads nobody, and
    /// stays to say why. Any other one may lead, or count for a leader, so its process ends.
    fn declare_old_copy(&self, witness: NodeId) {
        warn!(
            witness,
            "another node shows that this one has missed a change of the members"
        );
        let took_part = self.shut_out() == Trust::Cleared;
        if let Err(e) = old_copy_mark::write(&self.data_dir) {
            warn!(
                error = %e,
                dir = %self.data_dir.display(),
                "can't mark the data directory as an old copy"
            );
        }

        if took_part {
            self.members
                .local
                .second_leader
                .get_or_init(|| self.last_leader());
            self.fatal.send_replace(Some(EXPLANATION.to_owned()));
        }
    }

    /// Returns the trust in this node until now.
    fn shut_out(&self) -> Trust {
        let before = self.members.local.elections.set_trust(Trust::Lost);
        self.bootstrap
            .set_standing(Standing::OldCopy(EXPLANATION.to_owned()));
        before
    }

    /// Looks for a second leader whenever this node leads. Returns the reason when the process must
    /// end.
    pub(super) async fn run(&self) -> String {
        let mut fatal = self.fatal.subscribe();
        let search = async {
            while !self.nodes.is_empty() {
                sleep(SEARCH_INTERVAL).await;
                if leads(&self.members.raft) {
                    let addresses = self.not_following().into_iter();
                    join_all(addresses.map(|address| self.visit(address))).await;
                }
            }
            // Without a list there is nowhere to search.
            std::future::pending().await
        };
        let why = tokio::select! {
            Some(why) = async { fatal.wait_for(Option::is_some).await.ok()?.clone() } => why,
            never = search => never,
        };

        // The greetings name the second leader now, so the other members of this branch end, too.
        let group = self.members.membership();
        let others = group
            .nodes()
            .filter(|(id, _)| **id != self.members.local.id);
        join_all(others.map(|(_, record)| self.visit(&record.addresses.peer))).await;
        why
    }

    /// Listed addresses without a member that follows this leader.
    fn not_following(&self) -> Vec<&str> {
        let group = self.members.membership();
        let follows = |address: &str| {
            group.nodes().any(|(id, record)| {
                record.addresses.peer == address && self.members.follows_lately(*id)
            })
        };

        let own = &self.members.local.advertise.peer;
        self.nodes
            .iter()
            .filter(|address| *address != own && !follows(address))
            .map(String::as_str)
            .collect()
    }

    /// Greets the node at an address, which lets both ends judge themselves.
    async fn visit(&self, address: &str) {
        let local = &self.members.local;
        let to = Destination::node(ANY_NODE, address);
        let link = Link::open(local, &to, Purpose::Discovery).await;
        if let Ok(other) = link.map(|link| link.membership) {
            self.judge(&other, local.limits.answer_within).await;
        }
    }
}
