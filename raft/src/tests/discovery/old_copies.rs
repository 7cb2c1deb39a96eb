//! Old copies of volumes from earlier memberships, and restarts that must not be taken for them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::SECOND;
use super::world::{Place, World};
use crate::{FatalReason, Standing};

type Copies = BTreeMap<Place, PathBuf>;

async fn copy(world: &mut World, places: &[Place], voters: u64) -> Copies {
    let mut copies = Copies::new();
    for place in places {
        copies.insert(*place, world.copy_volume(*place).await);
        world.settle(voters).await;
    }
    copies
}

async fn grow(world: &mut World, nodes: u64) {
    world.list.extend(1..=nodes);
    world.start_all().await;
    world.settle(nodes).await;
}

/// Starts machines on their copies, cut off from all others.
async fn put_back(world: &mut World, copies: &Copies) {
    world.is_calm = false;
    for (place, copy) in copies {
        world.stop(*place).await;
        world.volumes.insert(*place, copy.clone());
        world
            .links
            .cut(*place, (1..=5).filter(|other| !copies.contains_key(other)));
    }
    for place in copies.keys() {
        world.start(*place).await;
    }
}

fn leaders(world: &World) -> Vec<Place> {
    world
        .running
        .keys()
        .copied()
        .filter(|place| world.raft(*place).leadership().borrow().is_some())
        .collect()
}

async fn none_leads(world: &mut World, copies: &Copies) {
    for _ in 0..100 {
        world.pass(Duration::from_millis(50)).await;
        assert!(
            leaders(world)
                .iter()
                .all(|place| !copies.contains_key(place)),
            "{:?} lead",
            leaders(world)
        );
    }
}

/// Asserts that the machines ask for empty volumes, and gives them those.
async fn empty_them(world: &mut World, places: &[Place]) {
    for place in places {
        let standing = world.raft(*place).standing();
        assert!(
            matches!(&standing, Standing::OldCopy(why) if why.contains("empty data directory")),
            "{standing:?}"
        );
    }
    for place in places {
        world.lose_volume(*place).await;
    }
    world
        .list
        .extend(1..=world.volumes.keys().copied().max().unwrap());
    world.start_all().await;
    world.settle(world.list.len() as u64).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_only_node_waits_for_the_others_and_then_asks_for_an_empty_volume() {
    let mut world = World::founded(1).await;
    let copies = copy(&mut world, &[1], 1).await;
    grow(&mut world, 3).await;
    put_back(&mut world, &copies).await;
    none_leads(&mut world, &copies).await;
    assert!(
        world.obstacle(1).contains("2 does not answer"),
        "{}",
        world.obstacle(1)
    );
    world.links.heal();
    none_leads(&mut world, &copies).await;
    assert_eq!(world.ended, []);
    empty_them(&mut world, &[1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_replaced_node_joins_as_a_new_one() {
    let mut world = World::founded(1).await;
    let copies = copy(&mut world, &[1], 1).await;
    grow(&mut world, 3).await;
    world.lose_volume(1).await;
    grow(&mut world, 3).await;
    put_back(&mut world, &copies).await;
    none_leads(&mut world, &copies).await;
    world.links.heal();
    world.settle(3).await;
    assert_eq!(world.ended, [FatalReason::RemovedWhileAway]);
    world.stop(1).await;
    grow(&mut world, 3).await;
    assert_eq!(
        world.raft(1).standing(),
        Standing::Member,
        "the mark went with the former data"
    );
}

#[tokio::test(start_paused = true)]
async fn a_copy_from_the_middle_of_growth_does_not_lead_its_learners() {
    let mut world = World::founded(1).await;
    world.stop(1).await;
    world.autopilot = false;
    world.list = (1..=3).collect();
    world.start_all().await;
    world.settle(1).await;
    let copies = copy(&mut world, &[1], 1).await;
    for place in [2, 3] {
        world.is_calm = false;
        world
            .leader()
            .unwrap()
            .promote(world.id(place))
            .await
            .unwrap();
    }
    world.settle(3).await;
    put_back(&mut world, &copies).await;
    none_leads(&mut world, &copies).await;
    world.links.heal();
    none_leads(&mut world, &copies).await;
    assert!(matches!(world.raft(1).standing(), Standing::OldCopy(_)));
}

#[tokio::test(start_paused = true)]
async fn copies_of_two_or_all_of_three_former_voters_elect_nobody_and_catch_up() {
    for places in [&[1, 2][..], &[1, 2, 3]] {
        let mut world = World::founded(3).await;
        let copies = copy(&mut world, places, 3).await;
        grow(&mut world, 5).await;
        world
            .leader()
            .unwrap()
            .transfer_leader(world.id(5))
            .await
            .unwrap();
        world.settle(5).await;
        put_back(&mut world, &copies).await;
        none_leads(&mut world, &copies).await;
        // Without a leader, the later voters need the votes of the copies.
        world.stop(5).await;
        world.links.heal();
        world.start(5).await;
        world.settle(5).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_does_not_answer_for_a_silent_survivor() {
    let mut world = World::founded(1).await;
    let copies = copy(&mut world, &[1], 1).await;
    grow(&mut world, 3).await;
    world.lose_volume(2).await;
    put_back(&mut world, &copies).await;
    world.links.heal();
    world.links.cut(3, 1..=2);
    world.start(2).await;
    none_leads(&mut world, &copies).await;
    assert!(
        world.obstacle(1).contains("3 does not answer"),
        "{}",
        world.obstacle(1)
    );
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_cluster_before_a_restore_does_not_lead_beside_the_restored_one() {
    let mut world = World::founded(1).await;
    let copies = copy(&mut world, &[1], 1).await;
    world.accept_loss(1);
    let backup = world.backup(1);
    world.lose_volume(1).await;
    world.restore(2, &*backup);
    grow(&mut world, 3).await;
    put_back(&mut world, &copies).await;
    world.links.heal();
    none_leads(&mut world, &copies).await;
    assert!(
        world.obstacle(1).contains("may have replaced"),
        "{}",
        world.obstacle(1)
    );
}

/// Starts copies with the list of their time, which hides the risk. They elect a second leader.
/// Then the cluster reaches them, except for `unreachable`.
async fn two_leaders(world: &mut World, copies: &Copies, list: u64, unreachable: Option<Place>) {
    world.list = (1..=list).collect();
    put_back(world, copies).await;
    // The writer of the world rests, because writes to the copies get lost.
    while leaders(world).len() < 2 {
        tokio::time::sleep(SECOND).await;
    }
    world.links.heal();
    if let Some(place) = unreachable {
        world.links.cut(place, 3..=5);
    }
    tokio::time::sleep(SECOND * 5).await;
    world.pass(SECOND * 3).await;
    assert!(
        matches!(leaders(world)[..], [leader] if !copies.contains_key(&leader)),
        "{:?}",
        leaders(world)
    );
    assert!(
        matches!(world.ended[..], [FatalReason::OldCopy(_), ..]),
        "{:?}",
        world.ended
    );
}

#[tokio::test(start_paused = true)]
async fn of_two_leaders_that_meet_the_copy_ends_and_stays_out_after_a_restart() {
    for is_replaced in [false, true] {
        let mut world = World::founded(1).await;
        let copies = copy(&mut world, &[1], 1).await;
        grow(&mut world, 3).await;
        if is_replaced {
            world.lose_volume(1).await;
            grow(&mut world, 3).await;
        }
        two_leaders(&mut world, &copies, 1, None).await;
        empty_them(&mut world, &[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_finds_a_copy_that_is_listed_and_no_member() {
    let mut world = World::founded(1).await;
    let copies = copy(&mut world, &[1], 1).await;
    grow(&mut world, 3).await;
    world.remove(world.id(1)).await;
    two_leaders(&mut world, &copies, 1, None).await;
}

#[tokio::test(start_paused = true)]
async fn of_two_leaders_with_majorities_the_one_of_the_earlier_members_ends() {
    for unreachable in [None, Some(1), Some(2)] {
        let mut world = World::founded(3).await;
        let copies = copy(&mut world, &[1, 2], 3).await;
        grow(&mut world, 5).await;
        two_leaders(&mut world, &copies, 3, unreachable).await;
        world.links.heal();
        empty_them(&mut world, &[1, 2]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_longer_list_begins_when_the_new_nodes_answer() {
    let mut world = World::founded(1).await;
    world.stop(1).await;
    world.list.extend([2, 3]);
    world.start(1).await;
    world.start(2).await;
    world.stands_still().await;
    world.start(3).await;
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_needs_no_answer_of_nodes_that_are_only_listed() {
    let mut world = World::founded(3).await;
    world.list.extend([4, 5]);
    for place in [1, 2, 3, 1] {
        world.stop(place).await;
        world.start(place).await;
        world.settle(3).await;
    }
    let leader = leaders(&world)[0];
    world.stop(leader).await;
    world.pass(SECOND * 3).await;
    assert_eq!(
        leaders(&world).len(),
        1,
        "nodes that have caught up elect a leader"
    );
}

#[tokio::test(start_paused = true)]
async fn a_restart_needs_neither_a_dead_voter_nor_a_learner_nor_a_removed_node() {
    let mut world = World::founded(3).await;
    world.list.insert(4);
    world.start(4).await;
    world.settle(3).await;
    let voter = world.id(3);
    let learner = world.id(4);
    world.is_calm = false;
    for removed in [None, Some(learner), Some(voter)] {
        if let Some(id) = removed {
            world.remove(id).await;
        }
        for place in 1..=4 {
            world.stop(place).await;
        }
        world.start(1).await;
        world.start(2).await;
        world.pass(SECOND * 3).await;
        assert_eq!(
            leaders(&world).len(),
            1,
            "after the removal of {removed:?}: {}",
            world.obstacle(1)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_missed_the_growth_votes_for_the_later_members() {
    let mut world = World::founded(3).await;
    world.is_calm = false;
    world.stop(1).await;
    world.list.extend([4, 5]);
    for place in [4, 5] {
        world.start(place).await;
    }
    world.pass(SECOND * 10).await;
    assert_eq!(world.voters().len(), 5);
    for place in 2..=5 {
        world.stop(place).await;
    }
    for place in [1, 4, 5] {
        world.start(place).await;
    }
    world.pass(SECOND * 5).await;
    world.raft(1).read_index().await.unwrap();
    assert!(!world.raft(1).awaits_clearance());
}

/// Voters on machines 1 and 2, of which the first leads, and a learner on machine 3.
async fn two_voters_and_a_learner() -> World {
    let mut world = World::founded(1).await;
    world.stop(1).await;
    world.autopilot = false;
    world.is_calm = false;
    world.list = (1..=3).collect();
    world.start_all().await;
    world.settle(1).await;

    world.raft(1).promote(world.id(2)).await.unwrap();
    world.settle(2).await;
    world
}

#[tokio::test(start_paused = true)]
async fn one_of_two_voters_that_missed_a_promotion_catches_up() {
    let mut world = two_voters_and_a_learner().await;

    world.stop(2).await;
    world.raft(1).promote(world.id(3)).await.unwrap();
    world.start(2).await;
    world.pass(SECOND * 3).await;

    assert_eq!(world.raft(2).standing(), Standing::Member);
    world.settle(3).await;
}

#[tokio::test(start_paused = true)]
async fn copies_of_both_of_two_voters_end_when_they_meet_the_cluster() {
    let mut world = two_voters_and_a_learner().await;
    let copies = copy(&mut world, &[1, 2], 2).await;
    world.list.extend([4, 5]);
    world.start_all().await;
    world.settle(2).await;
    for place in 3..=5 {
        let leader = world.leader().unwrap();
        leader.promote(world.id(place)).await.unwrap();
    }
    world.settle(5).await;

    two_leaders(&mut world, &copies, 2, None).await;

    for place in [1, 2] {
        assert!(matches!(world.raft(place).standing(), Standing::OldCopy(_)));
    }
}
