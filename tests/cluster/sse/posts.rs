//! Frames that clients post.

use serde_json::{Value, json};

use super::{enter, expect_served, push, start};
use crate::harness::{Cluster, Events, eventually};

fn subscribe(id: u64) -> Value {
    json!({ "type": "subscribe", "id": id, "topics": [format!("room-{id}")] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_arrive_once_and_in_order_through_another_gateway() {
    let cluster = start(&[]).await;
    let (own, other) = (
        cluster.gateway("gw-1"),
        cluster.gateway("gw-2").address("clients"),
    );
    let mut events = Events::open(own, "post=true&ids=false").await;
    events.frame("hello").await;
    let connect = json!({ "type": "connect", "user": "alice" });
    let early = events
        .post_to(other, json!({ "first": 2, "frames": [subscribe(1)] }))
        .await;
    assert_eq!(
        (early.status, &early.body["next"]),
        (409, &json!(1)),
        "{early:?}"
    );
    for address in [other, other, own.address("clients")] {
        let taken = events
            .post_to(
                address,
                json!({ "first": 1, "frames": [connect, subscribe(1)] }),
            )
            .await;
        assert_eq!((taken.status, taken.body), (200, json!({ "next": 3 })));
    }
    let token = events.frame("welcome").await["resume"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(events.frame("ok").await["re"], 1);
    events
        .post_to(
            other,
            json!({ "first": 2, "frames": [subscribe(1), subscribe(2)] }),
        )
        .await;
    assert_eq!(events.frame("ok").await["re"], 2);

    let (pushed, ()) = tokio::join!(
        push(
            &cluster,
            "users/alice",
            json!({ "data": 1, "ack": "client" })
        ),
        async {
            let ack =
                json!({ "type": "ack", "seq": events.frame("push").await["seq"], "data": "read" });
            events
                .post_to(other, json!({ "first": 4, "frames": [ack] }))
                .await;
        }
    );
    assert_eq!(
        (&pushed["results"][0]["reply"], &*events.last_id),
        (&json!("read"), ""),
        "{pushed}"
    );

    assert_eq!(
        events.post_to(other, json!({ "close": 4200 })).await.status,
        200
    );
    assert_eq!(events.next().await, None);
    eventually("the secret is void", async || {
        (events.post_to(other, json!({})).await.status == 410).then_some(())
    })
    .await;
    push(
        &cluster,
        "topics/room-2",
        json!({ "data": "away", "ttl_ms": 30_000 }),
    )
    .await;
    let mut events = enter(
        &cluster,
        "gw-2",
        &format!("user=alice&post=true&resume={token}&seq=1"),
    )
    .await;
    assert_eq!(events.frame("push").await["data"], "away");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_post_names_its_cause_and_has_no_effect() {
    let mut cluster = start(&["--messages-per-second", "1", "--messages-burst", "50"]).await;
    let other = cluster.gateway("gw-2").address("clients").to_owned();
    let mut events = enter(&cluster, "gw-1", "user=alice&post=true").await;
    let (pong, padded) = (
        json!({ "type": "pong" }),
        |bytes| json!({ "type": "pong", "id": "x".repeat(bytes) }),
    );
    for (body, status, cause) in [
        (json!({ "frames": [pong] }), 400, "\"first\""),
        (
            json!({ "first": 1, "frames": pong }),
            400,
            "expected a sequence",
        ),
        (json!({ "close": 7 }), 400, "\"close\""),
        (
            json!({ "first": 1, "frames": [subscribe(1), padded(65_536)] }),
            413,
            "at most 65536 bytes",
        ),
        (
            json!({ "first": 1, "frames": [padded(40_000), padded(27_000)] }),
            413,
            "at most 66560 bytes",
        ),
        (
            json!({ "first": 1, "frames": vec![&pong; 101] }),
            413,
            "at most 100 frames",
        ),
    ] {
        let refused = events.post_to(&other, body).await;
        let message = refused.body["error"]["message"].as_str().unwrap();
        assert!(
            refused.status == status && message.contains(cause),
            "{cause}: {refused:?}"
        );
    }
    let secret = events.secret.clone();
    for wrong in [
        String::new(),
        format!("AAAAAAAA{}", &secret[8..]),
        format!("{}AAAA", &secret[..24]),
    ] {
        events.secret = wrong;
        assert_eq!(
            events
                .post_to(&other, json!({ "close": 1000 }))
                .await
                .status,
            410,
            "{}",
            events.secret
        );
    }
    events.secret = secret;
    expect_served(&cluster, &mut events).await;
    assert_eq!(
        events
            .post_to(&other, json!({ "first": 1, "frames": vec![&pong; 100] }))
            .await
            .body["next"],
        101
    );
    assert_eq!(events.frame("goodbye").await["code"], 4129);

    let orphan = enter(&cluster, "gw-1", "user=bob&post=true").await;
    // A running leader would end the session of the gateway within milliseconds.
    cluster.node(1).freeze();
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    let unreachable = orphan.post_to(&other, json!({})).await;
    assert_eq!(
        (unreachable.status, &unreachable.body["error"]["temporary"]),
        (503, &json!(true))
    );
    cluster.node(1).thaw();
    eventually("the stream is gone", async || {
        (orphan.post_to(&other, json!({})).await.status == 410).then_some(())
    })
    .await;
}

/// A load balancer passes no posts while no gateway is ready, and for a while after that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_outlasts_a_lost_majority_without_posts() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--ping", "1s", "--pong-timeout", "3s"])
        .await;
    cluster.wait_ready().await;
    let (mut events, api) = (
        enter(&cluster, "gw-1", "user=alice&post=true").await,
        cluster.gateway("gw-1").api(),
    );
    cluster.nodes.get_mut(&1).unwrap().kill();
    eventually("the gateway is not ready", async || {
        assert_eq!(
            events
                .post_to(cluster.gateway("gw-1").address("clients"), json!({}))
                .await
                .status,
            200
        );
        (cluster.http.get(&api, "/readyz").await.status == 503).then_some(())
    })
    .await;
    for is_back in [false, true] {
        if is_back {
            cluster.nodes.get_mut(&1).unwrap().restart().await;
            cluster.wait_ready().await;
        }
        cluster
            .http
            .post(&api, "/v1/users/alice/push", json!({ "data": is_back }))
            .await;
        events
            .ignore_pings_until(|event, _| event["data"] == is_back)
            .await;
        events.ignore_pings_until(|_, pings| pings == 5).await;
    }
}
