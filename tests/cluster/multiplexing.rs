//! Lookups and pushes of the Rust SDK, which share a stream without a session.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::{Method, StatusCode};
use futures_util::future::join_all;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use switchboard_client::{Client, Error, ErrorCode, Push, PushAnswer, PushOutcome, To};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinSet, spawn_blocking};

use crate::harness::{Cluster, LaggingLink, Socket, eventually, in_time, patience};
use crate::service_libraries::inbox::Inbox;
use crate::stored::services;

const CALLS: usize = 64;

const LOOKUP: &str = "/v1/users/{user}";
const PUSH: &str = "/v1/users/{user}/push";

impl Cluster {
    /// Number of HTTP requests to a route that an API has answered with this status.
    pub async fn requests(&self, api: &str, route: &str, status: u16) -> u64 {
        self.metric(
            api,
            &format!("switchboard_http_requests_total{{route=\"{route}\",code=\"{status}\"}}"),
        )
        .await as u64
    }

    async fn wait_for_streams(&self, api: &str, count: u64) {
        eventually(&format!("{api} has {count} streams"), async || {
            let streams = self.metric(api, "switchboard_service_streams").await;
            (streams as u64 == count).then_some(())
        })
        .await;
    }

    /// Looks a user up until a lookup needs no HTTP request.
    async fn open_stream(&self, api: &str, client: &Client) {
        eventually("a lookup travels on a stream", async || {
            let before = self.requests(api, LOOKUP, 200).await;
            client.user("ann").await.unwrap();
            (self.requests(api, LOOKUP, 200).await == before).then_some(())
        })
        .await;
    }
}

fn client(apis: &str) -> Client {
    Client::builder(apis)
        .wait_at_most(patience())
        .build()
        .unwrap()
}

fn numbered(n: usize) -> Push {
    Push::json(&n)
        .unwrap()
        .wait_at_most(Duration::from_secs(60))
}

/// Pushes the numbers below [`CALLS`] to ann at once.
async fn push_all(client: &Client, push: impl Fn(usize) -> Push) -> Vec<Result<PushAnswer, Error>> {
    join_all((0..CALLS).map(async |n| client.push(To::User("ann"), &push(n)).await)).await
}

/// Reads all numbers that have been pushed to ann so far, and sorts them.
async fn received(cluster: &Cluster, ann: &mut Socket) -> Vec<usize> {
    let api = cluster.gateway("gw-1").api();
    let end = json!({ "data": "end" });
    let end = cluster.http.post(&api, "/v1/users/ann/push", end).await;
    assert_eq!(end.status, 200, "{}", end.body);

    let mut numbers = Vec::new();
    while let Some(n) = ann.expect_push().await.as_u64() {
        numbers.push(n as usize);
    }
    numbers.sort_unstable();
    numbers
}

/// Result without the revisions, which advance between two calls.
fn comparable(result: Result<impl Debug, Error>) -> String {
    let text = result.map_or_else(|error| format!("{error:?}"), |value| format!("{value:?}"));
    let without_number = |part| str::trim_start_matches(part, |c: char| c.is_ascii_digit());
    let text = text.replace("revision: Some(", "revision: ");
    text.split("revision: ").map(without_number).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frequent_calls_share_one_stream_which_ends_with_the_last_client() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let mut ann = cluster.connect("gw-1", "ann").await;
    let client = client(&api);
    let requests = async || {
        cluster.requests(&api, LOOKUP, 200).await + cluster.requests(&api, PUSH, 200).await
    };

    let before = requests().await;
    assert!(client.user("ann").await.unwrap().online);
    assert_eq!(requests().await, before + 1, "a lone call takes its route");
    cluster.open_stream(&api, &client).await;

    let before = requests().await;
    let cached = client.cached(Duration::from_secs(60));
    let lookups = join_all((0..CALLS).map(|_| cached.user("ann")));
    let (pushes, lookups) = tokio::join!(push_all(&client, numbered), lookups);
    assert!(pushes.into_iter().all(|push| push.unwrap().delivered == 1));
    assert!(lookups.into_iter().all(|user| user.unwrap().online));
    assert_eq!(requests().await, before);
    assert_eq!(received(&cluster, &mut ann).await, Vec::from_iter(0..CALLS));
    cluster.wait_for_streams(&api, 1).await;

    drop((client, cached));
    cluster.wait_for_streams(&api, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_on_a_stream_has_the_result_or_error_of_its_route() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let mut ann = cluster.connect("gw-1", "a%2F%22n%25").await;
    ann.send(json!({ "type": "subscribe", "id": 1, "topics": ["room"] }))
        .await;
    ann.frame("ok").await;

    let id = ann.id.clone();
    let name = "a/\"n%";
    let user = To::User(name);
    let long = "x".repeat(2000);
    let keyed = |n| numbered(n).idempotency_key("key");
    let raw = |json: String| Push::json(&RawValue::from_string(json).unwrap()).unwrap();
    let pushes = [
        (user, keyed(1)),
        (user, keyed(2)),
        (To::User("zoe"), numbered(1)),
        (user, Push::bytes([0, 255]).idempotency_key("größe")),
        (user, keyed(1).device("none").idempotency_key("device")),
        (user, numbered(1).event(&long)),
        (user, numbered(1).idempotency_key(&long)),
        (user, numbered(1).idempotency_key("")),
        (user, numbered(1).store(true)),
        (user, numbered(1).rate(5)),
        (To::User("zoe"), raw("[".repeat(500) + &"]".repeat(500))),
        (To::User("zoe"), raw(r#""\ud800""#.to_owned())),
        (To::User(&long), numbered(1)),
        (To::Connection(&id), keyed(1)),
        (To::Connection(&id), keyed(1).epoch(u64::MAX)),
        (To::Connection("nonsense"), numbered(1)),
        (To::Topic("room"), keyed(1)),
        (To::Topic("empty"), numbered(1)),
        (To::Topic(""), numbered(1)),
        (To::Everybody, keyed(1)),
    ];
    let names = [
        name,
        &id,
        "zoe",
        "c-1-999",
        "",
        "..",
        "\0\n\u{1f600}",
        &long,
    ];

    let results = async |client: &dyn Fn() -> Client| {
        let mut results = Vec::new();
        for (to, push) in &pushes {
            results.push(comparable(client().push(*to, push).await));
        }
        for name in names {
            results.push(comparable(client().user(name).await));
            results.push(comparable(client().users(&[name, "zoe"]).await));
            results.push(comparable(client().connection(name).await));
        }
        results.push(comparable(client().users::<&str>(&[]).await));
        results
    };

    // The first call of a client takes its route.
    let of_routes = results(&|| client(&api)).await;
    for (result, word) in of_routes.iter().zip(["Delivered", "422", "Offline"]) {
        assert!(result.contains(word), "{result}");
    }

    let shared = client(&api);
    cluster.open_stream(&api, &shared).await;
    let before = cluster.requests(&api, PUSH, 200).await;
    let of_stream = results(&|| shared.clone()).await;
    let differences: Vec<_> = of_routes
        .iter()
        .zip(&of_stream)
        .filter(|(of_route, of_stream)| of_route != of_stream)
        .collect();
    assert!(differences.is_empty(), "{differences:#?}");
    assert_eq!(cluster.requests(&api, PUSH, 200).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_has_the_rights_of_its_key_until_that_is_revoked() {
    let mut cluster = Cluster::secured(1);
    cluster.start_all(&[], 0).await;
    cluster.wait_for_key(&cluster.http).await;
    let api = cluster.node(1).api();
    let key = json!({ "name": "reader", "roles": ["read"], "users": ["a*"] });
    let key = cluster.http.post(&api, "/v1/keys", key).await.body["key"].take();
    let builder = Client::builder(&api).wait_at_most(patience());
    let new_reader = || builder.clone().key(key.as_str().unwrap()).build().unwrap();

    let reader = new_reader();
    cluster.open_stream(&api, &reader).await;
    let refusals = async |client: &dyn Fn() -> Client| {
        [
            comparable(client().user("bob").await),
            comparable(client().users(&["ann", "bob"]).await),
            comparable(client().push(To::User("ann"), &numbered(1)).await),
        ]
    };
    let of_stream = refusals(&|| reader.clone()).await;
    assert_eq!(of_stream, refusals(&new_reader).await);
    assert!(of_stream.iter().all(|refusal| refusal.contains("403")));

    let revoke = cluster
        .http
        .send(Method::DELETE, &api, "/v1/keys/reader", &[], None);
    assert!(revoke.await.unwrap().status < 300);
    eventually("the key is refused", async || {
        let code = reader.user("ann").await.err()?.code();
        (code == Some(ErrorCode::Unauthorized)).then_some(())
    })
    .await;
    cluster.wait_for_streams(&api, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_stored_pushes_have_their_own_positions() {
    let cluster = services::start().await;
    let api = cluster.gateway("gw-1").api();
    let client = client(&api);
    cluster.open_stream(&api, &client).await;

    let store = async |n| {
        let user = format!("u{n}");
        let stored = client.push_stored(To::User(&user), &numbered(n)).await;
        (n, stored.unwrap())
    };
    for (n, stored) in join_all((0..CALLS).map(store)).await {
        assert_eq!(stored.offline, Some(true));
        assert_eq!(stored.answer.outcome, PushOutcome::Accepted);

        let path = format!("/v1/users/u{n}/messages");
        let messages = cluster.http.get(&api, &path).await.body["messages"].take();
        assert_eq!(messages[0]["data"], n);
        assert_eq!(messages[0]["position"], stored.position);
        assert_eq!(messages[1], Value::Null);
    }
    assert_eq!(cluster.requests(&api, PUSH, 200).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_cancelled_pushes_hold_up_no_others() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let mut ann = cluster.connect("gw-1", "ann").await;
    let client = client(&api);
    cluster.open_stream(&api, &client).await;

    let mut slow = JoinSet::new();
    let mut start = |n| {
        let client = client.clone();
        let push = numbered(n).wait_for_reply();
        slow.spawn(async move { client.push(To::User("ann"), &push).await })
    };
    let cancelled = start(0);
    ann.frame("push").await;
    start(1);
    let question = ann.frame("push").await;

    cancelled.abort();
    assert!(slow.join_next().await.unwrap().unwrap_err().is_cancelled());
    let pushes = push_all(&client, numbered).await;
    assert!(pushes.into_iter().all(|push| push.unwrap().delivered == 1));
    assert!(slow.try_join_next().is_none());

    ann.ack(question["seq"].as_u64().unwrap()).await;
    let answer = in_time("the slow push ends", slow.join_next()).await;
    assert_eq!(answer.unwrap().unwrap().unwrap().delivered, 1);
    assert_eq!(cluster.requests(&api, PUSH, 200).await, 0);
}

/// Link to the API of gw-1, and that API.
async fn link(cluster: &Cluster) -> (LaggingLink, String) {
    let gateway = cluster.gateway("gw-1");
    let link = LaggingLink::to(gateway.address("api").to_owned(), Duration::ZERO).await;
    (link, gateway.api())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_cut_only_pushes_with_a_key_are_repeated_and_each_arrives_once() {
    let cluster = Cluster::start(1, 1).await;
    let (link, api) = link(&cluster).await;
    let mut ann = cluster.connect("gw-1", "ann").await;
    let client = client(&format!("{},{api}", link.address));
    cluster.open_stream(&api, &client).await;

    let has_key = |n: usize| n.is_multiple_of(2);
    let push = |n| {
        let push = numbered(n).wait_for_reply();
        if has_key(n) {
            push.idempotency_key(format!("key-{n}"))
        } else {
            push
        }
    };
    // No push has a response before ann acknowledges it.
    let cut = async {
        let mut seqs = Vec::new();
        for _ in 0..CALLS {
            seqs.push(ann.frame("push").await["seq"].as_u64().unwrap());
        }
        link.cut_off("");
        for seq in seqs {
            ann.ack(seq).await;
        }
        link.hang(0);
    };

    let (results, ()) = tokio::join!(push_all(&client, push), cut);
    for (n, result) in results.into_iter().enumerate() {
        match result {
            Ok(answer) => assert!(has_key(n) && answer.delivered == 1, "{n}: {answer:?}"),
            Err(Error::Unknown { .. }) => assert!(!has_key(n), "{n}"),
            Err(error) => panic!("{n}: {error:?}"),
        }
    }
    assert_eq!(received(&cluster, &mut ann).await, [0_usize; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_on_a_silent_stream_ends_at_its_own_time_limit() {
    let cluster = Cluster::start(1, 1).await;
    let (link, api) = link(&cluster).await;
    let builder = Client::builder(&link.address).wait_at_most(Duration::from_secs(2));
    let client = builder.build().unwrap();
    eventually("a stream opens", async || {
        let before = cluster.requests(&api, LOOKUP, 200).await;
        client.user("ann").await.ok()?;
        (cluster.requests(&api, LOOKUP, 200).await == before).then_some(())
    })
    .await;

    link.cut_off("");
    let push = numbered(1).wait_at_most(Duration::from_millis(1));
    let (user, pushed) = tokio::join!(client.user("ann"), client.push(To::User("ann"), &push));
    assert!(matches!(user, Err(Error::Unavailable { .. })), "{user:?}");
    assert!(matches!(pushed, Err(Error::Unknown { .. })), "{pushed:?}");

    link.heal();
    eventually("lookups work again", async || client.user("ann").await.ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_while_its_gateway_stops() {
    let mut cluster = Cluster::start(1, 2).await;
    let apis = ["gw-2", "gw-1"].map(|id| cluster.gateway(id).api());
    let client = client(&apis.join(","));
    cluster.open_stream(&apis[0], &client).await;

    // These pushes have no key, so the client may repeat only those that had no effect.
    let has_stopped = AtomicBool::new(false);
    let call = async |n| {
        while !has_stopped.load(Ordering::Relaxed) {
            assert!(!client.user("zoe").await.unwrap().online);
            let pushed = client.push(To::User("zoe"), &numbered(n)).await;
            assert!(matches!(pushed, Err(Error::Offline { .. })), "{pushed:?}");
        }
    };
    let stop = async {
        let gateway = cluster.gateways.get_mut("gw-2").unwrap();
        gateway.terminate();
        assert_eq!(gateway.ended().await, 0);
        has_stopped.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all((0..8).map(call)), stop);

    cluster.open_stream(&apis[1], &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_take_their_routes_behind_a_proxy_without_websockets() {
    let cluster = Cluster::start(1, 0).await;
    let api = cluster.node(1).api();
    let mut proxy = Inbox::open().await;
    let client = client(&proxy.url);

    let mut handshakes = 0;
    let pass_on = async {
        for _ in 0..CALLS {
            let mut request = proxy.next().await;
            while request.headers.contains_key("upgrade") {
                handshakes += 1;
                request.answer(StatusCode::BAD_REQUEST);
                request = proxy.next().await;
            }
            let answer = cluster.http.get(&api, &request.path).await;
            request.answer(answer.body.to_string());
        }
    };
    let (users, ()) = tokio::join!(join_all((0..CALLS).map(|_| client.user("ann"))), pass_on);

    assert!(users.into_iter().all(|user| !user.unwrap().online));
    assert_eq!(handshakes, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_beyond_the_limit_of_a_stream_waits() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let client = client(&api);
    cluster.open_stream(&api, &client).await;

    // A read round has a time limit, which a slow machine exceeds under this load.
    let client = client.cached(Duration::from_secs(600));
    let look_up = async |n| {
        let name = format!("u{n}");
        client.user(&name).await.unwrap().user == name
    };
    let matches = join_all((0..20_000).map(look_up)).await;
    assert!(matches.into_iter().all(|is_match| is_match));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_works_while_the_runtime_of_its_stream_stands_still_or_is_gone() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let client = client(&api);

    // The runtime stands still between two calls of this function.
    let look_up_in = async |runtime: Runtime| {
        let client = client.clone();
        let lookups = spawn_blocking(move || {
            for _ in 0..3 {
                runtime.block_on(client.user("ann")).unwrap();
            }
            runtime
        });
        lookups.await.unwrap()
    };
    let new_runtime = || Builder::new_current_thread().enable_all().build().unwrap();

    cluster.open_stream(&api, &client).await;
    let other = look_up_in(new_runtime()).await;
    assert!(!client.user("ann").await.unwrap().online);
    let other = look_up_in(other).await;

    spawn_blocking(|| drop(other)).await.unwrap();
    cluster.open_stream(&api, &client).await;
    cluster.wait_for_streams(&api, 1).await;
    look_up_in(new_runtime()).await.shutdown_background();
}
