//! Limits: each has a documented answer, and a client that exceeds one does not affect others.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::harness::{
    Answer, Cluster, SYNC, Socket, connect_from, eventually, in_time, pause, while_they_stay,
};

/// Source address of the misbehaving clients.
const ELSEWHERE: [u8; 4] = [127, 0, 0, 99];

impl Cluster {
    /// Answer to a request that exceeds a limit: status, error code, `temporary`, and the presence
    /// of `Retry-After`.
    async fn exceed(&self, api: &str, path: &str, body: Value) -> (u16, String, bool, bool) {
        let answer = match body {
            Value::Null => self.http.get(api, path).await,
            body => self.http.post(api, path, body).await,
        };
        told(&answer)
    }

    /// Number of times that a limit was exceeded.
    async fn exceeded(&self, api: &str, limit: &str) -> f64 {
        self.metric(
            api,
            &format!("switchboard_limits_exceeded_total{{limit=\"{limit}\"}}"),
        )
        .await
    }
}

fn told(answer: &Answer) -> (u16, String, bool, bool) {
    let error = &answer.body["error"];
    let code = error["code"].as_str().unwrap_or_default().to_owned();
    (
        answer.status,
        code,
        error["temporary"] == true,
        answer.headers.contains_key("retry-after"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_services_ask_beyond_a_limit_is_refused_as_documented_and_counted() {
    let limits = "--push-bytes-max 2KiB --push-items-max 2 --lookup-users-max 2 --batch-ops-max 3 --watches-max 1 --header-bytes-max 4KiB";
    let cluster = Cluster::start_with(1, 0, &limits.split(' ').collect::<Vec<_>>()).await;
    let api = cluster.node(1).api();
    let session = cluster
        .http
        .open_session(&api, json!({ "gateway": "gw-9" }))
        .await;
    let (long, push) = ("x".repeat(256), json!({ "user": "a", "data": 1 }));
    let ops: Vec<Value> = (1..=4)
        .map(|serial| json!({ "op": "unregister", "serial": serial }))
        .collect();
    let _watch = cluster.http.lines(&api, "/v1/watch").await;
    for (limit, path, body, expected) in [
        (
            "",
            format!("/v1/users/{long}"),
            Value::Null,
            (400, "bad_request", false),
        ),
        (
            "",
            format!("/v1/topics/{long}"),
            Value::Null,
            (400, "bad_request", false),
        ),
        (
            "",
            format!("/v1/connections/{long}"),
            Value::Null,
            (400, "bad_request", false),
        ),
        (
            "push_bytes_max",
            "/v1/users/a/push".into(),
            json!({ "data": "x".repeat(2048) }),
            (413, "too_large", false),
        ),
        (
            "push_items_max",
            "/v1/push:batch".into(),
            json!({ "items": vec![&push; 3] }),
            (413, "too_large", false),
        ),
        (
            "lookup_users_max",
            "/v1/users:lookup".into(),
            json!({ "users": ["a", "b", "c"] }),
            (413, "too_large", false),
        ),
        (
            "batch_ops_max",
            SYNC.into(),
            session.request(json!({ "ops": ops })),
            (413, "too_large", false),
        ),
        (
            "watches_max",
            "/v1/watch".into(),
            Value::Null,
            (429, "rate_limited", true),
        ),
        (
            "uri_bytes",
            format!("/v1/users/a?{}", "x".repeat(9000)),
            Value::Null,
            (414, "too_large", false),
        ),
        (
            "header_bytes_max",
            format!("/v1/users/a?{}", "x".repeat(4096)),
            Value::Null,
            (431, "too_large", false),
        ),
    ] {
        let before = cluster.exceeded(&api, limit).await;
        let (status, code, temporary) = expected;
        let answer = cluster.exceed(&api, &path, body).await;
        assert_eq!(
            answer,
            (status, code.to_owned(), temporary, temporary),
            "{limit}: {}",
            &path[..30.min(path.len())]
        );
        assert!(
            limit.is_empty() || cluster.exceeded(&api, limit).await == before + 1.0,
            "{limit} is counted"
        );
    }
    // Requests that exactly reach a limit succeed.
    let served = cluster
        .http
        .post(&api, "/v1/users:lookup", json!({ "users": ["a", "b"] }))
        .await;
    assert_eq!(served.status, 200);
    session.apply(&api, json!(ops[..3])).await;
}

/// Tries a third connection of a user that may have two, a fourth of an address that may have
/// three, and a fifth of a gateway that accepts four.
async fn one_more_than_may_be(cluster: &Cluster) {
    let api = cluster.gateway("gw-1").api();
    let left = async |open: f64| {
        eventually("the others have left", async || {
            (cluster
                .metric(&api, "switchboard_gateway_connections")
                .await
                == open)
                .then_some(())
        })
        .await;
    };
    let mut alice = vec![
        cluster.connect("gw-1", "alice").await,
        cluster.connect("gw-1", "alice").await,
    ];
    let mut third = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice").await;
    let goodbye = while_they_stay(&mut alice, third.expect_close(4105)).await;
    assert_eq!(goodbye["reconnect"], true);
    drop(third);
    left(2.0).await;
    alice.push(cluster.connect("gw-1", "bob").await);
    let refused = Socket::try_open(cluster.gateway("gw-1"), "/ws?user=carol")
        .await
        .err()
        .unwrap();
    let Error::Http(refused) = refused else {
        panic!("{refused}")
    };
    assert_eq!(
        (
            refused.status().as_u16(),
            refused.headers()["retry-after"].to_str().unwrap()
        ),
        (429, "1")
    );

    // A balancer for TCP looks like this, so both the client and the operator get the remedy.
    let remedy = "is a load balancer, name it in --trusted-proxies";
    let body = String::from_utf8_lossy(refused.body().as_deref().unwrap());
    assert!(body.contains(remedy), "{body}");
    eventually("the log names the remedy", async || {
        cluster.gateway("gw-1").log().contains(remedy).then_some(())
    })
    .await;

    let mut fourth = Socket::try_open_from(ELSEWHERE, cluster.gateway("gw-1"), "/ws?user=carol")
        .await
        .unwrap();
    fourth.welcome().await;
    let mut fifth = Socket::try_open_from(ELSEWHERE, cluster.gateway("gw-1"), "/ws?user=dave")
        .await
        .unwrap();
    let goodbye = fifth.expect_close(4101).await;
    assert_eq!(
        (&goodbye["reason"], &goodbye["reconnect"]),
        (&json!("gateway_full"), &json!(true))
    );
    assert!(
        goodbye["redirect"]
            .as_str()
            .unwrap()
            .contains(cluster.gateway("gw-2").address("clients")),
        "{goodbye}"
    );
    drop((alice, fourth, fifth));
    left(0.0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_beyond_a_limit_are_told_as_documented_and_counted() {
    let mut cluster = Cluster::start(1, 0).await;
    let limits = "--connections-max 4 --connections-per-address-max 3 --max 2 --connect-timeout 1s --frame-bytes-max 16KiB \
                  --messages-per-second 5 --messages-burst 20 --subscriptions-max 2";
    cluster
        .start_gateway_with("gw-1", &limits.split_whitespace().collect::<Vec<_>>())
        .await;
    cluster
        .start_gateway_with("gw-2", &["--ping", "1s", "--pong-timeout", "1s"])
        .await;
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-1").api();
    one_more_than_may_be(&cluster).await;
    let mut client = cluster.connect("gw-1", "eve").await;
    client
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["a", "b", "c"] }))
        .await;
    let error = client.frame("error").await;
    assert_eq!(
        (&error["code"], &error["temporary"]),
        (&json!("limit"), &json!(false))
    );
    client
        .send_message(Message::text(format!("\"{}\"", "x".repeat(16 << 10))))
        .await;
    client.expect_close(4009).await;
    let mut talker = cluster.connect("gw-1", "talker").await;
    for _ in 0..19 {
        talker.send(json!({ "type": "pong" })).await;
    }
    talker.send(json!({ "type": "what", "id": 1 })).await;
    assert_eq!(
        talker.frame("error").await["re"],
        1,
        "at its limit it is served"
    );
    for _ in 0..20 {
        talker.send(json!({ "type": "pong" })).await;
    }
    talker.expect_close(4129).await;
    let mut nobody = Socket::open(cluster.gateway("gw-1"), "/ws").await;
    nobody.frame("hello").await;
    nobody.expect_close(4008).await;
    for limit in [
        "max",
        "connections_per_address_max",
        "connections_max",
        "subscriptions_max",
        "frame_bytes_max",
        "messages_per_second",
        "connect_timeout",
    ] {
        assert_eq!(cluster.exceeded(&api, limit).await, 1.0, "{limit}");
    }
    // An incomplete frame does not count as activity.
    let mut half = cluster.connect("gw-2", "half").await;
    half.raw()
        .write_all(&[0x81, 0x80 | 100, 0, 0, 0, 0, b'{'])
        .await
        .unwrap();
    half.expect_close(4108).await;
    assert_eq!(
        cluster
            .exceeded(&cluster.gateway("gw-2").api(), "pong_timeout")
            .await,
        1.0
    );
}

/// Sends one of several faulty requests, and keeps the socket open if possible.
async fn misbehave(address: &str, nth: usize) -> Option<tokio::net::TcpStream> {
    let mut stream = connect_from(ELSEWHERE, address).await.ok()?;
    let upgrade = "GET /ws?user=mallory HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let bytes = match nth % 5 {
        0 => Vec::new(),
        1 => b"GET /ws?user=a HTTP/1.1\r\nHost: a\r\nX: ".to_vec(),
        2 => b"GET /ws?user=%00 HTTP/1.1\r\nHost: a\r\n\r\n".to_vec(),
        3 => format!(
            "GET /ws HTTP/1.1\r\nHost: a\r\nX: {}\r\n\r\n",
            "x".repeat(50_000)
        )
        .into_bytes(),
        _ => [upgrade.as_bytes(), &[0xff; 200]].concat(),
    };
    stream.write_all(&bytes).await.ok()?;
    Some(stream)
}

/// Opens 150 faulty connections, of which 60 stay silent and keep their places.
async fn wave(address: &str) -> Vec<tokio::net::TcpStream> {
    let mut held = Vec::new();
    for nth in 0..150 {
        held.extend(misbehave(address, nth).await);
    }
    held
}

/// Each client comes after one wave and during the next. A flood without an end would outrun a
/// gateway that is built for debugging, and take the machine from all other tests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_from_one_address_keeps_nobody_out_and_delays_no_push() {
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--handshakes-max", "40"])
        .await;
    cluster.wait_ready().await;
    let mut bystander = cluster.connect("gw-1", "bystander").await;
    // The node opens its link now: that has a fixed time limit, which a busy machine can exceed.
    let api = cluster.node(1).api();
    cluster
        .http
        .post(
            &api,
            "/v1/users/bystander/push",
            json!({ "data": "before" }),
        )
        .await;
    assert_eq!(bystander.expect_push().await, "before");
    let (address, gateway_api) = (
        cluster.gateway("gw-1").address("clients"),
        cluster.gateway("gw-1").api(),
    );
    let mut _held = wave(address).await;
    for nth in 0..20 {
        let refused = cluster.exceeded(&gateway_api, "handshakes_max").await;
        let served = async {
            let mut client = cluster.connect("gw-1", &format!("client-{nth}")).await;
            for user in [format!("client-{nth}"), "bystander".to_owned()] {
                let push = json!({ "data": nth, "timeout_ms": 10_000 });
                let pushed = cluster
                    .http
                    .post(&api, &format!("/v1/users/{user}/push"), push)
                    .await;
                assert_eq!(
                    (pushed.status, &pushed.body["delivered"]),
                    (200, &json!(1)),
                    "{}",
                    pushed.body
                );
            }
            assert_eq!(
                (client.expect_push().await, bystander.expect_push().await),
                (json!(nth), json!(nth))
            );
        };
        (_held, ()) = tokio::join!(wave(address), served);
        eventually("the wave exceeds the places of its address", async || {
            (cluster.exceeded(&gateway_api, "handshakes_max").await > refused).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_file_left_a_gateway_waits_for_one_and_serves_whom_it_has() {
    let cluster = Cluster::start(1, 1).await;
    let (node, gateway) = (cluster.node(1).api(), cluster.gateway("gw-1"));
    let mut bystander = cluster.connect("gw-1", "bystander").await;
    let mut push = async |data: Value| {
        let pushed = cluster
            .http
            .post(&node, "/v1/users/bystander/push", json!({ "data": data }))
            .await;
        assert_eq!(pushed.body["delivered"], 1, "{}", pushed.body);
        assert_eq!(bystander.expect_push().await, data);
    };
    push(json!("before")).await;
    let before = gateway.limit_open_files(gateway.open_files());
    let began = (Instant::now(), gateway.cpu_seconds());
    // The gateway may still use file descriptors that it had open for a moment.
    let address = gateway.address("clients");
    let _first = tokio::join!(
        connect_from(ELSEWHERE, address),
        connect_from(ELSEWHERE, address)
    );
    let late = Socket::try_open(gateway, "/ws?user=late");
    let meanwhile = async {
        eventually("it says why nobody is let in", async || {
            gateway.log().contains("can't be accepted").then_some(())
        })
        .await;
        while began.0.elapsed() < Duration::from_secs(1) {
            push(json!("meanwhile")).await;
            pause().await;
        }
        let used = gateway.cpu_seconds() - began.1;
        assert!(
            used < began.0.elapsed().as_secs_f64() / 2.0,
            "it waits, and does not try without a pause: {used} s"
        );
        gateway.limit_open_files(before);
    };
    let (late, ()) = tokio::join!(late, meanwhile);
    late.unwrap().welcome().await;
    push(json!("after")).await;
    let log = gateway.log();
    let told = log
        .lines()
        .filter(|line| line.contains("can't be accepted") && line.contains(address))
        .count();
    assert_eq!(told, 1, "it says so once, not with every attempt: {log}");
}

#[tokio::test]
async fn what_config_print_says_is_a_file_that_sets_the_same_and_holds_no_secret() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    let dir = tempfile::tempdir().unwrap();
    let config = async |file: &str, words: &str| {
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_switchboard"));
        command
            .arg("--config")
            .arg(dir.path().join(file))
            .arg("config")
            .args(words.split(' '));
        let output = in_time(words, command.env("SWITCHBOARD_PING", "20s").output())
            .await
            .unwrap();
        assert_eq!(output.status.code(), Some(0), "{words}: {output:?}");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!text.contains(SECRET), "{text}");
        text
    };
    let listeners =
        "listen-clients = '127.0.0.1:0'\nlisten-api = '127.0.0.1:0'\nlisten-peer = '127.0.0.1:0'";
    let settings = format!(
        "log-format = 'json'\n[gateway]\nid = 'gw-1'\ndirectory = ['a:1', 'b:2']\n{listeners}\nmessages-burst = 300\n\
         client-token-hmac-secret-key = '{SECRET}'"
    );
    std::fs::write(dir.path().join("first.toml"), settings).unwrap();
    let flags = "gateway --frame-bytes-max 32KiB --insecure";
    let printed = config("first.toml", &format!("print {flags}")).await;
    std::fs::write(dir.path().join("second.toml"), &printed).unwrap();
    let first: Value =
        serde_json::from_str(&config("first.toml", &format!("print -o json {flags}")).await)
            .unwrap();
    for (name, value, from) in [
        ("id", json!("gw-1"), "file"),
        ("directory", json!(["a:1", "b:2"]), "file"),
        ("messages_burst", json!(300), "file"),
        ("ping", json!("20s"), "environment"),
        ("frame_bytes_max", json!("32KiB"), "flag"),
        ("insecure", json!(true), "flag"),
        ("connections_max", json!(1_000_000), "default"),
        ("advertise_url", Value::Null, "default"),
        ("client_token_hmac_secret_key", Value::Null, "file"),
    ] {
        let setting = &first["gateway"][name];
        assert_eq!(
            (&setting["value"], &setting["from"]),
            (&value, &json!(from)),
            "{name}"
        );
        assert_eq!(
            setting["secret"] == true,
            name.contains("secret_key"),
            "{name}"
        );
    }
    assert_eq!(first["log_format"]["value"], "json");
    let second: Value =
        serde_json::from_str(&config("second.toml", "print -o json").await).unwrap();
    for (name, setting) in first["gateway"].as_object().unwrap() {
        assert_eq!(second["gateway"][name]["value"], setting["value"], "{name}");
    }
    assert!(config("second.toml", "check").await.contains("gateway: ok"));
}
