//! Pushes to the processes behind topics.

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use super::LONG_MS;
use super::process::Stream;
use crate::harness::Cluster;

fn push(topics: &[&str], data: usize) -> Value {
    json!({ "sessions_of": topics, "fallback": "base", "data": data, "timeout_ms": LONG_MS })
}

/// Starts a process with the topic `base` and these further ones.
async fn start(cluster: &Cluster, (gateway, name): (&str, &str), topics: &[&str]) -> Stream {
    let mut stream = Stream::start(cluster, gateway, name).await;
    stream.register(&[], &[topics, &["base"]].concat()).await;
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_other_process_with_a_topic_gets_one_copy_and_no_client_does() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = start(&cluster, ("gw-1", "sender"), &["a", "own"]).await;
    let mut both = start(&cluster, ("gw-2", "both"), &["a", "b"]).await;
    let mut deaf = start(&cluster, ("gw-1", "deaf"), &["b"]).await;
    let mut client = cluster.connect("gw-2", "ann&topics=a,native").await;
    let no_fallback =
        |topics: &[&str]| json!({ "sessions_of": topics, "data": 1, "timeout_ms": LONG_MS });

    sender.begin("push", no_fallback(&["a", "b", "none"])).await;
    let got = both.take().await;
    assert_eq!(
        (&got["session"], &got["data"], &got["topic"]),
        (&json!(both.session), &json!(1), &Value::Null)
    );
    let frame = deaf.frame("deliver").await;
    deaf.answer(&frame, json!({ "delivered": 0, "failed": 1 }))
        .await;
    let body = sender.frame("response").await["body"].take();
    assert_eq!(
        (&body["delivered"], &body["failed"], &body["sessions"]),
        (&json!(1), &json!(1), &json!([both.session]))
    );

    let (status, body) = sender.request("push", no_fallback(&["own"])).await;
    assert_eq!(
        (status, &body["delivered"], &body["sessions"]),
        (200, &json!(0), &json!([]))
    );
    assert_eq!(
        sender.request("push", no_fallback(&["native"])).await.0,
        404
    );
    for wrong in [
        json!({ "sessions_of": [] }),
        json!({ "user": "ann" }),
        json!({ "ack": "client" }),
        json!({ "store": true }),
    ] {
        let mut body = no_fallback(&["a"]);
        body.as_object_mut()
            .unwrap()
            .extend(wrong.as_object().unwrap().clone());
        assert_eq!(sender.request("push", body).await.0, 400, "{wrong}");
    }

    let items = json!({ "items": [no_fallback(&["own"]), { "topic": "native", "data": 2 }] });
    let batch = cluster.begin(&cluster.node(1).api(), "/v1/push:batch", items);
    assert_eq!(sender.take().await["data"], 1);
    assert_eq!(batch.body().await["results"][0]["delivered"], 1);
    assert_eq!(client.frame("push").await["data"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_follow_each_other_in_order_without_results_and_a_loss_names_their_topics() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = start(&cluster, ("gw-1", "sender"), &[]).await;
    let mut receiver = start(&cluster, ("gw-2", "receiver"), &["a"]).await;
    for n in 0..300 {
        let mut body =
            json!({ "sessions_of": ["a"], "data": n, "ack": "none", "timeout_ms": LONG_MS });
        if n % 7 == 0 {
            body["sessions_of"] = json!(["none", "a"]);
        }
        sender.begin("push", body).await;
    }
    for n in 0..300 {
        assert_eq!(receiver.frame("deliver").await["body"]["data"], n);
    }
    let mut next = receiver.moved(&cluster, "gw-1", ("receiver", 2)).await;
    drop(receiver);
    for _ in 0..300 {
        let body = sender.frame("response").await["body"].take();
        assert_eq!(
            (&body["unanswered"], &body["sessions"]),
            (&json!(["receiver"]), &json!([next.session])),
            "{body}"
        );
    }
    assert_eq!(next.take().await["topics"][0], "a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_to_a_stalled_process_is_missed_only_if_its_stream_ends() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = start(&cluster, ("gw-1", "sender"), &[]).await;
    let mut near = start(&cluster, ("gw-1", "near"), &["a"]).await;
    let mut far = start(&cluster, ("gw-2", "far"), &["a"]).await;
    let moving = start(&cluster, ("gw-2", "moving"), &["a"]).await;

    let (_, body) = sender.request("push", push(&["a"], 1)).await;
    assert_eq!(body["unanswered"].as_array().unwrap().len(), 3, "{body}");

    for receiver in [&mut near, &mut far] {
        assert_eq!(receiver.take().await["data"], 1);
        let nobody = json!({ "kind": "missed", "connections": [], "topics": [], "all": false });
        assert_eq!(receiver.take().await, nobody);
    }

    let mut next = moving.moved(&cluster, "gw-1", ("moving", 2)).await;
    drop(moving);
    assert_eq!(next.take().await["topics"][0], "a");
}

fn split(topics: &[&str], data: &Value) -> Value {
    json!({
        "sessions_of": topics, "fallback": "base", "split": true, "data": data, "ack": "none", "timeout_ms": LONG_MS,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_split_push_gives_each_process_the_elements_of_its_topics() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = start(&cluster, ("gw-1", "sender"), &["a", "own"]).await;
    let mut near = start(&cluster, ("gw-1", "near"), &["a"]).await;
    let mut far = start(&cluster, ("gw-2", "far"), &["a", "b"]).await;
    let data = json!([{ "text": "],\"" }, [1, 2], null, 3, "é"]);
    sender
        .begin("push", split(&["a", "b", "own", "none", "a"], &data))
        .await;
    assert_eq!(near.take().await["data"], json!([data[0], "é"]));
    assert_eq!(far.take().await["data"], json!([data[0], [1, 2], "é"]));
    assert_eq!(sender.frame("response").await["body"]["delivered"], 2);

    let longest = json!(Vec::from_iter(0..256));
    for wrong in [
        json!({ "data": [1] }),
        json!({ "data": "ab" }),
        json!({ "data": null }),
        json!({ "ack": "written" }),
        json!({ "sessions_of": ["a", ""] }),
        json!({ "sessions_of": [], "data": [] }),
        json!({ "sessions_of": vec!["a"; 257], "data": vec![0; 257] }),
        json!({ "sessions_of": null, "topics": ["a", "b"] }),
    ] {
        let mut body = split(&["a", "b"], &json!([1, 2]));
        body.as_object_mut()
            .unwrap()
            .extend(wrong.as_object().unwrap().clone());
        assert_eq!(sender.request("push", body).await.0, 400, "{wrong}");
    }
    sender.begin("push", split(&["b"; 256], &longest)).await;
    assert_eq!(far.take().await["data"], longest);
    sender.frame("response").await;

    sender
        .begin("push", split(&["b", "a"], &json!([1, 2])))
        .await;
    assert_eq!(far.take().await["data"], json!([1, 2]));
    assert_eq!(near.frame("deliver").await["body"]["data"], json!([2]));
    let mut next = near.moved(&cluster, "gw-2", ("near", 2)).await;
    drop(near);
    assert_eq!(
        sender.frame("response").await["body"]["unanswered"],
        json!(["near"])
    );
    assert_eq!(next.take().await["topics"], json!(["a"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_the_processes_of_the_fallback_get_the_push() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    let mut sender = start(&cluster, ("gw-1", "sender"), &[]).await;
    let mut receiver = start(&cluster, ("gw-1", "receiver"), &[]).await;
    sender.begin("push", push(&["base"], 0)).await;
    receiver.take().await;
    sender.frame("response").await;

    cluster.nodes.get_mut(&1).unwrap().kill();
    sender.begin("push", push(&["new"], 1)).await;
    assert_eq!(receiver.take().await["data"], 1);
    let body = sender.frame("response").await["body"].take();
    assert_eq!(
        (&body["delivered"], &body["stale"]),
        (&json!(1), &json!(true))
    );
    sender
        .begin("push", split(&["base", "new"], &json!([1, 2])))
        .await;
    assert_eq!(receiver.take().await["data"], json!([1, 2]));
    sender.frame("response").await;
    assert_eq!(
        sender
            .request("push", json!({ "sessions_of": ["new"], "data": 2 }))
            .await
            .0,
        503
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partial_replica_that_lacks_a_topic_gives_a_push_without_a_fallback_to_nobody() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--replica", "lru:10"])
        .await;
    cluster.wait_ready().await;
    let mut sender = start(&cluster, ("gw-1", "sender"), &[]).await;
    let mut bystander = start(&cluster, ("gw-1", "bystander"), &[]).await;

    cluster.nodes.get_mut(&1).unwrap().kill();
    let (status, body) = sender
        .request("push", json!({ "sessions_of": ["unknown"], "data": 1 }))
        .await;
    assert_eq!(status, 503, "{body}");

    sender.begin("push", push(&["unknown"], 2)).await;
    assert_eq!(bystander.take().await["data"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_on_the_stream_of_a_former_session_does_not_return_to_its_process() {
    let cluster = Cluster::start(1, 1).await;
    let mut old = start(&cluster, ("gw-1", "sender"), &[]).await;
    let mut other = start(&cluster, ("gw-1", "other"), &[]).await;
    // A push without a result keeps the old stream open.
    old.begin("push", push(&["base"], 0)).await;
    let seq = other.frame("deliver").await["seq"].take();
    other
        .send(Message::text(
            json!({ "type": "ack", "seq": seq }).to_string(),
        ))
        .await;
    assert_eq!(old.request("end", json!({ "fenced": true })).await.0, 204);
    let mut new = Stream::open(&cluster, "gw-1")
        .await
        .attached("sender", 2, None)
        .await;
    new.register(&[], &["base", "own"]).await;

    old.begin("push", push(&["own"], 1)).await;
    old.begin("push", push(&["base"], 2)).await;
    assert_eq!(other.take().await["data"], 2);
    other.begin("push", push(&["own"], 3)).await;
    assert_eq!(new.take().await["data"], 3);
}
