//! Calls of the Rust SDK and of the command line.

use std::time::Duration;

use axum::http::StatusCode;
use serde_json::json;
use switchboard_client::{Call, CallError, Client, Error, ErrorCode, To};

use super::{echo, expect_nothing_else, start};
use crate::harness::{Cluster, Socket};
use crate::service_libraries::inbox::Inbox;

async fn fail(socket: &mut Socket) {
    let (re, error) = (
        socket.frame("call").await["id"].take(),
        json!({ "code": "busy", "message": "later", "data": 7 }),
    );
    socket
        .send(json!({ "type": "answer", "re": re, "error": error }))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_tells_all_results_apart() {
    let cluster = Cluster::start(1, 1).await;
    let (api, call) = (
        cluster.node(1).api(),
        Call::new("run").json(&[1, 2]).unwrap(),
    );
    let sdk = Client::new(&api).unwrap();
    assert!(matches!(
        sdk.call(To::User("alice"), &call).await,
        Err(CallError::Failed(Error::Offline { .. }))
    ));

    let patient = call.clone().wait_for_connection(Duration::from_secs(300));
    let (answer, mut agent) = tokio::join!(sdk.call(To::User("alice"), &patient), async {
        cluster.expect_open_calls(&api, 1).await;
        let mut agent = cluster.agent("gw-1", "alice").await;
        echo(&mut agent).await;
        agent
    });
    let (answer, id) = (answer.unwrap(), agent.id.clone());
    assert_eq!(
        (answer.json::<[u8; 2]>().unwrap(), &answer.connection),
        ([1, 2], &id)
    );

    let (failed, ()) = tokio::join!(sdk.call(To::Connection(&id), &call), fail(&mut agent));
    let Err(CallError::Handler { error, .. }) = failed else {
        panic!("{failed:?}")
    };
    assert_eq!((&*error.code, error.data.unwrap().get()), ("busy", "7"));

    tokio::select! {
        ended = sdk.call(To::User("alice"), &call) => panic!("{ended:?}"),
        _ = agent.frame("call") => {}
    }
    assert_eq!(agent.frame("cancel").await["reason"], "cancelled");

    let too_long = call.clone().wait_at_most(Duration::MAX);
    for (to, call) in [(To::Topic("news"), &call), (To::User("alice"), &too_long)] {
        let Err(CallError::Failed(refusal)) = sdk.call(to, call).await else {
            panic!("{to:?}")
        };
        assert_eq!(refusal.code(), Some(ErrorCode::BadRequest));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_goes_to_the_next_api_only_with_a_call_that_was_not_sent() {
    let mut cluster = start(&[]).await;
    let (mut agent, mut proxy) = (cluster.agent("gw-1", "alice").await, Inbox::open().await);
    let (node, other, call) = (
        cluster.node(1).api(),
        cluster.gateway("gw-2").api(),
        Call::new("run"),
    );
    let client = |first: &str| Client::new(&format!("{first},{node}")).unwrap();

    let sdk = client(&proxy.url);
    let (lost, ()) = tokio::join!(sdk.call(To::User("alice"), &call), async {
        proxy.next().await.answer(StatusCode::BAD_GATEWAY)
    });
    assert!(
        matches!(lost, Err(CallError::Failed(Error::Unknown { .. }))),
        "{lost:?}"
    );

    let sdk = client(&other);
    let (lost, ()) = tokio::join!(sdk.call(To::User("alice"), &call), async {
        agent.frame("call").await;
        cluster.gateways.get_mut("gw-2").unwrap().kill();
        agent.frame("cancel").await;
    });
    assert!(
        matches!(lost, Err(CallError::Failed(Error::Unknown { .. }))),
        "{lost:?}"
    );
    expect_nothing_else(&cluster, &mut agent).await;

    let (answer, _) = tokio::join!(sdk.call(To::User("alice"), &call), echo(&mut agent));
    assert_eq!(answer.unwrap().reply.get(), "null");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_prints_the_reply_and_has_an_exit_code_for_each_result() {
    let cluster = Cluster::start(1, 1).await;
    let (api, mut agent) = (cluster.node(1).api(), cluster.agent("gw-1", "alice").await);
    let call = async |words: &[&str]| {
        cluster
            .verb(&[&["call"], words, &["--api", &api, "--event", "run"]].concat())
            .await
    };

    let (done, frame) = tokio::join!(
        call(&["user", "alice", "--data", r#"{"a":"ü"}"#, "--timeout", "5m"]),
        echo(&mut agent)
    );
    assert_eq!(
        (done.code, &*done.out, &frame["timeout_ms"]),
        (0, "{\"a\":\"ü\"}\n", &json!(300_000)),
        "{done:?}"
    );
    let (id, words) = (agent.id.clone(), ["-o", "json"]);
    let words = [&["connection", &id][..], &words].concat();
    let (done, _) = tokio::join!(call(&words), echo(&mut agent));
    assert_eq!((done.code, &done.json()["connection"]), (0, &json!(id)));

    let (failed, ()) = tokio::join!(call(&["user", "alice"]), fail(&mut agent));
    assert!(
        failed.code == 1 && failed.err.contains("busy: later 7"),
        "{failed:?}"
    );
    assert_eq!(call(&["user", "bob", "--wait", "100ms"]).await.code, 3);
    assert_eq!(call(&["user", "alice", "--timeout", "6m"]).await.code, 2);
    let (unknown, ()) = tokio::join!(call(&["user", "alice"]), async move {
        drop(agent.frame("call").await)
    });
    assert!(
        unknown.code == 5 && unknown.err.contains("may have carried out"),
        "{unknown:?}"
    );
}
