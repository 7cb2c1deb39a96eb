//! Acknowledgements that lack their reply: the sender learns of each.

use axum::Json;
use axum::http::Method;
use serde_json::{Value, json};
use switchboard_client::{Client, Push, ReplyError, To};
use switchboard_test_kit::released_program;

use super::{connect, post};
use crate::harness::{Cluster, Socket, patience};
use crate::service_libraries::inbox::Inbox;

/// Body of a push that waits for the client.
fn asking(mut body: Value) -> Value {
    body["data"] = json!(0);
    body["ack"] = json!("client");
    body["timeout_ms"] = json!(patience().as_millis().min(60_000));
    body
}

/// Acknowledges the next push with a reply.
async fn reply(socket: &mut Socket, data: Value) {
    let seq = socket.frame("push").await["seq"].take();
    socket
        .send(json!({ "type": "ack", "seq": seq, "data": data }))
        .await;
}

/// Acknowledges the next push with an error.
async fn fail(socket: &mut Socket, error: &str) {
    let seq = socket.frame("push").await["seq"].take();
    socket
        .send(json!({ "type": "ack", "seq": seq, "errors": { seq.to_string(): error } }))
        .await;
}

/// Status, reply and error of the first connection, and the number of errors.
fn told(answer: &Value) -> Value {
    let first = &answer["results"][0];
    json!([
        first["status"],
        first["reply"],
        first["reply_error"],
        answer["reply_errors"]
    ])
}

/// Sends two pushes to alice, who acknowledges only the second, with these further fields.
async fn overtake(cluster: &Cluster, api: &str, alice: &mut Socket, mut ack: Value) -> [Value; 2] {
    let items = [(); 2].map(|()| asking(json!({ "user": "alice" })));
    let (pushed, ()) = tokio::join!(
        cluster
            .http
            .post(api, "/v1/push:batch", json!({ "items": items })),
        async {
            alice.frame("push").await;
            (ack["type"], ack["seq"]) = (json!("ack"), alice.frame("push").await["seq"].take());
            alice.send(ack).await;
        }
    );
    [0, 1].map(|n| told(&pushed.body["results"][n]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_only_a_later_acknowledgement_covers_lacks_its_reply() {
    let cluster = Cluster::start(1, 1).await;
    let (mut alice, _) = connect(&cluster, "gw-1", "user=alice").await;
    let (plain, missing) = (
        json!(["acked", null, null, null]),
        json!(["acked", null, "missing", 1]),
    );
    for api in [cluster.node(1).api(), cluster.gateway("gw-1").api()] {
        for (ack, expected) in [
            (
                json!({ "data": 7 }),
                [&missing, &json!(["acked", 7, null, null])],
            ),
            (json!({ "errors": {} }), [&plain, &plain]),
            (
                json!({ "errors": "of another program" }),
                [&missing, &plain],
            ),
        ] {
            assert_eq!(
                overtake(&cluster, &api, &mut alice, ack).await.each_ref(),
                expected
            );
        }
        for (error, word) in [
            ("listener_failed", "listener_failed"),
            ("of_a_later_release", "missing"),
        ] {
            let pushed = cluster
                .http
                .post(&api, "/v1/users/alice/push", asking(json!({})));
            let (pushed, ()) = tokio::join!(pushed, fail(&mut alice, error));
            assert_eq!(
                (told(&pushed.body), &pushed.body["outcome"]),
                (json!(["acked", null, word, 1]), &json!("delivered"))
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broadcasts_lists_and_repetitions_say_which_replies_they_lack() {
    let cluster = Cluster::start(1, 1).await;
    let (mut alice, _) = connect(&cluster, "gw-1", "user=alice&topics=room").await;
    let (mut bob, _) = connect(&cluster, "gw-1", "user=bob&topics=room").await;
    let pushed = post(&cluster, "/v1/topics/room/push", asking(json!({})));
    let ((_, pushed), (), ()) = tokio::join!(
        pushed,
        reply(&mut alice, Value::Null),
        reply(&mut bob, json!(1))
    );
    assert_eq!(
        (told(&pushed), &pushed["results"][0]["connection"]),
        (json!(["acked", null, "dropped", 1]), &json!(bob.id))
    );

    let pushed = post(
        &cluster,
        "/v1/users:push",
        asking(json!({ "users": ["alice", "bob"] })),
    );
    let ((_, pushed), (), ()) = tokio::join!(
        pushed,
        reply(&mut alice, Value::Null),
        fail(&mut bob, "invalid")
    );
    assert_eq!(
        [0, 1].map(|n| pushed["results"][n]["reply_errors"].as_u64()),
        [None, Some(1)],
        "{pushed}"
    );

    let (api, body, long) = (cluster.node(1).api(), asking(json!({})), "x".repeat(600));
    for (text, again) in [
        ("short", json!(["acked", "short", null, null])),
        (&long, json!(["acked", null, "dropped", 1])),
    ] {
        let headers = [("idempotency-key", &text[..5])];
        let push = async || {
            told(
                &cluster
                    .http
                    .send(
                        Method::POST,
                        &api,
                        "/v1/users/bob/push",
                        &headers,
                        Some(&body),
                    )
                    .await
                    .unwrap()
                    .body,
            )
        };
        assert_eq!(
            tokio::join!(push(), reply(&mut bob, json!(text))).0,
            json!(["acked", text, null, null])
        );
        assert_eq!(push().await, again);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_reply_crosses_the_link_between_processes() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--frame-bytes-max", "8MiB"])
        .await;
    cluster.wait_ready().await;
    let (mut alice, _) = connect(&cluster, "gw-1", "user=alice").await;
    let pushed = post(&cluster, "/v1/users/alice/push", asking(json!({})));
    let ((_, pushed), ()) = tokio::join!(pushed, reply(&mut alice, json!("x".repeat(4 << 20))));
    assert_eq!(
        pushed["results"][0]["reply"].as_str().map(str::len),
        Some(4 << 20)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_and_the_command_line_name_a_failed_listener() {
    let cluster = Cluster::start(1, 1).await;
    let (mut alice, _) = connect(&cluster, "gw-1", "user=alice").await;
    let sdk = Client::new(&cluster.node(1).api()).unwrap();
    let push = Push::json(&1)
        .unwrap()
        .wait_for_reply()
        .wait_at_most(patience().min(std::time::Duration::from_secs(60)));
    let (pushed, ()) = tokio::join!(
        sdk.push_checked(To::User("alice"), &push),
        fail(&mut alice, "listener_failed")
    );
    let errors = pushed.unwrap().reply_errors;
    assert_eq!(
        (errors.count, errors.connections[&alice.id]),
        (1, ReplyError::ListenerFailed)
    );
    let (pushed, ()) = tokio::join!(
        sdk.push_to_users_checked(&["alice"], &push),
        fail(&mut alice, "missing")
    );
    let errors = pushed.unwrap().reply_errors;
    assert_eq!((errors.count, errors.users["alice"]), (1, 1));
    let fenced = push.epoch(1);
    for refused in [
        sdk.push(To::User("alice"), &fenced).await.err(),
        sdk.push_to_users(&["alice"], &fenced).await.err(),
    ] {
        assert!(
            refused.unwrap().to_string().contains("epoch"),
            "these routes would ignore the epoch"
        );
    }

    let api = cluster.node(1).api();
    let words = [
        "push",
        "user",
        "alice",
        "--api",
        &api,
        "--data",
        "1",
        "--ack",
        "client",
        "--timeout",
        "60s",
    ];
    let (output, ()) = tokio::join!(cluster.verb(&words), fail(&mut alice, "listener_failed"));
    assert!(
        output.out.contains(&format!(
            "{} acknowledged the message, but its listener failed",
            alice.id
        )),
        "{}",
        output.out
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_gateway_can_report_a_lacking_reply() {
    let (cluster, mut inbox) = (Cluster::start(1, 0).await, Inbox::open().await);
    let session = json!({ "gateway": "custom", "lease_ms": 60_000, "deliver_url": inbox.url });
    let api = cluster.node(1).api();
    let session = cluster.http.open_session(&api, session).await;
    let ops = json!({ "ops": [{ "op": "register", "serial": 1, "user": "carl" }] });
    let id = session.batch(&api, ops).await["results"][0]["connection"].take();
    let results =
        json!([{ "connection": id, "status": "acked", "reply_error": "listener_failed" }]);
    let answer = json!({ "results": results, "delivered": 1, "acked": 1, "reply_errors": 9 });
    for (path, expected) in [
        (
            "/v1/users/carl/push",
            json!(["acked", null, "listener_failed", 1]),
        ),
        ("/v1/broadcast", json!([null, null, null, 1])),
    ] {
        let answered = async { inbox.next().await.answer(Json(&answer)) };
        let ((_, pushed), ()) = tokio::join!(post(&cluster, path, asking(json!({}))), answered);
        assert_eq!(told(&pushed), expected, "{pushed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_gateway_gets_the_statuses_and_replies() {
    let Some(old) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start(1, 1).await;
    cluster.program = old;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    for (holder, sender) in [("gw-1", "gw-2"), ("gw-2", "gw-1")] {
        let (mut alice, _) = connect(&cluster, holder, "user=alice").await;
        let told = overtake(
            &cluster,
            &cluster.gateway(sender).api(),
            &mut alice,
            json!({ "data": 7, "errors": {} }),
        )
        .await;
        assert_eq!(
            told,
            [
                json!(["acked", null, null, null]),
                json!(["acked", 7, null, null])
            ]
        );
        let told = overtake(
            &cluster,
            &cluster.gateway(sender).api(),
            &mut alice,
            json!({}),
        )
        .await;
        assert_eq!([&told[0][0], &told[1][0]], ["acked", "acked"]);
        let welcome = json!({ "connection": alice.id });
        super::cut(&cluster, alice, &welcome).await;
    }
}
