//! Resumes while a process stalls, and the reasons of those that fail.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::{ResumePoint, come_back, expect_pushes};
use crate::harness::{Cluster, LEASE, Process, Socket, eventually, pause, scaled};

/// Length of a stall: half a lease.
fn stall() -> Duration {
    scaled(LEASE) / 2
}

/// Thaws a frozen process after a stall.
async fn thaw_later(process: &Process) {
    let end = Instant::now() + stall();
    while Instant::now() < end {
        pause().await;
    }
    process.thaw();
}

/// Lets a client of `gw-1` lose its socket, and leaves a push to its user and one to its topic.
pub(super) async fn detach(cluster: &Cluster, user: &str) -> ResumePoint {
    let api = cluster.node(1).api();
    let mut socket = Socket::open(
        cluster.gateway("gw-1"),
        &format!("/ws?user={user}&topics={user}"),
    )
    .await;
    socket.welcome().await;
    let former = ResumePoint::of(&socket, 0);
    drop(socket);
    eventually("it is offline", async || {
        (cluster.user(&api, user).await["online"] == false).then_some(())
    })
    .await;
    let body = json!({ "data": 1, "ttl_ms": 30_000 });
    assert_eq!(
        cluster
            .http
            .post(&api, &format!("/v1/users/{user}/push"), body)
            .await
            .status,
        202
    );
    let topic = cluster
        .http
        .post(
            &api,
            &format!("/v1/topics/{user}/push"),
            json!({ "data": 2 }),
        )
        .await;
    assert!(topic.status < 500, "{}", topic.body);
    former
}

pub(super) async fn expect_no_loss(mut socket: Socket) {
    assert_eq!(
        json!([socket.greeting["resumed"], socket.greeting["missed"]]),
        json!([true, false])
    );
    expect_pushes(&mut socket, &[(1, json!(1)), (2, json!(2))]).await;
}

pub(super) async fn failures(cluster: &Cluster, reason: &str) -> f64 {
    let metrics = cluster
        .http
        .text(&cluster.gateway("gw-2").api(), "/metrics")
        .await;
    let is_it = |line: &&str| {
        line.starts_with("switchboard_gateway_resume_failures_total") && line.contains(reason)
    };
    metrics
        .lines()
        .find(is_it)
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_the_old_gateway_loses_nothing() {
    let cluster = Cluster::start(1, 2).await;
    // The first resume has to open the stream between the gateways, and the second finds it open.
    for user in ["ann", "bob"] {
        let (former, old) = (detach(&cluster, user).await, cluster.gateway("gw-1"));
        old.freeze();
        expect_no_loss(tokio::join!(come_back(&cluster, "gw-2", user, &former), thaw_later(old)).0)
            .await;
    }
}

/// The new gateway has the answer to its first query, and waits for the directory. Then one of the
/// gateways stalls before the hand-over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_either_gateway_in_the_middle_of_a_resume_loses_nothing() {
    let cluster = Cluster::start(1, 2).await;
    for (user, stalled) in [("ann", "gw-1"), ("bob", "gw-2")] {
        let former = detach(&cluster, user).await;
        let (api, stalled) = (cluster.gateway("gw-2").api(), cluster.gateway(stalled));
        cluster.node(1).freeze();
        let stall = async {
            let is_registering = async || {
                cluster
                    .metric(&api, "switchboard_gateway_connections")
                    .await
                    > 0.0
            };
            eventually("the client is registering", async || {
                is_registering().await.then_some(())
            })
            .await;
            stalled.freeze();
            cluster.node(1).thaw();
            thaw_later(stalled).await;
        };
        expect_no_loss(tokio::join!(come_back(&cluster, "gw-2", user, &former), stall).0).await;
        let is_empty = async || {
            cluster
                .metric(&api, "switchboard_gateway_connections")
                .await
                == 0.0
        };
        eventually("the client has left", async || {
            is_empty().await.then_some(())
        })
        .await;
    }
}

/// The policy has no room beside the old connection, so the old gateway has to unregister it first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_of_the_directory_loses_nothing() {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--policy", "oldest_wins"])
            .await;
    }
    cluster.wait_ready().await;
    let mut silent = Socket::open(cluster.gateway("gw-1"), "/ws?user=ann&topics=room").await;
    silent.welcome().await;
    for (path, data) in [("/v1/users/ann/push", 1), ("/v1/topics/room/push", 2)] {
        assert_eq!(
            cluster
                .http
                .post(&cluster.node(1).api(), path, json!({ "data": data }))
                .await
                .status,
            200
        );
    }
    let (former, node) = (ResumePoint::of(&silent, 0), cluster.node(1));
    node.freeze();
    expect_no_loss(
        tokio::join!(
            come_back(&cluster, "gw-2", "ann", &former),
            thaw_later(node)
        )
        .0,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_resumes_are_counted_by_reason() {
    let mut cluster = Cluster::start(1, 2).await;
    let expect_failure =
        async |cluster: &Cluster, user: &str, former: &ResumePoint, reason: &str| {
            let before = failures(cluster, reason).await;
            let socket = come_back(cluster, "gw-2", user, former).await;
            assert_eq!(
                json!([socket.greeting["resumed"], socket.greeting["missed"]]),
                json!([false, true]),
                "{reason}"
            );
            assert_eq!(failures(cluster, reason).await, before + 1.0, "{reason}");
        };
    expect_failure(
        &cluster,
        "ann",
        &ResumePoint {
            token: "none".into(),
            seq: 0,
        },
        "bad_token",
    )
    .await;
    let ahead = ResumePoint {
        seq: 9,
        ..detach(&cluster, "bob").await
    };
    expect_failure(&cluster, "bob", &ahead, "incomplete").await;
    expect_failure(&cluster, "bob", &ahead, "refused").await;
    let former = detach(&cluster, "carl").await;
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    expect_failure(&cluster, "carl", &former, "gateway_gone").await;
}
