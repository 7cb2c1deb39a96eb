//! Connection policy: at most one connection of a user is served.

use serde_json::json;

use crate::harness::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_is_served_only_after_a_frozen_gateway_has_lost_its_lease() {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--policy", "newest_wins"])
            .await;
    }
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-2").api();
    let mut old = cluster.connect("gw-1", "alice").await;

    // This push waits in the kernel for the frozen gateway.
    cluster.gateway("gw-1").freeze();
    let late = json!({ "data": "late", "timeout_ms": 400 });
    let pushed = cluster.http.post(&api, "/v1/users/alice/push", late).await;
    assert_ne!(pushed.body["outcome"], "delivered", "{}", pushed.body);

    let mut new = cluster.connect("gw-2", "alice").await;
    let gateways = cluster.http.get(&api, "/v1/gateways").await.body;
    let living = gateways["gateways"].as_array().unwrap();
    assert!(
        living.iter().all(|gateway| gateway["id"] != "gw-1"),
        "{gateways}"
    );
    cluster.gateway("gw-1").thaw();

    // The old client gets its goodbye, and nothing before it.
    old.expect_close(4004).await;
    cluster
        .http
        .post(&api, "/v1/users/alice/push", json!({ "data": "after" }))
        .await;
    assert_eq!(new.expect_push().await, "after");
}
