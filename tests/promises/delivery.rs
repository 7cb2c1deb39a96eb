//! Delivery: pushes, resumes, stored messages, messages between clients, and calls.

use std::fs;

use axum::http::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Cluster, Socket, eventually};

/// Connects a client with this query, and waits for its welcome.
async fn connect(cluster: &Cluster, gateway: &str, query: &str) -> Socket {
    let mut socket = Socket::open(cluster.gateway(gateway), &format!("/ws?{query}")).await;
    socket.welcome().await;
    socket
}

/// Pushes to alice through the node.
async fn push(cluster: &Cluster, body: Value) -> Answer {
    cluster
        .http
        .post(&cluster.node(1).api(), "/v1/users/alice/push", body)
        .await
}

async fn wait_until_offline(cluster: &Cluster) {
    eventually("alice is offline", async || {
        (cluster.user(&cluster.node(1).api(), "alice").await["online"] == false).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_reaches_each_connection_and_subscription_that_was_confirmed_before_it() {
    let cluster = Cluster::start(1, 2).await;
    let api = cluster.gateway("gw-2").api();

    for n in 0..10 {
        let mut client = connect(&cluster, "gw-1", &format!("user=u{n}&topics=t{n}")).await;
        for path in [
            format!("/v1/topics/t{n}/push"),
            format!("/v1/users/u{n}/push"),
        ] {
            let pushed = cluster
                .http
                .post(&api, &path, json!({ "data": path }))
                .await;
            assert_eq!(pushed.body["delivered"], 1, "{path}: {}", pushed.body);
            assert_eq!(client.expect_push().await, path);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_go_to_all_devices_of_a_user_and_tell_what_became_of_each() {
    let cluster = Cluster::start(3, 2).await;
    let mut web = cluster.connect("gw-1", "bob").await;
    let mut phone = Socket::open(cluster.gateway("gw-2"), "/ws?user=bob&device=phone").await;
    phone.welcome().await;
    let api = cluster.gateway("gw-2").api();

    // Without `min_revision`, another process may not know the second connection yet.
    let path = format!(
        "/v1/users/bob/push?min_revision={}",
        phone.greeting["revision"]
    );
    let answer = cluster
        .http
        .post(
            &cluster.gateway("gw-1").api(),
            &path,
            json!({ "data": [1, 2] }),
        )
        .await;
    assert_eq!(answer.body["delivered"], 2, "{}", answer.body);
    assert_eq!(web.expect_push().await, json!([1, 2]));
    assert_eq!(phone.expect_push().await, json!([1, 2]));

    let to_phones = json!({ "data": "ring", "devices": ["phone"] });
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/bob/push", to_phones)
            .await
            .body["delivered"],
        1
    );
    assert_eq!(phone.expect_push().await, "ring");
    let not_web = json!({ "data": "other", "except": [web.id] });
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/bob/push", not_web)
            .await
            .body["delivered"],
        1
    );
    assert_eq!(phone.expect_push().await, "other");

    // Push to one connection, acknowledged by the client, and then without an acknowledgement in
    // time.
    let path = format!("/v1/connections/{}/push", web.id);
    let acked = async {
        let frame = web.frame("push").await;
        assert_eq!(frame["ack"], true);
        web.ack(frame["seq"].as_u64().unwrap()).await;
    };
    let asked = cluster
        .http
        .post(&api, &path, json!({ "data": "sure?", "ack": "client" }));
    let (answer, ()) = tokio::join!(asked, acked);
    assert_eq!(
        answer.body["results"][0]["status"], "acked",
        "{}",
        answer.body
    );
    let body = json!({ "data": "sure?", "ack": "client", "timeout_ms": 100 });
    let answer = cluster.http.post(&api, &path, body).await;
    assert_eq!(
        answer.body["results"][0]["status"], "timeout",
        "{}",
        answer.body
    );
    assert_eq!(answer.body["outcome"], "failed");

    // Repeated pushes with the same key are written once.
    for _ in 0..3 {
        let body = json!({ "data": "once", "devices": ["phone"] });
        let sent = cluster.http.send(
            Method::POST,
            &api,
            "/v1/users/bob/push",
            &[("idempotency-key", "k1")],
            Some(&body),
        );
        let answer = sent.await.unwrap();
        assert_eq!(answer.body["outcome"], "delivered", "{}", answer.body);
    }
    assert_eq!(phone.expect_push().await, "once");

    // A batch keeps its order, and each item has a result or an error.
    let items: Vec<Value> = (0..50)
        .map(|n| json!({ "user": "bob", "data": n, "devices": ["phone"] }))
        .collect();
    let mut items = items;
    items.push(json!({ "user": "nobody", "data": 1 }));
    let answer = cluster
        .http
        .post(&api, "/v1/push:batch", json!({ "items": items }))
        .await;
    let results = answer.body["results"].as_array().unwrap();
    assert!(
        results[..50]
            .iter()
            .all(|result| result["outcome"] == "delivered")
    );
    assert_eq!(results[50]["error"]["code"], "offline");
    for n in 0..50 {
        assert_eq!(phone.expect_push().await, n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_resumes_gets_what_waited_and_learns_that_it_missed_the_rest() {
    let cluster = Cluster::start(1, 2).await;
    let lost = connect(&cluster, "gw-1", "user=alice").await;
    let token = lost.greeting["resume"].as_str().unwrap().to_owned();
    assert_eq!(
        push(&cluster, json!({ "data": "unread" })).await.status,
        200
    );

    drop(lost);
    wait_until_offline(&cluster).await;
    assert_eq!(
        push(&cluster, json!({ "data": "missed" })).await.status,
        404
    );
    let waiting = push(&cluster, json!({ "data": "waiting", "ttl_ms": 30_000 })).await;
    assert_eq!(waiting.status, 202, "{}", waiting.body);

    let mut back = connect(
        &cluster,
        "gw-2",
        &format!("user=alice&resume={token}&seq=0"),
    )
    .await;
    assert_eq!(back.greeting["resumed"], true);
    assert_eq!(back.greeting["missed"], true);
    push(&cluster, json!({ "data": "new" })).await;
    for data in ["unread", "waiting", "new"] {
        assert_eq!(back.expect_push().await, data);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_messages_outlive_a_killed_gateway_and_arrive_once_and_in_order() {
    let mut cluster = Cluster::start(1, 2).await;
    let node = cluster.node(1).api();
    let rule = json!({ "users": ["*"] });
    let put = cluster
        .http
        .send(
            Method::PUT,
            &node,
            "/v1/message-rules/all",
            &[],
            Some(&rule),
        )
        .await;
    assert!(put.unwrap().status < 300);
    for api in cluster.apis() {
        eventually("the store answers", async || {
            let read = cluster.http.get(&api, "/v1/users/alice/messages").await;
            (read.status == 200).then_some(())
        })
        .await;
    }

    let mut lost = connect(&cluster, "gw-1", "user=alice&recover=true").await;
    let position = lost.frame("synced").await["position"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(
        push(&cluster, json!({ "data": 1, "store": true }))
            .await
            .status,
        200
    );
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    wait_until_offline(&cluster).await;
    assert_eq!(
        push(&cluster, json!({ "data": 2, "store": true }))
            .await
            .status,
        202
    );

    let mut back = connect(
        &cluster,
        "gw-2",
        &format!("user=alice&inbox_since={position}"),
    )
    .await;
    for data in [1, 2] {
        assert_eq!(back.expect_push().await, data);
    }
    assert_eq!(back.frame("synced").await["recovered"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_publishes_with_a_right_in_order_and_under_its_own_name() {
    let mut cluster = Cluster::start(1, 0).await;
    let secret = cluster.file("secret").display().to_string();
    fs::write(&secret, "a secret of the tests that is long enough").unwrap();
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--client-token-hmac-secret-file", &secret])
            .await;
    }
    cluster.wait_ready().await;
    let enter = async |gateway, user, right| {
        let minted = cluster
            .verb(&[
                "token",
                "mint",
                "--secret-file",
                &secret,
                "--user",
                user,
                right,
            ])
            .await;
        connect(&cluster, gateway, &format!("token={}", minted.out.trim())).await
    };
    let mut alice = enter("gw-1", "alice", "--publish=room").await;
    let mut bob = enter("gw-2", "bob", "--topic=room").await;
    let message = |n: u32| json!({ "type": "publish", "id": n, "topic": "room", "data": n, "from": { "user": "admin" } });

    bob.send(message(0)).await;
    assert_eq!(bob.frame("error").await["code"], "forbidden");

    for n in 0..10 {
        alice.send(message(n)).await;
    }
    for n in 0..10 {
        let published = bob.frame("push").await;
        assert_eq!(published["data"], n);
        assert_eq!(published["from"]["user"], "alice");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_answered_or_says_whether_it_may_have_run() {
    let mut cluster = Cluster::start(1, 1).await;
    let http = cluster.http.clone();
    let api = cluster.node(1).api();
    let body = json!({ "event": "run", "timeout_ms": 300_000 });
    let call = async || http.post(&api, "/v1/users/alice/call", body.clone()).await;
    assert_eq!(call().await.body["error"]["applied"], "no");

    let mut alice = connect(&cluster, "gw-1", "user=alice&calls=true").await;
    let (answered, ()) = tokio::join!(call(), async {
        let id = alice.frame("call").await["id"].take();
        alice
            .send(json!({ "type": "answer", "re": id, "data": 42 }))
            .await;
    });
    assert_eq!(answered.body["reply"], 42, "{}", answered.body);

    let (interrupted, ()) = tokio::join!(call(), async {
        alice.frame("call").await;
        cluster.gateways.get_mut("gw-1").unwrap().kill();
    });
    assert_eq!(interrupted.body["error"]["applied"], "unknown");
    assert_eq!(interrupted.body["reason"], "gateway_lost");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_message_that_no_client_confirms_is_reported() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let rule = json!({ "users": ["*"], "unconfirmed_after_s": 1 });
    let put = cluster
        .http
        .send(Method::PUT, &api, "/v1/message-rules/all", &[], Some(&rule));
    assert_eq!(put.await.unwrap().status, 200);
    let mut watch = cluster
        .http
        .lines(&api, "/v1/watch?types=inbox.unconfirmed")
        .await;

    let _silent = connect(&cluster, "gw-1", "user=alice&inbox_since=confirmed").await;
    let push = json!({ "data": 1, "store": true });
    let pushed = cluster.http.post(&api, "/v1/users/alice/push", push).await;

    let event = eventually("the message is reported", async || {
        let line: Value = serde_json::from_slice(&watch.line().await.unwrap()?).unwrap();
        (line["user"] == "alice").then_some(line)
    });
    assert_eq!(event.await["position"], pushed.body["position"]);
}
