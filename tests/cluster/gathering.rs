//! Concurrent pushes of the Rust SDK, which share requests.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_client::{Client, Error, ErrorCode, Push, PushAnswer, PushOutcome, To};
use tokio::task::JoinSet;

use crate::harness::{Cluster, Socket, eventually, in_time, patience};
use crate::service_libraries::inbox::Inbox;
use crate::session_streams::process::Stream;
use crate::stored::services;

const CALLS: usize = 64;

const BATCH: &str = "/v1/push:batch";

impl Cluster {
    /// Number of batches that an API has answered with this status.
    pub async fn batches(&self, api: &str, status: u16) -> u64 {
        self.requests(api, BATCH, status).await
    }

    async fn requests(&self, api: &str, route: &str, status: u16) -> u64 {
        self.metric(
            api,
            &format!("switchboard_http_requests_total{{route=\"{route}\",code=\"{status}\"}}"),
        )
        .await as u64
    }
}

fn client(apis: &str) -> Client {
    Client::builder(apis)
        .wait_at_most(patience())
        .build()
        .unwrap()
}

fn numbered(n: usize) -> Push {
    Push::json(&n).unwrap()
}

/// Pushes the numbers below [`CALLS`] to ann at once.
async fn push_all(client: &Client, push: impl Fn(usize) -> Push) -> Vec<Result<PushAnswer, Error>> {
    join_all((0..CALLS).map(async |n| client.push(To::User("ann"), &push(n)).await)).await
}

/// Reads the numbers below [`CALLS`] in any order, and checks that nothing else has arrived.
async fn expect_each_once(cluster: &Cluster, ann: &mut Socket) {
    let end = cluster
        .http
        .post(
            &cluster.gateway("gw-1").api(),
            "/v1/users/ann/push",
            json!({ "data": "end" }),
        )
        .await;
    assert_eq!(end.status, 200, "{}", end.body);
    let mut numbers = Vec::new();
    while let Some(n) = ann.expect_push().await.as_u64() {
        numbers.push(n as usize);
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..CALLS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lone_calls_take_their_own_route_and_concurrent_ones_share_requests() {
    let cluster = Cluster::start(1, 1).await;
    let (api, mut ann) = (
        cluster.gateway("gw-1").api(),
        cluster.connect("gw-1", "ann").await,
    );
    let (client, singles) = (client(&api), async || {
        cluster.requests(&api, "/v1/users/{user}/push", 200).await
    });
    for n in 0..CALLS {
        client.push(To::User("ann"), &numbered(n)).await.unwrap();
    }
    assert_eq!(
        (singles().await, cluster.batches(&api, 200).await),
        (CALLS as u64, 0)
    );
    expect_each_once(&cluster, &mut ann).await;

    for answer in push_all(&client, |n| {
        numbered(n).wait_at_most(Duration::from_secs(60))
    })
    .await
    {
        assert_eq!(answer.unwrap().delivered, 1);
    }
    assert_eq!(
        cluster.batches(&api, 200).await,
        0,
        "a push with its own timeout goes alone"
    );
    expect_each_once(&cluster, &mut ann).await;

    let before = singles().await;
    for answer in push_all(&client, numbered).await {
        assert_eq!(answer.unwrap().delivered, 1);
    }
    let requests = singles().await - before + cluster.batches(&api, 200).await;
    assert!(requests <= CALLS as u64 / 2, "{requests} requests");
    expect_each_once(&cluster, &mut ann).await;
}

/// Result without the revisions, which advance between two calls.
fn comparable(result: Result<PushAnswer, Error>) -> String {
    match result {
        Ok(mut answer) => {
            answer.revision = 0;
            format!("{answer:?}")
        }
        Err(Error::Offline { .. }) => String::from("offline"),
        Err(error) => format!("{error:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gathered_call_has_the_result_or_error_of_a_lone_one() {
    let cluster = Cluster::start(1, 1).await;
    let (api, mut ann) = (
        cluster.gateway("gw-1").api(),
        cluster.connect("gw-1", "a%2F%22n%25").await,
    );
    ann.send(json!({ "type": "subscribe", "id": 1, "topics": ["room"] }))
        .await;
    ann.frame("ok").await;
    let (client, long) = (client(&api), "x".repeat(2000));
    let (user, keyed) = (To::User("a/\"n%"), |n| numbered(n).idempotency_key("key"));
    let calls = [
        (user, keyed(1)),
        (user, keyed(2)),
        (user, Push::bytes([0, 255]).idempotency_key("größe")),
        (user, keyed(1).device("none").idempotency_key("device")),
        (user, numbered(1).event(&long)),
        (user, numbered(1).idempotency_key(&long)),
        (user, numbered(1).idempotency_key("")),
        (user, numbered(1).store(true)),
        (To::User("zoe"), numbered(1)),
        (To::User(&long), numbered(1)),
        (To::Connection(&ann.id), keyed(1)),
        (To::Connection(&ann.id), keyed(1).epoch(u64::MAX)),
        (To::Connection("nonsense"), numbered(1)),
        (To::Topic("room"), keyed(1)),
        (To::Topic("empty"), numbered(1)),
        (To::Topic(""), numbered(1)),
    ];
    let mut lone = Vec::new();
    for (to, push) in &calls {
        lone.push(comparable(client.push(*to, push).await));
    }
    assert!(
        lone[0].contains("Delivered") && lone[1].contains("422") && lone[8] == "offline",
        "{lone:#?}"
    );
    let repeated = || calls.iter().zip(&lone).cycle().take(8 * calls.len());
    let gathered = join_all(repeated().map(|((to, push), _)| client.push(*to, push))).await;
    for (((to, _), lone), gathered) in repeated().zip(gathered) {
        assert_eq!(&comparable(gathered), lone, "{to:?}");
    }
    assert!(cluster.batches(&api, 200).await > 0 && cluster.batches(&api, 400).await == 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gathered_stored_pushes_have_their_own_positions() {
    let cluster = services::start().await;
    let api = cluster.gateway("gw-1").api();
    let client = client(&api);
    let store = async |n| {
        client
            .push_stored(To::User(&format!("u{n}")), &numbered(n))
            .await
            .unwrap()
    };
    for (n, stored) in join_all((0..CALLS).map(store))
        .await
        .into_iter()
        .enumerate()
    {
        assert_eq!(
            (stored.offline, stored.answer.outcome),
            (Some(true), PushOutcome::Accepted)
        );
        let messages = cluster
            .http
            .get(&api, &format!("/v1/users/u{n}/messages"))
            .await
            .body["messages"]
            .clone();
        assert_eq!(
            (&messages[0]["data"], &messages[0]["position"]),
            (&json!(n), &json!(stored.position))
        );
        assert_eq!(messages[1], Value::Null);
    }
    assert!(cluster.batches(&api, 200).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_lost_answer_only_calls_with_a_key_are_repeated_and_each_arrives_once() {
    let cluster = Cluster::start(1, 1).await;
    let (api, mut ann) = (
        cluster.gateway("gw-1").api(),
        cluster.connect("gw-1", "ann").await,
    );
    let mut proxy = Inbox::open().await;
    let client = client(&format!("{},{api}", proxy.url));
    let has_key = |n: usize| n.is_multiple_of(2);
    let push = |n| {
        if has_key(n) {
            numbered(n).idempotency_key(format!("key-{n}"))
        } else {
            numbered(n)
        }
    };
    // No answer leaves before all pushes are at the proxy, so that none begins at the other API.
    let lose_answers = async {
        let (mut requests, mut pushes) = (Vec::new(), 0);
        while pushes < CALLS {
            let request = proxy.next().await;
            pushes += request.json()["independent"].as_array().map_or(1, Vec::len);
            let key = request
                .headers
                .get("idempotency-key")
                .map(|key| ("idempotency-key", key.to_str().unwrap()));
            let body = request.json();
            let lost = cluster.http.send(
                Method::POST,
                &api,
                &request.path,
                key.as_slice(),
                Some(&body),
            );
            assert_eq!(lost.await.unwrap().status, 200);
            requests.push(request);
        }
        assert!(requests.iter().any(|request| request.path == BATCH));
        for request in requests {
            request.answer(StatusCode::BAD_GATEWAY);
        }
    };
    let (results, ()) = tokio::join!(push_all(&client, push), lose_answers);
    for (n, result) in results.into_iter().enumerate() {
        match result {
            Ok(answer) => assert!(has_key(n) && answer.delivered == 1, "{n}: {answer:?}"),
            Err(error) => assert!(
                !has_key(n) && matches!(error, Error::Unknown { .. }),
                "{n}: {error:?}"
            ),
        }
    }
    expect_each_once(&cluster, &mut ann).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_go_on_to_the_next_api_if_their_batch_was_never_sent() {
    let mut cluster = Cluster::start(1, 2).await;
    let apis = ["gw-2", "gw-1"]
        .map(|id| cluster.gateway(id).api())
        .join(",");
    cluster.gateways.get_mut("gw-2").unwrap().kill();
    let mut ann = cluster.connect("gw-1", "ann").await;
    for answer in push_all(&client(&apis), numbered).await {
        assert_eq!(answer.unwrap().delivered, 1);
    }
    expect_each_once(&cluster, &mut ann).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unanswered_requests_and_cancelled_calls_hold_up_no_others() {
    let mut api = Inbox::open().await;
    let (client, mut calls) = (client(&api.url), JoinSet::new());
    let mut start = |n: usize| {
        let client = client.clone();
        calls.spawn(async move { (n, client.push(To::User("ann"), &numbered(n)).await) })
    };
    // Calls begin until three share a request, and no request is answered.
    let (mut handles, mut unanswered) = (Vec::new(), Vec::new());
    let (batch, numbers) = eventually("three calls share a request", async || {
        let (mut pushes, mut found) = (0, None);
        handles.extend((handles.len()..handles.len() + CALLS).map(&mut start));
        while pushes < CALLS {
            let request = api.next().await;
            let items = request.json()["independent"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            pushes += items.len().max(1);
            match items
                .iter()
                .map(|item| item["data"].as_u64().unwrap() as usize)
                .collect::<Vec<_>>()
            {
                numbers if numbers.len() >= 3 && found.is_none() => {
                    found = Some((request, numbers))
                }
                _ => unanswered.push(request),
            }
        }
        found
    })
    .await;
    let (last, cancelled) = numbers.split_last().unwrap();
    for n in cancelled {
        handles[*n].abort();
        assert!(
            in_time("the call ends", calls.join_next())
                .await
                .unwrap()
                .unwrap_err()
                .is_cancelled()
        );
    }
    let refusal = |(index, n): (usize, &usize)| {
        let error = json!({ "code": "forbidden", "message": format!("{n}"), "temporary": false });
        json!({ "index": index, "status": 403, "error": error }).to_string() + "\n"
    };
    batch.answer(numbers.iter().enumerate().map(refusal).collect::<String>());
    let (n, result) = in_time("the last call ends", calls.join_next())
        .await
        .unwrap()
        .unwrap();
    let error = result.unwrap_err();
    assert_eq!(
        (n, error.code(), error.to_string()),
        (*last, Some(ErrorCode::Forbidden), last.to_string())
    );
}

/// Checks that all pushes arrive although `api` refuses batches with this status, and that the
/// client then sends no further ones.
async fn expect_fallback(cluster: &Cluster, api: &str, status: u16) {
    let (client, mut ann, mut refused) = (
        client(api),
        cluster.connect("gw-1", "ann").await,
        Vec::new(),
    );
    for _ in 0..2 {
        for answer in push_all(&client, numbered).await {
            assert_eq!(answer.unwrap().delivered, 1);
        }
        expect_each_once(cluster, &mut ann).await;
        refused.push(cluster.batches(api, status).await);
    }
    assert!(refused[0] > 0 && refused[1] == refused[0], "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_go_alone_to_an_api_that_takes_one_push_in_a_batch() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--push-items-max", "1"])
        .await;
    cluster.wait_ready().await;
    expect_fallback(&cluster, &cluster.gateway("gw-1").api(), 413).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_returns_while_another_one_of_its_batch_waits_for_a_client() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let _ann = cluster.connect("gw-1", "ann").await;
    let mut server = Stream::start(&cluster, "gw-1", "server").await;
    server.register(&["stalled"], &[]).await;
    let client = client(&api);

    let push = numbered(0);
    let others = async {
        let answers = join_all((0..8).map(|_| client.push(To::User("ann"), &push))).await;
        assert!(answers.iter().all(Result::is_ok));
        server.take().await;
    };
    let ((), stalled) = tokio::join!(others, client.push(To::User("stalled"), &push));

    assert_eq!(stalled.unwrap().outcome, PushOutcome::Delivered);
    assert!(cluster.batches(&api, 200).await > 0);
}
