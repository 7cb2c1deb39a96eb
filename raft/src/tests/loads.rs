//! Members that load their state for minutes, in simulated time.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::LastValue;
use super::elections::{NEARBY, SimulatedCluster};
use crate::{ChangeError, FatalReason, FrozenState, NodeId, StateMachine};

const SECOND: Duration = Duration::from_secs(1);
const LOAD_TIME: Duration = Duration::from_secs(90);

/// A machine whose loads take long, and whose entries cost much.
#[derive(Default)]
struct LargeState {
    value: LastValue,
    load_time: Duration,
    entry_cost: u64,
    replay_cost: AtomicU64,
}

impl LargeState {
    fn value(&self) -> Vec<u8> {
        self.value.0.lock().unwrap().clone()
    }
}

impl StateMachine for LargeState {
    fn apply(&self, index: u64, data: &[u8], reply: Option<&mut Vec<u8>>) -> io::Result<()> {
        self.replay_cost.fetch_add(self.entry_cost, Relaxed);
        self.value.apply(index, data, reply)
    }

    fn applied(&self, _: u64) {}

    fn replay_cost(&self) -> u64 {
        self.replay_cost.load(Relaxed)
    }

    fn load_time(&self) -> Duration {
        self.load_time
    }

    fn freeze(&self) -> Box<dyn FrozenState> {
        self.replay_cost.store(0, Relaxed);
        self.value.freeze()
    }

    fn restore(&self, index: u64, from: &mut dyn Read) -> io::Result<()> {
        self.value.restore(index, from)
    }
}

impl SimulatedCluster {
    /// Node 1 leads, and every node has a snapshot with an entry behind it.
    async fn with_snapshots() -> SimulatedCluster {
        let world = SimulatedCluster::start(NEARBY).await;
        world.make_leader(1).await;

        world.write("in the snapshot").await;
        for node in world.nodes.values() {
            node.trigger_snapshot().await.unwrap();
        }
        world.write("in the log").await;
        world
    }

    async fn make_leader(&self, id: NodeId) {
        self.calm_down().await;
        let (leader, _) = self.leader().await;
        self.nodes[&leader].transfer_leader(id).await.unwrap();
        self.calm_down().await;
    }

    /// Commits a value, and leaves the followers time to hear of it.
    async fn write(&self, value: &'static str) -> u64 {
        let (leader, _) = self.leader().await;
        let reply = self.nodes[&leader].propose(Bytes::from(value)).await;
        sleep(SECOND).await;
        reply.unwrap().index
    }

    async fn restart_with(&mut self, id: NodeId, machine: LargeState) -> Arc<LargeState> {
        if self.nodes.contains_key(&id) {
            self.stop(id).await;
        }

        let machine = Arc::new(machine);
        let raft = self
            .launch_with(self.settings(id, "data"), machine.clone())
            .await;
        self.nodes.insert(id, raft);
        sleep(2 * SECOND).await;
        machine
    }

    async fn restart_slowly(&mut self, id: NodeId) -> Arc<LargeState> {
        let machine = LargeState {
            load_time: LOAD_TIME,
            ..LargeState::default()
        };
        self.restart_with(id, machine).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_loading_member_stores_entries_and_answers_no_read() {
    let mut world = SimulatedCluster::with_snapshots().await;
    let machine = world.restart_slowly(2).await;
    world.stop(3).await;

    // More commits than the queue of openraft's state machine holds.
    for _ in 0..1500 {
        world.nodes[&1].propose(Bytes::from("x")).await.unwrap();
    }
    let index = world.write("last").await;

    let loading = &world.nodes[&2];
    assert!(loading.read_index().await.is_err());
    assert_eq!(loading.applied(), 0);
    assert_eq!(loading.loading().unwrap().entries, 1502);
    let members = world.nodes[&1].status().members;
    assert!(
        members
            .iter()
            .all(|member| member.loading == (member.id == 2))
    );

    loading.loaded().await;
    assert_eq!(loading.read_index().await, Ok(index));
    assert_eq!(machine.value(), b"last");
}

#[tokio::test(start_paused = true)]
async fn a_loading_member_takes_no_snapshot() {
    let mut world = SimulatedCluster::with_snapshots().await;
    world.restart_slowly(2).await;
    let loading = &world.nodes[&2];
    let before = loading.status().snapshot;

    let index = world.write("later").await;
    loading.parts().0.trigger().snapshot().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(loading.status().snapshot, before);

    loading.loaded().await;
    assert_eq!(loading.trigger_snapshot().await, Ok(index));
}

#[tokio::test(start_paused = true)]
async fn leadership_is_not_handed_to_a_loading_member() {
    let mut world = SimulatedCluster::with_snapshots().await;
    world.restart_slowly(2).await;

    assert_eq!(
        world.nodes[&1].transfer_leader(2).await,
        Err(ChangeError::Loading(2))
    );
    assert!(world.nodes[&1].hand_over(SECOND).await);
    world.calm_down().await;
    assert_eq!(world.leader().await.0, 3);

    // A leader that has not heard of the load asks anyway, and then stops.
    let (leader, _) = world.nodes[&3].parts();
    leader.trigger().transfer_leader(2).await.unwrap();
    sleep(SECOND / 10).await;
    world.stop(3).await;
    assert_eq!(world.leader().await.0, 1);
    assert!(world.nodes[&2].loading().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_candidate_gets_the_entries_that_only_a_loading_member_has() {
    let mut world = SimulatedCluster::with_snapshots().await;
    world.restart_slowly(2).await;
    world.stop(3).await;

    // They need several appends.
    for _ in 0..4 {
        world.nodes[&1]
            .propose(vec![0; 700_000].into())
            .await
            .unwrap();
    }
    world.write("acknowledged").await;
    world.stop(1).await;

    let machine = world.restart_with(3, LargeState::default()).await;
    let (leader, took) = world.leader().await;
    assert_eq!(leader, 3);
    assert!(took < SECOND, "{took:?}");
    assert_eq!(machine.value(), b"acknowledged");

    world.write("next").await;
    assert!(world.nodes[&2].loading().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_loading_member_replaces_the_uncommitted_entries_of_a_candidate() {
    let mut world = SimulatedCluster::with_snapshots().await;
    world.stop(2).await;
    world.stop(3).await;
    for _ in 0..3 {
        let proposal = world.nodes[&1].propose(Bytes::from("never committed"));
        assert!(timeout(SECOND / 100, proposal).await.is_err());
    }
    world.stop(1).await;

    world.start_one(3).await;
    world.restart_slowly(2).await;
    world.write("acknowledged").await;
    world.stop(3).await;

    let machine = world.restart_with(1, LargeState::default()).await;
    assert_eq!(world.leader().await.0, 1);
    assert_eq!(machine.value(), b"acknowledged");
    assert!(world.nodes[&2].loading().is_some());
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_of_all_the_first_loaded_member_leads() {
    let mut world = SimulatedCluster::with_snapshots().await;
    let term = world.term();
    for id in 1..=3 {
        world.stop(id).await;
    }

    world.restart_slowly(1).await;
    world.restart_slowly(3).await;
    let quickest = LargeState {
        load_time: 20 * SECOND,
        ..LargeState::default()
    };
    let machine = world.restart_with(2, quickest).await;
    sleep(15 * SECOND).await;
    assert_eq!(world.term(), term, "nobody has stood for election");

    assert_eq!(world.leader().await.0, 2);
    assert_eq!(machine.value(), b"in the log");
    world.write("next").await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_ends_a_member_that_has_counted() {
    let mut world = SimulatedCluster::with_snapshots().await;
    world.stop(2).await;
    let folder = world.settings(2, "data").data_dir.join("snapshots");
    let file = folder.read_dir().unwrap().next().unwrap().unwrap().path();
    let mut bytes = std::fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&file, bytes).unwrap();

    world.restart_slowly(2).await;
    let damaged = &world.nodes[&2];
    let index = world.write("stored").await;
    assert_eq!(damaged.status().last_log, Some(index));

    let Ok(FatalReason::Load(why)) = timeout(LOAD_TIME, damaged.stopped()).await else {
        panic!("the load has not failed");
    };
    assert!(
        why.contains(file.to_str().unwrap()) && why.contains("empty directory"),
        "{why}"
    );
    assert!(damaged.loading().is_some());
    assert_eq!(damaged.applied(), 0);
}

#[tokio::test(start_paused = true)]
async fn costly_entries_cause_snapshots_and_a_late_member_gets_one() {
    let mut world = SimulatedCluster::with_snapshots().await;
    let costly = LargeState {
        entry_cost: 2 << 20,
        ..LargeState::default()
    };
    world.restart_with(3, costly).await;
    world.make_leader(3).await;
    world.stop(2).await;

    for _ in 0..20 {
        let index = world.write("costly").await;
        assert!(world.nodes[&3].status().snapshot > Some(index - 5));
    }
    let leader = &world.nodes[&3];
    assert_eq!(leader.counters().snapshots_built.count, 5);
    let status = leader.status();
    assert_eq!(status.purged, status.snapshot.map(|index| index - 4));

    // The snapshot of the leader replaces the load that has begun.
    let machine = world.restart_slowly(2).await;
    world.stop(1).await;
    world.write("last").await;
    assert_eq!(world.nodes[&2].counters().snapshots_installed.count, 1);

    world.nodes[&2].loaded().await;
    assert_eq!(machine.value(), b"last");
}
