//! Pushes, calls and releases to a process, and its own pushes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::LONG_MS;
use super::process::Stream;
use crate::harness::Cluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binary_payloads_pass_as_they_are_in_both_directions() {
    let cluster = Cluster::start(1, 2).await;
    let (mut sender, mut receiver) = (
        Stream::start(&cluster, "gw-1", "a").await,
        Stream::start(&cluster, "gw-2", "b").await,
    );
    receiver.register(&["ann"], &[]).await;
    let mut native = cluster.connect("gw-2", "ann").await;
    for payload in [(0..=255).collect::<Vec<u8>>(), Vec::new()] {
        let json =
            json!({ "type": "push", "id": 99, "body": { "user": "ann", "timeout_ms": LONG_MS } })
                .to_string();
        let length = u32::try_from(json.len()).unwrap().to_be_bytes();
        sender
            .send(Message::binary(
                [&length[..], json.as_bytes(), &payload].concat(),
            ))
            .await;
        let body = receiver.take().await;
        assert_eq!(
            (&body["bytes"], body.get("data_b64"), body.get("data")),
            (&json!(payload), None, None)
        );
        assert_eq!(
            native.frame("push").await["data_b64"],
            STANDARD.encode(&payload)
        );
        assert_eq!(sender.frame("response").await["body"]["delivered"], 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_share_messages_in_their_order_and_only_for_a_process_that_asks() {
    let cluster = Cluster::start(1, 1).await;
    let (mut plain, mut asking) = (
        Stream::start(&cluster, "gw-1", "a").await,
        Stream::open(&cluster, "gw-1").await,
    );
    asking.arrays = Some(Vec::new());
    asking = asking.attached("b", 1, None).await;
    asking.register(&["ann"], &[]).await;
    // The deliveries are larger than their pushes, and don't fit into one array.
    let push = |n: u64| {
        let (name, data) = if n == 9 {
            ("data_b64", json!("AAE="))
        } else {
            ("data", json!(n))
        };
        json!({ "type": "push", "id": n, "body": { "user": "ann", name: data, "timeout_ms": LONG_MS } })
    };
    let mut pushes: Vec<_> = (0..700).map(push).collect();
    pushes.push(json!({ "type": "push", "id": 700, "body": { "user": 7 } }));
    plain.send(Message::text(json!(pushes).to_string())).await;
    assert_eq!(
        plain.frame("response").await["status"],
        400,
        "a wrong push concerns no other one"
    );
    let mut results = Vec::new();
    for n in 0..700 {
        let frame = asking.frame("deliver").await;
        let (name, data) = if n == 9 {
            ("bytes", json!([0, 1]))
        } else {
            ("data", json!(n))
        };
        assert_eq!(
            (&frame["seq"], &frame["body"][name]),
            (&json!(n + 1), &data)
        );
        let written =
            json!([{ "connection": frame["body"]["connections"][0], "status": "written" }]);
        results.push(json!({ "type": "result", "re": n + 1, "body": { "results": written } }));
        if results.len() == 20 {
            asking
                .send(Message::text(
                    json!(std::mem::take(&mut results)).to_string(),
                ))
                .await;
        }
    }

    // Responses have no order.
    let mut answered = Vec::new();
    for _ in 0..700 {
        let response = plain.frame("response").await;
        assert_eq!(response["body"]["delivered"], 1, "{response}");
        answered.push(response["re"].as_u64().unwrap());
    }
    answered.sort_unstable();
    assert_eq!(answered, Vec::from_iter(0..700));

    let sizes = asking.arrays.unwrap();
    assert!(
        sizes.len() > 1 && sizes.iter().all(|size| *size <= 65_536),
        "{sizes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_short_result_stands_for_all_connections_and_for_the_process_but_counts_no_subscribers()
{
    let cluster = Cluster::start(1, 1).await;
    let (api, mut stream) = (
        cluster.node(1).api(),
        Stream::start(&cluster, "gw-1", "a").await,
    );
    stream.register(&["ann", "ann"], &["room"]).await;
    let process = format!("sessions/{}", stream.session);
    for (to, ack, expected) in [
        ("users/ann", "written", json!([2, 0, null])),
        ("users/ann", "client", json!([0, 2, null])),
        (&process, "written", json!([1, 0, null])),
        ("topics/room", "written", json!([null, null, "timeout"])),
    ] {
        let body = json!({ "data": 1, "ack": ack, "timeout_ms": LONG_MS });
        let push = cluster.begin(&api, &format!("/v1/{to}/push"), body);
        let frame = stream.frame("deliver").await;
        stream.answer(&frame, json!("written")).await;
        let body = push.response().await.body;
        assert_eq!(
            json!([body["delivered"], body["failed"], body["error"]["code"]]),
            expected,
            "{to}: {body}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_of_a_stream_keep_their_order_beside_a_stalled_receiver_which_is_told() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let (mut reader, mut stalled) = (
        Stream::start(&cluster, "gw-2", "b").await,
        Stream::start(&cluster, "gw-2", "c").await,
    );
    reader.register(&["ann"], &["room"]).await;
    stalled.register(&["bob"], &[]).await;
    for n in 0..900 {
        let mut push = [
            json!({ "user": "bob" }),
            json!({ "user": "ann" }),
            json!({ "topic": "room" }),
        ][n / 10 % 3]
            .clone();
        (push["data"], push["timeout_ms"]) = (json!(n), json!(LONG_MS));
        sender.begin("push", push).await;
    }
    for n in (0..900).filter(|n| n / 10 % 3 != 0) {
        assert_eq!(reader.take().await["data"], n);
    }
    // The stall ends these pushes long before their timeout.
    let mut timed_out = 0;
    for _ in 0..900 {
        timed_out += u32::from(sender.frame("response").await["status"] == 504);
    }
    assert_eq!(timed_out, 300);
    let call = json!({ "event": "run", "timeout_ms": LONG_MS });
    let refused = cluster
        .http
        .post(&cluster.node(1).api(), "/v1/users/bob/call", call)
        .await
        .body;
    assert_eq!(
        (&refused["reason"], &refused["error"]["applied"]),
        (&json!("stalled"), &json!("no"))
    );
    for n in (0..900).filter(|n| n / 10 % 3 == 0) {
        assert_eq!(stalled.take().await["data"], n);
    }
    // All of these pushes have arrived, so the notice names nobody.
    let nobody = json!({ "kind": "missed", "connections": [], "topics": [], "all": false });
    assert_eq!(stalled.take().await, nobody);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_gets_messages_of_its_own_cancellations_and_releases() {
    let mut cluster = Cluster::start(1, 0).await;
    // A partial replica does not hold the users of its streams.
    cluster
        .start_gateway_with("gw-1", &["--replica", "lru:1"])
        .await;
    cluster.wait_ready().await;
    let (api, mut stream) = (
        cluster.node(1).api(),
        Stream::start(&cluster, "gw-1", "chat").await,
    );
    let ann = stream.register(&["ann"], &[]).await;
    let note = json!({ "event": "note", "data": 1, "timeout_ms": LONG_MS });
    let push = cluster.begin(
        &api,
        &format!("/v1/sessions/{}/push", stream.session),
        note.clone(),
    );
    let body = stream.take().await;
    assert_eq!(
        body,
        json!({ "kind": "session", "id": body["id"], "cutoff": body["cutoff"], "session": stream.session, "event": "note", "data": 1, "timeout_ms": 59_900 })
    );
    assert_eq!(push.body().await["delivered"], 1);
    let gateways = cluster.http.get(&api, "/v1/gateways").await.body;
    for (session, status) in [
        (format!("s-{}", gateways["gateways"][1]["epoch"]), 409),
        (String::from("s-999"), 404),
    ] {
        assert_eq!(
            cluster
                .http
                .post(&api, &format!("/v1/sessions/{session}/push"), note.clone())
                .await
                .status,
            status
        );
    }

    let call = cluster.begin(
        &api,
        "/v1/users/ann/call",
        json!({ "event": "run", "timeout_ms": LONG_MS }),
    );
    let frame = stream.frame("deliver").await;
    assert!(frame["body"]["connection"] == ann[0] && frame["body"]["granted"].as_u64() > Some(0));
    drop(call);
    assert_eq!(stream.frame("cancel").await["re"], frame["seq"]);

    let _kick = cluster.begin(
        &api,
        "/v1/users/ann/disconnect",
        json!({ "code": 4500, "reason": "bye" }),
    );
    assert_eq!(
        stream.take().await,
        json!({ "kind": "release", "connection": ann[0], "code": 4500, "reason": "bye" })
    );
    assert_eq!(
        cluster.http.get(&api, "/v1/cluster/pushes").await.body["without_deliver_url"],
        json!([])
    );
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/gateways/chat/drain", json!({}))
            .await
            .body["error"],
        Value::Null
    );
    cluster.user(&cluster.gateway("gw-1").api(), "ann").await;
    assert_eq!(stream.sync(json!({})).await["draining"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reply_beyond_the_limits_of_a_parser_spoils_no_result_of_its_process() {
    let cluster = Cluster::start(1, 1).await;
    let mut stream = Stream::start(&cluster, "gw-1", "a").await;
    stream.register(&["ann", "bob"], &[]).await;

    for reply in [
        format!("{}{}", "[".repeat(2000), "]".repeat(2000)),
        "1e400".to_owned(),
        r#""\ud800""#.to_owned(),
    ] {
        let body =
            json!({ "users": ["ann", "bob"], "data": 1, "ack": "client", "timeout_ms": LONG_MS });
        let push = cluster.begin(&cluster.gateway("gw-1").api(), "/v1/users:push", body);
        let frame = stream.frame("deliver").await;

        let acked = |index: usize, reply: &str| {
            let connection = &frame["body"]["connections"][index];
            format!(r#"{{"connection":{connection},"status":"acked","reply":{reply}}}"#)
        };
        let results = format!(r#"{{"results":[{},{}]}}"#, acked(0, &reply), acked(1, "1"));
        stream
            .send(Message::text(format!(
                r#"{{"type":"result","re":{},"body":{results}}}"#,
                frame["seq"]
            )))
            .await;
        assert_eq!(push.body().await["outcomes"], json!({ "delivered": 2 }));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_gets_the_kind_of_each_delivery() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let mut stream = Stream::start(&cluster, "gw-1", "a").await;
    let connections = stream.register(&["ann", "bob"], &["room", "hall"]).await;
    let (ann, bob) = (&connections[0], &connections[1]);

    for (kind, mut push) in [
        ("connections", json!({ "user": "ann" })),
        ("topic", json!({ "topic": "room", "idempotency_key": "k" })),
        ("topics", json!({ "topics": ["room", "hall"] })),
        ("all", json!({ "all": true })),
        ("session", json!({ "session": stream.session })),
    ] {
        push["data"] = json!(1);
        push["timeout_ms"] = json!(LONG_MS);
        stream.begin("push", push).await;
        let body = stream.take().await;
        stream.frame("response").await;

        assert_eq!(body["kind"], kind);
        assert!(!body[kind].is_null(), "{body}");
        assert_eq!(body["keyed"] == true, kind == "topic");
    }

    let call = json!({ "event": "run", "data": 7, "timeout_ms": LONG_MS });
    let call = cluster.begin(&api, "/v1/users/ann/call", call);
    let frame = stream.frame("deliver").await;
    let body = &frame["body"];
    let fields = json!([body["kind"], body["connection"], body["data"], body["call"]]);
    assert_eq!(fields, json!(["call", ann, 7, null]));
    let answer = json!({ "call": { "status": "answered", "reply": 8 } });
    stream.answer(&frame, answer).await;
    assert_eq!(call.body().await["reply"], 8);

    let kick = json!({ "code": 4500, "reason": "bye" });
    let _kick = cluster.begin(&api, "/v1/users/bob/disconnect", kick);
    let release = json!({ "kind": "release", "connection": bob, "code": 4500, "reason": "bye" });
    assert_eq!(stream.take().await, release);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_push_to_a_client_is_missed_only_if_its_stream_ends() {
    let cluster = Cluster::start(1, 1).await;
    let mut sender = Stream::start(&cluster, "gw-1", "sender").await;
    let mut staying = subscriber(&cluster, "staying").await;
    let moving = subscriber(&cluster, "moving").await;

    // The stall of both receivers ends these pushes.
    for mut push in [json!({ "topic": "room" }), json!({ "user": "staying" })] {
        push["data"] = json!(1);
        push["timeout_ms"] = json!(LONG_MS);
        sender.request("push", push).await;
    }

    assert_eq!(staying.take().await["kind"], "topic");
    assert_eq!(staying.take().await["kind"], "connections");
    let nobody = json!({ "kind": "missed", "connections": [], "topics": [], "all": false });
    assert_eq!(staying.take().await, nobody);

    let mut next = moving.moved(&cluster, "gw-1", ("moving", 2)).await;
    drop(moving);
    assert_eq!(next.take().await["topics"][0], "room");
}

/// Process with one user of the same name, and with the topic `room`.
async fn subscriber(cluster: &Cluster, name: &str) -> Stream {
    let mut stream = Stream::start(cluster, "gw-1", name).await;
    stream.register(&[name], &["room"]).await;
    stream
}
