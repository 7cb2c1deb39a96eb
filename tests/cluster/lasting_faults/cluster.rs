//! Directory nodes and gateways that fail for the other processes.

use serde_json::json;
use switchboard_test_kit::{Fault, StandIn, arguments};

use super::meter::{self, Outage};
use super::{for_each_fault, stand_in};
use crate::harness::{Cluster, CustomSession, Socket, eventually};

/// Lets a node fail. A refusing node is a stand-in at its address.
async fn fail_node(cluster: &mut Cluster, id: u64, fault: Fault) -> StandIn {
    let mut stand_in = StandIn::at(cluster.peer(id));
    match fault {
        Fault::Frozen => cluster.node(id).freeze(),
        Fault::Dead | Fault::Refusing => {
            cluster.nodes.get_mut(&id).unwrap().kill();
            stand_in.fail(fault).await;
        }
    }
    stand_in
}

/// Asserts that the gateway and the nodes that are `left` spend little on the lost ones.
async fn assert_loss_is_cheap(
    cluster: &Cluster,
    session: &CustomSession,
    lost: &[StandIn],
    left: &[u64],
    fault: Fault,
) {
    let peers: Vec<&str> = lost.iter().map(StandIn::address).collect();
    let apis: Vec<String> = left
        .iter()
        .map(|id| cluster.node(*id).api())
        .chain([cluster.gateway("gw-1").api()])
        .collect();
    let outage = Outage::new(
        cluster,
        format!("{} of 3 nodes {fault:?}", lost.len()),
        &peers,
    )
    .abandoning_requests();
    // Only the leader answers a renewal, and only a directory node has histories.
    let ask = async |n: u64| {
        let api = &apis[n as usize / 2 % apis.len()];
        if n.is_multiple_of(2) {
            session.renew(api).await;
        } else {
            cluster.http.try_get(api, "/v1/users/alice/history").await;
        }
    };
    outage.assert_cheap(ask).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_the_leader_then_of_the_majority_then_of_all_nodes_costs_little() {
    for_each_fault(async |fault| {
        let mut cluster = meter::found(3);
        cluster.start_all(&[], 1).await;
        let leader = cluster.leader().await;
        let open = json!({ "gateway": "custom" });
        let session = cluster
            .http
            .open_session(&cluster.node(leader).api(), open)
            .await;
        let (ids, mut lost) = (
            [0, 1, 2].map(|step| (leader + step - 1) % 3 + 1),
            Vec::new(),
        );
        for id in ids {
            lost.push(fail_node(&mut cluster, id, fault).await);
            assert_loss_is_cheap(&cluster, &session, &lost, &ids[lost.len()..], fault).await;
        }

        for (id, mut stand_in) in ids.into_iter().zip(lost) {
            stand_in.fail(Fault::Dead).await;
            match fault {
                Fault::Frozen => cluster.node(id).thaw(),
                Fault::Dead | Fault::Refusing => {
                    cluster.nodes.get_mut(&id).unwrap().restart().await
                }
            }
        }
        cluster.wait_ready().await;
        let _alice = eventually("a client is welcomed", async || {
            let mut alice = Socket::try_open(cluster.gateway("gw-1"), "/ws?user=alice")
                .await
                .ok()?;
            alice.try_welcome().await.then_some(alice)
        })
        .await;
        cluster.assert_all_online(&["alice".to_owned()]).await;
    })
    .await;
}

/// A gateway that has ended leaves the directory with its lease. This one renews its lease and
/// fails only for pushes, so the fault lasts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_to_a_faulty_gateway_cost_little() {
    for_each_fault(async |fault| {
        let mut cluster = meter::found(1);
        let mut gateway = stand_in(&cluster);
        gateway.fail(fault).await;
        cluster.start_all(&[], 1).await;
        cluster
            .start_gateway_with("gw-2", &["--advertise-peer", gateway.address()])
            .await;
        cluster.wait_ready().await;
        let mut alice = cluster.connect("gw-2", "alice").await;
        let api = cluster.gateway("gw-1").api();
        let push = async |data: u64| {
            let path = "/v1/users/alice/push?consistency=linearizable";
            cluster
                .http
                .try_post(&api, path, &json!({ "data": data }))
                .await
                .map(|answer| answer.body)
        };
        let outage = Outage::new(&cluster, format!("gateway {fault:?}"), &[gateway.address()]);
        let ask = async |n| {
            let answer = push(n).await.expect("a push is answered");
            assert!(
                answer["outcome"] != "delivered" && answer["outcome"] != "offline",
                "{answer}"
            );
        };
        outage.assert_cheap(ask).await;

        gateway
            .forward(&format!(
                "{}:{}",
                cluster.gateway_ip("gw-2"),
                arguments::PEER_PORT
            ))
            .await;
        eventually("a push is delivered", async || {
            push(0).await.filter(|it| it["outcome"] == "delivered")
        })
        .await;
        assert_eq!(alice.expect_push().await, 0);
    })
    .await;
}
