//! Slow loads: a loading node counts for the majority, and serves only after its load.

use std::time::Duration;

use serde_json::json;

use super::script::Process::{self, Gateway};
use super::script::{FAILOVER, PATIENCE, SHARED, SOON, Script, simulate};
use crate::simulation::cluster::LEASE;

/// Duration of a load that outlasts the steps of a scenario.
const LOAD: Duration = Duration::from_secs(10);

/// Runs a scenario in three nodes, each with a snapshot and an entry after it. The steps get the
/// leader first.
fn with_snapshots(steps: impl FnOnce(&mut Script, [Process; 3]) + Send) {
    simulate(3, [SHARED; 2], |script| {
        let leader = script.leader().unwrap();
        let mut nodes = script.nodes();
        nodes.sort_by_key(|node| *node != leader);

        ban(script, leader, "in-snapshot");
        script.wait(SOON);
        for node in &nodes {
            take_snapshot(script, *node);
        }
        ban(script, leader, "in-log");
        script.wait(SOON);

        steps(script, nodes.try_into().unwrap());
    });
}

#[track_caller]
fn ban(script: &mut Script, node: Process, user: &str) {
    let answer = script.request(node, "PUT", &format!("/v1/bans/{user}"), "{}".to_owned());
    assert!(answer.status < 300, "{answer:?}");
}

#[track_caller]
fn take_snapshot(script: &mut Script, node: Process) {
    let answer = script.post(node, "/v1/cluster/snapshot", &json!({}));
    assert_eq!(answer.status, 200, "{answer:?}");
}

#[track_caller]
fn assert_refuses(script: &mut Script, node: Process) {
    for path in [
        "/readyz",
        "/v1/users/any",
        "/v1/users/any?consistency=cached",
    ] {
        let answer = script.get(node, path);
        assert_eq!(answer.status, 503, "{path}: {answer:?}");
    }
    assert!(script.is_loading(node));
}

/// Asserts that `loaded` is elected and commits during the load of the other node, and that both
/// have the same bans afterwards. Returns the number of bans.
#[track_caller]
fn assert_majority(script: &mut Script, loaded: Process, loading: Process) -> usize {
    script.until(FAILOVER * 2, "the loaded node leads", |script| {
        script.leader().filter(|leader| *leader == loaded)
    });
    ban(script, loaded, "during-load");
    assert_refuses(script, loading);

    script.until(PATIENCE, "the load ends", |script| {
        (!script.is_loading(loading) && script.get(loading, "/readyz").status == 200).then_some(())
    });
    let bans = script.get(loading, "/v1/bans").body["bans"].take();
    assert_eq!(bans, script.get(loaded, "/v1/bans").body["bans"]);
    bans.as_array().unwrap().len()
}

#[test]
fn the_death_of_the_leader_during_a_load_ends_no_session() {
    with_snapshots(|script, [leader, loaded, loading]| {
        script.start_gateways();
        let mut calm = script.connect(Gateway(1), "user=calm");
        script.restart(loading, LOAD);
        script.wait(LEASE);

        script.kill(leader);
        assert_eq!(assert_majority(script, loaded, loading), 3);
        assert_eq!(script.connections(loading, "calm"), [calm.id().clone()]);
        script.assert_reached(loading, "calm", &mut calm);
    });
}

#[test]
fn a_loading_node_with_the_longer_log_lets_the_loaded_one_lead() {
    with_snapshots(|script, [leader, loaded, loading]| {
        script.restart(loading, LOAD);
        script.wait(SOON);
        script.kill(loaded);
        ban(script, leader, "missed");

        script.kill(leader);
        script.restart(loaded, Duration::ZERO);
        assert_eq!(assert_majority(script, loaded, loading), 4);
    });
}

#[test]
fn after_a_restart_of_all_nodes_the_first_loaded_one_leads() {
    with_snapshots(|script, nodes @ [former_leader, quick, slow]| {
        for node in nodes {
            script.kill(node);
        }
        script.restart(former_leader, LOAD);
        script.restart(slow, LOAD);
        script.restart(quick, LEASE);
        for node in nodes {
            assert_refuses(script, node);
        }

        script.wait(LEASE);
        assert_eq!(assert_majority(script, quick, former_leader), 3);
    });
}

#[test]
fn a_node_that_is_killed_during_its_load_keeps_the_entries_that_it_acknowledged() {
    with_snapshots(|script, [leader, absent, loading]| {
        script.restart(loading, LOAD);
        script.wait(SOON);
        script.kill(absent);
        ban(script, leader, "acknowledged");

        script.kill(leader);
        script.restart(loading, Duration::ZERO);
        script.restart(absent, LOAD);
        assert_eq!(assert_majority(script, loading, absent), 4);
    });
}

#[test]
fn a_node_votes_while_it_loads_the_snapshot_of_a_leader() {
    with_snapshots(|script, [leader, loaded, loading]| {
        // No simulated node keeps more than 100 entries behind its snapshot.
        script.kill(loading);
        for _ in 0..110 {
            ban(script, leader, "missed");
        }
        take_snapshot(script, leader);
        script.wait(SOON);

        script.restart(loading, Duration::ZERO);
        script.set_load_time(LOAD);
        script.wait(LEASE);
        assert_refuses(script, loading);

        script.kill(leader);
        assert_eq!(assert_majority(script, loaded, loading), 4);
    });
}
