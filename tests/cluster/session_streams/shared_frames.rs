//! Pushes that share a frame, and get their results one by one.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::LONG_MS;
use super::process::Stream;
use crate::harness::{Cluster, Socket};

const USERS: [&str; 3] = ["ann", "bob", "cid"];

/// Keyed push with a timeout that no test waits out.
fn patient(kind: &str, name: &str) -> Value {
    json!({ kind: name, "data": name, "idempotency_key": name, "timeout_ms": LONG_MS })
}

/// Starts a sender at `gw-1`, and a receiver with all users, to which the way is open.
async fn start_pair(cluster: &Cluster, carrier: &str) -> (Stream, Stream) {
    let mut sender = Stream::start(cluster, "gw-1", "a").await;
    let mut receiver = Stream::start(cluster, carrier, "b").await;
    receiver.register(&USERS, &USERS).await;

    sender
        .begin(
            "push",
            json!({ "user": "ann", "data": 0, "timeout_ms": LONG_MS }),
        )
        .await;
    receiver.take().await;
    sender.frame("response").await;
    (sender, receiver)
}

async fn expect_delivered(sender: &mut Stream) -> u64 {
    let response = sender.frame("response").await;
    assert_eq!(response["body"]["delivered"], 1, "{response}");
    response["re"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_push_of_a_burst_has_its_response_when_the_process_has_answered_it() {
    for carrier in ["gw-1", "gw-2"] {
        let cluster = Cluster::start(1, 2).await;
        let (mut sender, mut receiver) = start_pair(&cluster, carrier).await;

        for (kind, result) in [
            ("user", json!("written")),
            ("topic", json!({ "delivered": 1 })),
        ] {
            let ids = sender
                .push_together(USERS.map(|name| patient(kind, name)))
                .await;
            let mut frames = Vec::new();
            for name in USERS {
                let frame = receiver.frame("deliver").await;
                assert_eq!(frame["body"]["data"], name);
                frames.push(frame);
            }

            for index in [2, 0, 1] {
                receiver.answer(&frames[index], result.clone()).await;
                assert_eq!(expect_delivered(&mut sender).await, ids[index]);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_unanswered_pushes_of_a_burst_take_the_next_stream() {
    let mut cluster = Cluster::start(1, 2).await;
    let (mut sender, mut old) = start_pair(&cluster, "gw-2").await;
    let ids = sender
        .push_together(USERS.map(|name| patient("user", name)))
        .await;
    old.take().await;
    assert_eq!(expect_delivered(&mut sender).await, ids[0]);

    cluster.gateways.remove("gw-2").unwrap().kill();
    let mut new = old.moved(&cluster, "gw-1", ("b", 2)).await;

    for index in [1, 2] {
        assert_eq!(new.take_push().await["data"], USERS[index]);
        assert_eq!(expect_delivered(&mut sender).await, ids[index]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_that_takes_no_data_delays_no_other_response_of_a_burst() {
    let cluster = Cluster::start(1, 2).await;
    let mut sender = Stream::start(&cluster, "gw-1", "a").await;
    let mut sockets = Vec::new();
    for name in USERS {
        let path = format!("/ws?user={name}&topics={name}");
        let mut socket = Socket::open(cluster.gateway("gw-2"), &path).await;
        socket.welcome().await;
        sockets.push(socket);
    }

    // The buffers of the kernel take some megabytes.
    let large = json!({ "user": "bob", "data": "x".repeat(100_000) });
    for count in 0.. {
        assert!(count < 1000, "the socket takes everything");
        let (_, response) = sender.request("push", large.clone()).await;
        if response["results"][0]["status"] == "timeout" {
            break;
        }
    }

    for kind in ["user", "topic"] {
        let ids = sender
            .push_together(USERS.map(|name| patient(kind, name)))
            .await;
        let answered = [
            expect_delivered(&mut sender).await,
            expect_delivered(&mut sender).await,
        ];
        assert_eq!(BTreeSet::from(answered), [ids[0], ids[2]].into());
    }

    while sockets[1].expect_push().await != "bob" {}
    expect_delivered(&mut sender).await;
    expect_delivered(&mut sender).await;
}
