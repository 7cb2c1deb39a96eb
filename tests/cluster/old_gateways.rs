//! Gateways of a release without logouts, keys and apps, in a cluster of this release.

use std::path::PathBuf;

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::released_program;

use crate::harness::{Cluster, PROGRAM, Process, eventually};

const OLD_RELEASE: &str = "c11ec70";

/// Name of each feature, and the path and body of its first use, the oldest feature first.
fn first_uses() -> [(&'static str, &'static str, Value); 3] {
    [
        ("logouts", "/v1/users/alice/logout", json!({})),
        (
            "keys",
            "/v1/keys",
            json!({ "name": "shop", "roles": ["read"] }),
        ),
        ("apps", "/v1/apps", json!({ "id": "shop" })),
    ]
}

async fn start_old_gateway(cluster: &mut Cluster, program: PathBuf) {
    cluster.program = program;
    cluster.start_gateway("gw-9").await;
    cluster.program = PROGRAM.into();
}

async fn assert_ends_for_lack_of(gateway: &mut Process, feature: &str) {
    assert_ne!(gateway.ended().await, 0);
    let log = gateway.log();
    assert!(
        log.contains(&format!("gateway gw-9 runs a release without {feature}")),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feature_waits_for_old_gateways_and_then_keeps_them_out() {
    let Some(old) = released_program(OLD_RELEASE) else {
        return;
    };
    let mut cluster = Cluster::start(3, 1).await;
    start_old_gateway(&mut cluster, old).await;
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-1").api();
    let custom = json!({ "gateway": "own", "nonce": "n", "lease_ms": 60_000 });
    assert_eq!(
        cluster
            .http
            .post(&cluster.gateway("gw-9").api(), "/v1/sessions", custom)
            .await
            .status,
        201
    );
    // A new leader has not seen the gateways open their sessions.
    cluster.transfer_leader(cluster.follower().await).await;
    for (feature, path, body) in first_uses() {
        let names_it = async || {
            let refused = cluster.http.post(&api, path, body.clone()).await;
            assert!(refused.status >= 400, "{feature}: {}", refused.body);
            refused.body["error"]["message"]
                .as_str()?
                .contains("gateway gw-9: an earlier release")
                .then_some(refused)
        };
        let refused = eventually("the refusal names the gateway", names_it)
            .await
            .body
            .to_string();
        assert!(
            refused.contains(feature) && !refused.contains("gw-1") && !refused.contains("own"),
            "{refused}"
        );
    }

    cluster.gateways.get_mut("gw-9").unwrap().kill();
    for (feature, path, body) in first_uses() {
        let used = async || {
            cluster
                .http
                .try_post(&api, path, &body)
                .await
                .filter(|answer| answer.status < 300)
        };
        eventually(&format!("{feature} can be used"), used).await;
        let old = cluster.gateways.get_mut("gw-9").unwrap();
        assert_ne!(old.run_again().await, 0);
        assert!(
            old.log()
                .contains(&format!("gateway gw-9 runs a release without {feature}")),
            "{}",
            old.log()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_apps_wait_for_an_old_gateway() {
    let Some(old) = released_program(OLD_RELEASE) else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    start_old_gateway(&mut cluster, old).await;
    cluster.wait_ready().await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.set_file(
        "SWITCHBOARD_APPS_FILE",
        "apps",
        "[[apps]]\nid = 'shop'\nkey = 'k'\nsecret = 's'\n",
    );
    cluster.start_node(1).await;
    let warns = async || {
        cluster
            .node(1)
            .log()
            .contains("gateway gw-9: an earlier release")
            .then_some(())
    };
    eventually("the leader names the gateway", warns).await;
    let api = cluster.node(1).api();
    assert_eq!(cluster.http.get(&api, "/v1/apps/shop").await.status, 404);
    cluster.gateways.get_mut("gw-9").unwrap().kill();
    let exists = async || {
        cluster
            .http
            .try_get(&api, "/v1/apps/shop")
            .await
            .filter(|app| app.status == 200)
    };
    eventually("the app exists", exists).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_gateway_that_a_released_node_has_admitted_beside_apps_loses_its_session() {
    let (Some(old), Some(unguarded)) = (released_program(OLD_RELEASE), released_program("15d2877"))
    else {
        return;
    };
    let mut cluster = Cluster::found(1);
    cluster.program = unguarded;
    cluster.start_all(&[], 1).await;
    start_old_gateway(&mut cluster, old).await;
    cluster.wait_ready().await;
    let created = cluster
        .http
        .send(
            Method::POST,
            &cluster.node(1).api(),
            "/v1/apps",
            &[],
            Some(&json!({})),
        )
        .await;
    assert_eq!(created.unwrap().status, 201);
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.start_node(1).await;
    assert_ends_for_lack_of(cluster.gateways.get_mut("gw-9").unwrap(), "apps").await;
    cluster.wait_ready().await;
    cluster.connect("gw-1", "alice").await;
}
