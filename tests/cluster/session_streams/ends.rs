//! Causes for the ends of servers and of their users, and the drains of servers.

use std::time::Duration;

use axum::http::Method;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_runtime::clock;
use switchboard_test_kit::released_program;

use super::process::Stream;
use crate::harness::{Cluster, LEASE, Socket, eventually, in_time, let_pass, scaled};
use crate::logout::{path_of, token_secret};
use crate::tenancy::create_app;

const ENDS: &str = "switchboard_server_ends_total";
const DISCONNECTS: &str = "switchboard_server_disconnects_total";

/// Sends a request that has to succeed to the first node.
async fn send(cluster: &Cluster, method: Method, path: &str, body: Value) -> Value {
    let api = cluster.node(1).api();
    let body = Some(&body).filter(|body| !body.is_null());
    let answer = cluster
        .http
        .send(method, &api, path, &[], body)
        .await
        .unwrap();
    assert!(answer.status < 300, "{path}: {}", answer.body);
    answer.body
}

async fn post(cluster: &Cluster, path: &str) -> Value {
    send(cluster, Method::POST, path, json!({})).await
}

/// Starts a server with one user, who has its name.
async fn server(cluster: &Cluster, name: &str) -> Stream {
    let mut stream = Stream::start(cluster, "gw-1", name).await;
    stream.register(&[name], &[]).await;
    stream
}

async fn close(mut stream: Stream) {
    let (status, _) = stream.request("end", json!({ "fenced": true })).await;
    assert_eq!(status, 204);
}

/// Waits until all processes know an end of the user's connection, and checks it.
async fn expect_end(cluster: &Cluster, user: &str, reason: &str, cause: &str) {
    let path = format!("/v1/users/{user}/history");
    for api in cluster.apis() {
        let end = eventually(&format!("the end of {user}"), async || {
            let end = cluster.http.get(&api, &path).await.body["last_end"].take();
            end.is_object().then_some(end)
        })
        .await;
        assert!(
            end["reason"] == reason && end["cause"] == cause,
            "{user} at {api}: {end}"
        );
    }
}

/// Sum of a counter over all nodes, for one cause.
async fn count(cluster: &Cluster, name: &str, cause: &str) -> u64 {
    let label = format!("cause=\"{cause}\"");
    let mut sum = 0;
    for node in cluster.nodes.values() {
        let text = cluster.http.text(&node.api(), "/metrics").await;
        let line = text
            .lines()
            .find(|line| line.starts_with(name) && line.contains(&label));
        let (_, value) = line.expect("a first value").rsplit_once(' ').unwrap();
        sum += value.parse::<u64>().unwrap();
    }
    sum
}

async fn until_metric(cluster: &Cluster, name: &str, value: u64) {
    eventually(&format!("{name} is {value}"), async || {
        let now = cluster.metric(&cluster.node(1).api(), name).await;
        (now as u64 == value).then_some(())
    })
    .await;
}

/// Waits for the `gateway.down` of a name, and returns its cause.
async fn watched_cause(cluster: &Cluster, name: &str) -> Value {
    let path = "/v1/watch?from_revision=0&types=gateway.down";
    let mut lines = cluster.http.lines(&cluster.node(1).api(), path).await;
    in_time("the end of a server", async {
        loop {
            let line = lines.line().await.unwrap().unwrap();
            let mut event: Value = serde_json::from_slice(&line).unwrap_or_default();
            if event["gateway"] == name {
                return event["cause"].take();
            }
        }
    })
    .await
}

async fn drained_absent(cluster: &Cluster) -> Vec<String> {
    let mut list = send(cluster, Method::GET, "/v1/gateways", Value::Null).await;
    serde_json::from_value(list["drained_absent"].take()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_end_of_a_server_has_its_cause_and_a_replay_counts_none_again() {
    let mut cluster = Cluster::start_secured(1, 1).await;
    let carrier = cluster.gateway("gw-1").api();

    // The lease may run out before the response, so its status does not matter.
    let mut silent = Stream::open(&cluster, "gw-1").await;
    silent.options = json!({ "lease_ms": scaled(LEASE).as_millis() as u64 });
    silent.attach("cut_off", 1, None).await;

    close(server(&cluster, "closed").await).await;
    drop(server(&cluster, "crashed").await);

    let key = cluster.create_key("chat", &["gateway"]).await;
    let revoked = Stream::try_open(&carrier, key.key()).await.unwrap();
    let mut revoked = revoked.attached("key_revoked", 1, None).await;
    revoked.register(&["key_revoked"], &[]).await;
    send(&cluster, Method::DELETE, "/v1/keys/chat", Value::Null).await;

    for expected in [1, 0] {
        for cause in ["closed", "crashed", "key_revoked", "cut_off"] {
            assert_eq!(watched_cause(&cluster, cause).await, cause);
            assert_eq!(count(&cluster, ENDS, cause).await, expected, "{cause}");
        }
        until_metric(&cluster, "switchboard_session_deaths_total", expected).await;
        expect_end(&cluster, "closed", "closed", "closed").await;
        expect_end(&cluster, "crashed", "died", "crashed").await;
        expect_end(&cluster, "key_revoked", "died", "key_revoked").await;

        if expected == 1 {
            let node = cluster.nodes.get_mut(&1).unwrap();
            node.kill();
            node.restart().await;
            cluster.wait_ready().await;
        }
    }

    let shop = create_app(&cluster, "shop").await;
    cluster.user(&carrier, "nobody").await;
    let of_app = Stream::try_open(&carrier, shop.key()).await.unwrap();
    let _of_app = of_app.attached("chat", 1, None).await;
    send(&cluster, Method::DELETE, "/v1/apps/shop", Value::Null).await;
    assert_eq!(watched_cause(&cluster, "shop:chat").await, "key_revoked");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_knows_of_a_revoked_key_and_a_release_can_replay_that_end() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start_secured(3, 1).await;
    let carrier = cluster.gateway("gw-1").api();
    let key = cluster.create_key("chat", &["gateway"]).await;
    let chat = Stream::try_open(&carrier, key.key()).await.unwrap();
    let mut chat = chat.attached("chat", 1, None).await;
    chat.register(&["ann"], &[]).await;

    send(&cluster, Method::DELETE, "/v1/keys/chat", Value::Null).await;
    expect_end(&cluster, "ann", "died", "key_revoked").await;

    let node = cluster.nodes.get_mut(&3).unwrap();
    node.kill();
    node.launch().program = released;
    node.restart().await;
    cluster.wait_ready().await;

    let api = cluster.node(3).api();
    let ann = eventually("the released node answers", async || {
        let answer = cluster.http.try_get(&api, "/v1/users/ann").await;
        answer.filter(|answer| answer.status == 200)
    })
    .await;
    assert_eq!(ann.body["online"], false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn totals_show_no_users_after_the_crash_of_the_last_server() {
    let cluster = Cluster::start(1, 1).await;
    let mut chat = Stream::start(&cluster, "gw-1", "chat").await;

    // An exclusive place stays in memory for a lease after the crash.
    let ann = json!({ "op": "register", "serial": 1, "user": "ann", "policy": "oldest_wins" });
    chat.sync(json!({ "seq": 1, "ops": [ann] })).await;
    drop(chat);
    expect_end(&cluster, "ann", "died", "crashed").await;

    let totals = send(&cluster, Method::GET, "/v1/stats", Value::Null).await;
    assert_eq!(totals["users"], 0, "{totals}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_loop_is_counted_in_full_and_logged_in_part() {
    const CRASHES: u64 = 40;
    let cluster = Cluster::start(1, 1).await;
    for n in 0..CRASHES {
        drop(Stream::start(&cluster, "gw-1", &format!("chat-{n}")).await);
    }

    until_metric(&cluster, "switchboard_session_deaths_total", CRASHES).await;
    assert_eq!(count(&cluster, ENDS, "crashed").await, CRASHES);

    let log = cluster.node(1).log();
    let lines = log.matches("a server's process is gone").count() as u64;
    assert!((1..CRASHES).contains(&lines), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_users_of_a_server_that_names_no_reasons_end_with_the_true_ones() {
    let cluster = Cluster::start_secured(1, 1).await;
    let ends = [
        ("left", "closed"),
        ("kicked", "kicked"),
        ("banned", "kicked"),
        ("logged_out", "kicked"),
        ("replaced", "superseded"),
        ("drained", "drained"),
    ];
    let mut chat = Stream::start(&cluster, "gw-1", "chat").await;
    chat.register(&ends.map(|(user, _)| user), &[]).await;

    let logout = post(&cluster, "/v1/users/logged_out/logout").await;
    let at_once = json!({ "timeout_ms": 0 });
    send(
        &cluster,
        Method::POST,
        "/v1/users/kicked/disconnect",
        at_once,
    )
    .await;
    let ban = json!({ "reason": "spam", "timeout_ms": 0 });
    send(&cluster, Method::PUT, "/v1/bans/banned", ban).await;
    let newer =
        json!({ "op": "register", "serial": 7, "user": "replaced", "policy": "newest_wins" });
    chat.sync(json!({ "seq": 2, "ops": [newer] })).await;

    let unregister = |serial: u64| json!({ "op": "unregister", "serial": serial });
    let ops: Vec<_> = (1..=5).map(unregister).collect();
    for _copy in 0..2 {
        chat.sync(json!({ "seq": 3, "ops": ops })).await;
    }
    post(&cluster, "/v1/gateways/chat/drain").await;
    chat.sync(json!({ "seq": 4, "ops": [unregister(6)] })).await;

    let reader = cluster.create_key("reader", &["read"]).await;
    for api in cluster.apis() {
        for (http, reason) in [(&cluster.http, json!("spam")), (&reader, Value::Null)] {
            let history = http.get(&api, "/v1/users/banned/history").await.body;
            assert_eq!(history["ban"]["user"], "banned", "{history}");
            assert_eq!(history["ban"]["reason"], reason);
        }
        let history = reader.get(&api, "/v1/users/logged_out/history").await.body;
        assert_eq!(history["logout"], logout);
        assert_eq!(history.get("ban"), Some(&Value::Null));
    }

    send(&cluster, Method::DELETE, "/v1/bans/banned", Value::Null).await;
    for (cause, reason) in ends {
        expect_end(&cluster, cause, reason, cause).await;
    }
    for cause in ["kicked", "banned", "logged_out", "replaced"] {
        assert_eq!(count(&cluster, DISCONNECTS, cause).await, 1, "{cause}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_gateways_have_the_same_causes_and_count_for_no_server() {
    let mut cluster = Cluster::found(1);
    let file = token_secret(&cluster);
    cluster.start_node(1).await;
    let flags = ["--client-token-hmac-secret-file", &file, "--lease", "60s"];
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;

    let path = path_of(&cluster, &file, "ann", 60).await;
    let mut ann = Socket::open(cluster.gateway("gw-1"), &path).await;
    ann.welcome().await;
    // Without a time, a kick would race with the gateway's own check of the token.
    let logout = json!({ "issued_before": clock::rfc3339(clock::wall_ms()) });
    send(&cluster, Method::POST, "/v1/users/ann/logout", logout).await;
    expect_end(&cluster, "ann", "closed", "logged_out").await;

    let api = cluster.node(1).api();
    let session = cluster
        .http
        .open_session(&api, json!({ "gateway": "custom" }))
        .await;
    let register = json!({ "ops": [{ "op": "register", "serial": 1, "user": "bob" }] });
    let unregister = json!({ "ops": [{ "op": "unregister", "serial": 1 }] });
    session.batch(&api, register).await;
    send(
        &cluster,
        Method::PUT,
        "/v1/bans/bob",
        json!({ "timeout_ms": 0 }),
    )
    .await;
    session.batch(&api, unregister).await;
    expect_end(&cluster, "bob", "kicked", "banned").await;

    until_metric(&cluster, DISCONNECTS, 0).await;
    until_metric(&cluster, "switchboard_gateways_undrained", 2).await;
    until_metric(&cluster, "switchboard_carriers_undrained", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drain_of_a_server_ends_with_it_and_that_of_a_carrier_counts_streams() {
    let cluster = Cluster::start(1, 1).await;
    let mut chat = server(&cluster, "chat").await;
    assert_eq!(
        post(&cluster, "/v1/gateways/chat/drain").await["streams"],
        0
    );
    eventually("the server hears of its drain", async || {
        (chat.sync(json!({})).await["draining"] == true).then_some(())
    })
    .await;

    close(chat).await;
    assert_eq!(drained_absent(&cluster).await, [""; 0]);
    expect_end(&cluster, "chat", "drained", "closed").await;

    assert_eq!(
        post(&cluster, "/v1/gateways/chat/drain").await["live"],
        false
    );
    assert_eq!(drained_absent(&cluster).await, [""; 0]);

    let _with_user = server(&cluster, "other").await;
    let _emitter = Stream::start(&cluster, "gw-1", "emitter").await;
    assert_eq!(
        post(&cluster, "/v1/gateways/gw-1/drain").await["streams"],
        2
    );
    for (name, value) in [
        ("switchboard_servers", 2),
        ("switchboard_server_connections", 1),
        ("switchboard_gateways", 1),
        ("switchboard_gateways_undrained", 0),
        ("switchboard_carriers_undrained", 0),
        ("switchboard_sessions_undrained", 2),
    ] {
        until_metric(&cluster, name, value).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_takes_effect_although_its_process_is_gone_before_the_carrier_reads_it() {
    let cluster = Cluster::start(1, 1).await;
    let names: Vec<_> = (0..20).map(|number| format!("chat-{number}")).collect();
    let streams = join_all(names.iter().map(|name| server(&cluster, name))).await;

    cluster.gateway("gw-1").freeze();
    for mut stream in streams {
        // The carrier can't write the responses to these requests any more.
        for _ in 0..200 {
            stream.begin("sync", json!({})).await;
        }
        stream.begin("end", json!({ "fenced": true })).await;
        stream.reset();
    }
    let_pass(Duration::from_secs(1), "a heartbeat becomes due").await;
    cluster.gateway("gw-1").thaw();

    for name in names {
        expect_end(&cluster, &name, "closed", "closed").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_takes_effect_although_the_leader_answers_long_after_the_stream_has_closed() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut stream = server(&cluster, "chat").await;

    cluster.nodes.get_mut(&1).unwrap().kill();
    stream.begin("end", json!({ "fenced": true })).await;
    stream.close().await;
    let_pass(Duration::from_secs(6), "a request to the leader fails").await;
    cluster.nodes.get_mut(&1).unwrap().restart().await;

    expect_end(&cluster, "chat", "closed", "closed").await;
}
