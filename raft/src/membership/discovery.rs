//! Discovery: a node with a list of all peer addresses founds a cluster or joins one by itself.
//!
//! The node announces itself to the listed addresses, again and again, until a leader says that it
//! has its place (`admission`). Ids play no part in the list, so all nodes have the same settings.
//!
//! - *Only empty nodes found a cluster, and only all of them together.* The node with the first
//!   address writes the first entry after a round in which every other listed node has answered
//!   that it is empty and has the same list. A node that does not answer may be a survivor, so no
//!   majority and no timeout suffices. The rest of the argument is that of `bootstrap`.
//! - *An outdated list has a second guard.* An empty node refuses to found while a member of a
//!   cluster looks for a former node at its address.
//! - *A node that knows of an earlier cluster founds none*, and tells the others so. It still joins
//!   that cluster, or a restored one.
//! - *An empty directory is a new node*, with a new id and a new nonce. It has no vote until a
//!   leader, and so a majority of the former voters, has given it one.
//! - *A restored state begins under the same condition as a founding.* So a backup that was
//!   restored on several nodes, or beside a survivor, starts no second cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use switchboard_deadline::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::admission::Admissions;
use super::bootstrap::{self, Bootstrap};
use super::changes::Members;
use super::exit_reason::ExitReason;
use super::founding_obstacle::FoundingObstacle;
use crate::entry::MemberRecord;
use crate::leadership::{leader_of, leads};
use crate::net::discovery::{ANY_NODE, Admission, Announcement, DiscoveryAnswer};
use crate::net::frame::Purpose;
use crate::net::link::{Destination, LinkError};
use crate::settings::{NodeId, Settings};
use crate::status::Standing;

pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(50);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Maximum wait for an answer. The leader may have to probe two addresses and commit a change.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Time for which a member that looked for a former node here keeps this node from founding. A
/// member without a leader asks for votes several times a second.
const SOUGHT_FOR: Duration = Duration::from_secs(10);

/// Records of all listed nodes if all others are empty, and otherwise the obstacles.
type Founders<'a> = Result<BTreeMap<NodeId, MemberRecord>, Vec<FoundingObstacle<'a>>>;

/// Answers of one round, by address.
type Answers = BTreeMap<String, Result<DiscoveryAnswer, LinkError>>;

/// Both sides of discovery on one node.
pub(crate) struct Discovery {
    members: Arc<Members>,
    admissions: Admissions,
    /// Peer addresses of all nodes; none for a node with founders or `join`.
    nodes: BTreeSet<String>,
    autopilot: bool,
    founding_ban: Option<String>,
    progress: Mutex<DiscoveryProgress>,
}

#[derive(Default)]
struct DiscoveryProgress {
    obstacle: Option<String>,
    /// Latest member that looked for a former node at this address.
    sought: Option<(NodeId, Instant)>,
    /// Whether a leader has confirmed this node's place since the start.
    was_admitted: bool,
}

impl Discovery {
    pub(crate) fn new(members: Arc<Members>, settings: &Settings) -> Discovery {
        let nodes = settings.nodes.clone();
        let autopilot = settings.autopilot;
        let obstacle = (!nodes.is_empty()).then(|| "this node looks for the others".to_owned());
        let progress = Mutex::new(DiscoveryProgress {
            obstacle,
            ..DiscoveryProgress::default()
        });
        Discovery {
            admissions: Admissions::new(members.clone(), autopilot),
            members,
            nodes,
            autopilot,
            founding_ban: settings.founding_ban.clone(),
            progress,
        }
    }

    /// See [`Raft::obstacle`](crate::Raft::obstacle).
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.progress().obstacle.clone()
    }

    /// See [`Raft::awaits_vote`](crate::Raft::awaits_vote).
    pub(crate) fn awaits_vote(&self, id: NodeId) -> bool {
        self.admissions.is_candidate(id)
    }

    /// Notes that a member of a cluster expects another node at this address.
    pub(crate) fn note_sought(&self, by: NodeId) {
        self.progress().sought = Some((by, Instant::now()));
    }

    /// Answers the announcement of the node with this id and nonce.
    pub(crate) async fn answer(
        &self,
        id: NodeId,
        nonce: u64,
        announcement: &Announcement,
    ) -> DiscoveryAnswer {
        let Members { raft, local, .. } = &*self.members;
        if self.is_empty().await {
            // A node that a stale name has led to itself learns that from its own record.
            if let Some(by) = self.sought_by()
                && announcement.process != local.process
            {
                return DiscoveryAnswer::Sought { by };
            }

            let id = local.id;
            let record = self.own_record();
            let nodes = self.nodes.clone();
            return match self.founding_ban {
                None => DiscoveryAnswer::Empty { id, record, nodes },
                Some(_) => DiscoveryAnswer::Banned { id, record, nodes },
            };
        }

        if local.elections.is_held() {
            return DiscoveryAnswer::Restored;
        }
        if leads(raft) {
            return DiscoveryAnswer::Leader(self.admissions.decide(id, nonce, announcement).await);
        }

        self.admissions.note_move(id, nonce, announcement).await;
        DiscoveryAnswer::Follower {
            leader: self.leader_address(),
        }
    }

    /// Announces this node until it has its place. Returns the reason if the process must end.
    pub(super) async fn run(&self, bootstrap: &Bootstrap) -> Option<ExitReason> {
        let mut standing = bootstrap.changes();
        tokio::select! {
            Some(twin) = self.announce() => Some(ExitReason::Twin(twin)),
            true = self.missed_removal(&mut standing) => Some(ExitReason::RemovedWhileAway),
            else => None,
        }
    }

    /// Waits for a removal. Returns whether the node is to start anew: the operator who removes a
    /// running node wants it gone, but the one who starts a removed node wants it back.
    async fn missed_removal(&self, standing: &mut watch::Receiver<Standing>) -> bool {
        let is_removed = standing
            .wait_for(|standing| *standing == Standing::Removed)
            .await
            .is_ok();
        is_removed && self.autopilot && !self.nodes.is_empty() && !self.progress().was_admitted
    }

    /// Returns the address of a twin, if the leader has found one.
    async fn announce(&self) -> Option<String> {
        if self.nodes.is_empty() {
            self.api_address_differs().await;
        }

        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut hint = None;
        while !*self.members.local.removed.borrow() {
            let answers = self.round(hint.take()).await;
            let admission = answers.values().find_map(|answer| match answer {
                Ok(DiscoveryAnswer::Leader(admission)) => Some(admission.clone()),
                _ => None,
            });
            match admission {
                Some(Admission::Settled) => {
                    self.note_admitted();
                    self.warn_of_unlisted_members();
                    break;
                }
                // A spare keeps announcing itself, because the leader promotes only learners that
                // ask.
                Some(Admission::Spare) => self.note_admitted(),
                Some(Admission::Pending(why)) => self.progress().obstacle = Some(why),
                Some(Admission::Removed) => {
                    self.members.local.removed.send_replace(true);
                }
                Some(Admission::Twin(address)) => return Some(address),
                None => hint = self.act_without_leader(&answers).await,
            }

            sleep(backoff.next_pause()).await;
        }
        None
    }

    /// Waits until the membership has this node with another API address. A node without a list
    /// has nothing else to announce.
    async fn api_address_differs(&self) {
        let own = self.own_record();
        let differs = |known: &MemberRecord| {
            known.nonce == own.nonce
                && known.addresses.peer == own.addresses.peer
                && known.addresses != own.addresses
        };

        let mut applied = self.members.progress.membership();
        let id = self.members.local.id;
        // The members own the sender, so the wait can't fail.
        let _ = applied
            .wait_for(|applied| applied.members.get(&id).is_some_and(differs))
            .await;
    }

    /// Announces this node to the leader alone if that suffices, and otherwise to all.
    async fn round(&self, hint: Option<String>) -> Answers {
        let Members {
            raft, local, links, ..
        } = &*self.members;
        let announcement = &self.announcement();
        if leads(raft) {
            let answer = self.answer(local.id, local.nonce, announcement).await;
            return Answers::from([(local.advertise.peer.clone(), Ok(answer))]);
        }

        let ask = async |address: String| {
            let began = Instant::now();
            let to = Destination::node(ANY_NODE, &address);
            let answer = links
                .call(local, &to, announcement.clone(), ANSWER_WITHIN)
                .await;
            // Any node accepts this connection, also the one to which a stale name has led.
            if !matches!(answer, Ok(DiscoveryAnswer::Leader(_))) {
                links.close(&to, Purpose::Discovery);
            }
            if answer
                .as_ref()
                .is_ok_and(|it| it.is_from_elsewhere(&address))
            {
                local.connect.doubt(&address, began);
            }
            (address, answer)
        };

        if let Some(leader) = hint.or_else(|| self.leader_address())
            && let answer @ (_, Ok(DiscoveryAnswer::Leader(_))) = ask(leader).await
        {
            return Answers::from([answer]);
        }

        let others = self
            .nodes
            .iter()
            .filter(|address| **address != local.advertise.peer)
            .cloned();
        join_all(others.map(ask).collect::<Vec<_>>())
            .await
            .into_iter()
            .collect()
    }

    /// Founds the cluster or begins a restored one, if the answers allow that. Returns the address
    /// of a leader that a follower has named.
    async fn act_without_leader(&self, answers: &Answers) -> Option<String> {
        let Members { raft, local, .. } = &*self.members;
        let is_restored = local.elections.is_held();
        let is_empty = self.is_empty().await;
        if is_empty && let Some(obstacle) = self.unreached_leader(answers) {
            self.progress().obstacle = Some(obstacle);
        } else if is_restored || is_empty {
            let founders = self.founders(answers);
            self.progress().obstacle = Some(self.describe_founding(&founders, is_restored));

            match founders {
                Ok(_) if is_restored => local.elections.hold(false),
                Ok(founders) if self.nodes.first() == Some(&local.advertise.peer) => {
                    bootstrap::initialize(raft, local.id, founders).await;
                }
                _ => {}
            }
        } else if self.votes() {
            // A voter without a leader lacks a majority, which the roll call explains.
            self.progress().obstacle = None;
        }

        answers.values().find_map(|answer| match answer {
            Ok(DiscoveryAnswer::Follower { leader }) => leader.clone(),
            _ => None,
        })
    }

    /// State of a founding, or of the start of a restored cluster, for the operator.
    fn describe_founding(&self, founders: &Founders<'_>, is_restored: bool) -> String {
        let begins = if is_restored {
            "the restored cluster begins"
        } else {
            "a new cluster is founded"
        };

        match founders {
            Ok(_) if is_restored => format!("all nodes answer, and {begins} now"),
            Ok(_) => format!(
                "all nodes answer, and {first} founds the cluster when it reaches all of them, this one included; its \
                 /readyz names any obstacle",
                first = self.nodes.first().map_or("", String::as_str)
            ),
            Err(obstacles) if obstacles.iter().all(FoundingObstacle::is_ban) => {
                let ban = &obstacles[0];
                format!("all nodes are empty, and they refuse to found a new cluster: {ban}")
            }
            Err(obstacles) => {
                let obstacles: Vec<String> = obstacles.iter().map(ToString::to_string).collect();
                format!(
                    "no leader answers, and {begins} only when all other nodes answer that they are empty: {}",
                    obstacles.join("; ")
                )
            }
        }
    }

    /// Obstacle of an empty node that does not reach the leader of another node. `None` if there is
    /// no such leader, or an empty node has taken its place.
    fn unreached_leader(&self, answers: &Answers) -> Option<String> {
        for (address, answer) in answers {
            if let Ok(DiscoveryAnswer::Follower {
                leader: Some(leader),
            }) = answer
                && let Some(why) = self.why_unreached(leader, answers)
            {
                return Some(format!(
                    "{address} follows a leader at {leader}, and this node joins as soon as it reaches that one: {why}. If the \
                     leader has failed, /readyz of {address} says what the cluster waits for"
                ));
            }
        }
        None
    }

    /// Reason why this node does not reach the leader at an address, if one may still be there.
    fn why_unreached(&self, leader: &str, answers: &Answers) -> Option<String> {
        if leader == self.members.local.advertise.peer {
            return None;
        }
        let Some(answer) = answers.get(leader) else {
            return Some(String::from("--nodes lacks that address"));
        };

        match answer {
            Ok(DiscoveryAnswer::Follower {
                leader: Some(named),
            }) if named == leader => {
                Some(format!("{leader} leads to a follower, so correct the name"))
            }
            Ok(DiscoveryAnswer::Follower { .. } | DiscoveryAnswer::Sought { .. }) => None,
            _ => Some(self.empty_node(leader, answer).err()?.to_string()),
        }
    }

    fn founders<'a>(&'a self, answers: &'a Answers) -> Founders<'a> {
        let local = &self.members.local;
        let mut founders = BTreeMap::from([(local.id, self.own_record())]);
        let mut obstacles = Vec::new();
        if let Some(by) = self.sought_by() {
            let address = &local.advertise.peer;
            obstacles.push(FoundingObstacle::Sought { address, by });
        }

        for address in &self.nodes {
            if *address == local.advertise.peer {
                continue;
            }

            let found = answers
                .get(address)
                .ok_or(FoundingObstacle::NotAsked { address });
            match found.and_then(|answer| self.empty_node(address, answer)) {
                Ok((id, record)) => match founders.get(&id) {
                    Some(first) => obstacles.push(FoundingObstacle::SameId {
                        id,
                        first: first.addresses.peer.clone(),
                        second: record.addresses.peer,
                        are_copies: first.nonce == record.nonce,
                    }),
                    None => {
                        founders.insert(id, record);
                    }
                },
                Err(obstacle) => obstacles.push(obstacle),
            }
        }

        // A restored state is the earlier cluster. A node that waits for its cluster has no use for
        // the advice.
        if obstacles.is_empty() && !local.elections.is_held() {
            obstacles.extend(self.ban(answers));
        }

        if obstacles.is_empty() {
            Ok(founders)
        } else {
            Err(obstacles)
        }
    }

    /// Ban of a founding by this node, or else by another one.
    fn ban<'a>(&'a self, answers: &'a Answers) -> Option<FoundingObstacle<'a>> {
        if let Some(why) = &self.founding_ban {
            return Some(FoundingObstacle::OwnBan { why });
        }

        let (address, _) = answers
            .iter()
            .find(|(_, answer)| matches!(answer, Ok(DiscoveryAnswer::Banned { .. })))?;
        Some(FoundingObstacle::Ban { address })
    }

    /// Id and record of the node at `address`, if it is empty and has the same list.
    fn empty_node<'a>(
        &self,
        address: &'a str,
        answer: &'a Result<DiscoveryAnswer, LinkError>,
    ) -> Result<(NodeId, MemberRecord), FoundingObstacle<'a>> {
        let answer = answer.as_ref().map_err(|error| match error {
            LinkError::Unreachable { source, .. } => FoundingObstacle::Silent {
                address,
                cause: source,
            },
            LinkError::Refused { refusal, .. } => FoundingObstacle::Refused { address, refusal },
        })?;

        let is_restored = self.members.local.elections.is_held();
        match answer {
            DiscoveryAnswer::Empty { id, record, nodes }
            | DiscoveryAnswer::Banned { id, record, nodes } => {
                let reached = &record.addresses.peer;
                if *nodes != self.nodes {
                    Err(FoundingObstacle::OtherList { address, nodes })
                } else if reached != address {
                    Err(FoundingObstacle::OtherNode { address, reached })
                } else {
                    Ok((*id, record.clone()))
                }
            }
            DiscoveryAnswer::Sought { by } => Err(FoundingObstacle::Sought { address, by: *by }),
            DiscoveryAnswer::Restored if is_restored => {
                Err(FoundingObstacle::RestoredTwice { address })
            }
            DiscoveryAnswer::Restored => Err(FoundingObstacle::Restored { address }),
            DiscoveryAnswer::Follower { .. } | DiscoveryAnswer::Leader(_) if is_restored => {
                Err(FoundingObstacle::HasFormerCluster { address })
            }
            DiscoveryAnswer::Follower { .. } | DiscoveryAnswer::Leader(_) => {
                Err(FoundingObstacle::HasCluster { address })
            }
        }
    }

    fn announcement(&self) -> Announcement {
        let Members {
            raft,
            local,
            progress,
            ..
        } = &*self.members;
        Announcement {
            process: local.process,
            addresses: local.advertise.clone(),
            cluster_id: progress.history().cluster_id,
            last_log: raft.metrics().borrow_watched().last_log_index,
            is_listed: !self.nodes.is_empty(),
        }
    }

    /// Whether this node has never had an entry. A vote alone, for a founder that was lost right
    /// after, does not count: it would prevent every further founding.
    async fn is_empty(&self) -> bool {
        let members = self
            .members
            .raft
            .with_raft_state(|state| state.membership_state.effective().nodes().count());
        members.await.is_ok_and(|members| members == 0) && self.announcement().last_log.is_none()
    }

    fn votes(&self) -> bool {
        let metrics = self.members.raft.server_metrics();
        metrics
            .borrow_watched()
            .membership_config
            .voter_ids()
            .any(|id| id == self.members.local.id)
    }

    fn leader_address(&self) -> Option<String> {
        let Members { raft, local, .. } = &*self.members;
        let (leader, _) = leader_of(raft)?;
        local
            .addresses
            .of(leader)
            .filter(|address| *address != local.advertise.peer)
    }

    fn own_record(&self) -> MemberRecord {
        MemberRecord {
            addresses: self.members.local.advertise.clone(),
            nonce: self.members.local.nonce,
        }
    }

    fn sought_by(&self) -> Option<NodeId> {
        let (by, at) = self.progress().sought?;
        (at.elapsed() < SOUGHT_FOR).then_some(by)
    }

    fn warn_of_unlisted_members(&self) {
        let group = self.members.membership();
        let addresses = group.nodes().map(|(_, record)| &record.addresses.peer);
        let unlisted: Vec<&String> = addresses
            .filter(|address| !self.nodes.contains(*address))
            .collect();
        if !self.nodes.is_empty() && !unlisted.is_empty() {
            warn!(
                ?unlisted,
                "--nodes lacks members; add or remove them, or nodes that lose their disks may found a second cluster"
            );
        }
    }

    fn note_admitted(&self) {
        let mut progress = self.progress();
        progress.obstacle = None;
        progress.was_admitted = true;
    }

    fn progress(&self) -> MutexGuard<'_, DiscoveryProgress> {
        self.progress
            .lock()
            .expect("nothing panics while it holds the progress")
    }
}
