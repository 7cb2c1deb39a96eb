//! Streams without a session, frame by frame: lookups, independent and ordered pushes, rights, and
//! ends. The libraries have their own tests.

use std::collections::BTreeMap;

use axum::http::Method;
use serde_json::{Value, json};

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Cluster, Http, Socket, eventually};

async fn open(api: &str, http: &Http) -> Stream {
    Stream::without_session(api, http.key(), "").await.unwrap()
}

fn lookup(body: Value) -> Value {
    with_body(json!({ "type": "lookup" }), body)
}

fn independent(body: Value) -> Value {
    with_body(json!({ "type": "push", "independent": true }), body)
}

fn with_body(mut frame: Value, body: Value) -> Value {
    frame["body"] = body;
    frame
}

fn with_query(query: &str, mut frame: Value) -> Value {
    frame["query"] = json!(query);
    frame
}

/// Sends frames in one message, and returns the status and the body for each.
async fn ask(stream: &mut Stream, frames: Vec<Value>) -> Vec<(u64, Value)> {
    let ids = stream.send_together(frames).await;
    let mut responses = BTreeMap::new();
    while responses.len() < ids.len() {
        let mut frame = stream.next_frame().await;
        if frame["type"] == "response" {
            let response = (frame["status"].as_u64().unwrap(), frame["body"].take());
            assert!(responses.insert(frame["re"].as_u64(), response).is_none());
        }
    }
    assert!(responses.keys().copied().eq(ids.into_iter().map(Some)));
    responses.into_values().collect()
}

async fn statuses(stream: &mut Stream, frames: Vec<Value>) -> Vec<u64> {
    let responses = ask(stream, frames).await;
    responses.into_iter().map(|(status, _)| status).collect()
}

/// The value without its revisions, which other work of the cluster raises.
fn timeless(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| !name.ends_with("revision"));
        for field in fields.values_mut() {
            *field = timeless(field.take());
        }
    }
    value
}

/// Starts a process with a user and a topic of its name.
async fn server(cluster: &Cluster, name: &str) -> Stream {
    let mut stream = Stream::open(cluster, "gw-2").await;
    stream.options = json!({ "reattach_ms": LONG_MS });

    let mut stream = stream.attached(name, 1, None).await;
    stream.register(&[name], &[name]).await;
    stream
}

fn to_server(topic: &str, data: usize) -> Value {
    json!({ "sessions_of": [topic], "data": data, "timeout_ms": LONG_MS })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_has_the_answer_of_its_route_at_every_kind_of_process() {
    let mut cluster = Cluster::start(1, 1).await;
    let partial = ["--replica", "lru:2"];
    cluster.start_gateway_with("gw-2", &partial).await;
    cluster.wait_ready().await;

    let gateway = cluster.gateway("gw-1");
    let mut ann = Socket::open(gateway, "/ws?user=ann&device=a%22b&topics=room").await;
    let id = ann.welcome().await["connection"].clone();
    let _second = cluster.connect("gw-1", "ann").await;
    cluster.connect("gw-1", "left").await.close().await;
    eventually("the user has left", async || {
        let left = cluster.user(&gateway.api(), "left").await;
        left["last_seen"].is_string().then_some(())
    })
    .await;

    let mut many = Vec::from_iter((0..300).map(|number| format!("u\"{number}")));
    many.extend(["left", "ann", "ann"].map(String::from));
    let connection = format!("/v1/connections/{}", id.as_str().unwrap());
    let cases = [
        (json!({ "user": "ann" }), "/v1/users/ann"),
        (json!({ "user": "left" }), "/v1/users/left"),
        (json!({ "user": "ä /\"" }), "/v1/users/%C3%A4%20%2F%22"),
        (json!({ "user": "\n" }), "/v1/users/%0A"),
        (json!({ "users": many }), "/v1/users:lookup"),
        (json!({ "users": [] }), "/v1/users:lookup"),
        (json!({ "users": ["ann", ""] }), "/v1/users:lookup"),
        (json!({ "connection": id }), &connection),
        (json!({ "connection": "c-1-1" }), "/v1/connections/c-1-1"),
        (json!({ "topic": "room" }), "/v1/topics/room"),
    ];

    for api in cluster.apis() {
        let mut stream = open(&api, &cluster.http).await;
        let frames = cases.iter().map(|(body, _)| lookup(body.clone()));
        let responses = ask(&mut stream, frames.collect()).await;
        assert_eq!(responses[0].1["connections"][0]["device"], "a\"b");
        assert!(responses[1].1["last_seen"].is_string());
        assert_eq!(responses[4].1["users"].as_object().unwrap().len(), 302);

        for ((body, path), (status, answer)) in cases.iter().zip(responses) {
            let route = if path.ends_with(":lookup") {
                cluster.http.post(&api, path, body.clone()).await
            } else {
                cluster.http.get(&api, path).await
            };
            let expected = (u64::from(route.status), timeless(route.body));
            assert_eq!((status, timeless(answer)), expected, "{api}{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_is_linearizable_and_fails_alone_without_a_majority() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(2).await;
    let mut stream = open(&cluster.gateway("gw-2").api(), &cluster.http).await;

    let mut sockets = Vec::new();
    for number in 0..30 {
        let user = format!("user-{number}");
        sockets.push(cluster.connect("gw-1", &user).await);
        let found = ask(&mut stream, vec![lookup(json!({ "user": user }))]).await;
        assert_eq!(found[0].1["online"], true, "{found:?}");
    }

    for node in cluster.nodes.values_mut() {
        node.kill();
    }
    let exact = lookup(json!({ "user": "nobody" }));
    let cached = with_query("consistency=cached", lookup(json!({ "user": "user-0" })));
    let ids = stream.send_together(vec![exact, cached]).await;

    let mut order = Vec::new();
    while order.len() < 2 {
        let frame = stream.next_frame().await;
        if frame["type"] == "response" {
            order.push((frame["re"].clone(), frame["status"].clone()));
        }
    }
    let expected = [(ids[1], 200), (ids[0], 503)];
    assert_eq!(
        order,
        expected.map(|(id, status)| (json!(id), json!(status)))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lookups_of_one_read_get_their_responses_in_one_message() {
    let cluster = Cluster::start(1, 1).await;
    let _ann = cluster.connect("gw-1", "ann").await;
    let mut stream = open(&cluster.gateway("gw-1").api(), &cluster.http).await;

    // Lookups with different read rounds would end in different turns of the writer.
    for _ in 0..300 {
        let lookups = vec![lookup(json!({ "user": "ann" })); 50];
        let ids = stream.send_together(lookups).await;
        let mut bytes = 0;
        for _ in ids {
            let response = stream.frame("response").await;
            assert_eq!(response["body"]["online"], true, "{response}");
            bytes += response.to_string().len();
        }

        let arrays = stream.arrays.replace(Vec::new()).unwrap();
        assert!(
            arrays.iter().any(|size| *size > bytes),
            "{arrays:?} for {bytes} bytes"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_frame_is_refused_by_name_and_harms_no_other() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let mut stream = open(&api, &cluster.http).await;

    let ann = || lookup(json!({ "user": "ann" }));
    let push = json!({ "user": "ann", "data": 1 });
    let cases = [
        (lookup(json!({})), "names exactly one"),
        (lookup(json!({ "user": "a", "topic": "b" })), "exactly one"),
        (lookup(json!({ "usr": "ann" })), "`usr`"),
        (with_query("consistancy=cached", ann()), "`consistancy`"),
        (with_query("consistency=any", ann()), "neither"),
        (
            with_query("devices=a", independent(push.clone())),
            "`devices`",
        ),
        (
            with_query("min_revision=1", json!({ "type": "push", "body": push })),
            "only an independent push",
        ),
        (json!({ "type": "attach" }), "takes no request"),
        (json!({ "type": "sync" }), "takes no request"),
    ];

    let frames = cases.iter().map(|(frame, _)| frame.clone());
    let mut responses = ask(&mut stream, frames.chain([ann()]).collect()).await;
    assert_eq!(responses.pop().unwrap().0, 200);
    for ((_, cause), (status, body)) in cases.iter().zip(responses) {
        let message = body["error"]["message"].as_str().unwrap();
        assert!(status == 400 && message.contains(cause), "{cause}: {body}");
    }

    let refused = Stream::without_session(&api, None, "x").await;
    assert_eq!(refused.err().unwrap().0, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_has_the_rights_and_the_rate_of_its_key_until_that_is_revoked() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    for key in [None, Some("unknown")] {
        let refused = Stream::without_session(&api, key, "").await;
        assert_eq!(refused.err().unwrap().0, 401);
    }

    let with_key = async |key: Value| {
        let created = cluster.http.post(&api, "/v1/keys", key).await;
        let text = created.body["key"].as_str();
        assert!(text.is_some(), "{}", created.body);
        eventually("the key is known", async || {
            Stream::without_session(&api, text, "").await.ok()
        })
        .await
    };
    let frames = || {
        vec![
            lookup(json!({ "user": "ann" })),
            lookup(json!({ "user": "bob" })),
            lookup(json!({ "users": ["ann", "bob"] })),
            lookup(json!({ "topic": "room" })),
            independent(json!({ "user": "ann", "data": 1 })),
            independent(json!({ "user": "bob", "data": 1 })),
            independent(json!({ "all": true, "data": 1 })),
        ]
    };

    let mut reader = with_key(json!({ "name": "reader", "roles": ["read"] })).await;
    let expected = [200, 200, 200, 200, 403, 403, 403];
    assert_eq!(statuses(&mut reader, frames()).await, expected);

    let key = json!({ "name": "ann", "roles": ["read", "push"], "users": ["ann"] });
    let mut of_ann = with_key(key).await;
    let expected = [200, 403, 403, 403, 404, 403, 403];
    assert_eq!(statuses(&mut of_ann, frames()).await, expected);

    let key = json!({ "name": "slow", "roles": ["read"], "rate_per_second": 5 });
    let mut slow = with_key(key).await;
    let all = statuses(&mut slow, vec![lookup(json!({ "user": "ann" })); 200]).await;
    let refused = all.iter().filter(|status| **status == 429).count();
    assert!(all[0] == 200 && refused > 100, "{all:?}");

    let path = "/v1/keys/reader";
    let deleted = cluster.http.send(Method::DELETE, &api, path, &[], None);
    assert_eq!(deleted.await.unwrap().status, 204);
    assert_eq!(reader.closed().await, Some(4401));

    // None of these streams belongs to a server, and neither do the refused ones.
    let servers = cluster.http.get(&api, "/v1/servers").await.body;
    assert_eq!(servers["refused"], json!([]), "{servers}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_has_never_reached_the_directory_refuses_the_stream() {
    let mut cluster = Cluster::found(1);
    cluster.start_gateway("gw-1").await;

    let refused = Stream::without_session(&cluster.gateway("gw-1").api(), None, "").await;
    assert_eq!(refused.err().unwrap().0, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_stays_in_its_app() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let created = cluster.http.post(&api, "/v1/apps", json!({ "id": "shop" }));
    assert_eq!(created.await.status, 201);
    let mut ann = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann").await;
    let id = ann.welcome().await["connection"].clone();

    let mut shop = Stream::without_session(&api, None, "&app=shop")
        .await
        .unwrap();
    let frames = vec![
        lookup(json!({ "user": "ann" })),
        lookup(json!({ "connection": id })),
        independent(json!({ "user": "ann", "data": 1 })),
        independent(json!({ "connection": id, "data": 1 })),
    ];
    let responses = ask(&mut shop, frames).await;

    assert_eq!(responses[0].1["user"], "ann");
    assert_eq!(responses[0].1["online"], false);
    assert!(responses[1..].iter().all(|(status, _)| *status == 404));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_independent_push_waits_for_no_neighbour_and_is_written_once() {
    let cluster = Cluster::start(1, 2).await;
    let api = cluster.gateway("gw-1").api();
    let mut ann = cluster.connect("gw-2", "ann").await;
    let mut stream = open(&api, &cluster.http).await;

    let awaited =
        |data| json!({ "user": "ann", "data": data, "ack": "client", "timeout_ms": LONG_MS });
    let keyed = json!({ "user": "ann", "data": "plain", "idempotency_key": "once" });
    let frames = [awaited(0), awaited(1), keyed.clone()].map(independent);
    let ids = stream.send_together(frames.into()).await;
    assert_eq!(stream.frame("response").await["re"], ids[2]);

    let mut awaiting = Vec::new();
    for _ in 0..3 {
        let push = ann.frame("push").await;
        awaiting.extend(push["data"].as_u64().zip(push["seq"].as_u64()));
    }
    // An acknowledgement covers all earlier messages, so the client follows their order. If the
    // first response waited for the second push, that push would time out.
    for (position, seq) in awaiting {
        ann.ack(seq).await;
        let response = stream.frame("response").await;
        assert_eq!(response["re"], ids[position as usize]);
        assert_eq!(response["body"]["outcome"], "delivered", "{response}");
    }

    // The key is the same on another stream, and on the route.
    let mut other = open(&cluster.node(1).api(), &cluster.http).await;
    assert_eq!(statuses(&mut other, vec![independent(keyed)]).await, [200]);
    let headers = [("idempotency-key", "once")];
    let body = json!({ "data": "plain" });
    let path = "/v1/users/ann/push";
    let repeated = cluster
        .http
        .send(Method::POST, &api, path, &headers, Some(&body));
    assert_eq!(repeated.await.unwrap().status, 200);

    let last = independent(json!({ "user": "ann", "data": "last" }));
    assert_eq!(statuses(&mut other, vec![last]).await, [200]);
    assert_eq!(ann.frame("push").await["data"], "last");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_above_the_size_of_an_outbox_reaches_a_client_that_reads() {
    const PUSHES: usize = 3000;
    let cluster = Cluster::start(1, 1).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let mut stream = open(&cluster.gateway("gw-1").api(), &cluster.http).await;

    let send = async {
        for first in (0..PUSHES).step_by(500) {
            let push =
                |data| independent(json!({ "user": "ann", "data": data, "timeout_ms": LONG_MS }));
            stream
                .send_together((first..first + 500).map(push).collect())
                .await;
        }
        for _ in 0..PUSHES {
            let response = stream.frame("response").await;
            assert_eq!(response["body"]["outcome"], "delivered", "{response}");
        }
    };
    let read = async {
        let mut numbers = Vec::new();
        for _ in 0..PUSHES {
            numbers.push(ann.frame("push").await["data"].as_u64().unwrap() as usize);
        }
        numbers.sort_unstable();
        assert!(numbers.into_iter().eq(0..PUSHES));
    };
    tokio::join!(send, read);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_moves_a_stream_and_a_stop_answers_its_open_requests() {
    let mut cluster = Cluster::start(1, 2).await;
    let api = cluster.gateway("gw-1").api();
    let mut ann = cluster.connect("gw-2", "ann").await;
    let mut stream = open(&api, &cluster.http).await;

    let drained = cluster
        .http
        .post(&api, "/v1/gateways/gw-1/drain", json!({}));
    assert!(drained.await.status < 300);
    stream.frame("move").await;
    let found = statuses(&mut stream, vec![lookup(json!({ "user": "ann" }))]).await;
    assert_eq!(found, [200]);

    let push = json!({ "user": "ann", "data": 1, "ack": "client", "timeout_ms": LONG_MS });
    let ids = stream.send_together(vec![independent(push)]).await;
    let open_push = ann.frame("push").await;
    cluster.gateway("gw-1").terminate();

    eventually("the stream takes no further request", async || {
        let cached = with_query("consistency=cached", lookup(json!({ "user": "ann" })));
        let (status, body) = ask(&mut stream, vec![cached]).await.remove(0);
        (status == 503 && body["error"]["applied"] == "no").then_some(())
    })
    .await;
    ann.ack(open_push["seq"].as_u64().unwrap()).await;

    let (frames, code) = stream.rest().await;
    let response = frames.iter().find(|frame| frame["re"] == ids[0]);
    assert_eq!(response.unwrap()["body"]["outcome"], "delivered");
    assert_eq!(code, Some(1001));
    assert_eq!(cluster.gateways.get_mut("gw-1").unwrap().ended().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_server_delays_no_other_ordered_push_or_result() {
    let cluster = Cluster::start(1, 2).await;
    let mut silent = server(&cluster, "silent").await;
    let mut healthy = server(&cluster, "healthy").await;
    let mut sender = open(&cluster.node(1).api(), &cluster.http).await;

    let ids = sender
        .push_together([to_server("silent", 0), to_server("healthy", 1)])
        .await;
    let waiting = silent.frame("deliver").await;
    silent.acknowledge(&waiting).await;
    assert_eq!(healthy.take().await["data"], 1);
    assert_eq!(sender.frame("response").await["re"], ids[1]);

    silent.answer(&waiting, json!("written")).await;
    assert_eq!(sender.frame("response").await["re"], ids[0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_returns_gets_the_pushes_of_a_sender_that_has_left_in_order() {
    let cluster = Cluster::start(1, 2).await;
    let api = cluster.gateway("gw-1").api();
    let former = server(&cluster, "away").await;
    let session = former.session.clone();
    let next = Stream::open(&cluster, "gw-2").await;
    former.close().await;

    let mut sender = open(&api, &cluster.http).await;
    for number in 0..4 {
        sender.begin("push", to_server("away", number)).await;
    }
    // This response shows that the gateway has read the pushes.
    let (status, _) = sender.request("lookup", json!({ "user": "away" })).await;
    assert_eq!(status, 200);
    sender.reset();

    let mut next = next.attached("away", 2, Some(&session)).await;
    for number in 0..4 {
        assert_eq!(next.take_push().await["data"], number);
    }
    eventually("the stream has ended", async || {
        (cluster.metric(&api, "switchboard_service_streams").await == 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_of_lost_pushes_skips_invalid_names_and_has_a_limit() {
    let cluster = Cluster::start(1, 2).await;
    let api = cluster.node(1).api();
    let mut process = server(&cluster, "ann").await;
    let report = async |body| {
        let reported = cluster.http.post(&api, "/v1/push:missed", body);
        reported.await.status
    };

    assert_eq!(report(json!({ "users": vec!["ann"; 1001] })).await, 413);

    let names = ["", "nobody", "ann"];
    assert_eq!(
        report(json!({ "users": names, "connections": names, "topics": names })).await,
        204
    );
    let notice = process.take().await;
    assert_eq!(notice["topics"], json!(["ann"]));
    assert_eq!(notice["connections"].as_array().unwrap().len(), 1);
    assert_eq!(notice["all"], false);
}
