//! Verdict of the first screen: results of pushes, and lost gateways.

use serde_json::{Value, json};

use super::custom::{self, ClosedPort, LONG_LEASE};
use super::{Browser, DESKTOP, FINE};
use crate::harness::{Cluster, LEASE, eventually, scaled};

const UNREACHED: &str = "Some users can’t be reached";
async fn push(cluster: &Cluster, api: &str, user: &str) -> Value {
    cluster
        .http
        .post(api, &format!("/v1/users/{user}/push"), json!({ "data": 1 }))
        .await
        .body
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_verdict_follows_the_pushes_of_other_processes() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::start(2, 0).await;
    cluster.start_steady_gateways(1).await;
    let (node, gateway) = (cluster.node(2).api(), cluster.gateway("gw-1").api());
    let port = ClosedPort::bind();
    let _chat = custom::gateway(&cluster, "chat", 3, Some(&port.url()), LONG_LEASE).await;
    assert_eq!(
        push(&cluster, &node, "nobody").await["error"]["code"],
        "offline"
    );
    browser.open(&cluster.node(1).api(), "light", DESKTOP).await;
    browser.sees(&["1 push in 5 min"]).await;
    browser.sees_verdict(FINE).await;

    assert_eq!(
        push(&cluster, &node, "chat-1").await["results"][0]["status"],
        "unreachable"
    );
    browser.sees_verdict(UNREACHED).await;
    browser
        .sees(&[
            "Pushes to gateway chat fail",
            "from node 2, could not reach the gateway",
            "pushes fail",
        ])
        .await;
    eventually("the curve of failures rises", async || {
        let labels = browser
            .run(json!(["attributes", ".curve", "aria-label"]))
            .await;
        (labels[3] == "Failed: at most 0.2/s" && labels[0] == "Delivered: at most 0/s")
            .then_some(())
    })
    .await;
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));

    let _server = port.open();
    eventually("a push arrives", async || {
        (push(&cluster, &node, "chat-1").await["delivered"] == 1).then_some(())
    })
    .await;
    browser.sees(&[FINE]).await;

    let _mute = custom::gateway(&cluster, "mute", 2, None, LONG_LEASE).await;
    browser.sees_verdict("Some users can’t get pushes").await;
    browser
        .sees(&[
            "2 connections can’t get pushes",
            "Gateway mute has no deliver_url",
        ])
        .await;
    assert_eq!(
        push(&cluster, &gateway, "mute-1").await["outcome"],
        "failed"
    );
    browser.sees_verdict(UNREACHED).await;
    browser.sees(&["1 push failed there"]).await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_of_a_secured_cluster_counts_each_push_once() {
    let cluster = Cluster::start_secured(2, 2).await;
    let _alice = cluster.connect("gw-1", "alice").await;
    let items =
        json!({ "items": [{ "user": "nobody", "data": 1 }, { "topic": "empty", "data": 1 }] });
    for api in &cluster.apis() {
        assert_eq!(push(&cluster, api, "alice").await["outcome"], "delivered");
        assert_eq!(
            cluster
                .http
                .post(api, "/v1/push:batch", items.clone())
                .await
                .status,
            200
        );
    }
    // Alice does not acknowledge, which is no fault of her gateway.
    let unacknowledged =
        json!({ "data": 1, "ack": "client", "timeout_ms": scaled(LEASE / 6).as_millis() });
    let missed = cluster
        .http
        .post(
            &cluster.gateway("gw-1").api(),
            "/v1/users/alice/push",
            unacknowledged,
        )
        .await;
    assert_eq!(missed.body["results"][0]["status"], "timeout");
    for api in &cluster.apis() {
        let stats = eventually("all processes answer", async || {
            Some(cluster.http.get(api, "/v1/cluster/pushes").await.body)
                .filter(|stats| stats["unknown"] == json!([]))
        })
        .await;
        let sum = |result| {
            stats["intervals"]
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one[result].as_u64().unwrap())
                .sum()
        };
        let sums: [u64; 5] = ["delivered", "offline", "missed", "failed", "unavailable"].map(sum);
        assert_eq!(
            (sums, &stats["failing"]),
            ([4, 8, 1, 0, 0], &json!([])),
            "{api}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_who_came_back_and_left_raise_no_alarm() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    let api = cluster.node(1).api();
    let mut clients = Vec::new();
    for user in ["bob", "carol", "gone"] {
        clients.push(cluster.connect("gw-1", user).await);
    }
    let await_nobody = async |cluster: &Cluster| {
        let is_empty = async || {
            (cluster.http.get(&api, "/v1/stats").await.body["connections"] == 0).then_some(())
        };
        eventually("nobody is connected", is_empty).await;
    };
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    await_nobody(&cluster).await;
    cluster.gateways.get_mut("gw-1").unwrap().restart().await;
    cluster.wait_ready().await;
    for user in ["bob", "carol"] {
        cluster.connect("gw-1", user).await.close().await;
    }
    await_nobody(&cluster).await;

    browser
        .open(&cluster.gateway("gw-1").api(), "light", DESKTOP)
        .await;
    browser.sees_verdict(FINE).await;
    browser.go("#/gateways/gw-1").await;
    browser
        .sees(&["It had 3 users. 1 of them has not come back."])
        .await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_gateway_keeps_its_row_and_page_with_true_counts() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    drop(custom::gateway(&cluster, "chat", 1200, None, scaled(LEASE) * 2).await);
    let is_lost = async || (cluster.user(&api, "chat-1").await["online"] == false).then_some(());
    eventually("the lease has run out", is_lost).await;
    let _back = cluster.connect("gw-1", "chat-1200").await;

    browser
        .open(&format!("{api}/#/api"), "light", DESKTOP)
        .await;
    browser.sees(&["Overview"]).await;
    browser.run(json!(["record", ".verdict"])).await;
    browser.go("#/").await;
    let counts = "It had 1,200 users. 1,199 of them have not come back.";
    browser.sees_verdict("Some users have not come back").await;
    let sample = "It had 1,200 connections. Of the first 1,000 users, 1,000 have not come back.";
    browser.sees(&[sample, "Start the gateway again."]).await;
    let shown = browser.run(json!(["recorded"])).await.to_string();
    assert!(
        shown.contains("not come back") && !shown.contains(FINE),
        "{shown}"
    );

    browser.go("#/gateways").await;
    browser.run(json!(["select", "State", "lost"])).await;
    browser.run(json!(["click", "link", "chat"])).await;
    browser
        .sees(&["Lost at", counts, "chat-7", "ended: its lease ran out"])
        .await;
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    browser.expect_no_problems().await;
}
