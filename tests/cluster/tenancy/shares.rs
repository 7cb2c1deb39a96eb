//! Limits of which one app can't take the share of another.

use futures_util::future::join_all;
use serde_json::{Value, json};

use super::sockets::Receiver;
use super::{call, column, create_app, expect, start};
use crate::harness::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_requests_of_one_key_take_a_small_part_of_the_audit_log() {
    let (cluster, _) = start().await;
    let (api, reader) = (
        cluster.gateway("gw-1").api(),
        cluster.create_key("reader", &["read"]).await,
    );
    let stored = async || {
        column(
            &expect(
                200,
                cluster
                    .http
                    .get(&api, "/v1/audit?key=reader&limit=1000")
                    .await,
            )["entries"],
            "status",
        )
    };
    for _ in 0..16 {
        for answer in
            join_all((0..10).map(|_| call(&reader, &api, "PUT /v1/bans/alice", Value::Null))).await
        {
            expect(403, answer);
        }
    }
    assert_eq!(stored().await, json!(vec![403; 100]));
    assert!(cluster.metric(&api, "switchboard_audit_lost_total").await >= 60.0);
    expect(
        404,
        call(&cluster.http, &api, "DELETE /v1/keys/none", Value::Null).await,
    );
    assert_eq!(
        expect(200, cluster.http.get(&api, "/v1/audit?limit=1").await)["entries"][0]["status"],
        404
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_paced_broadcasts_of_one_app_leave_room_for_another() {
    let (cluster, tenants) = start().await;
    let mut others = Vec::new();
    for user in 0..20 {
        others.push(cluster.connect("gw-1", &format!("u{user}&app=shop")).await);
    }
    let (api, paced) = (
        cluster.gateway("gw-1").api(),
        json!({ "data": 1, "ack": "none", "rate_per_s": 1 }),
    );
    for _ in 0..16 {
        expect(
            202,
            tenants[1]
                .http
                .post(&api, "/v1/broadcast", paced.clone())
                .await,
        );
    }
    expect(
        429,
        tenants[1]
            .http
            .post(&api, "/v1/broadcast", paced.clone())
            .await,
    );
    expect(
        202,
        tenants[2].http.post(&api, "/v1/broadcast", paced).await,
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watches_and_webhooks_of_one_app_leave_room_for_another() {
    let cluster = Cluster::start_with(1, 0, &["--watches-max", "2"]).await;
    let (http, api, receiver) = (
        &cluster.http,
        cluster.node(1).api(),
        Receiver::start().await,
    );
    let mut watches = Vec::new();
    for app in ["shop", "chat"] {
        create_app(&cluster, app).await;
        let (watch, webhooks) = (
            format!("/v1/watch?app={app}"),
            format!("/v1/webhooks?app={app}"),
        );
        watches.extend([
            http.lines(&api, &watch).await,
            http.lines(&api, &watch).await,
        ]);
        assert!(
            http.try_lines(&api, &watch)
                .await
                .unwrap_err()
                .starts_with("429")
        );
        for (number, status) in [201; 64].into_iter().chain([409]).enumerate() {
            let webhook = json!({ "url": format!("{}?{number}", receiver.url) });
            expect(status, http.post(&api, &webhooks, webhook).await);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_detached_clients_of_one_app_displace_none_of_another() {
    let mut cluster = Cluster::start(1, 0).await;
    create_app(&cluster, "shop").await;
    cluster
        .start_gateway_with("gw-1", &["--connections-max", "8"])
        .await;
    cluster.wait_ready().await;
    let mut resumes = Vec::new();
    for user in ["alice"].into_iter().chain(["bob&app=shop"; 12]) {
        let client = cluster.connect("gw-1", user).await;
        resumes.push(format!(
            "{user}&seq=0&resume={}",
            client.greeting["resume"].as_str().unwrap()
        ));
        client.close().await;
    }
    for (nth, is_resumed) in [(0, true), (1, false), (12, true)] {
        assert_eq!(
            cluster.connect("gw-1", &resumes[nth]).await.greeting["resumed"],
            is_resumed,
            "client {nth}"
        );
    }
}
