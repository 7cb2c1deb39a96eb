//! Pushes of one sender keep their order through faults, and wait for no result.

use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::released_program;
use tokio_tungstenite::tungstenite::Message;

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Cluster, Socket, eventually, let_pass};
use crate::stored::maintenance::open_store;
use crate::stored::redis::{PORT, Redis};

/// Keyed push with a number, and a timeout that no test waits out.
fn numbered(target: &Value, n: u64) -> Value {
    let mut push = target.clone();
    push["data"] = json!(n);
    push["idempotency_key"] = json!(format!("push-{n}"));
    push["timeout_ms"] = json!(LONG_MS);
    push
}

/// Connects `ann`, who subscribes to `room`.
async fn connect_ann(cluster: &Cluster, gateway: &str) -> Socket {
    let mut ann = Socket::open(cluster.gateway(gateway), "/ws?user=ann&topics=room").await;
    ann.welcome().await;
    ann
}

/// Waits until a gateway knows all that the directory has confirmed.
async fn catch_up(cluster: &Cluster, gateway: &str) {
    cluster.user(&cluster.gateway(gateway).api(), "ann").await;
}

/// Sends four bursts to `ann` at `gw-2`, which is frozen meanwhile.
async fn check_pause_of_gateway(cluster: &Cluster) {
    let mut sender = Stream::start(cluster, "gw-1", "a").await;
    let mut ann = connect_ann(cluster, "gw-2").await;
    let targets = [
        json!({ "user": "ann" }),
        json!({ "topic": "room" }),
        json!({ "topics": ["hall", "room"] }),
    ];
    sender.request("push", numbered(&targets[0], 0)).await;

    cluster.gateway("gw-2").freeze();
    for n in 1..=400 {
        let kind = if n % 100 < 90 { 0 } else { n as usize % 3 };
        sender.begin("push", numbered(&targets[kind], n)).await;
        if n % 100 == 0 {
            let_pass(Duration::from_millis(120), "the bursts are separate frames").await;
        }
    }
    cluster.gateway("gw-2").thaw();

    for n in 0..=400 {
        assert_eq!(ann.expect_push().await, n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_keep_their_order_through_a_pause_of_the_receivers_gateway() {
    check_pause_of_gateway(&Cluster::start(1, 2).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_keep_their_order_and_their_bytes_at_a_gateway_of_the_last_release() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start(1, 1).await;
    cluster.program = released;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    check_pause_of_gateway(&cluster).await;

    let mut sender = Stream::start(&cluster, "gw-1", "b").await;
    let mut bob = cluster.connect("gw-2", "bob").await;
    let json = json!({ "type": "push", "id": 9, "body": { "user": "bob" } }).to_string();
    let length = u32::try_from(json.len()).unwrap().to_be_bytes();
    let frame = [&length[..], json.as_bytes(), &[0, 1]].concat();
    sender.send(Message::binary(frame)).await;
    assert_eq!(bob.frame("push").await["data_b64"], "AAE=");
}

/// Has a process read all frames, and answer only those that are for none of its connections.
async fn stay_silent(mut stream: Stream, connection: Value) {
    loop {
        let frame = stream.frame("deliver").await;
        if frame["body"]["connections"][0] == connection {
            stream.acknowledge(&frame).await;
        } else {
            stream.answer(&frame, json!({ "results": [] })).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_client_delays_no_other_push_or_response_and_fills_no_window() {
    const PAIRS: u64 = 1200;
    let cluster = Cluster::start(1, 2).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let mut silent = Stream::start(&cluster, "gw-2", "b").await;
    let connection = silent.register(&["mute"], &[]).await.remove(0);
    let mut ann = connect_ann(&cluster, "gw-2").await;

    let sending = async {
        let awaited = json!({ "user": "mute", "ack": "client" });
        for n in 0..PAIRS {
            sender.begin("push", numbered(&awaited, PAIRS + n)).await;
            let room = json!({ "topic": "room" });
            sender.begin("push", numbered(&room, n)).await;
        }
        for _ in 0..PAIRS {
            assert_eq!(sender.frame("response").await["body"]["delivered"], 1);
        }
    };
    let receiving = async {
        for n in 0..PAIRS {
            assert_eq!(ann.expect_push().await, n);
        }
    };
    tokio::select! {
        _ = async { tokio::join!(sending, receiving) } => {}
        () = stay_silent(silent, connection) => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_items_of_a_batch_follow_each_other_and_no_result() {
    let cluster = Cluster::start(1, 2).await;
    let _mute = cluster.connect("gw-2", "mute").await;
    let mut ann = connect_ann(&cluster, "gw-2").await;

    let targets = [json!({ "user": "ann" }), json!({ "topic": "room" })];
    let mut items =
        vec![json!({ "user": "mute", "ack": "client", "data": 0, "timeout_ms": LONG_MS })];
    for n in 0..200 {
        let mut item = targets[n % 2].clone();
        item["data"] = json!(n);
        items.push(item);
    }
    let api = cluster.node(1).api();
    let _open = cluster.begin(&api, "/v1/push:batch", json!({ "items": items }));

    // The first item outlasts the patience of these reads.
    for n in 0..200 {
        assert_eq!(ann.expect_push().await, n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_takes_the_next_stream_when_the_process_has_read_the_former_one() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let mut old = Stream::start(&cluster, "gw-2", "b").await;
    old.register(&["ann"], &[]).await;
    let ann = json!({ "user": "ann" });

    sender.begin("push", numbered(&ann, 1)).await;
    let first = old.frame("deliver").await;
    let ack = json!({ "type": "ack", "seq": first["seq"] });
    old.send(Message::text(ack.to_string())).await;

    let mut new = old.moved(&cluster, "gw-1", ("b", 2)).await;
    catch_up(&cluster, "gw-1").await;
    sender.begin("push", numbered(&ann, 2)).await;

    // The first push has no result yet, and the second one does not wait for it.
    assert_eq!(old.take().await["connections"], json!(["c-0-0"]));
    assert_eq!(new.take().await["data"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_closes_the_stream_of_a_frozen_carrier_before_later_pushes_come() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let mut old = Stream::start(&cluster, "gw-2", "b").await;
    old.register(&["ann"], &[]).await;
    let ann = json!({ "user": "ann" });
    sender.begin("push", numbered(&ann, 0)).await;
    old.take().await;
    sender.frame("response").await;

    cluster.gateway("gw-2").freeze();
    sender.begin("push", numbered(&ann, 1)).await;
    let_pass(Duration::from_millis(200), "the push enters the link").await;
    let mut new = old.moved(&cluster, "gw-1", ("b", 2)).await;
    catch_up(&cluster, "gw-1").await;
    sender.begin("push", numbered(&ann, 2)).await;

    // A gateway that stands still itself may have sent nothing to the frozen one.
    let mut frame = new.next_frame().await;
    if frame["type"] == "cutover" {
        frame = new.frame("deliver").await;
    } else {
        let (late, _) = thaw_and_read(&cluster, old).await;
        assert_eq!(late, Vec::<Value>::new());
    }
    assert_eq!(frame["body"]["data"], 1);
    assert_eq!(new.take().await["data"], 2);
}

async fn thaw_and_read(cluster: &Cluster, mut stream: Stream) -> (Vec<Value>, Option<u16>) {
    cluster.gateway("gw-2").thaw();
    stream.rest().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keyed_pushes_outlast_the_loss_of_their_stream_and_keep_their_order() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let mut old = Stream::open(&cluster, "gw-2").await;
    old.options = json!({ "reattach_ms": LONG_MS });
    let mut old = old.attached("b", 1, None).await;
    old.register(&["ann"], &["room"]).await;
    let targets = [json!({ "user": "ann" }), json!({ "topic": "room" })];
    let mut next = Stream::open(&cluster, "gw-2").await;

    for n in 0..10 {
        sender
            .begin("push", numbered(&targets[n % 2], n as u64))
            .await;
    }
    old.frame("deliver").await;
    let session = old.session.clone();
    drop(old);
    for n in 10..20 {
        sender
            .begin("push", numbered(&targets[n % 2], n as u64))
            .await;
    }
    assert_eq!(next.attach("b", 2, Some(&session)).await.0, 200);

    for n in 0..20 {
        assert_eq!(next.take_push().await["data"], n);
    }
    for _ in 0..20 {
        assert_eq!(sender.frame("response").await["body"]["failed"], 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_end_of_its_session_a_process_pushes_when_the_others_have_returned() {
    let cluster = Cluster::start(1, 1).await;
    let mut first = Stream::start(&cluster, "gw-1", "a").await;
    first.request("end", json!({ "fenced": true })).await;
    let mut late = Stream::start(&cluster, "gw-1", "b").await;

    let again = Stream::open(&cluster, "gw-1").await;
    let mut again = again.attached("a", 2, Some(&first.session)).await;
    assert_ne!(again.session, first.session);
    again
        .begin("push", numbered(&json!({ "topic": "room" }), 1))
        .await;
    // The carrier has read the push when it answers a later request.
    again.sync(json!({})).await;

    late.register(&["ann"], &["room"]).await;
    assert_eq!(late.take().await["data"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_store_delays_only_the_pushes_to_the_same_target() {
    let mut cluster = Cluster::found(1);
    let Some(redis) = Redis::start(&cluster, PORT, "", None).await else {
        return;
    };
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 1).await;
    open_store(&cluster).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let mut ann = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann&topics=room:1").await;
    ann.welcome().await;
    let mut bob = cluster.connect("gw-1", "bob").await;
    let stored = json!({ "topic": "room:1" });
    sender.begin("push", numbered(&stored, 0)).await;
    sender
        .begin("push", numbered(&json!({ "user": "ann" }), 1))
        .await;
    assert_eq!([ann.expect_push().await, ann.expect_push().await], [0, 1]);

    redis.ask::<()>("CLIENT PAUSE 60000 WRITE").await;
    let plain = json!({ "topic": "room:1", "store": false });
    for (n, target) in (2..).zip([&stored, &plain, &stored, &json!({ "user": "bob" })]) {
        sender.begin("push", numbered(target, n)).await;
    }
    assert_eq!(bob.expect_push().await, 5);

    redis.ask::<()>("CLIENT UNPAUSE").await;
    for n in 2..5 {
        assert_eq!(ann.expect_push().await, n);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_carrier_asks_its_surplus_to_move_after_another_gateway_has_started() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut streams = Vec::new();
    for name in ["a", "b", "c", "d"] {
        streams.push((name, Stream::start(&cluster, "gw-1", name).await));
    }
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;

    let mut moved = Vec::new();
    for (name, stream) in &mut streams[..2] {
        stream.frame("move").await;
        moved.push(stream.moved(&cluster, "gw-2", (name, 2)).await);
    }

    let api = cluster.gateway("gw-1").api();
    let has_two = async || cluster.metric(&api, "switchboard_session_streams").await == 2.0;
    eventually("two streams are left", async || {
        has_two().await.then_some(())
    })
    .await;
}
