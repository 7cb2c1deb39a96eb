//! Keys and rooms in a cluster whose gateways freeze, die and drain.

use std::time::Duration;

use serde_json::json;

use super::message;
use crate::harness::{Cluster, GoimClient, eventually, goim_frame, within};

/// Client that reconnects: always the same user and key.
fn phone() -> serde_json::Value {
    json!({ "mid": 5, "key": "phone", "accepts": [1000] })
}

/// Pushes to the key through a gateway, and expects the message at this client alone.
async fn expect_at(cluster: &Cluster, gateway: &str, client: &mut GoimClient) {
    eventually("the key is found", async || {
        let body = message("1000", "aGk=");
        let api = cluster.gateway(gateway).api();
        let answer = cluster
            .http
            .post(&api, "/v1/users/goim-key:phone/push", body)
            .await;
        (answer.status == 200 && answer.body["outcome"] == "delivered").then_some(())
    })
    .await;
    client.expect(1000, b"hi").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_connection_keeps_its_key_while_gateways_freeze_die_and_drain() {
    let mut cluster = Cluster::start_with_goim(1, 3, &["--drain", "3s"]).await;
    let mut first = cluster.enter_goim("gw-1", phone()).await;
    let mut second = cluster.enter_goim("gw-1", phone()).await;
    first.expect_end().await;
    expect_at(&cluster, "gw-3", &mut second).await;

    // The former gateway is frozen: the key moves at once, and its late end removes nothing.
    cluster.gateway("gw-1").freeze();
    let mut third = cluster.enter_goim("gw-2", phone()).await;
    expect_at(&cluster, "gw-3", &mut third).await;
    cluster.gateway("gw-1").thaw();
    second.expect_end().await;
    cluster
        .http
        .wait_ready(&cluster.gateway("gw-1").api())
        .await;
    expect_at(&cluster, "gw-1", &mut third).await;

    // The former gateway is killed.
    cluster.gateways.get_mut("gw-2").unwrap().kill();
    let mut fourth = cluster.enter_goim("gw-1", phone()).await;
    expect_at(&cluster, "gw-3", &mut fourth).await;

    // The former gateway drains: goim has no goodbye, so the connection ends.
    cluster.gateway("gw-1").terminate();
    fourth.expect_end().await;
    let mut fifth = cluster.enter_goim("gw-3", phone()).await;
    assert_eq!(cluster.gateways.get_mut("gw-1").unwrap().ended().await, 0);
    expect_at(&cluster, "gw-3", &mut fifth).await;
    let api = cluster.gateway("gw-3").api();
    eventually("the other connections of the user are gone", async || {
        let user = cluster.user(&api, "5").await;
        (user["connections"].as_array()?.len() == 1).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_heartbeat_has_the_number_of_clients_in_the_whole_cluster() {
    let cluster = Cluster::start_with_goim(1, 2, &[]).await;
    let room = json!({ "room_id": "live://1" });
    let mut here = cluster.enter_goim("gw-1", room.clone()).await;
    assert_eq!(here.online().await, 1);
    let mut others = vec![
        cluster.enter_goim("gw-2", room.clone()).await,
        cluster.enter_goim("gw-2", room).await,
    ];
    let counts = async |client: &mut GoimClient, expected: u32| {
        // Numbers of other gateways may be a second old.
        within(Duration::from_secs(10), "the number is right", async || {
            (client.online().await == expected).then_some(())
        })
        .await;
    };
    counts(&mut here, 3).await;
    counts(&mut others[0], 3).await;
    others.pop();
    counts(&mut here, 2).await;
    let api = cluster.gateway("gw-1").api();
    let all = cluster.http.get(&api, "/v1/topics/goim-clients").await.body;
    assert_eq!(all["connections"], 2, "{all}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_heartbeats_keep_a_client_and_a_service_can_end_it() {
    let flags = ["--goim-heartbeat", "1s", "--goim-heartbeat-max", "2"];
    let cluster = Cluster::start_with_goim(1, 1, &flags).await;
    let api = cluster.gateway("gw-1").api();
    let mut alive = cluster.enter_goim("gw-1", json!({ "mid": 1 })).await;
    let mut busy = cluster.enter_goim("gw-1", json!({ "mid": 2 })).await;
    eventually("the client without heartbeats is closed", async || {
        alive.online().await;
        busy.send(&goim_frame(1000, 1, b"")).await;
        (cluster.user(&api, "2").await["online"] == false).then_some(())
    })
    .await;
    while busy.next().await.is_some() {}

    cluster
        .http
        .post(&api, "/v1/users/1/disconnect", json!({}))
        .await;
    alive.expect_end().await;
    let ban = cluster
        .http
        .send(
            axum::http::Method::PUT,
            &api,
            "/v1/bans/1",
            &[],
            Some(&json!({})),
        )
        .await
        .unwrap();
    assert_eq!(ban.status, 200, "{}", ban.body);
    let mut banned = GoimClient::tcp(cluster.gateway("gw-1")).await;
    banned
        .send(&goim_frame(7, 1, br#"{"mid":1,"key":"phone"}"#))
        .await;
    banned.expect_end().await;
    assert_eq!(
        cluster.user(&api, "goim-key:phone").await["online"],
        false,
        "a refused client takes no key"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_has_any_number_of_connections() {
    let cluster = Cluster::start_with_goim(1, 1, &[]).await;
    let mut clients = Vec::new();
    // More than other clients may have by default.
    for _ in 0..20 {
        clients.push(
            cluster
                .enter_goim("gw-1", json!({ "mid": 5, "accepts": [1000] }))
                .await,
        );
    }
    let api = cluster.gateway("gw-1").api();
    let answer = cluster
        .http
        .post(&api, "/v1/users/5/push", message("1000", "aGk="))
        .await;
    assert_eq!(answer.body["delivered"], 20, "{answer:?}");
    for client in &mut clients {
        client.expect(1000, b"hi").await;
    }
}
