//! Stalls. After one of all nodes, a gateway that renews keeps its session, and a silent one loses
//! it in time. A leader with a hung disk hands over.

use std::time::Duration;

use switchboard_directory::Epoch;
use switchboard_peer::{Directory, Settings};
use switchboard_wire::request::DirectoryRequest;

use super::script::Process::{Gateway, Node};
use super::script::{CLEAN_UP, FAILOVER, PATIENCE, SHARED, SOON, simulate};
use crate::simulation::cluster::{CLUSTER, LEASE};

/// Freezes all processes for two leases. `gw-2` stays frozen, and must be gone `within` that time
/// after the stall.
fn stall_all_nodes(nodes: usize, within: Duration) {
    simulate(nodes, [SHARED; 2], |script| {
        script.start_gateways();
        let mut calm = script.connect(Gateway(1), "user=calm");
        let _silent = script.connect(Gateway(2), "user=silent");

        let stalled = [vec![Gateway(1)], script.nodes()].concat();
        script.freeze(Gateway(2));
        for process in &stalled {
            script.freeze(*process);
        }
        script.wait(LEASE * 2);
        for process in stalled {
            script.thaw(process);
        }

        script.until_offline(within, "silent");
        script.wait(SOON);
        assert!(script.connections(Node(1), "silent").is_empty());
        assert_eq!(script.connections(Node(1), "calm"), [calm.id().clone()]);
        script.assert_reached(Node(1), "calm", &mut calm);

        let nodes = script.nodes().into_iter();
        let expired =
            nodes.map(|node| script.metric(node, "switchboard_session_expirations_total"));
        assert_eq!(expired.sum::<f64>(), 1.0);
    });
}

#[test]
fn a_single_node_that_was_stalled_ends_no_session() {
    stall_all_nodes(1, CLEAN_UP);
}

#[test]
fn a_group_that_was_stalled_ends_no_session() {
    stall_all_nodes(3, FAILOVER + CLEAN_UP);
}

#[test]
fn a_leader_whose_flush_hangs_hands_over_and_no_session_ends() {
    simulate(3, [SHARED; 2], |script| {
        script.start_gateways();
        let mut calm = script.connect(Gateway(1), "user=calm");
        let leaving = script.connect(Gateway(2), "user=leaving");
        let leader = script.leader().unwrap();
        let follower = script.follower();

        script.set_flush(leader, Duration::from_secs(60));
        drop(leaving);
        script.until(Duration::from_secs(10), "another node leads", |script| {
            script.leader().filter(|now| *now != leader)
        });

        script.wait(FAILOVER);
        let _new = script.connect(Gateway(2), "user=new");
        assert_eq!(script.connections(follower, "calm"), [calm.id().clone()]);
        script.assert_reached(follower, "calm", &mut calm);
    });
}

/// Asks one node to renew a session.
async fn renew(node: String, epoch: Epoch) {
    let directory = Directory::new(Settings {
        cluster: CLUSTER.to_owned(),
        name: String::from("gateway gw-2"),
        nodes: vec![node],
    });
    let _ = directory
        .ask_once(DirectoryRequest::Renew { epoch, handled: 0 })
        .await;
}

/// The former leader waits for a majority, both to end one session and to renew the other.
#[test]
fn a_deposed_leader_acknowledges_no_renewal_when_it_returns() {
    simulate(3, [SHARED; 2], |script| {
        script.start(Gateway(1), |_| {});
        script.start(Gateway(2), |settings| settings.lease = LEASE * 10);
        script.until_ready(PATIENCE, Gateway(1));
        script.until_ready(PATIENCE, Gateway(2));

        for round in 1..=6 {
            let leader = script.leader().unwrap();
            let mut others = [script.nodes(), vec![Gateway(1), Gateway(2)]].concat();
            others.retain(|process| *process != leader);
            let cluster = &script.run.cluster;
            let address = cluster.peer_addresses().remove(leader.index());
            let epoch = cluster.gateways[1].probe().unwrap().epoch().unwrap();

            script.set_cut(&[leader], &others, true);
            script.wait(LEASE + Duration::from_millis(130) * round);
            let before = script.metric(leader, "switchboard_lease_renewals_total");
            for step in 0..80 {
                script.set_cut(&[leader], &others, step < 40);
                script.begin(renew(address.clone(), epoch));
                script.wait(Duration::from_millis(25));
            }

            let after = script.metric(leader, "switchboard_lease_renewals_total");
            assert_eq!(after, before, "round {round}");
        }
    });
}
