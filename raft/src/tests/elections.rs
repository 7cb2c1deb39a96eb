//! Elections on slow disks and over long distances: clusters of real replicas in simulated time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::LastValue;
use super::links::{Dialer, Links};
use crate::simulation::{self, Disk};
use crate::{Addresses, LogEngine, NodeId, ProposalEffect, Raft, Settings, StateMachine};

const MS: Duration = Duration::from_millis(1);

/// Size, delays and timers of a cluster.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    members: u64,
    flush: Duration,
    round_trip: Duration,
    election: (Duration, Duration),
}

/// Three members close together, with fast disks and the default timers.
pub(super) const NEARBY: Plan = Plan {
    members: 3,
    flush: MS,
    round_trip: Duration::from_micros(200),
    election: (ms(300), ms(600)),
};

/// Five members like those.
pub(super) const FIVE: Plan = Plan {
    members: 5,
    ..NEARBY
};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(super) struct SimulatedCluster {
    dir: TempDir,
    pub(super) links: Arc<Links>,
    plan: Plan,
    pub(super) nodes: BTreeMap<NodeId, Raft>,
}

impl SimulatedCluster {
    /// Starts a cluster for the first time.
    pub(super) async fn start(plan: Plan) -> SimulatedCluster {
        simulation::enter();
        let dir = tempfile::tempdir().unwrap();
        let links = Links::new(plan.round_trip);
        let mut world = SimulatedCluster {
            dir,
            links,
            plan,
            nodes: BTreeMap::new(),
        };
        world.start_all().await;
        world
    }

    /// Settings of a founder whose data directory has this name.
    pub(super) fn settings(&self, id: NodeId, directory: &str) -> Settings {
        let addresses = |id: NodeId| Addresses {
            peer: id.to_string(),
            api: String::new(),
        };
        let mut settings = Settings::new(
            id,
            "test",
            self.dir.path().join(format!("{directory}-{id}")),
            id,
        );
        let flush = self.plan.flush;
        Disk::of(&settings.data_dir).set_pace(move || flush);
        settings.founders = (1..=self.plan.members)
            .map(|id| (id, addresses(id)))
            .collect();
        settings.advertise = addresses(id);
        settings.election = self.plan.election;
        settings.engine = LogEngine::Memory;
        settings.limits.disk_reserve_bytes = 0;
        settings
    }

    /// Starts a replica that answers at the address of its id.
    pub(super) async fn launch(&self, settings: Settings) -> Raft {
        self.launch_with(settings, Arc::new(LastValue::default()))
            .await
    }

    pub(super) async fn launch_with(
        &self,
        settings: Settings,
        machine: Arc<dyn StateMachine>,
    ) -> Raft {
        let id = settings.id;
        let dialer = Arc::new(Dialer {
            links: self.links.clone(),
            from: id,
        });
        let raft = Raft::start(settings, machine, dialer).await.unwrap();
        self.links.nodes.lock().unwrap().insert(id, raft.clone());
        raft
    }

    pub(super) async fn start_one(&mut self, id: NodeId) {
        let raft = self.launch(self.settings(id, "data")).await;
        self.nodes.insert(id, raft);
    }

    async fn start_all(&mut self) {
        for id in 1..=self.plan.members {
            self.start_one(id).await;
        }
    }

    pub(super) async fn stop(&mut self, id: NodeId) {
        self.links.nodes.lock().unwrap().remove(&id);
        self.nodes.remove(&id).unwrap().shutdown().await;
    }

    pub(super) fn term(&self) -> u64 {
        self.nodes
            .values()
            .map(|raft| raft.status().term)
            .max()
            .unwrap()
    }

    /// Leader of the latest term, and the time until it was elected. Members in `left_out` are
    /// ignored.
    async fn leader_without(&self, left_out: &[NodeId]) -> (NodeId, Duration) {
        let began = Instant::now();
        loop {
            let others = self.nodes.iter().filter(|(id, _)| !left_out.contains(id));
            let leaders = others.filter(|(_, raft)| raft.leadership().borrow().is_some());
            if let Some((id, _)) = leaders.max_by_key(|(_, raft)| raft.status().term) {
                return (*id, began.elapsed());
            }
            assert!(began.elapsed() < ms(60_000), "nobody is elected");
            sleep(MS).await;
        }
    }

    pub(super) async fn leader(&self) -> (NodeId, Duration) {
        self.leader_without(&[]).await
    }

    /// Silences the leader. Returns the time until another one leads.
    async fn replace(&mut self) -> Duration {
        let (former, _) = self.leader().await;
        self.links.cut(former, 1..=self.plan.members);
        let (_, took) = self.leader_without(&[former]).await;
        self.links.heal();
        self.calm_down().await;
        took
    }

    /// Waits until every member follows the same leader.
    pub(super) async fn calm_down(&self) {
        let began = Instant::now();
        loop {
            let (leader, _) = self.leader().await;
            let term = self.term();
            if self
                .nodes
                .values()
                .map(Raft::status)
                .all(|status| (status.leader, status.term) == (Some(leader), term))
            {
                return;
            }
            assert!(
                began.elapsed() < ms(20_000),
                "the members agree on a leader"
            );
            sleep(MS).await;
        }
    }

    /// Proposes and reads on every member for a while. Returns the number of refusals.
    async fn refusals(&self, time: Duration) -> usize {
        let until = Instant::now() + time;
        let mut refused = 0;
        while Instant::now() < until {
            let (leader, _) = self.leader().await;
            refused += usize::from(
                self.nodes[&leader]
                    .propose(Bytes::from_static(b"x"))
                    .await
                    .is_err(),
            );
            for raft in self.nodes.values() {
                refused += usize::from(raft.read_index().await.is_err());
            }
            sleep(ms(137)).await;
        }
        refused
    }

    /// Checks that the cluster works and nobody stands for election.
    async fn is_stable(&self) {
        self.calm_down().await;
        let term = self.term();
        assert_eq!(
            (self.refusals(ms(5000)).await, self.term()),
            (0, term),
            "it works, and nobody stands for election"
        );
    }
}

/// Elects a leader in a new cluster, after the loss of the first leader, and after a restart of all
/// members.
async fn elects_within_five_seconds(plan: Plan) {
    let mut world = SimulatedCluster::start(plan).await;
    let (_, founded) = world.leader().await;
    world.is_stable().await;
    let replaced = world.replace().await;
    world.is_stable().await;
    for id in 1..=plan.members {
        world.stop(id).await;
    }
    world.start_all().await;
    let (_, restarted) = world.leader().await;
    world.is_stable().await;
    let took = [founded, replaced, restarted];
    assert!(took.iter().all(|took| *took < ms(5000)), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_soon_although_flushes_take_350_ms() {
    elects_within_five_seconds(Plan {
        flush: ms(350),
        ..NEARBY
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_soon_among_members_100_ms_apart() {
    elects_within_five_seconds(Plan {
        round_trip: ms(100),
        ..NEARBY
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_soon_on_slow_disks_far_apart() {
    elects_within_five_seconds(Plan {
        flush: ms(350),
        round_trip: ms(100),
        ..NEARBY
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn nearby_a_leader_is_replaced_as_soon_as_its_silence_is_long_enough() {
    let mut world = SimulatedCluster::start(NEARBY).await;
    for _ in 0..10 {
        let took = world.replace().await;
        // The leader may already have been silent for a heartbeat.
        assert!((ms(300)..ms(650)).contains(&took), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_silence_is_spread_over_the_whole_range() {
    let mut world = SimulatedCluster::start(Plan {
        election: (ms(300), ms(4000)),
        ..NEARBY
    })
    .await;
    let mut took = Vec::new();
    for _ in 0..12 {
        took.push(world.replace().await);
    }
    assert!(
        took.iter().all(|took| (ms(300)..ms(4050)).contains(took)),
        "{took:?}"
    );
    assert!(took.iter().any(|took| *took < ms(2000)), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_away_for_a_moment_goes_on() {
    let world = SimulatedCluster::start(NEARBY).await;
    let (leader, _) = world.leader().await;
    world.calm_down().await;
    let term = world.term();
    for _ in 0..5 {
        // Longer than the leader's lease, but shorter than the others wait.
        world.links.cut(leader, 1..=3);
        sleep(ms(320)).await;
        world.links.heal();
        sleep(ms(1000)).await;
    }
    assert_eq!((world.leader().await.0, world.term()), (leader, term));
}

#[tokio::test(start_paused = true)]
async fn leadership_is_handed_over_on_slow_disks_far_apart() {
    let world = SimulatedCluster::start(Plan {
        flush: ms(350),
        round_trip: ms(100),
        ..NEARBY
    })
    .await;
    let (leader, _) = world.leader().await;
    world.calm_down().await;
    let to = 1 + leader % 3;
    let term = world.term();
    world.nodes[&leader].transfer_leader(to).await.unwrap();
    assert_eq!(world.leader_without(&[leader]).await.0, to);
    assert_eq!(world.term(), term + 1, "one election is enough");
}

/// A leader that is removed hears nothing from its successor.
#[tokio::test(start_paused = true)]
async fn a_leader_knows_the_outcome_of_its_proposals_before_it_hands_over() {
    for lead_ms in 0..12 {
        let world = SimulatedCluster::start(Plan {
            flush: ms(5),
            round_trip: ms(4),
            ..NEARBY
        })
        .await;
        let (leader, _) = world.leader().await;
        world.calm_down().await;
        let raft = &world.nodes[&leader];
        let term = raft.term();

        // The successor then has entries that the leader can't commit yet.
        let successor = 1 + leader % 3;
        world.links.cut(leader, [1 + successor % 3]);
        Disk::of(&world.settings(leader, "data").data_dir).set_pace(|| ms(40));

        let propose = async || loop {
            if let Err(error) = raft.propose(Bytes::from_static(b"value")).await {
                return error;
            }
        };
        let transfer = async {
            sleep(ms(lead_ms)).await;
            let _ = raft.transfer_leader(successor).await;
        };
        let cut = async {
            while raft.term() == term {
                sleep(MS).await;
            }
            world.links.cut(leader, 1..=3);
        };
        let proposers = (0..8).map(async |index| {
            sleep(ms(index)).await;
            propose().await
        });
        let (errors, (), ()) = tokio::join!(join_all(proposers), transfer, cut);

        for error in errors {
            assert_eq!(error.applied(), ProposalEffect::No, "{lead_ms} ms: {error}");
        }
    }
}

/// The only member that the leader still reaches is needed to elect another leader.
#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_lets_the_others_elect_one() {
    let mut world = SimulatedCluster::start(Plan {
        members: 5,
        ..NEARBY
    })
    .await;
    let (leader, _) = world.leader().await;
    world.calm_down().await;
    let others: Vec<NodeId> = (1..=5).filter(|id| *id != leader).collect();
    world.stop(others[0]).await;
    world.links.cut(leader, [others[1], others[2]]);
    let (_, took) = world.leader_without(&[leader]).await;
    assert!(took < ms(5000), "{took:?}");
}

/// Run with `cargo test -p switchboard-raft --features simulation measure_elections -- --ignored
/// --nocapture`.
#[tokio::test(start_paused = true)]
#[ignore = "a measurement"]
async fn measure_elections() {
    println!("flush, round trip, election: leader replaced after (median, longest of 20); refused");
    let only = std::env::var("ELECTION_ROWS").ok();
    for (row, (flush, round_trip, election)) in [
        (0, 0, (300, 600)),
        (50, 0, (300, 600)),
        (350, 0, (300, 600)),
        (1000, 0, (300, 600)),
        (0, 50, (300, 600)),
        (0, 100, (300, 600)),
        (0, 130, (300, 600)),
        (350, 100, (300, 600)),
        (0, 200, (600, 1200)),
        (350, 200, (600, 1200)),
        (0, 300, (900, 1800)),
    ]
    .into_iter()
    .enumerate()
    {
        if only
            .as_ref()
            .is_some_and(|only| !only.split(',').any(|wanted| wanted == row.to_string()))
        {
            continue;
        }
        let election = (ms(election.0), ms(election.1));
        let plan = Plan {
            flush: ms(flush).max(MS),
            round_trip: ms(round_trip).max(MS),
            election,
            ..NEARBY
        };
        let mut world = SimulatedCluster::start(plan).await;
        let mut took = Vec::new();
        let mut refused = 0;
        for _ in 0..20 {
            took.push(world.replace().await);
            refused += world.refusals(ms(1000)).await;
        }
        took.sort_unstable();
        println!(
            "{flush} ms, {round_trip} ms, {election:?}: {:?}, {:?}; {refused}",
            took[10], took[19]
        );
    }
}
