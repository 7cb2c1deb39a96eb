//! Answers of clients, and their way back to the right caller.

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::{OpenCall, answer, echo, expect_nothing_else, start};
use crate::harness::{Cluster, Events, Socket};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_calls_a_user_or_a_connection() {
    let cluster = start(&[]).await;
    let mut agent = cluster.agent("gw-1", "alice").await;
    let (connection, granted) = (agent.id.clone(), agent.greeting["granted"].clone());
    for api in cluster.apis() {
        for to in ["users/alice", &format!("connections/{connection}")] {
            let data = json!({ "text": "\"ü\"\n", "list": [1, null] });
            let call = OpenCall::begin(
                &cluster.http,
                &api,
                to,
                json!({ "event": "a \"b\"", "data": data }),
            );
            let frame = echo(&mut agent).await;
            let id = &frame["id"];
            assert_eq!(
                frame,
                json!({ "type": "call", "id": id, "granted": granted, "event": "a \"b\"", "data": data, "timeout_ms": 300_000 })
            );
            assert_eq!(
                call.answered().await,
                json!({ "id": id, "reply": data, "connection": connection, "gateway": "gw-1", "granted": granted })
            );
        }
        assert_eq!(
            cluster
                .metric(&api, "switchboard_call_requests_total")
                .await,
            2.0
        );
        cluster.expect_open_calls(&api, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_come_in_any_order_and_delay_no_push() {
    let cluster = start(&["--messages-per-second", "1", "--messages-burst", "2"]).await;
    let mut agent = cluster.agent("gw-1", "alice").await;
    let (apis, mut calls, mut frames) = (cluster.apis(), Vec::new(), Vec::new());
    for n in 0..300 {
        calls.push(OpenCall::begin(
            &cluster.http,
            &apis[n % apis.len()],
            "users/alice",
            json!({ "data": n }),
        ));
        frames.push(agent.frame("call").await);
    }
    expect_nothing_else(&cluster, &mut agent).await;
    for (n, (call, frame)) in calls.into_iter().zip(frames).enumerate().rev() {
        answer(&mut agent, &frame, frame["data"].clone()).await;
        assert_eq!(call.answered().await["reply"], n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_of_the_handler_and_an_empty_reply_are_answers() {
    let cluster = Cluster::start(1, 1).await;
    let mut agent = Socket::open(cluster.gateway("gw-1"), "/ws").await;
    agent.frame("hello").await;
    agent
        .send(json!({ "type": "connect", "user": "alice", "calls": true }))
        .await;
    assert!(agent.welcome().await["answer_bytes_max"].is_u64());
    let error = json!({ "code": "busy", "message": "later", "data": [1] });
    for (mut frame, field, expected) in [
        (json!({}), "reply", Value::Null),
        (
            json!({ "data": false, "error": null }),
            "reply",
            json!(false),
        ),
        (json!({ "error": error }), "error", error.clone()),
        (
            json!({ "error": "no power" }),
            "error",
            json!({ "code": "failed", "message": "no power" }),
        ),
    ] {
        let call = cluster.call_at_node("users/alice", json!({}));
        (frame["type"], frame["re"]) = (json!("answer"), agent.frame("call").await["id"].take());
        agent.send(frame).await;
        let response = call.answered().await;
        assert_eq!(
            (response.get(field), response.as_object().unwrap().len()),
            (Some(&expected), 5),
            "{response}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stray_answer_is_refused_and_harms_no_other_call() {
    let cluster = Cluster::start(1, 1).await;
    let (mut agent, mut other) = (
        cluster.agent("gw-1", "alice").await,
        cluster.agent("gw-1", "bob").await,
    );
    let open = cluster.call_at_node("users/alice", json!({}));
    let open_frame = agent.frame("call").await;

    let call = cluster.call_at_node("users/alice", json!({ "data": 1 }));
    let doubled = echo(&mut agent).await;
    assert_eq!(call.answered().await["reply"], 1);
    let call = cluster.call_at_node("users/alice", json!({ "timeout_ms": 1000 }));
    let late = agent.frame("call").await;
    assert_eq!(
        agent.frame("cancel").await,
        json!({ "type": "cancel", "id": late["id"], "reason": "timeout" })
    );
    assert_eq!(call.verdict().await, "504 unknown timeout");

    for stray in [doubled, late, json!({ "id": "call-0" })] {
        answer(&mut agent, &stray, json!(2)).await;
        let refusal = agent.frame("error").await;
        assert_eq!(
            (&refusal["code"], &refusal["re"]),
            (&json!("unknown_call"), &stray["id"])
        );
    }
    answer(&mut other, &open_frame, json!("of bob")).await;
    assert_eq!(other.frame("error").await["code"], "unknown_call");
    for re in [Value::Null, json!(7), json!("x".repeat(1000))] {
        agent.send(json!({ "type": "answer", "re": re })).await;
        assert_eq!(agent.frame("error").await["code"], "bad_request");
    }
    let strays = cluster
        .metric(
            &cluster.gateway("gw-1").api(),
            "switchboard_call_stray_answers_total",
        )
        .await;
    assert_eq!(strays, 4.0);

    let spaced = format!(
        "{{ \"data\" : \"of alice\",\n \"re\": {}, \"type\": \"answer\" }}",
        open_frame["id"]
    );
    agent.send_message(Message::text(spaced)).await;
    assert_eq!(open.answered().await["reply"], "of alice");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_is_too_large_ends_only_its_call() {
    let cluster = start(&["--frame-bytes-max", "16KiB"]).await;
    let mut agent = cluster.agent("gw-1", "alice").await;
    assert_eq!(agent.greeting["answer_bytes_max"], 16_384);
    let other = cluster.call_at_node("users/alice", json!({}));
    let other_frame = agent.frame("call").await;
    let call = cluster.call_at_node("users/alice", json!({ "data": "x".repeat(200_000) }));
    echo(&mut agent).await;
    assert_eq!(call.answered().await["error"]["code"], "too_large");
    assert_eq!(agent.frame("error").await["code"], "too_large");
    answer(&mut agent, &other_frame, json!("x".repeat(16_000))).await;
    assert_eq!(
        other.answered().await["reply"].as_str().map(str::len),
        Some(16_000)
    );

    agent
        .send(json!({ "type": "pong", "id": "x".repeat(17_000) }))
        .await;
    assert_eq!(
        agent.expect_close_frame().await,
        4009,
        "other frames keep their limit"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_stream_answers_by_post_at_any_gateway() {
    let cluster = start(&[]).await;
    let mut events = Events::open(cluster.gateway("gw-1"), "user=alice&post=true&calls=true").await;
    events.frame("welcome").await;
    for (n, gateway) in [(1, "gw-1"), (2, "gw-2")] {
        let (call, last_id) = (
            cluster.call_at_node("users/alice", json!({})),
            events.last_id.clone(),
        );
        let answer = json!({ "type": "answer", "re": events.frame("call").await["id"], "data": n });
        assert_eq!(
            events.last_id, last_id,
            "a call is no position of the stream"
        );
        let posted = json!({ "first": n, "frames": [answer] });
        assert_eq!(
            events
                .post_to(cluster.gateway(gateway).address("clients"), posted)
                .await
                .status,
            200
        );
        assert_eq!(call.answered().await["reply"], n);
    }
    let call = cluster.call_at_node("users/alice", json!({}));
    events.frame("call").await;
    drop(events);
    assert_eq!(call.verdict().await, "504 unknown disconnected");

    let mut one_way = Events::open(cluster.gateway("gw-1"), "user=bob&calls=true").await;
    assert_eq!(one_way.frame("welcome").await.get("answer_bytes_max"), None);
    assert_eq!(
        cluster.call_at_node("users/bob", json!({})).verdict().await,
        "409 no no_calls"
    );
}
