//! Membership of the group: changes by the leader, and the members that this node knows.

use switchboard_api::diagnosis::with_hosts;
use switchboard_peer::Directory;
use switchboard_raft::{ChangeError, Raft, Standing};
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure, GroupChange, Leader};

use super::Requests;

/// Answer of a removed node to every request.
const REMOVED: &str = "this node was removed from the cluster; ask another one. To bring it back, start it with an empty \
                       data directory, --join and a new id, and add it again; or with --nodes";

/// Reason why a node must not answer for the cluster at all: it is no longer a member, or can't
/// become one.
pub(crate) fn shut_out(raft: &Raft) -> Option<String> {
    match raft.standing() {
        Standing::ShutOut(why) | Standing::OldCopy(why) => Some(why),
        Standing::Removed => Some(REMOVED.to_owned()),
        Standing::Member | Standing::Founding | Standing::Joining => None,
    }
}

/// Peer addresses of the known members.
pub(crate) fn addresses(raft: &Raft) -> Vec<String> {
    raft.status_changes()
        .borrow()
        .members
        .iter()
        .map(|member| member.addresses.peer.clone())
        .collect()
}

/// Current leader, which may be this node.
pub(crate) fn leader(raft: &Raft) -> Option<Leader> {
    let changes = raft.status_changes();
    let status = changes.borrow();
    let member = status
        .members
        .iter()
        .find(|member| Some(member.id) == status.leader)?;
    Some(Leader {
        term: status.term,
        peer: member.addresses.peer.clone(),
    })
}

/// Keeps the client of the other nodes up to date with the members and the leader. Ends when the
/// replica of the log ends.
pub(crate) async fn keep_learning(raft: Raft, others: Directory) {
    let mut changes = raft.status_changes();
    loop {
        others.learn(addresses(&raft));
        if let Some(leader) = leader(&raft) {
            others.learn_leader(leader);
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Requests {
    /// Changes the membership, if this node leads.
    pub(crate) async fn change(&self, change: GroupChange) -> Result<Answer, Failure> {
        let raft = &self.raft;
        let changed = match change {
            GroupChange::Add { id, peer } => raft.add_learner(id, &peer).await,
            GroupChange::Promote { id } => raft.promote(id).await,
            GroupChange::Remove { id } => raft.remove(id).await,
            GroupChange::TransferLeader { to } => {
                raft.transfer_leader(to).await.map(|()| raft.applied())
            }
        };

        let error = match changed {
            Ok(revision) => return Ok(Answer::Changed(Ok(revision))),
            Err(error) => error,
        };

        let kind = match &error {
            ChangeError::NotLeader { leader } => {
                let leader = leader
                    .as_ref()
                    .map(|(id, addresses)| (*id, addresses.peer.clone()));
                return Err(Failure::NotLeader { leader });
            }
            ChangeError::NoQuorum => return Err(Failure::NoQuorum),
            ChangeError::Unknown => return Err(Failure::Unknown),
            ChangeError::Stopped => return Err(Failure::NotLeader { leader: None }),
            ChangeError::NoMember(_) => ChangeRefusal::NoMember,
            ChangeError::Busy => ChangeRefusal::Busy,
            ChangeError::Behind { .. }
            | ChangeError::Loading(_)
            | ChangeError::Silent(_)
            | ChangeError::Stalled(_) => ChangeRefusal::Behind,
            ChangeError::NoMajority { .. } => ChangeRefusal::Unanswered,
            _ => ChangeRefusal::Conflict,
        };
        let why = with_hosts(&error.to_string(), &self.cluster().members);
        Ok(Answer::Changed(Err(ChangeRefused { kind, why })))
    }
}
