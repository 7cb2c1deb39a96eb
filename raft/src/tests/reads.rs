//! Reads that the leader and the asking follower confirm alone, in simulated time.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::elections::{FIVE, NEARBY, Plan, SimulatedCluster};
use crate::elections::Trust;
use crate::entry::Vote;
use crate::leadership::leader_of;
use crate::net::frame::{Purpose, ReadAnswer, ReadMessage};
use crate::net::link::{Destination, Link};
use crate::{NodeId, Raft, Settings};

const SECOND: Duration = Duration::from_secs(1);

/// Settled cluster with its leader and one follower.
struct Group {
    world: SimulatedCluster,
    leader: Raft,
    follower: Raft,
}

impl Group {
    async fn start(plan: Plan) -> Group {
        let world = SimulatedCluster::start(plan).await;
        sleep(2 * SECOND).await;
        world.calm_down().await;

        let (leader, _) = world.leader().await;
        Group {
            leader: world.nodes[&leader].clone(),
            follower: world.nodes[&(leader % 3 + 1)].clone(),
            world,
        }
    }

    /// Rounds of heartbeats that some work takes.
    async fn rounds<T>(&self, work: impl Future<Output = T>) -> (u64, T) {
        let before = self.leader.counters().read_rounds;
        let result = work.await;
        (self.leader.counters().read_rounds - before, result)
    }

    /// Cuts the leader and one other member off from the rest.
    fn isolate_leader_with(&self, other: NodeId) {
        let pair = [self.leader.status().id, other];
        let rest = Vec::from_iter((1..=5).filter(|id| !pair.contains(id)));
        for id in pair {
            self.world.links.cut(id, rest.clone());
        }
    }

    /// Opens the follower's link for reads.
    async fn link(&self) -> Link {
        let (raft, local) = self.follower.parts();
        let (id, record) = leader_of(&raft).unwrap();
        let to = Destination::member(id, &record);
        Link::open(&local, &to, Purpose::Read).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_among_three_reads_each_write_at_once_without_heartbeats() {
    let group = Group::start(NEARBY).await;

    for _ in 0..300 {
        let written = group.leader.propose(Bytes::from("x")).await.unwrap();
        let began = Instant::now();
        let (rounds, index) = group.rounds(group.follower.read_index()).await;

        assert_eq!((rounds, index), (0, Ok(written.index)));
        assert!(began.elapsed() < Duration::from_millis(20));
    }
}

#[tokio::test(start_paused = true)]
async fn two_of_five_voters_confirm_no_read() {
    let group = Group::start(FIVE).await;
    group.follower.read_index().await.unwrap();

    // The lease of the leader still runs.
    group.isolate_leader_with(group.follower.status().id);
    assert!(group.follower.read_index().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_leader_and_a_learner_confirm_no_read() {
    let group = Group::start(NEARBY).await;
    let settings = Settings {
        join: true,
        founders: [].into(),
        ..group.world.settings(4, "data")
    };
    let learner = group.world.launch(settings).await;
    group.leader.add_learner(4, "4").await.unwrap();
    sleep(2 * SECOND).await;
    learner.read_index().await.unwrap();

    group.isolate_leader_with(4);
    assert!(learner.read_index().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_has_voted_again_confirms_no_former_leadership() {
    let group = Group::start(NEARBY).await;
    let (_, local) = group.follower.parts();
    let mut link = group.link().await;
    let current = local.elections.reliable_vote().unwrap();
    let later = Vote::new(current.leader_id.term + 1, current.leader_id.node_id);

    for (vote, expected) in [(Some(current), 0), (Some(later), 1), (None, 1)] {
        let call = link.call(&local.decoder, ReadMessage { vote });
        let (rounds, answer) = group.rounds(call).await;
        assert!(matches!(answer, Ok(ReadAnswer::Index(_))), "{answer:?}");
        assert_eq!(rounds, expected, "{vote:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_without_its_clearance_confirms_no_leader() {
    let group = Group::start(NEARBY).await;
    let (_, local) = group.follower.parts();
    local.elections.set_trust(Trust::Pending);

    let (rounds, index) = group.rounds(group.follower.read_index()).await;
    assert_eq!((rounds, index.is_ok()), (1, true));
}

#[tokio::test(start_paused = true)]
async fn a_joint_membership_takes_a_round_of_heartbeats() {
    let group = Group::start(NEARBY).await;
    let pair = [group.leader.status().id, group.follower.status().id];
    let _half_done = group.leader.leave_half_done(&[&[1, 2, 3], &pair]).await;

    let (rounds, index) = group.rounds(group.follower.read_index()).await;
    assert_eq!((rounds, index.is_ok()), (1, true));
}

#[tokio::test(start_paused = true)]
async fn entries_and_heartbeats_signal_no_change_of_the_status() {
    let group = Group::start(NEARBY).await;
    let mut changes = group.follower.status_changes();
    changes.mark_unchanged();

    group.leader.propose(Bytes::from("x")).await.unwrap();
    group.leader.read_index().await.unwrap();
    sleep(SECOND).await;
    assert!(!changes.has_changed().unwrap());

    let successor = group.follower.status().id;
    group.leader.transfer_leader(successor).await.unwrap();
    group.world.calm_down().await;
    assert!(changes.has_changed().unwrap());
    assert_eq!(changes.borrow().leader, Some(successor));
}
