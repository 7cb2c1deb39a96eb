//! Calls that end without an answer, long before their timeout.

use serde_json::json;

use super::{LONG_MS, OpenCall, echo, expect_nothing_else, start};
use crate::harness::{Cluster, Socket};

/// Calls alice at every process, and reads the frames.
async fn call_everywhere(cluster: &Cluster, apis: &[String], agent: &mut Socket) -> Vec<OpenCall> {
    let mut calls = Vec::new();
    for api in apis {
        calls.push(OpenCall::begin(
            &cluster.http,
            api,
            "users/alice",
            json!({ "wait_ms": LONG_MS }),
        ));
        agent.frame("call").await;
    }
    calls
}

async fn expect_all(calls: Vec<OpenCall>, verdict: &str) {
    for call in calls {
        assert_eq!(call.verdict().await, verdict);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_socket_ends_its_calls_and_a_resume_repeats_none() {
    let cluster = start(&[]).await;
    let mut agent = cluster.agent("gw-1", "alice").await;
    for gateway in ["gw-1", "gw-2"] {
        let calls = call_everywhere(&cluster, &cluster.apis(), &mut agent).await;
        let token = agent.greeting["resume"].as_str().unwrap().to_owned();
        let seq = if gateway == "gw-1" { 0 } else { 1 };
        drop(agent);
        expect_all(calls, "504 unknown disconnected").await;
        agent = cluster
            .agent(gateway, &format!("alice&resume={token}&seq={seq}"))
            .await;
        assert_eq!(
            (&agent.greeting["resumed"], &agent.greeting["missed"]),
            (&json!(true), &json!(false))
        );
        expect_nothing_else(&cluster, &mut agent).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_ends_the_calls_of_the_former_connection() {
    let cluster = start(&["--policy", "newest_wins"]).await;
    let mut former = cluster.agent("gw-1", "alice").await;
    let calls = call_everywhere(&cluster, &cluster.apis(), &mut former).await;
    let (mut successor, _) =
        tokio::join!(cluster.agent("gw-2", "alice"), former.expect_close_frame());
    expect_all(calls, "504 unknown disconnected").await;
    expect_nothing_else(&cluster, &mut successor).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_or_frozen_gateway_ends_its_calls() {
    for is_killed in [true, false] {
        let mut cluster = start(&[]).await;
        let (mut agent, apis) = (
            cluster.agent("gw-1", "alice").await,
            [cluster.node(1).api(), cluster.gateway("gw-2").api()],
        );
        let calls = call_everywhere(&cluster, &apis, &mut agent).await;
        let gateway = cluster.gateways.get_mut("gw-1").unwrap();
        if is_killed {
            gateway.kill();
        } else {
            gateway.freeze();
        }
        expect_all(calls, "504 unknown gateway_lost").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_is_told_when_its_caller_gives_up_or_dies() {
    let mut cluster = start(&[]).await;
    let mut agent = cluster.agent("gw-1", "alice").await;
    let cancel = |call: &serde_json::Value| json!({ "type": "cancel", "id": call["id"], "reason": "cancelled" });
    for api in cluster.apis() {
        let call = OpenCall::begin(&cluster.http, &api, "users/alice", json!({}));
        let frame = agent.frame("call").await;
        drop(call);
        assert_eq!(agent.frame("cancel").await, cancel(&frame));

        let waiting = OpenCall::begin(
            &cluster.http,
            &api,
            "users/bob",
            json!({ "wait_ms": LONG_MS }),
        );
        cluster.expect_open_calls(&api, 1).await;
        drop(waiting);
        cluster.expect_open_calls(&api, 0).await;
    }
    expect_nothing_else(&cluster, &mut cluster.agent("gw-1", "bob").await).await;

    let _call = OpenCall::begin(
        &cluster.http,
        &cluster.gateway("gw-2").api(),
        "users/alice",
        json!({}),
    );
    let frame = agent.frame("call").await;
    cluster.gateways.get_mut("gw-2").unwrap().kill();
    assert_eq!(agent.frame("cancel").await, cancel(&frame));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_stops_refuses_waiting_calls_and_finishes_sent_ones() {
    let mut cluster = start(&[]).await;
    let (mut agent, api) = (
        cluster.agent("gw-1", "alice").await,
        cluster.gateway("gw-2").api(),
    );
    let waiting = OpenCall::begin(
        &cluster.http,
        &api,
        "users/bob",
        json!({ "wait_ms": LONG_MS }),
    );
    let sent = OpenCall::begin(&cluster.http, &api, "users/alice", json!({ "data": 1 }));
    cluster.expect_open_calls(&api, 2).await;
    let frame = agent.frame("call").await;
    cluster.gateway("gw-2").terminate();
    assert_eq!(waiting.verdict().await, "503 no stopping");
    super::answer(&mut agent, &frame, json!(1)).await;
    assert_eq!(sent.answered().await["reply"], 1);
    assert_eq!(cluster.gateways.get_mut("gw-2").unwrap().ended().await, 0);

    let call = cluster.call_at_node("users/alice", json!({}));
    echo(&mut agent).await;
    call.answered().await;
}
