//! Takeovers in an app that is at its `connections_max`.

use serde_json::json;

use crate::harness::{Cluster, Socket};

/// Starts gateways with these flags, and creates an app with room for one connection.
async fn with_small_app(mut cluster: Cluster, flags: &[&str]) -> Cluster {
    let app = json!({ "id": "shop", "connections_max": 1, "clients_without_token": true });
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(1).api(), "/v1/apps", app)
            .await
            .status,
        201
    );
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, flags).await;
    }
    cluster.wait_ready().await;
    cluster
}

async fn open(cluster: &Cluster, gateway: &str, user: &str, device: &str) -> Socket {
    Socket::open(
        cluster.gateway(gateway),
        &format!("/ws?app=shop&user={user}&device={device}"),
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_needs_no_room_in_its_app() {
    for handover in ["wait", "immediate"] {
        let flags = [
            "--policy",
            "newest_wins",
            "--per",
            "device",
            "--handover",
            handover,
        ];
        let cluster = with_small_app(Cluster::start(1, 0).await, &flags).await;
        let mut owner = open(&cluster, "gw-1", "ann", "phone").await;
        owner.welcome().await;
        for gateway in ["gw-2", "gw-2", "gw-1"] {
            let mut newcomer = open(&cluster, gateway, "ann", "phone").await;
            tokio::join!(newcomer.welcome(), owner.expect_close(4004));
            owner = newcomer;
        }
        for (user, device) in [("bob", "phone"), ("ann", "laptop")] {
            open(&cluster, "gw-2", user, device)
                .await
                .expect_close(4105)
                .await;
        }
    }
}
