//! New apps with the id of a removed one.

use serde_json::{Value, json};
use switchboard_test_kit::{PusherApp, PusherSocket};

use super::{call, catch_up, create_app, expect};
use crate::harness::{Cluster, eventually, in_time};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_app_inherits_nothing() {
    let cluster = Cluster::start(1, 1).await;
    let (http, node, gateway) = (
        &cluster.http,
        cluster.node(1).api(),
        cluster.gateway("gw-1").api(),
    );
    let start = cluster.user(&node, "nobody").await["revision"].clone();
    create_app(&cluster, "shop").await;
    let alice = cluster.connect("gw-1", "alice&app=shop&topics=news").await;
    let resume = format!(
        "alice&app=shop&seq=0&resume={}",
        alice.greeting["resume"].as_str().unwrap()
    );
    alice.close().await;
    let missed = json!({ "data": "former", "ttl_ms": 60_000 });
    eventually("a message waits for alice", async || {
        (http
            .post(&node, "/v1/topics/news/push?app=shop", missed.clone())
            .await
            .body["queued"]
            == 1)
            .then_some(())
    })
    .await;
    expect(
        200,
        call(http, &node, "PUT /v1/bans/bob?app=shop", json!({})).await,
    );
    expect(
        200,
        call(
            http,
            &node,
            "POST /v1/users/carol/logout?app=shop",
            json!({}),
        )
        .await,
    );
    let has_series = async || http.text(&node, "/metrics").await.contains(r#"app="shop""#);
    eventually("the app has metrics", async || {
        has_series().await.then_some(())
    })
    .await;

    expect(
        204,
        call(http, &node, "DELETE /v1/apps/shop", Value::Null).await,
    );
    assert!(!has_series().await);
    create_app(&cluster, "shop").await;
    for api in [&node, &gateway] {
        assert_eq!(
            expect(200, http.get(api, "/v1/bans?app=shop").await)["bans"],
            json!([])
        );
        assert_eq!(
            expect(200, http.get(api, "/v1/users/alice/history?app=shop").await)["events"],
            json!([])
        );
        assert_eq!(
            expect(200, http.get(api, "/v1/users/alice?app=shop").await)["last_seen"],
            Value::Null
        );
    }
    let _bob = cluster.connect("gw-1", "bob&app=shop").await;
    let mut watch = http
        .lines(
            &gateway,
            &format!("/v1/watch?app=shop&from_revision={start}"),
        )
        .await;
    let first = loop {
        let line: Value =
            serde_json::from_slice(&in_time("a line", watch.line()).await.unwrap().unwrap())
                .unwrap();
        if line["user"].is_string() || line["topic"].is_string() {
            break line;
        }
    };
    assert_eq!(first["user"], "bob", "{first}");
    assert_eq!(
        cluster.connect("gw-1", &resume).await.greeting["resumed"],
        false
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_on_a_paused_gateway_gets_no_event_of_the_new_app() {
    let cluster = Cluster::start(1, 1).await;
    let (node, app) = (
        cluster.node(1).api(),
        PusherApp {
            id: "1",
            key: "key",
            secret: "secret",
        },
    );
    expect(
        201,
        cluster.http.post(&node, "/v1/apps", app.definition()).await,
    );
    let (http, gateway) = (&cluster.http, cluster.gateway("gw-1"));
    let mut socket = PusherSocket::connect(gateway.address("clients"), app)
        .await
        .unwrap();
    socket.subscribe("orders", None).await.unwrap();

    gateway.freeze();
    expect(
        204,
        call(http, &node, "DELETE /v1/apps/1", Value::Null).await,
    );
    eventually("the id is free", async || {
        let answer = http.post(&node, "/v1/apps", app.definition()).await;
        assert!(
            answer.status == 201 || answer.body["error"]["temporary"] == true,
            "{}",
            answer.body
        );
        (answer.status == 201).then_some(())
    })
    .await;
    assert_eq!(
        expect(200, http.get(&node, "/v1/stats?app=1").await)["connections"],
        0
    );
    let event = json!({ "name": "paid", "channel": "orders", "data": "of the new app" });
    expect(
        200,
        http.post(&node, &app.signed_path("events", &event), event.clone())
            .await,
    );
    gateway.thaw();
    loop {
        let event = format!(
            "{:?}",
            in_time("the end of the socket", socket.event()).await
        );
        assert!(!event.contains("of the new app"), "{event}");
        if event.starts_with("Close") {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_app_has_no_cached_events_and_no_idempotency_keys() {
    let cluster = Cluster::start(1, 1).await;
    let (gateway, app) = (
        cluster.gateway("gw-1"),
        PusherApp {
            id: "1",
            key: "key",
            secret: "secret",
        },
    );
    let (http, api) = (&cluster.http, gateway.api());
    for data in ["former", "new"] {
        expect(201, http.post(&api, "/v1/apps", app.definition()).await);
        catch_up(&cluster).await;
        let mut socket = PusherSocket::connect(gateway.address("clients"), app)
            .await
            .unwrap();
        socket.subscribe("cache-a", None).await.unwrap();
        let mut next = async || format!("{:?}", in_time("an event", socket.event()).await);
        assert!(next().await.contains("pusher:cache_miss"), "{data}");
        let event = json!({ "name": "e", "channel": "cache-a", "data": data });
        expect(
            200,
            http.post(&api, &app.signed_path("events", &event), event.clone())
                .await,
        );
        expect(
            200,
            call(
                http,
                &api,
                "POST /v1/topics/cache-a/push?app=1",
                json!({ "data": data }),
            )
            .await,
        );
        assert!(next().await.contains(data) && next().await.contains(data));
        expect(
            204,
            call(http, &api, "DELETE /v1/apps/1", Value::Null).await,
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_has_missed_the_removal_reaches_no_client_of_the_new_app() {
    let mut cluster = Cluster::found(1);
    let link = cluster.start_node_behind_link().await;
    cluster.start_gateway("gw-1").await;
    cluster
        .start_gateway_with("gw-2", &["--directory", &link.address])
        .await;
    cluster.wait_ready().await;
    create_app(&cluster, "shop").await;
    let _former = cluster.connect("gw-1", "alice&app=shop&topics=news").await;
    let stale = cluster.gateway("gw-2").api();
    let push = async |api: &str, data: &str| {
        cluster
            .http
            .post(
                api,
                "/v1/topics/news/push?app=shop&consistency=cached",
                json!({ "data": data }),
            )
            .await
    };
    catch_up(&cluster).await;
    expect(200, push(&stale, "former").await);

    link.cut_off("gw-2");
    let node = cluster.node(1).api();
    expect(
        204,
        call(&cluster.http, &node, "DELETE /v1/apps/shop", Value::Null).await,
    );
    expect(
        201,
        cluster
            .http
            .post(
                &node,
                "/v1/apps",
                json!({ "id": "shop", "clients_without_token": true }),
            )
            .await,
    );
    cluster.user(&cluster.gateway("gw-1").api(), "nobody").await;
    let mut next = cluster.connect("gw-1", "bob&app=shop&topics=news").await;

    assert_ne!(push(&stale, "former").await.body["delivered"], 1);
    expect(200, push(&node, "next").await);
    assert_eq!(next.expect_push().await, "next");
}
