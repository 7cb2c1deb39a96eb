//! Messages that races inside openraft can produce, sent on purpose to a follower.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use openraft::EntryPayload;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::network::{NetSnapshot, NetStreamAppend, NetVote, RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use tokio::time::{Instant, sleep};

use super::discovery::world::Journal;
use super::elections::{NEARBY, SimulatedCluster};
use crate::NodeId;
use crate::apply::{Applier, Progress};
use crate::counters::ReplicaCounters;
use crate::disk::space::SpaceMonitor;
use crate::entry::{Data, Entry, LogId, TypeConfig, Vote, log_id};
use crate::net::peer::{Peer, Peers};
use crate::simulation::Disk;
use crate::snapshot::Snapshots;

const SECOND: Duration = Duration::from_secs(1);

/// A calm cluster with its leader, the leader's vote and last entry, and a follower.
struct Scene {
    world: SimulatedCluster,
    leader: NodeId,
    follower: NodeId,
    vote: Vote,
    last: LogId,
}

impl Scene {
    /// Node 1 leads, so that a vote for another node in the same term is a higher one.
    async fn start() -> Scene {
        let world = SimulatedCluster::start(NEARBY).await;
        world.calm_down().await;
        world.nodes[&world.leader().await.0]
            .transfer_leader(1)
            .await
            .unwrap();
        world.calm_down().await;
        let index = world.nodes[&1]
            .propose(Bytes::from_static(b"x"))
            .await
            .unwrap()
            .index;
        world.nodes[&2].wait_applied(index, SECOND).await.unwrap();
        let vote = world.nodes[&1]
            .parts()
            .0
            .server_metrics()
            .borrow_watched()
            .vote;
        Scene {
            world,
            leader: 1,
            follower: 2,
            vote,
            last: LogId::new(vote.leader_id, index),
        }
    }

    /// Sender to the follower, as openraft on `from` has one.
    async fn sender(&self, from: NodeId, for_snapshots: bool) -> Peer {
        let (raft, local) = self.world.nodes[&from].parts();
        let record = raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .get_node(&self.follower)
            .unwrap()
            .clone();
        let mut peers = Peers::new(local, Arc::default());
        if for_snapshots {
            peers.new_snapshot_client(self.follower, &record).await
        } else {
            peers.new_client(self.follower, &record).await
        }
    }

    /// Sends an append from the leader's process. Returns whether the follower has answered.
    async fn append(&self, request: AppendEntriesRequest<TypeConfig>) -> bool {
        let mut sender = self.sender(self.leader, false).await;
        let mut answers = sender
            .stream_append(stream::iter([request]), RPCOption::new(SECOND))
            .await
            .unwrap();
        answers.next().await.unwrap().is_ok()
    }
}

#[tokio::test(start_paused = true)]
async fn the_commit_of_a_later_leader_applies_no_entry_of_an_earlier_one() {
    let scene = Scene::start().await;
    let Scene { vote, last, .. } = scene;
    let payload = EntryPayload::Normal(Data(Bytes::from_static(b"overwritten")));
    let entries = vec![Entry {
        log_id: LogId::new(vote.leader_id, last.index + 1),
        payload,
    }];
    let leader_commit = Some(log_id(vote.leader_id.term + 1, last.index + 1));
    assert!(
        scene
            .append(AppendEntriesRequest {
                vote,
                prev_log_id: Some(last),
                entries,
                leader_commit
            })
            .await
    );
    sleep(SECOND).await;
    let status = scene.world.nodes[&scene.follower].status();
    assert_eq!(
        (status.last_log, status.applied),
        (Some(last.index + 1), last.index)
    );
}

#[tokio::test(start_paused = true)]
async fn an_append_with_a_gap_is_refused_and_harms_nobody() {
    let scene = Scene::start().await;
    let Scene { vote, last, .. } = scene;
    let blank = |offset| Entry {
        log_id: LogId::new(vote.leader_id, last.index + offset),
        payload: EntryPayload::Blank,
    };
    for entries in [vec![blank(2)], vec![blank(1), blank(3)]] {
        assert!(
            !scene
                .append(AppendEntriesRequest {
                    vote,
                    prev_log_id: Some(last),
                    entries,
                    leader_commit: None
                })
                .await
        );
    }
    let follower = &scene.world.nodes[&scene.follower];
    assert_eq!(follower.status().last_log, Some(last.index));
    let index = scene.world.nodes[&scene.leader]
        .propose(Bytes::from_static(b"y"))
        .await
        .unwrap()
        .index;
    follower.wait_applied(index, SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_another_entry_in_the_place_of_an_applied_one_ends_the_replica() {
    let scene = Scene::start().await;
    let Scene { vote, last, .. } = scene;
    let prev_log_id = Some(log_id(last.leader_id.term - 1, last.index));
    assert!(
        !scene
            .append(AppendEntriesRequest {
                vote,
                prev_log_id,
                entries: Vec::new(),
                leader_commit: None
            })
            .await
    );
    let reason = scene.world.nodes[&scene.follower]
        .stopped()
        .now_or_never()
        .unwrap()
        .to_string();
    assert!(
        reason.contains("old copy") && reason.contains("empty one"),
        "{reason}"
    );
}

/// Applier of a machine without a state, after the entries 0 and 1.
async fn applier(dir: &std::path::Path) -> (Applier, Arc<ReplicaCounters>) {
    let snapshots = Arc::new(Snapshots::open(dir, Arc::new(SpaceMonitor::new(dir, 0))).unwrap());
    let machine = Arc::new(Journal::default());
    let counters = Arc::<ReplicaCounters>::default();
    let mut applier = Applier::new(
        "test".to_owned(),
        machine,
        snapshots,
        Arc::new(Progress::new()),
        counters.clone(),
    );
    for index in 0..2 {
        apply(&mut applier, index).await.unwrap();
    }
    (applier, counters)
}

async fn apply(applier: &mut Applier, index: u64) -> std::io::Result<()> {
    applier
        .apply(stream::iter([Ok((
            Entry {
                log_id: log_id(1, index),
                payload: EntryPayload::Blank,
            },
            None,
        ))]))
        .await
}

#[tokio::test]
async fn an_entry_that_is_not_the_next_one_ends_the_replica() {
    for index in [1, 3] {
        let dir = tempfile::tempdir().unwrap();
        let (mut applier, counters) = applier(dir.path()).await;
        assert!(apply(&mut applier, index).await.is_err());
        assert!(counters.log.failure().unwrap().contains("out of order"));
        assert_eq!(applier.applied_state().await.unwrap().0, Some(log_id(1, 1)));
    }
}

#[tokio::test]
async fn a_snapshot_behind_the_applied_entries_ends_the_replica() {
    let dir = tempfile::tempdir().unwrap();
    let (mut applier, counters) = applier(dir.path()).await;
    let taken = applier
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    apply(&mut applier, 2).await.unwrap();
    assert!(
        applier
            .install_snapshot(&taken.meta, taken.snapshot)
            .await
            .is_err()
    );
    assert!(counters.log.failure().unwrap().contains("out of order"));
    assert_eq!(applier.applied_state().await.unwrap().0, Some(log_id(1, 2)));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_sends_no_append() {
    let scene = Scene::start().await;
    let append = || AppendEntriesRequest {
        vote: scene.vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    assert!(scene.append(append()).await);
    scene.world.nodes[&scene.leader]
        .transfer_leader(3)
        .await
        .unwrap();
    scene.world.calm_down().await;
    assert!(!scene.append(append()).await);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_committed_entries_is_answered_when_they_are_on_disk() {
    let scene = Scene::start().await;
    let leader = &scene.world.nodes[&scene.leader];
    let follower = &scene.world.nodes[&scene.follower];
    Disk::of(&scene.world.settings(scene.follower, "data").data_dir).set_pace(|| SECOND);
    let began = Instant::now();
    let index = leader
        .propose(Bytes::from_static(b"y"))
        .await
        .unwrap()
        .index;
    leader.trigger_snapshot().await.unwrap();
    follower
        .wait_applied(index, SECOND / 2)
        .await
        .expect("an entry is applied before its flush");
    let snapshot = leader.parts().0.get_snapshot().await.unwrap().unwrap();
    let mut sender = scene.sender(scene.leader, true).await;
    let answer = sender
        .full_snapshot(
            scene.vote,
            snapshot,
            std::future::pending(),
            RPCOption::new(SECOND),
        )
        .await;
    assert_eq!(answer.unwrap().vote, scene.vote);
    assert!(
        began.elapsed() >= SECOND,
        "the flush takes 1 s, and the answer came after {:?}",
        began.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_transfer_of_the_current_term_overrides_the_lease() {
    let scene = Scene::start().await;
    let mut candidate = scene.sender(3, false).await;
    let term = scene.vote.leader_id.term;
    for (term, granted) in [(term, false), (term + 1, true)] {
        let request = VoteRequest {
            vote: Vote::new(term, 3),
            last_log_id: Some(scene.last),
            leadership_transfer_from: Some(scene.vote),
        };
        assert_eq!(
            candidate
                .vote(request, RPCOption::new(SECOND))
                .await
                .unwrap()
                .vote_granted,
            granted,
            "term {term}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_voted_for_its_successor_invents_no_later_vote() {
    let Scene {
        world,
        leader,
        follower,
        vote,
        ..
    } = Scene::start().await;
    let own_vote = || {
        world.nodes[&leader]
            .parts()
            .0
            .server_metrics()
            .borrow_watched()
            .vote
    };
    let hears_no_more = async {
        while own_vote() == vote {
            sleep(Duration::from_millis(1)).await;
        }
        world.links.cut(leader, [2, 3]);
    };
    let (transferred, ()) = tokio::join!(
        world.nodes[&leader].transfer_leader(follower),
        hears_no_more
    );
    assert!(transferred.is_err(), "the successor was not heard");
    sleep(Duration::from_millis(50)).await;
    assert_ne!(own_vote(), Vote::new(vote.leader_id.term + 2, follower));
}

#[tokio::test(start_paused = true)]
async fn a_leader_outlasts_a_later_vote_that_a_follower_has_invented_for_it() {
    let scene = Scene::start().await;
    let term = scene.vote.leader_id.term + 1;
    let invented = VoteRequest {
        vote: Vote::new(term, scene.leader),
        last_log_id: Some(scene.last),
        leadership_transfer_from: Some(scene.vote),
    };
    let (follower, _) = scene.world.nodes[&scene.follower].parts();
    assert!(follower.vote(invented).await.unwrap().vote_granted);

    sleep(30 * SECOND).await;
    let (leader, _) = scene.world.leader().await;
    let proposal = scene.world.nodes[&leader].propose(Bytes::from_static(b"y"));
    let index = proposal.await.unwrap().index;
    for node in scene.world.nodes.values() {
        node.wait_applied(index, SECOND).await.unwrap();
    }
}
