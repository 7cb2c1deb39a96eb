//! Foundation of a cluster, and why it can't happen twice.
//!
//! All founders have the same list of founders in their settings. A founder whose directory is
//! empty asks the others, again and again, whether theirs are empty too. Only the founder with the
//! lowest id writes the first entry, the membership, and only after one round in which every other
//! founder has said that its directory is empty. The entry records the nonce that each directory
//! had then. All other founders receive it by replication.
//!
//! - *An empty founder does not vote.* A vote, an append or a snapshot arrives over a connection
//!   whose hello names the nonce of the acceptor's directory, as the sender's membership has it
//!   (`server` checks it). Only a membership for which this very directory was asked can have
//!   that nonce. A directory that was lost and created again has a new nonce, so nobody asks it for
//!   anything: it can't vote a second time, nor acknowledge what only the lost one had.
//! - *A founder that others contact late is not shut out.* Its nonce is in the membership, so it
//!   may vote and receive entries, however long after the founding. When it asks, it learns
//!   `Founded { is_member: true }` and waits.
//! - *A founder whose directory was lost after the founding* learns `is_member: false`, logs an
//!   error, and stays out. It must start under a new id with `join`.
//! - *Restarts.* If the lowest founder restarts before the first entry is durable, it is empty and
//!   asks again. Nobody has seen the entry, because it comes before any vote in the same durable
//!   stream. Afterwards the lowest founder has the membership and stands for election. The others
//!   keep nothing between restarts but their nonces.
//! - *The lowest founder loses its directory right after it wrote the first entry.* It can found
//!   the cluster again only if every other founder is still empty. Then none has voted or received
//!   anything, so there was no majority for anything.
//! - *Founders with different lists* answer with their own list, and nothing is founded until the
//!   lists are corrected.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use switchboard_deadline::Backoff;
use tokio::sync::watch;
use tracing::{debug, error, info};

use crate::apply::OpenRaft;
use crate::entry::MemberRecord;
use crate::net::frame::{FoundingAnswer, FoundingMessage, Hello, JoinAnswer, Purpose, Refusal};
use crate::net::link::{Destination, LinkError, LinkPool};
use crate::net::local_member::LocalMember;
use crate::settings::{Addresses, NodeId};
use crate::status::Standing;

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Founding of this member's cluster, and this member's standing.
pub(crate) struct Bootstrap {
    local: Arc<LocalMember>,
    founders: BTreeMap<NodeId, Addresses>,
    standing: watch::Sender<Standing>,
}

impl Bootstrap {
    /// `founders` is empty for a member that joins.
    pub(crate) fn new(
        local: Arc<LocalMember>,
        founders: BTreeMap<NodeId, Addresses>,
        pristine: bool,
    ) -> Bootstrap {
        let standing = match (pristine, founders.is_empty()) {
            (false, _) => Standing::Member,
            (true, false) => Standing::Founding,
            (true, true) => Standing::Joining,
        };
        Bootstrap {
            local,
            founders,
            standing: watch::Sender::new(standing),
        }
    }

    pub(crate) fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Standing> {
        self.standing.subscribe()
    }

    /// Records a standing, and logs it if it is new. A removal is final, and only a removal follows
    /// the discovery of an old copy.
    pub(crate) fn set_standing(&self, standing: Standing) {
        let before = self.standing.borrow().clone();
        let stays_old_copy =
            matches!(before, Standing::OldCopy(_)) && standing != Standing::Removed;
        if before == standing || before == Standing::Removed || stays_old_copy {
            return;
        }

        match &standing {
            Standing::ShutOut(why) | Standing::OldCopy(why) => {
                error!(
                    id = self.local.id,
                    why, "this node is excluded from the cluster"
                );
            }
            Standing::Removed => error!(
                id = self.local.id,
                "this node was removed from the cluster and takes no part any more; stop it, and start it with an empty \
                 directory, --join and a new id, or with --nodes, if it is to come back"
            ),
            other => {
                info!(
                    id = self.local.id,
                    standing = ?other,
                    "the standing of this node has changed"
                )
            }
        }
        self.standing.send_replace(standing);
    }

    /// Founders with their addresses; none for a member that joins.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = (NodeId, Addresses)> {
        self.founders
            .iter()
            .map(|(id, addresses)| (*id, addresses.clone()))
    }

    fn founder_ids(&self) -> BTreeSet<NodeId> {
        self.founders.keys().copied().collect()
    }

    /// Answers another founder.
    pub(crate) async fn answer(
        &self,
        raft: &OpenRaft,
        hello: &Hello,
        request: &FoundingMessage,
    ) -> io::Result<FoundingAnswer> {
        if !raft.is_initialized().await.map_err(io::Error::other)? {
            let founders = self.founder_ids();
            if founders != request.founders {
                return Ok(FoundingAnswer::OtherFounders { founders });
            }
            return Ok(FoundingAnswer::Empty {
                nonce: self.local.nonce,
                addresses: self.local.advertise.clone(),
            });
        }

        // This founder has stored something, such as a vote, but knows no members yet.
        if !knows_members(raft) {
            return Ok(FoundingAnswer::Underway);
        }

        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let record = metrics.membership_config.get_node(&hello.from);
        Ok(FoundingAnswer::Founded {
            is_member: record.is_some_and(|record| record.nonce == hello.from_nonce),
        })
    }

    /// Introduces this member to a leader that was told to add it, or to any other node that asks.
    pub(crate) async fn introduce(
        &self,
        raft: &OpenRaft,
        cluster_id: u64,
    ) -> io::Result<JoinAnswer> {
        let nonce = self.local.nonce;
        let addresses = self.local.advertise.clone();
        let is_initialized = raft.is_initialized().await.map_err(io::Error::other)?;

        Ok(if is_initialized {
            JoinAnswer::Stored {
                nonce,
                process: self.local.process,
                cluster_id,
                addresses,
            }
        } else if self.founders.is_empty() {
            JoinAnswer::Waiting { nonce, addresses }
        } else {
            JoinAnswer::Founder
        })
    }

    /// Shuts out a joining member when a member of the cluster looks for this node with another
    /// data directory than its empty one.
    pub(crate) fn reject_other_directory(&self, by: NodeId) {
        if *self.standing.borrow() == Standing::Joining {
            self.set_standing(Standing::ShutOut(format!(
                "node {by} looks for node {here} with another data directory: the group knows the id {here} already, and \
                 ids are never used again. Start with an empty directory, --join and a new id",
                here = self.local.id
            )));
        }
    }

    /// Founds the cluster, or waits until it is founded. Returns when this node knows the members
    /// or the replica stops.
    pub(crate) async fn found(&self, raft: &OpenRaft, links: &LinkPool) {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            match raft.is_initialized().await {
                Ok(true) => break,
                Ok(false) => {}
                Err(_stopped) => return,
            }

            if !self.founders.is_empty() {
                let answers = self.query_founders(links).await;
                self.act_on(raft, &answers).await;
            }

            tokio::time::sleep(backoff.next_pause()).await;
        }

        self.set_standing(Standing::Member);
        self.await_members(raft, links).await;
    }

    /// Keeps greeting the other founders while this one has only voted. Without a membership it
    /// would contact nobody, and so never learn of its removal.
    async fn await_members(&self, raft: &OpenRaft, links: &LinkPool) {
        while !self.founders.is_empty() && !knows_members(raft) {
            tokio::time::sleep(LONGEST_PAUSE).await;
            if knows_members(raft) || *self.local.removed.borrow() {
                return;
            }

            for (id, addresses) in &self.founders {
                links.close(&Destination::node(*id, &addresses.peer), Purpose::Founding);
            }
            self.query_founders(links).await;
        }
    }

    async fn query_founders(
        &self,
        links: &LinkPool,
    ) -> BTreeMap<NodeId, Result<FoundingAnswer, Refusal>> {
        let others = self.founders.iter().filter(|(id, _)| **id != self.local.id);
        let request = &FoundingMessage {
            founders: self.founder_ids(),
        };

        let answers = others.map(|(id, addresses)| {
            let to = Destination::node(*id, &addresses.peer);
            async move {
                let within = self.local.limits.answer_within;
                match links.call(&self.local, &to, request.clone(), within).await {
                    Ok(answer) => Some((*id, Ok(answer))),
                    Err(LinkError::Refused { refusal, .. }) => Some((*id, Err(refusal))),
                    Err(e @ LinkError::Unreachable { .. }) => {
                        debug!(error = %e, "a founder does not answer yet");
                        None
                    }
                }
            }
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    async fn act_on(
        &self,
        raft: &OpenRaft,
        answers: &BTreeMap<NodeId, Result<FoundingAnswer, Refusal>>,
    ) {
        for (id, answer) in answers {
            let answer = match answer {
                Ok(answer) => answer,
                // A busy founder takes the next connection.
                Err(Refusal::Busy) => continue,
                Err(refusal) => {
                    return self.set_standing(Standing::ShutOut(self.mismatch(*id, refusal)));
                }
            };

            match answer {
                FoundingAnswer::Founded { is_member: false } => {
                    return self.set_standing(Standing::ShutOut(format!(
                        "node {id} says that the cluster is founded, with another data directory of node {here} or \
                         without it. If the directory was lost, start with an empty one, --join and a new id",
                        here = self.local.id
                    )));
                }
                FoundingAnswer::OtherFounders { founders } => {
                    return self.set_standing(Standing::ShutOut(format!(
                        "node {id} has the initial members {founders:?}, this node {ours:?}; give all the same ones",
                        ours = self.founder_ids()
                    )));
                }
                FoundingAnswer::Empty { .. }
                | FoundingAnswer::Founded { is_member: true }
                | FoundingAnswer::Underway => {}
            }
        }

        self.set_standing(Standing::Founding);
        if let Some(records) = self.founder_records(answers) {
            initialize(raft, self.local.id, records).await;
        }
    }

    /// Explains why this founder and another one do not fit together, and what to do.
    fn mismatch(&self, id: NodeId, refusal: &Refusal) -> String {
        let address = self
            .founders
            .get(&id)
            .map_or("", |addresses| &addresses.peer);
        match refusal {
            Refusal::Cluster { theirs, ours } => format!(
                "the node at {address} belongs to cluster {ours:?}, this one to {theirs:?}; give all initial members the same \
                 --cluster, and one that was started under another name an empty directory"
            ),
            Refusal::WrongNode { wanted, here } => format!(
                "node {here} answers at {address}, where node {wanted} was expected; give all initial members the same --peers, with \
                 the address of each"
            ),
            other => format!("the node at {address} refuses this one: {other}"),
        }
    }

    /// Member records of all founders, if this founder is the one to begin and all others are
    /// empty.
    fn founder_records(
        &self,
        answers: &BTreeMap<NodeId, Result<FoundingAnswer, Refusal>>,
    ) -> Option<BTreeMap<NodeId, MemberRecord>> {
        // Only the founder with the lowest id writes the first entry.
        if self.founders.keys().next() != Some(&self.local.id) {
            return None;
        }

        let record = |(id, addresses): (&NodeId, &Addresses)| {
            let (nonce, reported) = match answers.get(id) {
                Some(Ok(FoundingAnswer::Empty { nonce, addresses })) => (*nonce, addresses),
                None if *id == self.local.id => (self.local.nonce, &self.local.advertise),
                _ => return None,
            };

            // The settings have the peer addresses of all founders. Each founder tells its own
            // address for clients.
            let addresses = Addresses {
                peer: addresses.peer.clone(),
                api: reported.api.clone(),
            };
            Some((*id, MemberRecord { addresses, nonce }))
        };
        self.founders.iter().map(record).collect()
    }
}

fn knows_members(raft: &OpenRaft) -> bool {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.nodes().next().is_some()
}

/// Writes the first entry of a cluster, on its founder `id`.
pub(super) async fn initialize(
    raft: &OpenRaft,
    id: NodeId,
    records: BTreeMap<NodeId, MemberRecord>,
) {
    match raft.initialize(records).await {
        Ok(()) => info!(id, "founded the cluster"),
        // The replica has stored something in the meantime, so it is initialized already.
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(e) => error!(error = %e, "the cluster can't be founded"),
    }
}
