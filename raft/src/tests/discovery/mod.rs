//! Nodes that all have the same settings, in simulated time: founding, growth, lost volumes, moves
//! and restores.

mod old_copies;
pub(super) mod world;

use std::time::Duration;

use switchboard_test_support::effort;

use crate::{FatalReason, Standing};
use world::{Place, World};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_cluster_is_founded_only_when_all_listed_nodes_answer() {
    let mut world = World::new(3);
    world.start(1).await;
    world.start(2).await;
    world.stands_still().await;
    assert!(
        world.obstacle(2).contains("3 does not answer"),
        "{}",
        world.obstacle(2)
    );
    world.list.insert(4);
    world.start(3).await;
    world.stands_still().await;
    assert!(
        world.obstacle(1).contains("the same --nodes"),
        "{}",
        world.obstacle(1)
    );
    world.stop(3).await;
    world.list.remove(&4);
    world.start(3).await;
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn one_node_grows_to_three_and_five_shrinks_and_grows_again_on_the_old_volumes() {
    let mut world = World::founded(1).await;
    for (nodes, voters) in [(2, 1), (3, 3), (4, 3), (5, 5)] {
        world.list.insert(nodes);
        world.start_all().await;
        world.settle(voters).await;
    }
    let four = world.id(4);
    let five = world.id(5);
    world.stop(5).await;
    world.remove(five).await;
    world.remove(four).await;
    world.pass(SECOND * 10).await;
    assert_eq!(
        world.raft(4).standing(),
        Standing::Removed,
        "a node that was removed while it ran stays out"
    );
    world.stop(4).await;
    world.settle(3).await;
    world.start_all().await;
    world.settle(5).await;
    assert_eq!(world.ended, [FatalReason::RemovedWhileAway]);
    assert!(world.id(4) != four && world.id(5) != five);
    assert!(world.volumes[&5].join("former/identity").exists());
}

#[tokio::test(start_paused = true)]
async fn a_lost_volume_is_replaced_again_and_again() {
    let mut world = World::founded(3).await;
    for round in 0..effort(6, 300) {
        let place = 1 + round % 3;
        let former = world.id(place);
        world.lose_volume(place).await;
        world.start(place).await;
        world.settle(3).await;
        assert!(!world.voters().contains(&former));
    }
}

#[tokio::test(start_paused = true)]
async fn five_nodes_survive_two_lost_volumes() {
    let mut world = World::founded(5).await;
    for place in [1, 4] {
        world.lose_volume(place).await;
    }
    world.start_all().await;
    world.settle(5).await;
}

#[tokio::test(start_paused = true)]
async fn silence_removes_nobody_and_nothing_is_replaced_without_a_majority() {
    let mut world = World::founded(3).await;
    let voters = world.voters();
    world.stop(2).await;
    world.pass(SECOND * 20).await;
    assert_eq!(world.voters(), voters);
    world.lose_volume(3).await;
    world.start(3).await;
    world.stands_still().await;
    assert!(
        world
            .raft(1)
            .status()
            .members
            .iter()
            .map(|member| member.id)
            .eq(voters)
    );
    world.start(2).await;
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn voters_whose_volumes_come_back_stay_members() {
    let mut world = World::founded(3).await;
    let voters = world.voters();
    for round in 0..effort(6, 40) {
        let leader = world.leader().unwrap().status().id;
        let followers: Vec<Place> = (1..=3).filter(|place| world.id(*place) != leader).collect();
        let volumes = world.volumes.clone();
        for place in &followers {
            world.lose_volume(*place).await;
        }
        world.start_all().await;
        world
            .pass(SECOND + Duration::from_millis(170 * round))
            .await;
        for place in &followers {
            world.stop(*place).await;
        }
        world.volumes = volumes;
        world.start_all().await;
        world.settle(3).await;
        assert_eq!(world.voters(), voters, "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_autopilot_the_operator_removes_and_promotes() {
    let mut world = World::new(3);
    world.autopilot = false;
    world.start_all().await;
    world.settle(3).await;
    let former = world.id(2);
    world.lose_volume(2).await;
    world.start(2).await;
    world.pass(SECOND * 10).await;
    assert!(
        world
            .obstacle(2)
            .contains(&format!("members remove {former}")),
        "{}",
        world.obstacle(2)
    );
    world.remove(former).await;
    world.pass(SECOND * 10).await;
    world.settle(2).await;
    world.leader().unwrap().promote(world.id(2)).await.unwrap();
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn two_empty_nodes_found_nothing_beside_a_survivor_and_a_restore_brings_all_three_back() {
    let mut world = World::founded(3).await;
    world.links.cut(3, 1..=3);
    world.lose_volume(1).await;
    world.lose_volume(2).await;
    world.start_all().await;
    world.stands_still().await;
    assert!(
        world.obstacle(1).contains("3 does not answer"),
        "{}",
        world.obstacle(1)
    );
    world.links.heal();
    world.stands_still().await;
    assert!(
        world.obstacle(1).contains("force-new-cluster"),
        "{}",
        world.obstacle(1)
    );

    world.accept_loss(3);
    let backup = world.backup(3);
    world.stop(3).await;
    world.restore(3, &*backup);
    world.start(3).await;
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_on_two_nodes_starts_no_cluster_until_one_of_them_is_empty() {
    let mut world = World::founded(3).await;
    world.accept_loss(1);
    let backup = world.backup(1);
    for place in 1..=3 {
        world.lose_volume(place).await;
    }
    world.restore(1, &*backup);
    world.restore(2, &*backup);
    world.start_all().await;
    world.stands_still().await;
    assert!(
        world.obstacle(1).contains("2 holds a restored state"),
        "{}",
        world.obstacle(1)
    );
    world.stop(2).await;
    world.start(2).await;
    world.stands_still().await;
    world.lose_volume(1).await;
    world.start(1).await;
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn empty_nodes_with_an_outdated_list_found_nothing_while_a_survivor_looks_for_them() {
    let mut world = World::founded(5).await;
    for place in 1..=3 {
        world.lose_volume(place).await;
    }
    world.list = (1..=3).collect();
    world.start(2).await;
    world.pass(SECOND * 3).await;
    world.start_all().await;
    world.stands_still().await;
    assert!(
        world.obstacle(1).contains("looks for its former member"),
        "{}",
        world.obstacle(1)
    );
}

#[tokio::test(start_paused = true)]
async fn members_move_to_other_addresses_one_by_one_and_all_at_once() {
    let mut world = World::founded(3).await;
    let voters = world.voters();
    for (from, to) in [(1, 11), (2, 12), (3, 13), (11, 1), (12, 22)] {
        world.move_volume(from, to).await;
        world.start(to).await;
        world.settle(3).await;
    }
    for (from, to) in [(1, 31), (22, 32), (13, 33)] {
        world.move_volume(from, to).await;
    }
    world.start_all().await;
    world.settle(3).await;
    assert_eq!(world.voters(), voters);
    let status = world.leader().unwrap().status();
    assert!(
        status
            .members
            .iter()
            .all(|member| member.addresses.api == format!("api-{}", member.addresses.peer))
    );
}

/// Seeded choices.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

/// Whether a majority of the voters keeps its data without this machine, in every membership that
/// may be in force.
fn can_lose(world: &World, place: Place) -> bool {
    let kept = world.volumes.iter().filter(|(other, _)| **other != place);
    let kept: Vec<_> = kept
        .filter_map(|(_, volume)| crate::stored_id(volume, true))
        .collect();
    let Some(status) = world.leader().map(|leader| leader.status()) else {
        return false;
    };
    let is_current = status.quorum_acked_ms_ago.is_some_and(|ms| ms < 150)
        && status.committed == status.last_log;
    is_current
        && !status.joint
        && world.voters().iter().filter(|id| kept.contains(id)).count() >= status.quorum
}

#[tokio::test(start_paused = true)]
async fn crashes_partitions_and_lost_volumes_during_growth_lose_no_write_and_found_no_second_cluster()
 {
    let mut lost = 0;
    for seed in 0..effort(2, 60) {
        println!("seed {seed}");
        let mut dice = Dice(seed);
        let mut world = World::new(3);
        world.is_calm = false;
        world.start_all().await;
        for round in 0..40 {
            world.pass(Duration::from_millis(dice.below(1500))).await;
            let place = 1 + dice.below(world.list.len() as u64);
            match dice.below(8) {
                _ if round >= 15 && world.list.len() == 3 && world.leader().is_some() => {
                    world.list.extend([4, 5])
                }
                0 => world.stop(place).await,
                1 => world
                    .links
                    .cut(place, (1..=5).filter(|_| dice.below(4) > 0)),
                2 | 3 if can_lose(&world, place) => {
                    world.lose_volume(place).await;
                    lost += 1;
                }
                4 => world.links.heal(),
                _ => world.start_all().await,
            }
        }
        world.links.heal();
        world.start_all().await;
        world.settle(world.list.len() as u64).await;
        for place in 1..=5 {
            world.stop(place).await;
        }
    }
    assert!(lost > 0);
}
