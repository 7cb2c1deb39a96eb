//! Admission: the leader's decisions about nodes that announce themselves (`discovery`).
//!
//! Every decision is one checked change of `changes`, and the node asks again until nothing is left
//! to do. So a new leader continues where the last one stopped. No step lowers the number of
//! further failures that the group survives:
//!
//! - *A newcomer becomes a learner*, which counts for no majority.
//! - *The autopilot removes a member only if an empty node answers at its address*, and the member
//!   is silent. The answering voters stay the same, and their majority does not grow. Silence alone
//!   removes nobody.
//! - *The autopilot promotes to odd numbers of voters*, one learner or two at once, after they have
//!   kept up for a while. Each such change lets the group survive one more failure.
//! - *A member moves* if it answers at its new address, and no other process answers at the old
//!   one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::changes::Members;
use super::error::ChangeError;
use crate::entry::{MemberRecord, StoredMembership};
use crate::net::discovery::{Admission, Announcement};
use crate::net::frame::JoinAnswer;
use crate::settings::NodeId;

/// Time for which a learner must keep up before its promotion, so that a node that crashes soon
/// after every start gets no vote.
const STEADY_FOR: Duration = Duration::from_secs(2);

/// Time after its last announcement from which a learner is no candidate any more.
const CANDIDATE_FOR: Duration = Duration::from_secs(5);

/// Decisions about announced nodes.
pub(super) struct Admissions {
    members: Arc<Members>,
    autopilot: bool,
    candidates: Mutex<BTreeMap<NodeId, Candidate>>,
}

/// A learner that applies for a vote, and kept up whenever it asked.
#[derive(Clone, Copy)]
struct Candidate {
    since: Instant,
    asked: Instant,
}

/// A change that was refused or failed leaves the node to ask again.
impl From<ChangeError> for Admission {
    fn from(error: ChangeError) -> Admission {
        match error {
            ChangeError::NoQuorum | ChangeError::NoMajority { .. } => pending(
                "no majority of the voters answers; start them, or mend the way to them. Use force-new-cluster only if their data is lost",
            ),
            ChangeError::NobodyThere { address, why, .. } => pending(format_args!(
                "the leader can't reach it at {address} ({why}); a new name may not resolve yet"
            )),
            ChangeError::Busy => pending("it changes other members first"),
            other => pending(other),
        }
    }
}

fn pending(why: impl std::fmt::Display) -> Admission {
    Admission::Pending(format!(
        "the leader has not given this node its place yet: {why}"
    ))
}

impl Admissions {
    pub(super) fn new(members: Arc<Members>, autopilot: bool) -> Admissions {
        Admissions {
            members,
            autopilot,
            candidates: Mutex::default(),
        }
    }

    /// Takes the next step for a node, as the leader.
    pub(super) async fn decide(&self, id: NodeId, nonce: u64, node: &Announcement) -> Admission {
        self.next_step(id, nonce, node)
            .await
            .unwrap_or_else(|obstacle| obstacle)
    }

    async fn next_step(
        &self,
        id: NodeId,
        nonce: u64,
        node: &Announcement,
    ) -> Result<Admission, Admission> {
        let group = self.members.membership();
        let history = self.members.progress.history();
        if history.cluster_id == 0 {
            return Err(pending("the cluster is being founded"));
        }
        if node.cluster_id != 0 && node.cluster_id != history.cluster_id {
            return Err(pending(format_args!(
                "its data directory belongs to cluster {:016x}, and the leader to {:016x}; if that one is to go on, empty the directory",
                node.cluster_id, history.cluster_id
            )));
        }

        match (group.get_node(&id), history.directories.get(&id)) {
            (Some(record), _) if record.nonce == nonce => {
                self.update_addresses(id, record, node).await?;
                self.offer_vote(id, &group, node).await
            }
            (None, Some(known)) if *known == nonce && self.members.progress.was_removed(id) => {
                Ok(Admission::Removed)
            }
            (None, None) => self.add(id, &group, node).await,
            _ => Err(ChangeError::IdUsed(id).into()),
        }
    }

    /// Adds a newcomer, after the removal of the former member at its address.
    async fn add(
        &self,
        id: NodeId,
        group: &StoredMembership,
        node: &Announcement,
    ) -> Result<Admission, Admission> {
        let peer = &node.addresses.peer;
        if let Some(former) = member_at(group, peer) {
            if !self.autopilot {
                return Err(pending(format_args!(
                    "node {former} is still the member at {peer}; if its data is lost: switchboard members remove {former}"
                )));
            }
            self.members.remove_former(former, id, peer).await?;
            warn!(
                former,
                id,
                %peer,
                "a node has returned with an empty data directory, and replaces the former member"
            );
        }

        self.members.add(id, peer).await?;
        Ok(pending("it is a learner now, and catches up"))
    }

    /// Promotes a learner if that is due.
    async fn offer_vote(
        &self,
        id: NodeId,
        group: &StoredMembership,
        node: &Announcement,
    ) -> Result<Admission, Admission> {
        let voters: BTreeSet<NodeId> = group.voter_ids().collect();
        if voters.contains(&id) || !node.is_listed {
            return if self.members.is_settled(id) {
                Ok(Admission::Settled)
            } else {
                Err(ChangeError::Busy.into())
            };
        }
        if !self.autopilot {
            return Ok(Admission::Spare);
        }

        let is_learner =
            |other: &NodeId| group.get_node(other).is_some() && !voters.contains(other);
        let mut steady: Vec<NodeId> = self
            .steady_candidates(id)
            .into_iter()
            .filter(is_learner)
            .collect();
        if !steady.contains(&id) {
            return Err(pending(
                "it is a learner, and gets a vote when it keeps up and has disk space",
            ));
        }

        // The number of voters must be odd afterwards.
        let wanted = 1 + voters.len() % 2;
        if steady.len() < wanted {
            return Ok(Admission::Spare);
        }

        // The applicant comes first, so that it is among the promoted learners.
        steady.sort_by_key(|other| *other != id);
        self.members
            .promote_together(steady[..wanted].iter().copied().collect(), &voters)
            .await?;
        Ok(Admission::Settled)
    }

    /// Notes the application of a learner. Returns all candidates that have kept up long enough.
    fn steady_candidates(&self, applicant: NodeId) -> Vec<NodeId> {
        let now = Instant::now();
        let mut candidates = self
            .candidates
            .lock()
            .expect("nothing panics while it holds the candidates");

        candidates.retain(|_, candidate| candidate.asked.elapsed() < CANDIDATE_FOR);
        let candidate = candidates.entry(applicant).or_insert(Candidate {
            since: now,
            asked: now,
        });
        candidate.asked = now;
        candidates.retain(|id, _| self.members.keeps_up(*id));

        candidates
            .iter()
            .filter(|(_, candidate)| candidate.since.elapsed() >= STEADY_FOR)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether a learner has lately applied for a vote.
    pub(super) fn is_candidate(&self, id: NodeId) -> bool {
        let candidates = self
            .candidates
            .lock()
            .expect("nothing panics while it holds the candidates");
        candidates
            .get(&id)
            .is_some_and(|candidate| candidate.asked.elapsed() < CANDIDATE_FOR)
    }

    /// Records the announced addresses of a member, if they are new.
    async fn update_addresses(
        &self,
        id: NodeId,
        record: &MemberRecord,
        node: &Announcement,
    ) -> Result<(), Admission> {
        if record.addresses == node.addresses {
            return Ok(());
        }

        let local = &self.members.local;
        if id != local.id {
            self.verify_move(id, record, node).await?;
        } else if node.process != local.process {
            return Err(Admission::Twin(local.advertise.peer.clone()));
        }

        let moved = MemberRecord {
            addresses: node.addresses.clone(),
            nonce: record.nonce,
        };
        self.members.set_record(id, moved).await?;
        Ok(())
    }

    /// Lets a member that does not lead reach one that has moved, so that they can elect a leader.
    pub(super) async fn note_move(&self, id: NodeId, nonce: u64, node: &Announcement) {
        let group = self.members.membership();
        let has_moved = |record: &&MemberRecord| {
            record.nonce == nonce && record.addresses.peer != node.addresses.peer
        };
        if let Some(record) = group.get_node(&id).filter(has_moved) {
            // Only the leader tells the node of an obstacle.
            let _ = self.verify_move(id, record, node).await;
        }
    }

    /// Checks that the announcing process is the member, and no copy. Connections go to its
    /// announced address from then on.
    async fn verify_move(
        &self,
        id: NodeId,
        record: &MemberRecord,
        node: &Announcement,
    ) -> Result<(), Admission> {
        let old = &record.addresses.peer;
        let new = &node.addresses.peer;
        let process_at = async |address: &str| match self.members.identify(id, address).await? {
            JoinAnswer::Stored { nonce, process, .. } if nonce == record.nonce => Ok(Some(process)),
            JoinAnswer::Waiting { nonce, .. } if nonce == record.nonce => Ok(Some(node.process)),
            _ => Ok::<_, ChangeError>(None),
        };

        let (at_old, at_new) = tokio::join!(process_at(old), process_at(new));
        let at_old = at_old.ok().flatten();
        if at_old.is_some_and(|process| process != node.process) {
            return Err(Admission::Twin(old.clone()));
        }
        if at_new? != Some(node.process) {
            return Err(pending(format_args!("another node answers at {new}")));
        }

        let book = &self.members.local.addresses;
        if at_old.is_none()
            && book.of(id).as_ref() != Some(new)
            && self.members.matched(id) > node.last_log
        {
            return Err(pending(format_args!(
                "its data directory lacks entries that node {id} has acknowledged at {old}, so it is an old copy; empty it"
            )));
        }

        book.announce(id, new);
        Ok(())
    }
}

/// Member with this peer address. Host names have no letter case.
fn member_at(group: &StoredMembership, peer: &str) -> Option<NodeId> {
    group
        .nodes()
        .find(|(_, record)| record.addresses.peer.eq_ignore_ascii_case(peer))
        .map(|(id, _)| *id)
}
