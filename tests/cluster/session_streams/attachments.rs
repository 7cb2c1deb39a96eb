//! A session outlives its carriers, and ends with its process.

use serde_json::{Value, json};

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Cluster, eventually};

/// Pushes to ann through an API, and expects the message on this stream.
async fn reaches(cluster: &Cluster, api: &str, stream: &mut Stream) {
    let push = cluster.begin(
        api,
        "/v1/users/ann/push",
        json!({ "data": api, "timeout_ms": LONG_MS }),
    );
    assert_eq!(stream.take().await["data"], api);
    assert_eq!(push.body().await["outcome"], "delivered");
}

async fn carrier(cluster: &Cluster) -> Value {
    let mut list = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/gateways")
        .await
        .body;
    let gateways = list["gateways"].as_array_mut().unwrap();
    gateways
        .iter_mut()
        .find(|gateway| gateway["id"] == "chat")
        .unwrap()["carrier"]
        .take()
}

/// Waits until every process knows the present carrier.
async fn catch_up(cluster: &Cluster) {
    for api in cluster.apis() {
        cluster.user(&api, "ann").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_moves_300_times_and_no_earlier_attachment_returns_or_ends_it() {
    let mut cluster = Cluster::start(1, 2).await;
    let mut stream = Stream::start(&cluster, "gw-1", "chat").await;
    let ann = stream.register(&["ann"], &[]).await;
    for number in 2..=300 {
        let gateway = format!("gw-{}", 1 + number % 2);
        stream = stream.moved(&cluster, &gateway, ("chat", number)).await;
    }
    let mut next = stream.moved(&cluster, "gw-2", ("chat", 301)).await;
    assert_eq!(stream.closed().await, Some(4410));
    let mut late = Stream::open(&cluster, "gw-1").await;
    assert_eq!(late.attach("chat", 299, Some(&next.session)).await.0, 412);
    let mut stranger = Stream::open(&cluster, "gw-1").await;
    let body = json!({ "gateway": "chat", "nonce": "other", "attachment": 999, "kinds": true, "session": next.session, "lease_ms": 60_000 });
    assert_eq!(stranger.request("attach", body).await.0, 409);

    // These learn the attachment from a snapshot.
    cluster
        .start_gateway_with("gw-3", &["--replica", "lru:2"])
        .await;
    cluster.start_gateway("gw-4").await;
    cluster.wait_ready().await;
    for api in cluster.apis() {
        reaches(&cluster, &api, &mut next).await;
    }
    assert_eq!(carrier(&cluster).await, "gw-2");
    assert_eq!(
        cluster.user(&cluster.node(1).api(), "ann").await["connections"][0]["id"],
        ann[0]
    );
    let (api, gauge) = (cluster.gateway("gw-2").api(), "switchboard_session_streams");
    eventually("one stream is left", async || {
        (cluster.metric(&api, gauge).await == 1.0).then_some(())
    })
    .await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_carrier_takes_nobody_offline_and_its_losses_are_told() {
    let mut cluster = Cluster::start(1, 3).await;
    let (api, mut first) = (
        cluster.node(1).api(),
        Stream::start(&cluster, "gw-1", "chat").await,
    );
    let ann = first.register(&["ann"], &["room"]).await;
    let unanswered = cluster.begin(
        &api,
        "/v1/users/ann/push",
        json!({ "data": 1, "timeout_ms": LONG_MS }),
    );
    first.frame("deliver").await;
    cluster.gateways.remove("gw-1").unwrap().kill();
    assert_eq!(unanswered.response().await.status, 504);
    let mut second = first.moved(&cluster, "gw-2", ("chat", 2)).await;
    assert_eq!(
        second.take().await,
        json!({ "kind": "missed", "connections": ann, "topics": [], "all": false })
    );

    cluster.gateway("gw-2").freeze();
    let lost = cluster
        .http
        .post(
            &api,
            "/v1/topics/room/push",
            json!({ "data": 2, "timeout_ms": 100 }),
        )
        .await;
    assert!(lost.status >= 503, "{}", lost.body);
    let mut third = second.moved(&cluster, "gw-3", ("chat", 3)).await;
    drop(second);
    while third.take().await["topics"] != json!(["room"]) {}
    cluster.gateway("gw-2").thaw();
    let has_ended = async || {
        cluster
            .gateway("gw-2")
            .log()
            .contains("a session stream has ended")
            .then_some(())
    };
    eventually("the old carrier notices", has_ended).await;
    third.sync(json!({})).await;
    assert_eq!(
        cluster.user(&api, "ann").await["connections"][0]["id"],
        ann[0]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_carrier_that_stops_waits_for_its_streams_and_their_open_calls() {
    let mut cluster = Cluster::start(1, 2).await;
    let (api, mut old) = (
        cluster.node(1).api(),
        Stream::start(&cluster, "gw-1", "chat").await,
    );
    old.register(&["ann"], &[]).await;
    let call = cluster.begin(
        &api,
        "/v1/users/ann/call",
        json!({ "event": "run", "timeout_ms": LONG_MS }),
    );
    let open = old.frame("deliver").await;
    cluster.gateway("gw-1").terminate();
    old.frame("move").await;
    let Err((status, why)) = Stream::try_open(&cluster.gateway("gw-1").api(), None).await else {
        panic!()
    };
    assert_eq!(status, 503, "{why}");
    let mut next = old.moved(&cluster, "gw-2", ("chat", 2)).await;
    cluster.user(&cluster.gateway("gw-1").api(), "ann").await;
    assert_eq!(old.request("sync", json!({})).await.0, 412);
    old.answer(
        &open,
        json!({ "call": { "status": "answered", "reply": 7 } }),
    )
    .await;
    assert_eq!(call.body().await["reply"], 7);
    assert!(matches!(old.closed().await, Some(4410 | 1001)));
    assert_eq!(cluster.gateways.remove("gw-1").unwrap().ended().await, 0);
    catch_up(&cluster).await;
    reaches(&cluster, &api, &mut next).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_process_is_offline_long_before_its_lease_ends_and_keeps_its_exclusive_places() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let claim = json!({ "seq": 1, "ops": [{ "op": "register", "serial": 1, "user": "ann", "policy": "oldest_wins" }] });
    let (mut owner, mut rival) = (
        Stream::start(&cluster, "gw-1", "a").await,
        Stream::start(&cluster, "gw-1", "b").await,
    );
    owner.sync(claim.clone()).await;
    assert_eq!(
        rival.sync(claim).await["results"][0]["error"]["owner"]["url"],
        "wss://a.example/"
    );
    let call = cluster.begin(
        &api,
        "/v1/users/ann/call",
        json!({ "event": "run", "timeout_ms": LONG_MS }),
    );
    owner.frame("deliver").await;
    let session = std::mem::take(&mut owner.session);
    drop(owner);
    assert_eq!(call.response().await.body["reason"], "gateway_lost");
    eventually("ann is offline", async || {
        (cluster.user(&api, "ann").await["online"] == false).then_some(())
    })
    .await;
    let history = cluster
        .http
        .get(&api, "/v1/users/ann/history")
        .await
        .body
        .to_string();
    assert!(history.contains(r#""reason":"died""#), "{history}");
    let again = json!({ "seq": 2, "ops": [{ "op": "register", "serial": 2, "user": "ann", "policy": "oldest_wins" }] });
    assert_eq!(
        rival.sync(again).await["results"][0]["error"]["owner"]["live"],
        false
    );

    let mut revived = Stream::open(&cluster, "gw-1")
        .await
        .attached("a", 2, Some(&session))
        .await;
    assert_ne!(revived.session, session);
    assert_eq!(
        revived.request("end", json!({ "fenced": true })).await,
        (204, Value::Null)
    );
    assert_eq!(revived.closed().await, Some(4410));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attachment_outlasts_a_restart_of_the_directory_from_its_snapshot() {
    let mut cluster = Cluster::start(1, 1).await;
    let (api, mut stream) = (
        cluster.node(1).api(),
        Stream::start(&cluster, "gw-1", "chat").await,
    );
    stream.register(&["ann"], &[]).await;
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/cluster/snapshot", json!({}))
            .await
            .status,
        200
    );
    cluster.nodes.get_mut(&1).unwrap().kill();
    reaches(&cluster, &cluster.gateway("gw-1").api(), &mut stream).await;
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster.wait_ready().await;
    reaches(&cluster, &api, &mut stream).await;
}
