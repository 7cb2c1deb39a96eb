//! Resumes that fail, and their reasons.

use serde_json::json;

use super::{ResumePoint, come_back, expect_pushes};
use crate::harness::{Cluster, Socket, eventually};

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

async fn failures(cluster: &Cluster, reason: &str) -> f64 {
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
