//! Nodes that have missed changes: no process takes their keys, logouts or apps for current.

use axum::http::Method;
use serde_json::json;
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{PusherApp, released_program};

use crate::harness::{Cluster, Http, Socket, eventually, patience};
use crate::logout::{path_of, token_secret};

const APP: PusherApp = PusherApp {
    id: "shop",
    key: "shop-key",
    secret: "shop-secret",
};

/// Credentials that were valid when node 3 stopped, and one that was made afterwards.
struct Credentials {
    revoked: Http,
    new: Http,
    token_path: String,
}

/// Stops node 3, and then revokes a key, a token and an app.
async fn revoke_behind_node_3(cluster: &mut Cluster, secret_file: &str) -> Credentials {
    let api = cluster.node(1).api();
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/apps", APP.definition())
            .await
            .status,
        201
    );
    let revoked = cluster.create_key("revoked", &["read"]).await;
    cluster.transfer_leader(1).await;
    // The snapshot makes the state part of the node's start.
    assert_eq!(
        cluster
            .http
            .post(&cluster.node(3).api(), "/v1/cluster/snapshot", json!({}))
            .await
            .status,
        200
    );
    cluster.nodes.get_mut(&3).unwrap().kill();
    for path in ["/v1/keys/revoked", "/v1/apps/shop"] {
        assert!(
            cluster
                .http
                .send(Method::DELETE, &api, path, &[], None)
                .await
                .unwrap()
                .status
                < 300,
            "{path}"
        );
    }
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/alice/logout", json!({}))
            .await
            .status,
        200
    );
    let new = cluster.create_key("new", &["read"]).await;
    Credentials {
        revoked,
        new,
        token_path: path_of(cluster, secret_file, "alice", 60).await,
    }
}

async fn status_of_event(api: &str) -> u16 {
    let (address, event) = (
        api.trim_start_matches("http://"),
        json!({ "name": "e", "data": "", "channel": "c" }),
    );
    APP.post(&Client::default(), address, "events", &event, patience())
        .await
        .unwrap()
        .status
}

async fn gateway_keeps_its_copy(program: Option<std::path::PathBuf>) {
    let mut cluster = Cluster::start_secured(3, 0).await;
    let (secret_file, own) = (token_secret(&cluster), cluster.program.clone());
    cluster.program = program.unwrap_or_else(|| own.clone());
    cluster
        .start_gateway_with("gw-1", &["--client-token-hmac-secret-file", &secret_file])
        .await;
    cluster.program = own;
    cluster.wait_ready().await;
    let Credentials {
        revoked,
        new,
        token_path,
    } = revoke_behind_node_3(&mut cluster, &secret_file).await;
    for id in [1, 2] {
        cluster.nodes.get_mut(&id).unwrap().kill();
    }
    cluster.start_node(3).await;

    let (node, gateway) = (cluster.node(3).api(), cluster.gateway("gw-1").api());
    let (lookup, mut seen) = ("/v1/users/alice?consistency=cached", 0);
    eventually(
        "the gateway has watched at node 3 for a while",
        async || {
            seen += u32::from(cluster.metric(&node, "switchboard_watchers").await > 0.0);
            assert_eq!(revoked.get(&gateway, lookup).await.status, 401);
            assert_eq!(new.get(&gateway, lookup).await.status, 200);
            assert!(
                Socket::try_open(cluster.gateway("gw-1"), &token_path)
                    .await
                    .is_err()
            );
            (seen >= 5).then_some(())
        },
    )
    .await;

    // The node serves nobody, but operators can see and save its state.
    for path in ["/v1/gateways", "/v1/keys"] {
        assert_eq!(revoked.get(&node, path).await.status, 503, "{path}");
    }
    let (at_node, at_gateway) = tokio::join!(status_of_event(&node), status_of_event(&gateway));
    assert_eq!([at_node, at_gateway], [503; 2]);
    let shows = async || {
        cluster
            .http
            .try_get(&node, "/v1/cluster")
            .await
            .filter(|answer| answer.status == 200)
    };
    eventually("node 3 shows its view of the cluster", shows).await;

    cluster.start_node(1).await;
    cluster.wait_ready().await;
    assert!(
        Socket::try_open(cluster.gateway("gw-1"), &token_path)
            .await
            .is_err()
    );
    assert_eq!(revoked.get(&node, lookup).await.status, 401);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_takes_nothing_from_a_lone_node_that_is_behind() {
    gateway_keeps_its_copy(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_gateway_gets_nothing_from_a_lone_node_that_is_behind() {
    let Some(released) = released_program() else {
        return;
    };
    gateway_keeps_its_copy(Some(released)).await;
}
