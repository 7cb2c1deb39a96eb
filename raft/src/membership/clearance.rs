//! Clearance: the wait of a starting voter whose list names other nodes than its voters.
//!
//! Such a node is about to grow its cluster, or it runs on an old copy and the cluster has changed
//! since. Only the others can tell. So the node neither asks for votes nor elects a node with its
//! own membership, until it has caught up with a leader, or a round of probes allows it:
//!
//! - *No node holds a later state.*
//! - *The silent nodes are no majority of the list*, so they can't have a leader of their own.
//! - *No node that the list adds to the members is silent*, because it may be the only survivor.
//!   The list may still name removed members, so each removal excuses one silent node.
//!
//! A node whose list names exactly its voters does not wait: a majority of them is one of the list.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::join_all;
use openraft::LogIdOptionExt;
use switchboard_deadline::Backoff;
use tokio::time::sleep;
use tracing::info;

use super::changes::Members;
use super::discovery::{FIRST_PAUSE, LONGEST_PAUSE};
use super::old_copy::OldCopyDetector;
use super::probe::{Finding, probe};
use crate::elections::Trust;
use crate::entry::StoredMembership;
use crate::member_history::MemberHistory;
use crate::membership_version::MembershipVersion;
use crate::reads::Reads;
use crate::settings::Settings;

/// Clearance of this node for elections.
pub(crate) struct Clearance {
    members: Arc<Members>,
    detector: Arc<OldCopyDetector>,
    reads: Reads,
    /// Listed peer addresses besides this node's own; none if the node need not wait.
    others: Vec<String>,
    obstacle: Mutex<Option<String>>,
}

impl Clearance {
    /// Withholds the clearance if the list calls for that. Must come before the first election.
    pub(crate) async fn new(
        members: Arc<Members>,
        detector: Arc<OldCopyDetector>,
        reads: Reads,
        settings: &Settings,
    ) -> Clearance {
        let Members {
            raft,
            local,
            progress,
            ..
        } = &*members;

        // A replica that has ended has no members, and no elections.
        let group = raft
            .with_raft_state(|state| state.membership_state.effective().clone())
            .await
            .unwrap_or_default();
        local.note_logged_membership(group.log_id().index());

        let mut others = listed_others(settings, &group, &progress.history());
        let votes = group.voter_ids().any(|id| id == local.id);
        // A restored state has a stricter wait of its own.
        if !votes || local.elections.is_held() || names_the_voters(&others, &group, settings) {
            others.clear();
        }

        let mut obstacle = None;
        if !others.is_empty() {
            obstacle = Some(waits_for(&format!("it asks {}", others.join(", "))));
            info!(
                ?others,
                "the list of nodes differs from the voters, so this node asks the others before it votes"
            );
            local.elections.set_trust(Trust::Pending);
        }

        Clearance {
            members,
            detector,
            reads,
            others,
            obstacle: Mutex::new(obstacle),
        }
    }

    /// Answers that this node waits for, with the remedy; `None` if it does not wait.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.lock().clone()
    }

    /// Whether this node considers the requests of a candidate with this membership.
    pub(crate) fn may_vote_for(&self, candidate: &MembershipVersion) -> bool {
        let local = &self.members.local;
        let own = local.membership_version();
        if own.is_settled() && self.members.membership().voter_ids().eq([local.id]) {
            // The candidate is of the real cluster, or has a promotion that was not flushed here.
            return false;
        }

        // A node that is merely late may be needed for the majority of the later voters.
        let is_later = own.logged_at < candidate.logged_at || own.lacks(candidate);
        local.elections.is_cleared() || (is_later && !self.detector.has_found())
    }

    /// Waits for the clearance, and grants it.
    pub(super) async fn run(&self) {
        if self.others.is_empty() {
            return;
        }

        tokio::select! {
            () = self.catch_up() => {}
            () = self.ask_others() => {}
        }

        // The probes also end when they show an old copy, whose trust stays lost.
        if self.members.local.elections.set_trust(Trust::Cleared) == Trust::Pending {
            info!("this node has caught up or heard the others, and takes part in elections");
            *self.lock() = None;
        }
    }

    /// Waits until this node has all that a leader has committed. Nodes that wait elect nobody, so
    /// that leader does not come from old copies.
    async fn catch_up(&self) {
        while self.reads.index().await.is_err() {
            sleep(FIRST_PAUSE).await;
        }
    }

    /// Probes the listed nodes until their answers suffice, or this node is an old copy.
    async fn ask_others(&self) {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        while !self.detector.has_found() {
            let probes = self
                .others
                .iter()
                .map(|address| probe(&self.members, &self.detector, address));
            let findings = join_all(probes).await;
            let findings: Vec<_> = self
                .others
                .iter()
                .map(String::as_str)
                .zip(findings)
                .collect();

            let group = self.members.membership();
            let history = self.members.progress.history();
            let known = KnownMembers {
                addresses: group
                    .nodes()
                    .map(|(_, record)| record.addresses.peer.as_str())
                    .collect(),
                removed: history
                    .directories
                    .keys()
                    .filter(|id| group.get_node(id).is_none())
                    .count(),
            };
            let Some(obstacles) = obstacles(&findings, &known) else {
                return;
            };

            *self.lock() = Some(waits_for(&obstacles));
            sleep(backoff.next_pause()).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.obstacle
            .lock()
            .expect("nothing panics while it holds the obstacle")
    }
}

/// Peer addresses of the other nodes in the settings. Founders count only if they outnumber the
/// voters, and not after a restore: their list is never updated, and a restore ignores it.
fn listed_others(
    settings: &Settings,
    group: &StoredMembership,
    history: &MemberHistory,
) -> Vec<String> {
    if !settings.nodes.is_empty() {
        return settings
            .nodes
            .iter()
            .filter(|address| **address != settings.advertise.peer)
            .cloned()
            .collect();
    }

    let was_removed = |id| history.directories.contains_key(id) && group.get_node(id).is_none();
    let others = settings
        .founders
        .iter()
        .filter(|(id, _)| **id != settings.id && !was_removed(*id));
    let others: Vec<String> = others
        .map(|(_, addresses)| addresses.peer.clone())
        .collect();
    if others.len() >= group.voter_ids().count() && !history.is_restored() {
        others
    } else {
        Vec::new()
    }
}

fn names_the_voters(others: &[String], group: &StoredMembership, settings: &Settings) -> bool {
    let voters = group
        .voter_ids()
        .filter(|id| *id != settings.id)
        .filter_map(|id| group.get_node(&id));
    let voters: BTreeSet<String> = voters
        .map(|record| record.addresses.peer.to_ascii_lowercase())
        .collect();
    let listed: BTreeSet<String> = others
        .iter()
        .map(|address| address.to_ascii_lowercase())
        .collect();
    voters == listed
}

/// Members in this node's state.
struct KnownMembers<'a> {
    addresses: Vec<&'a str>,
    /// Number of former members.
    removed: usize,
}

/// Reasons to wait after a round with the other listed nodes, if there are any.
fn obstacles(findings: &[(&str, Finding)], known: &KnownMembers) -> Option<String> {
    let mut later = Vec::new();
    let mut silent = Vec::new();
    let mut answered = BTreeSet::new();
    for (address, finding) in findings {
        match finding {
            Finding::Later(why) => later.push(format!("{address} {why}")),
            Finding::Silent(why) => silent.push((address, format!("{address} {why}"))),
            Finding::NothingLater(id) => {
                // A node that two addresses lead to counts as one answer.
                if !answered.insert(*id) {
                    silent.push((address, format!("{address} leads to node {id}, too")));
                }
            }
        }
    }
    if !later.is_empty() {
        return Some(later.join("; "));
    }

    // The list includes this node.
    let listed = findings.len() + 1;
    let is_member = |address: &str| {
        known
            .addresses
            .iter()
            .any(|member| member.eq_ignore_ascii_case(address))
    };
    let strangers = silent
        .iter()
        .filter(|(address, _)| !is_member(address))
        .count();
    let majority_is_silent = silent.len() > listed / 2;
    let added_node_is_silent = listed > known.addresses.len() && strangers > known.removed;
    if !majority_is_silent && !added_node_is_silent {
        return None;
    }

    let silent: Vec<String> = silent.into_iter().map(|(_, why)| why).collect();
    Some(format!(
        "{}. Start them; take a node off the list only if it is no member of the cluster",
        silent.join("; ")
    ))
}

fn waits_for(obstacles: &str) -> String {
    format!(
        "the list of nodes differs from the voters that this node knows, so its data may be an old copy, and it waits for \
         the answers of the others: {obstacles}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether node `a` waits. Each letter is an address.
    fn waits(members: &str, removed: usize, answering: &str, silent: &str) -> bool {
        let letters = |text: &'_ str| text.chars().map(String::from).collect::<Vec<_>>();
        let members = letters(members);
        let answering = letters(answering);
        let silent = letters(silent);
        let answers = answering
            .iter()
            .zip(1..)
            .map(|(address, id)| (address.as_str(), Finding::NothingLater(id)));
        let silences = silent
            .iter()
            .map(|address| (address.as_str(), Finding::Silent("is away".to_owned())));
        let known = KnownMembers {
            addresses: members.iter().map(String::as_str).collect(),
            removed,
        };
        obstacles(&answers.chain(silences).collect::<Vec<_>>(), &known).is_some()
    }

    #[test]
    fn every_node_that_the_list_adds_must_answer() {
        assert!(waits("a", 0, "", "b") && waits("a", 0, "b", "c") && waits("abc", 0, "bcd", "e"));
        assert!(!waits("a", 0, "bc", "") && !waits("abc", 0, "bde", "c"));
    }

    #[test]
    fn a_silent_majority_of_the_list_is_never_excused() {
        assert!(
            waits("abc", 0, "", "bc") && waits("abcde", 0, "b", "cde") && waits("a", 5, "", "bc")
        );
    }

    #[test]
    fn learners_and_removed_and_moved_members_may_stay_away() {
        assert!(!waits("ab", 0, "", "b") && !waits("abcde", 0, "bc", "de"));
        assert!(!waits("ab", 1, "b", "c") && !waits("abc", 2, "bc", "de"));
        assert!(!waits("abc", 0, "x", "y"));
    }

    #[test]
    fn a_later_state_and_a_node_behind_two_names_are_obstacles() {
        let known = KnownMembers {
            addresses: vec!["a"],
            removed: 0,
        };
        let twice = [
            ("b", Finding::NothingLater(2)),
            ("c", Finding::NothingLater(2)),
        ];
        assert!(
            obstacles(&twice, &known)
                .unwrap()
                .contains("c leads to node 2, too")
        );
        let later = [
            ("b", Finding::NothingLater(2)),
            ("c", Finding::Later("is ahead".to_owned())),
        ];
        assert_eq!(obstacles(&later, &known).unwrap(), "c is ahead");
    }
}
