//! Frames and requests that a carrier refuses.

use serde_json::json;
use tokio_tungstenite::tungstenite::Message;

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Cluster, eventually};

/// Open pushes that a carrier takes on one stream.
const PUSHES_MAX: usize = 16_384;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_request_fails_alone_and_names_its_cause() {
    let cluster = Cluster::start(1, 1).await;
    let Err((status, why)) = Stream::try_open(&cluster.node(1).api(), None).await else {
        panic!("a node has accepted")
    };
    assert!(
        status == 503 && (why.is_empty() || why.contains("API of a gateway")),
        "{status} {why}"
    );
    let (mut stream, mut receiver) = (
        Stream::start(&cluster, "gw-1", "a").await,
        Stream::start(&cluster, "gw-1", "b").await,
    );
    for (kind, body, status, cause) in [
        ("push", json!({ "data": 1 }), 400, "exactly one"),
        (
            "push",
            json!({ "user": "ann", "topic": "room", "data": 1 }),
            400,
            "exactly one",
        ),
        (
            "push",
            json!({ "user": "ann", "data": 1, "device": "web" }),
            400,
            "devices",
        ),
        (
            "push",
            json!({ "topic": "x".repeat(129), "data": 1 }),
            400,
            "topic",
        ),
        (
            "push",
            json!({ "user": "ann", "data": "x".repeat(1 << 20) }),
            413,
            "data",
        ),
        (
            "push",
            json!({ "session": receiver.session, "data": 1, "ack": "client" }),
            400,
            "ack",
        ),
        ("push", json!({ "user": "ann", "data": 1 }), 404, "offline"),
        ("sync", json!({ "ops": [{ "op": "jump" }] }), 400, "jump"),
        ("attach", json!({}), 400, "attach"),
    ] {
        let (got, answer) = stream.request(kind, body).await;
        assert!(
            got == status && answer.to_string().contains(cause),
            "{kind} {cause}: {got} {answer}"
        );
    }

    receiver.register(&["ann"], &[]).await;
    let push = json!({ "user": "ann", "data": 1, "ack": "client", "timeout_ms": LONG_MS });
    let fill = async {
        for _ in 0..PUSHES_MAX {
            stream.begin("push", push.clone()).await;
        }
        stream.request("push", push).await.0
    };
    tokio::select! {
        status = fill => assert_eq!(status, 429),
        () = async { while receiver.acknowledge_next().await {} } => panic!("the stream is closed"),
    }
    stream.sync(json!({})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_library_that_reads_no_kinds_is_told_how_to_upgrade() {
    let cluster = Cluster::start(1, 1).await;
    let mut stream = Stream::open(&cluster, "gw-1").await;

    let attach = json!({ "gateway": "chat", "nonce": "n", "attachment": 1 });
    let (status, answer) = stream.request("attach", attach).await;
    assert_eq!(status, 400, "{answer}");
    assert!(answer.to_string().contains("0.6.0"), "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_frame_closes_its_stream_and_leaves_the_session() {
    let cluster = Cluster::start(1, 1).await;
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    let too_long = json!(vec![json!({ "type": "ack", "seq": 0 }); 3000]).to_string();
    let texts = ["{", r#"{"type":"result"}"#, "[1]", &too_long].map(Message::text);
    let binaries = [&[0, 0, 0, 9, 1][..], b"\0\0\0\x02[]"].map(Message::binary);
    for (number, frame) in (2..).zip(texts.into_iter().chain(binaries)) {
        stream.send(frame).await;
        assert_eq!(stream.closed().await, Some(1008));
        stream = stream.moved(&cluster, "gw-1", ("chat", number)).await;
    }
    let mut early = Stream::open(&cluster, "gw-1").await;
    early.begin("sync", json!({})).await;
    assert_eq!(early.closed().await, Some(1008));
    let mut unnumbered = Stream::open(&cluster, "gw-1").await;
    assert_eq!(unnumbered.attach("other", 0, None).await.0, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_takes_as_many_short_operations_as_over_http() {
    let cluster = Cluster::start(1, 1).await;
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    let unregister = |count| {
        (0..count)
            .map(|serial| json!({ "op": "unregister", "serial": serial }))
            .collect::<Vec<_>>()
    };

    let answer = stream
        .sync(json!({ "seq": 1, "ops": unregister(4096) }))
        .await;
    assert_eq!(answer["results"].as_array().unwrap().len(), 4096);
    assert_eq!(
        stream
            .request("sync", json!({ "seq": 2, "ops": unregister(4097) }))
            .await
            .0,
        413
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_is_cut_off_from_the_directory_greets_no_process() {
    let mut cluster = Cluster::found(1);
    let link = cluster.start_node_behind_link().await;
    let flags = ["--directory", &link.address];
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-1").api();

    link.cut_off("");
    let (status, why) = eventually("the gateway refuses a stream", async || {
        Stream::try_open(&api, None).await.err()
    })
    .await;
    assert_eq!(status, 503, "{why}");

    link.heal();
    let stream = eventually("the gateway takes a stream", async || {
        Stream::try_open(&api, None).await.ok()
    });
    stream.await.attached("chat", 1, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_gateway_greets_no_process_that_has_waited_for_its_start() {
    let mut cluster = Cluster::start(1, 1).await;
    let node = cluster.node(1).api();
    let drain = cluster
        .http
        .post(&node, "/v1/gateways/gw-1/drain", json!({}));
    assert!(drain.await.status < 300);

    cluster.node(1).freeze();
    let gateway = cluster.gateways.get_mut("gw-1").unwrap();
    gateway.kill();
    gateway.restart().await;
    let api = gateway.api();

    let thaw = async {
        for _ in 0..20 {
            assert_eq!(cluster.http.get(&api, "/readyz").await.status, 503);
        }
        cluster.node(1).thaw();
    };
    let (opened, ()) = tokio::join!(Stream::try_open(&api, None), thaw);
    let (status, why) = opened.err().expect("the gateway refuses the stream");
    assert_eq!(status, 503, "{why}");
}
