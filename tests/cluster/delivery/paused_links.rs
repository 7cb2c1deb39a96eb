//! Links between gateways whose frames wait in a buffer, and arrive when the network heals.

use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::arguments::PEER_PORT;

use super::connect;
use crate::harness::{Answer, Cluster, Events, LaggingLink, eventually, let_pass};
use crate::session_streams::process::Stream;

/// Time by which a client must follow a broadcast in these tests.
const LATER: Duration = Duration::from_millis(700);

/// Starts two gateways. The others reach `gw-2` through the link.
async fn start() -> (Cluster, LaggingLink) {
    let mut cluster = Cluster::start(1, 1).await;
    let peer = format!("{}:{PEER_PORT}", cluster.gateway_ip("gw-2"));
    let link = LaggingLink::to(peer, Duration::ZERO).await;
    cluster
        .start_gateway_with("gw-2", &["--advertise-peer", &link.address])
        .await;
    cluster.wait_ready().await;
    (cluster, link)
}

async fn push(cluster: &Cluster, path: &str, data: &str, timeout_ms: u64) -> Answer {
    let body = json!({ "data": data, "timeout_ms": timeout_ms });
    let api = cluster.gateway("gw-1").api();
    cluster.http.post(&api, path, body).await
}

/// Pushes until the link is in use.
async fn push_through(cluster: &Cluster, path: &str, data: &str) {
    eventually("a push arrives", async || {
        let answer = push(cluster, path, data, 5000).await;
        (answer.body["delivered"].as_u64() > Some(0)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_broadcast_reaches_only_the_clients_that_were_there_when_it_was_sent() {
    let (cluster, link) = start().await;
    for (path, later_query) in [
        ("/v1/topics/news/push", "user=bob"),
        ("/v1/broadcast", "user=cy&topics=news"),
    ] {
        let (mut early, _) = connect(&cluster, "gw-2", "user=ann&topics=news").await;
        let (mut subscriber, _) = connect(&cluster, "gw-2", later_query).await;
        push_through(&cluster, path, "first").await;
        assert_eq!(early.expect_push().await, "first");

        link.cut_off("");
        push(&cluster, path, "late", 100).await;
        let_pass(LATER, "the broadcast waits in the buffer").await;
        let (mut socket, _) = connect(&cluster, "gw-2", "user=dee&topics=news").await;
        let mut events = Events::open(cluster.gateway("gw-2"), "user=eve&topics=news").await;
        events.frame("welcome").await;
        let is_for_topic = path.contains("news");
        if is_for_topic {
            let subscribe = json!({ "type": "subscribe", "id": 1, "topics": ["news"] });
            subscriber.send(subscribe).await;
            subscriber.frame("ok").await;
        }

        link.heal();
        assert_eq!(early.expect_push().await, "late");
        push_through(&cluster, path, "fresh").await;
        assert_eq!(socket.expect_push().await, "fresh");
        assert_eq!(events.frame("push").await["data"], "fresh");
        if is_for_topic {
            assert_eq!(subscriber.expect_push().await, "fresh");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_learns_how_old_a_late_broadcast_is() {
    const PATH: &str = "/v1/topics/news/push";
    let (cluster, link) = start().await;
    let mut stream = Stream::start(&cluster, "gw-2", "chat").await;
    stream.register(&["ann"], &["news"]).await;
    let cutoff = |body: Value| Duration::from_millis(body["cutoff"].as_u64().unwrap());
    tokio::join!(push_through(&cluster, PATH, "first"), stream.take());

    link.cut_off("");
    push(&cluster, PATH, "late", 100).await;
    let_pass(LATER, "the broadcast waits in the buffer").await;
    link.heal();
    let late = stream.take().await;
    let ((), fresh) = tokio::join!(push_through(&cluster, PATH, "fresh"), stream.take());

    assert_eq!([&late["data"], &fresh["data"]], ["late", "fresh"]);
    assert!(cutoff(late) + LATER / 2 < cutoff(fresh));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_time_out_of_one_push_does_not_end_the_wait_of_another() {
    let (cluster, link) = start().await;
    let mut ann = cluster.connect("gw-2", "ann").await;
    let _bob = cluster.connect("gw-2", "bob").await;
    for user in ["ann", "bob"] {
        push_through(&cluster, &format!("/v1/users/{user}/push"), "first").await;
    }

    link.cut_off("");
    let patient = push(&cluster, "/v1/users/ann/push", "patient", 20_000);
    let hasty = async {
        let answer = push(&cluster, "/v1/users/bob/push", "hasty", 100).await;
        link.heal();
        answer
    };
    let (patient, hasty) = tokio::join!(patient, hasty);

    assert_eq!([patient.status, hasty.status], [200, 504], "{patient:?}");
    assert_eq!(ann.expect_push().await, "first");
    assert_eq!(ann.expect_push().await, "patient");
}
