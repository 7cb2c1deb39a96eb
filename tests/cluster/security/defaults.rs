//! Defaults that keep clients, services and tenants from what is not theirs.

use std::process::Command;

use axum::http::HeaderMap;
use axum::{Json, Router};
use jiff::Timestamp;
use serde_json::{Value, json};
use switchboard_test_kit::{installed, skip_unsupported};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::{random_text, sign};
use crate::harness::{Cluster, Events, Http, PROGRAM, Socket, eventually, verb};
use crate::session_streams::process::Stream;
use crate::webhooks::Receiver;

const SECRET: &str = "0123456789abcdef0123456789abcdef";

fn wall_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

fn rfc3339(ms: i64) -> String {
    Timestamp::from_millisecond(ms).unwrap().to_string()
}

async fn with_tokens() -> Cluster {
    let mut cluster = Cluster::found(1);
    cluster.set_file(
        "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE",
        "token-secret",
        SECRET,
    );
    cluster.start_all(&[], 1).await;
    cluster
}

async fn connect(cluster: &Cluster, token: &str) -> Option<Socket> {
    let path = format!("/ws?topic_events=1&token={token}");
    let mut socket = Socket::try_open(cluster.gateway("gw-1"), &path)
        .await
        .ok()?;
    socket.welcome().await;
    Some(socket)
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Value {
    let answer = cluster
        .http
        .post(&cluster.gateway("gw-1").api(), path, body)
        .await;
    assert!(answer.status < 300, "{path}: {}", answer.body);
    answer.body
}

/// Sends a frame, and returns the code of its error, or `ok`.
async fn outcome(socket: &mut Socket, mut frame: Value) -> Value {
    frame["id"] = json!("this");
    socket.send(frame).await;
    loop {
        let mut answer = socket.next().await.unwrap();
        if answer["re"] == "this" {
            let field = if answer["type"] == "ok" {
                "type"
            } else {
                "code"
            };
            return answer[field].take();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_needs_a_plausible_expiry() {
    let cluster = with_tokens().await;
    let in_days = |days: i64| json!(wall_ms() / 1000 + days * 86_400);
    for (exp, is_valid) in [
        (in_days(399), true),
        (in_days(401), false),
        (json!(wall_ms()), false),
        (Value::Null, false),
    ] {
        let token = sign(SECRET, json!({ "sub": "a", "exp": exp }));
        assert_eq!(connect(&cluster, &token).await.is_some(), is_valid, "{exp}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_of_16_kib_passes_in_each_place() {
    let cluster = with_tokens().await;
    let gateway = cluster.gateway("gw-1");
    let padded = |bytes: usize| sign(SECRET, json!({ "sub": "a", "groups": "g".repeat(bytes) }));
    let token = (12_000..12_300)
        .rev()
        .map(padded)
        .find(|token| token.len() <= 16 << 10)
        .unwrap();

    assert!(connect(&cluster, &token).await.is_some());
    Events::open(gateway, &format!("token={token}"))
        .await
        .frame("welcome")
        .await;
    for header in [
        ("authorization", &*format!("Bearer {token}")),
        (
            "sec-websocket-protocol",
            &*format!("switchboard.v1, bearer.{token}"),
        ),
    ] {
        let opened = Socket::try_open_with(gateway, "/ws", &[header]).await;
        opened.unwrap().welcome().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_app_signs_its_tokens_with_its_valid_secrets() {
    let cluster = with_tokens().await;
    let api = cluster.gateway("gw-1").api();
    let unknown = cluster
        .http
        .post(&api, "/v1/users/a/push?app=shop", json!({ "data": 1 }))
        .await;
    assert_eq!(
        unknown.body["error"]["code"], "not_found",
        "{}",
        unknown.body
    );

    let secret_after = async |words: &[&str]| {
        let (code, out, err) = cluster.run(words).await;
        assert_eq!(code, 0, "{err}");
        out.trim()
            .rsplit_once("SWITCHBOARD_APP_SECRET=")
            .unwrap()
            .1
            .to_owned()
    };
    let connects = async |secret: &str| {
        let token = sign(secret, json!({ "sub": "a", "app": "shop" }));
        connect(&cluster, &token).await.is_some()
    };

    let first = secret_after(&["apps", "create", "shop"]).await;
    assert!(connects(&first).await);
    let second = secret_after(&["apps", "rotate", "shop"]).await;
    assert!(connects(&second).await && connects(&first).await);
    let third = secret_after(&["apps", "rotate", "shop", "--grace", "0s"]).await;
    assert!(connects(&third).await && !connects(&second).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_covers_its_second_and_the_sockets_of_servers() {
    let cluster = with_tokens().await;
    let api = cluster.gateway("gw-1").api();
    let mut server = Stream::try_open(&api, None)
        .await
        .unwrap()
        .attached("web", 1, None)
        .await;

    let second_ms = wall_ms() / 1000 * 1000 - 1000;
    let issued = |ms: i64| {
        sign(
            SECRET,
            json!({ "sub": "a", "iat": (second_ms + ms) as f64 / 1000.0 }),
        )
    };
    let body = json!({ "issued_before": rfc3339(second_ms + 500) });
    post(&cluster, "/v1/users/a/logout", body).await;
    eventually("the logout", async || {
        connect(&cluster, &issued(400))
            .await
            .is_none()
            .then_some(())
    })
    .await;
    assert!(connect(&cluster, &issued(600)).await.is_some());

    for (serial, has_time) in [(1, false), (2, true)] {
        let user = format!("user-{serial}");
        let ops = json!([{ "op": "register", "serial": serial, "user": user }]);
        server.sync(json!({ "seq": serial, "ops": ops })).await;

        let later = wall_ms() + 1;
        eventually("the next millisecond", async || {
            (wall_ms() > later).then_some(())
        })
        .await;
        let body = json!({ "issued_before": has_time.then(|| rfc3339(later)) });
        post(&cluster, &format!("/v1/users/{user}/logout"), body).await;

        let requests = server.sync(json!({})).await["requests"].take();
        let is_logout = |request: &Value| {
            request["connection"]
                .as_str()
                .unwrap()
                .ends_with(&format!("-{serial}"))
                && request["code"] == 4001
        };
        assert!(
            requests.as_array().unwrap().iter().any(is_logout),
            "{requests}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refresh_ends_the_rights_that_its_token_lacks() {
    let cluster = with_tokens().await;
    let wide = json!({ "sub": "a", "topics": ["team:7", "news"], "follow": "b" });
    let mut socket = connect(&cluster, &sign(SECRET, wide)).await.unwrap();
    assert_eq!(
        outcome(&mut socket, json!({ "type": "follow", "users": ["b"] })).await,
        "ok"
    );
    post(
        &cluster,
        "/v1/users/a/subscribe",
        json!({ "topics": ["assigned"] }),
    )
    .await;

    let for_topic = sign(
        SECRET,
        json!({ "sub": "a", "topic": "room", "presence": true }),
    );
    let subscribe = |topic| json!({ "type": "subscribe", "topics": [topic], "presence": true, "token": for_topic });
    assert_eq!(outcome(&mut socket, subscribe("room")).await, "ok");
    assert_eq!(outcome(&mut socket, subscribe("news")).await, "forbidden");
    let refresh = |token: &str| json!({ "type": "refresh", "token": token });
    assert_eq!(
        outcome(&mut socket, refresh(&for_topic)).await,
        "unauthorized"
    );

    let narrow = sign(SECRET, json!({ "sub": "a", "topics": ["news"] }));
    assert_eq!(outcome(&mut socket, refresh(&narrow)).await, "ok");
    let _followed = connect(&cluster, &sign(SECRET, json!({ "sub": "b" }))).await;
    for topic in ["team:7", "news", "room", "assigned"] {
        let path = format!("/v1/topics/{topic}/push");
        cluster
            .http
            .post(
                &cluster.gateway("gw-1").api(),
                &path,
                json!({ "data": topic }),
            )
            .await;
    }

    let mut pushes = Vec::new();
    while pushes.len() < 3 {
        let mut frame = socket.next().await.unwrap();
        assert!(frame["online"] != json!(["b"]), "{frame}");
        assert!(
            !frame["message"].to_string().contains("presence"),
            "{frame}"
        );
        if frame["type"] == "push" {
            pushes.push(frame["data"].take());
        }
    }
    assert_eq!(pushes, ["news", "room", "assigned"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_authenticated_client_sets_no_meta() {
    let cluster = with_tokens().await;
    let gateway = cluster.gateway("gw-1");
    let mut socket = Socket::open(gateway, "/ws").await;
    socket.frame("hello").await;

    let token = sign(SECRET, json!({ "sub": "a" }));
    socket
        .send(json!({ "type": "connect", "token": token, "meta": { "role": "admin" } }))
        .await;
    socket.welcome().await;
    let user = cluster.user(&gateway.api(), "a").await;
    assert!(
        user["connections"][0]["id"].is_string() && !user.to_string().contains("admin"),
        "{user}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_service_gets_signed_requests_and_only_the_cookies_of_own_pages() {
    let authorize = async |headers: HeaderMap, Json(body): Json<Value>| {
        let is_known = body["cookie"] == "session=alice" || body["headers"]["x-user"] == "alice";
        let is_admitted = is_known && headers.contains_key("webhook-signature");
        let status = if is_admitted { 200 } else { 401 };
        (
            axum::http::StatusCode::from_u16(status).unwrap(),
            Json(json!({ "sub": "alice" })),
        )
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let mut tasks = JoinSet::new();
    tasks.spawn(axum::serve(listener, Router::new().fallback(authorize)).into_future());

    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with(
            "gw-1",
            &["--connect-url", &url, "--connect-headers", "x-user"],
        )
        .await;
    cluster.wait_ready().await;

    let gateway = cluster.gateway("gw-1");
    let own = format!("http://{}", gateway.address("clients"));
    let other_port = format!("{}:1", own.rsplit_once(':').unwrap().0);
    for (origin, is_admitted) in [(&*own, true), (&other_port, false), ("null", false)] {
        for credentials in [("cookie", "session=alice"), ("x-user", "alice")] {
            let headers = [
                ("origin", origin),
                ("x-forwarded-host", &other_port[7..]),
                credentials,
            ];
            let opened = Socket::try_open_with(gateway, "/ws?user=alice", &headers).await;
            assert_eq!(opened.is_ok(), is_admitted, "{headers:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_without_authentication_serves_no_proxy_unless_it_is_told_to() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--anonymous-clients"])
        .await;
    cluster.wait_ready().await;

    for header in [
        ("x-forwarded-for", "192.0.2.7"),
        ("via", "1.1 a"),
        ("host", "chat.example.com"),
    ] {
        for (gateway, is_admitted) in [("gw-1", false), ("gw-2", true)] {
            let opened =
                Socket::try_open_with(cluster.gateway(gateway), "/ws?user=a", &[header]).await;
            assert_eq!(opened.is_ok(), is_admitted, "{gateway} {header:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_reaches_only_the_kinds_that_it_names_and_the_list_shows_both() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let _socket = cluster.connect("gw-1", "acme:1").await;

    for (name, mut body, shown, status) in [
        (
            "users",
            json!({ "users": ["acme:*"] }),
            json!([["acme:*"], []]),
            403,
        ),
        (
            "topics",
            json!({ "topics": ["globex:*"] }),
            json!([[], ["globex:*"]]),
            403,
        ),
        (
            "both",
            json!({ "users": ["acme:*"], "topics": ["*"] }),
            json!([["acme:*"], ["*"]]),
            200,
        ),
        ("all", json!({}), json!([[], []]), 200),
    ] {
        body["name"] = json!(name);
        body["roles"] = json!(["control"]);
        let created = post(&cluster, "/v1/keys", body).await;
        assert_eq!(json!([created["users"], created["topics"]]), shown);

        let http = cluster.http.with_key(created["key"].as_str().unwrap());
        let topics = json!({ "topics": ["globex:board"] });
        let answer = http.post(&api, "/v1/users/acme:1/subscribe", topics).await;
        assert_eq!(answer.status, status, "{name}: {}", answer.body);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_webhook_of_an_app_reaches_no_private_address() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let app = json!({ "id": "shop", "clients_without_token": true });
    post(&cluster, "/v1/apps", app).await;
    let key = post(
        &cluster,
        "/v1/keys",
        json!({ "name": "k", "app": "shop", "roles": ["control"] }),
    )
    .await;
    let tenant = cluster.http.with_key(key["key"].as_str().unwrap());

    let receiver = Receiver::start("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").await;
    let refused = tenant
        .post(&api, "/v1/webhooks", json!({ "url": receiver.url }))
        .await;
    assert!(
        refused.status == 400 && refused.body.to_string().contains("--callback-allow"),
        "{}",
        refused.body
    );

    // A name shows its address only when the leader connects.
    let url = receiver.url.replace("127.0.0.1", "localhost");
    let added = tenant
        .post(&api, "/v1/webhooks", json!({ "url": url }))
        .await;
    assert_eq!(added.status, 201, "{}", added.body);
    let _socket = Socket::open(cluster.gateway("gw-1"), "/ws?app=shop&user=a").await;
    eventually("the refusal", async || {
        let shown = tenant.get(&api, "/v1/webhooks").await.body.to_string();
        shown
            .contains("localhost has no public address")
            .then_some(())
    })
    .await;
    assert!(receiver.first_copies().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_for_metrics_works_without_a_majority() {
    let key = random_text();
    let mut cluster = Cluster::secured(3);
    cluster.set_file("SWITCHBOARD_METRICS_KEY_FILE", "metrics-key", &key);
    cluster.start_node(1).await;

    let api = cluster.node(1).api();
    assert_eq!(Http::default().get(&api, "/metrics").await.status, 401);
    assert_eq!(
        Http::default()
            .with_key(&key)
            .get(&api, "/metrics")
            .await
            .status,
        200
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_key_of_a_profile_goes_only_to_its_addresses() {
    let cluster = Cluster::start_secured(1, 1).await;
    let file = cluster.file("profiles.toml");
    let own = cluster.gateway("gw-1").api();
    let key = cluster.http.key().unwrap();
    std::fs::write(
        &file,
        format!("current = 'p'\n[p]\napi = '{own}'\nkey = '{key}'\n"),
    )
    .unwrap();

    let environment = [("SWITCHBOARD_PROFILES", file.to_str().unwrap())];
    let other = verb(&["keys", "--api", &cluster.node(1).api()], &environment).await;
    assert!(
        other.code != 0 && other.err.contains("needs a key"),
        "{other:?}"
    );

    let backup = cluster.file("backup");
    for words in [
        &["keys"][..],
        &["status"],
        &["check"],
        &["snapshot", "save", backup.to_str().unwrap()],
    ] {
        let done = verb(&[words, &["--api", &own]].concat(), &environment).await;
        assert_eq!(done.code, 0, "{done:?}");
    }
}

#[test]
fn no_key_or_password_travels_to_a_public_address_in_plain_http() {
    let (Some(unshare), Some(ip)) = (installed("unshare"), installed("ip")) else {
        return;
    };
    let script = r#""$0" link set lo up && "$0" address add 192.0.2.1/32 dev lo && exec "$@""#;
    let isolated = |words: &[&str]| {
        let mut command = Command::new(&unshare);
        command
            .args(["--map-root-user", "--net", "sh", "-c", script])
            .arg(&ip);
        command.args(words).output().unwrap()
    };
    if !isolated(&["true"]).status.success() {
        return skip_unsupported("no network namespace");
    }

    for line in [
        "keys --api http://192.0.2.1:8100 --key hush",
        "keys --api http://192.0.2.1:8100",
        "token verify a.b.c --jwks-url http://user:hush@192.0.2.1:8100/",
        "token verify a.b.c --jwks-url http://192.0.2.1:8100/",
    ] {
        let words: Vec<&str> = [PROGRAM].into_iter().chain(line.split(' ')).collect();
        let err = String::from_utf8(isolated(&words).stderr).unwrap();
        assert!(err.contains("refused") && !err.contains("hush"), "{err}");
        assert_eq!(
            err.contains("in plain HTTP"),
            line.contains("hush"),
            "{err}"
        );
    }
}
