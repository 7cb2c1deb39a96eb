//! Tests of alternative spellings by client libraries and proxies.

use super::*;

#[tokio::test]
async fn a_path_reaches_its_route_in_every_ordinary_spelling() {
    crate::telemetry::install_metrics();
    let api = Api::start().await;
    let (session, _) = api.session("gw").await;
    api.register(&session, &["a/b", "a.b", "100%", "a+b", "a:b", ".."])
        .await;
    let users = json!({"users": ["a/b"]});
    for path in [
        "/v1/users:lookup",
        "/v1/users%3Alookup",
        "/v1/users%3alookup",
        "/v1/users:lookup/",
        "//v1/%75sers:lookup",
    ] {
        let got = api.post(path, users.clone()).await;
        assert_eq!(
            (got.status, &got.json()["users"]["a/b"]["online"]),
            (200, &json!(true)),
            "{path}"
        );
    }
    assert_eq!(
        api.post("/v1/push%3Abatch", json!({"items": []}))
            .await
            .status,
        200
    );
    assert_eq!(
        api.post("/v1/users%3Apush", json!({"users": [], "data": 1}))
            .await
            .status,
        200
    );
    for name in [
        "a%2Fb", "a%2fb", "a.b", "a%2Eb", "a%2eb/", "100%25", "a+b", "a%2Bb", "a:b", "a%3Ab",
        "%2E%2E",
    ] {
        let got = api.get(&format!("/v1/users/{name}")).await;
        assert_eq!(
            (got.status, &got.json()["online"]),
            (200, &json!(true)),
            "{name}"
        );
        let pushed = api
            .post(
                &format!("/v1/users/{name}/push/").replace("//", "/"),
                json!({"data": 1}),
            )
            .await;
        assert_eq!(pushed.status, 200, "{name}");
    }
    for (query, found) in [("a%2Bb", 1), ("a+b", 0), ("a%2Fb", 1), ("a/b", 1)] {
        let got = api.get(&format!("/v1/connections?user={query}")).await;
        assert_eq!(
            got.json()["connections"].as_array().unwrap().len(),
            found,
            "{query}"
        );
    }
    for path in [
        "/v1/users//push",
        "/v1/nothing/",
        "//",
        "/v1/users%2Flookup",
    ] {
        let got = api.post(path, json!({"data": 1})).await;
        assert!(
            got.status >= 400 && got.header("x-request-id").is_some(),
            "{path}"
        );
    }
    let metrics = String::from_utf8(api.get("/metrics").await.body.to_vec()).unwrap();
    assert!(
        metrics.contains("route=\"/v1/users:push\"") && !metrics.contains("%3A"),
        "{metrics}"
    );
}

#[tokio::test]
async fn a_body_is_read_as_text_whatever_it_is_called() {
    let api = Api::start().await;
    let ban = r#"{"reason":"grüße"}"#;
    let utf16 = |mark: [u8; 2], unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        mark.into_iter()
            .chain(ban.encode_utf16().flat_map(unit))
            .collect()
    };
    for body in [
        ban.as_bytes().to_vec(),
        format!("\u{feff}{ban}").into_bytes(),
        utf16([0xff, 0xfe], u16::to_le_bytes),
        utf16([0xfe, 0xff], u16::to_be_bytes),
    ] {
        for kind in [
            "application/json",
            "application/json; charset=UTF-8",
            "text/plain",
            "application/x-www-form-urlencoded",
        ] {
            let got = api
                .call(
                    Method::PUT,
                    "/v1/bans/x",
                    &[("content-type", kind)],
                    body.clone(),
                )
                .await;
            assert_eq!(
                (got.status, &got.json()["reason"]),
                (200, &json!("grüße")),
                "{kind}: {body:?}"
            );
        }
    }
    for body in [
        &b"{\"reason\":\"gr\xfc\xdfe\"}"[..],
        b"\xff\xfe{",
        b"\xff\xfe\x00\xd8",
    ] {
        let got = api.call(Method::PUT, "/v1/bans/x", &[], body).await;
        assert_eq!(got.error(), (400, "bad_request".into()));
        assert!(
            got.json()["error"]["message"]
                .as_str()
                .unwrap()
                .contains("UTF-8")
        );
    }
}

#[tokio::test]
async fn a_compressed_body_is_refused_with_what_is_accepted() {
    let api = Api::start().await;
    for encoding in ["gzip", "br", "identity, zstd", "GZIP"] {
        let got = api
            .call(
                Method::PUT,
                "/v1/bans/x",
                &[("content-encoding", encoding)],
                "\u{1f}\u{8b}",
            )
            .await;
        assert_eq!(
            (got.error(), got.header("accept-encoding")),
            ((415, "bad_request".into()), Some("identity"))
        );
        assert!(
            got.json()["error"]["message"]
                .as_str()
                .unwrap()
                .starts_with("Content-Encoding: ")
        );
    }
    for encoding in ["identity", "Identity", ""] {
        let got = api
            .call(
                Method::PUT,
                "/v1/bans/x",
                &[("content-encoding", encoding)],
                "{}",
            )
            .await;
        assert_eq!(got.status, 200, "{encoding}");
    }
}

#[tokio::test]
async fn a_client_that_asks_before_it_sends_is_told_to_go_on() {
    let api = Api::start().await;
    let mut stream = net::connect(&api.address).await.unwrap();
    let head = "PUT /v1/bans/x HTTP/1.1\r\nHost: a\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut go_on = [0; 25];
    timeout(patience(), stream.read_exact(&mut go_on))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(&go_on, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"{}").await.unwrap();
    let mut answer = String::new();
    timeout(patience(), stream.read_to_string(&mut answer))
        .await
        .unwrap()
        .unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn a_head_request_is_answered_as_its_get_without_a_body() {
    let api = Api::start().await;
    for path in [
        "/livez",
        "/readyz",
        "/metrics",
        "/v1/stats",
        "/v1/gateways",
        "/v1/watch",
    ] {
        let got = api.call(Method::HEAD, path, &[], "").await;
        assert_eq!((got.status, got.body.len()), (200, 0), "{path}");
    }
    assert_eq!(
        api.call(Method::HEAD, "/v1/users/nobody/", &[], "")
            .await
            .status,
        404
    );
}

#[tokio::test]
async fn proxies_neither_cache_an_answer_nor_hold_back_a_stream() {
    let api = Api::start().await;
    for (path, buffering) in [
        ("/v1/users/a", None),
        ("/v1/nothing", None),
        ("/v1/watch", Some("no")),
    ] {
        let url = format!("http://{}{path}", api.address);
        let answer = api
            .client
            .stream(&url, HeaderMap::new(), patience(), patience())
            .await
            .unwrap();
        let header = |name| {
            answer
                .headers
                .get(name)
                .map(|value| value.to_str().unwrap())
        };
        assert_eq!(
            (header("cache-control"), header("x-accel-buffering")),
            (Some("no-store"), buffering),
            "{path}"
        );
    }
}

#[tokio::test]
async fn one_message_for_a_list_of_users_is_answered_for_each() {
    let api = Api::start().await;
    let (session, _) = api.session("gw").await;
    api.register(&session, &["alice", "alice", "bob"]).await;
    let got = api
        .post(
            "/v1/users:push",
            json!({"users": ["alice", "carol", "bob", "alice"], "data": {"n": 1}}),
        )
        .await;
    let answer = got.json();
    let revision = api.backend.revision();
    assert_eq!(
        (got.status, &answer["outcomes"]),
        (200, &json!({"delivered": 2, "offline": 1}))
    );
    let results = json!([
        {"user": "alice", "outcome": "delivered", "delivered": 2},
        {"user": "carol", "outcome": "offline", "as_of_revision": revision},
        {"user": "bob", "outcome": "delivered", "delivered": 1},
    ]);
    assert_eq!(
        (&answer["results"], &answer["revision"]),
        (&results, &json!(revision))
    );
    {
        let pushed = api.backend.pushed.lock().unwrap();
        assert!(
            pushed
                .iter()
                .all(|order| Arc::ptr_eq(&order.message, &pushed[0].message)),
            "the payload is there once"
        );
    }
    let many: Vec<String> = (0..10_001).map(|n| n.to_string()).collect();
    assert_eq!(
        api.post("/v1/users:push", json!({"users": many[1..], "data": 1}))
            .await
            .status,
        200
    );
    for (body, status, field) in [
        (json!({"users": many, "data": 1}), 413, "users"),
        (
            json!({"users": ["a"], "data": "x".repeat(2 << 20)}),
            413,
            "data",
        ),
        (json!({"users": ["a", ""], "data": 1}), 400, "users[1]"),
        (json!({"users": ["a"]}), 400, "data"),
        (json!({"user": ["a"], "data": 1}), 400, "`users`"),
    ] {
        let got = api.post("/v1/users:push", body).await;
        assert_eq!(got.status, status, "{field}");
        assert!(
            got.json()["error"]["message"]
                .as_str()
                .unwrap()
                .contains(field),
            "{field}: {:?}",
            got.body
        );
    }
}

#[tokio::test]
#[expect(clippy::too_many_lines, reason = "a list of cases")]
async fn a_refusal_names_what_is_wrong_and_what_was_expected() {
    let api = Api::start().await;
    api.session("gw").await;
    let long = "x".repeat(129);
    for (path, body, named, expected) in [
        (
            "/v1/users/a/push",
            json!({"data": 1, "timeout_ms": 0}),
            "timeout_ms: 0",
            "60000",
        ),
        (
            "/v1/users/a/push",
            json!({"data": 1, "timeout_ms": "2s"}),
            "timeout_ms: ",
            "whole number",
        ),
        (
            "/v1/users/a/push",
            json!({"data": 1, "ack": "maybe"}),
            "ack: ",
            "written",
        ),
        (
            "/v1/users/a/push",
            json!({"data": 1, "event": long}),
            "event: 129 bytes",
            "128",
        ),
        (
            "/v1/users/a/push",
            json!({"data": 1, "devices": ["web", long]}),
            "devices[1]: ",
            "128",
        ),
        (
            "/v1/users/a/push",
            json!({"data": 1, "except": ["x"]}),
            "except: \"x\"",
            "c-812-7",
        ),
        (
            "/v1/users/a/push",
            json!({"data_b64": "!"}),
            "data_b64: ",
            "base64",
        ),
        (
            "/v1/users/a%07/push",
            json!({"data": 1}),
            "user: ",
            "control character",
        ),
        (
            "/v1/topics/a%07/push",
            json!({"data": 1}),
            "topic: ",
            "control character",
        ),
        (
            "/v1/users/a/disconnect",
            json!({"code": 3999}),
            "code: 3999",
            "4000 to 4999",
        ),
        (
            "/v1/users/a/disconnect",
            json!({"timeout_ms": 60_001}),
            "timeout_ms: 60001",
            "60000",
        ),
        (
            "/v1/users/a/subscribe",
            json!({"topics": []}),
            "topics: 0",
            "256",
        ),
        (
            "/v1/users:lookup",
            json!({"users": ["a", ""]}),
            "users[1]: empty",
            "255",
        ),
        (
            SYNC,
            json!({"gateway": "", "nonce": "n"}),
            "gateway: empty",
            "128",
        ),
        (
            SYNC,
            json!({"gateway": "g", "nonce": "n", "lease_ms": 7}),
            "lease_ms: 7",
            "3000 to 60000",
        ),
        (
            "/v1/gateways/gw/drain",
            json!({"deadline_ms": 0}),
            "deadline_ms: 0",
            "1 to ",
        ),
        (
            "/v1/cluster/transfer-leader",
            json!({"to": 0}),
            "to: 0",
            "1",
        ),
        (
            "/v1/users/a/push?min_revision=x",
            json!({"data": 1}),
            "min_revision: \"x\"",
            "digit",
        ),
        (
            SYNC,
            json!({"gateway": "g", "nonce": "n", "ops": [{"op": "jion"}]}),
            "ops[0]: op: \"jion\"",
            "join",
        ),
        (
            SYNC,
            json!({"gateway": "g", "nonce": "n", "ops": [{"op": "join", "topics": [7]}]}),
            "ops[0].topics[0]: ",
            "text",
        ),
    ] {
        let got = api.post(path, body.clone()).await;
        assert_eq!(got.error(), (400, "bad_request".into()), "{path} {body}");
        let message = got.json()["error"]["message"].as_str().unwrap().to_owned();
        assert!(
            message.starts_with(named) && message.contains(expected),
            "{path} {body}: {message}"
        );
    }
    for (header, value) in [("if-match", "x"), ("idempotency-key", long.as_str())] {
        let got = api
            .call(
                Method::POST,
                "/v1/connections/c-1-1/push",
                &[(header, value)],
                r#"{"data":1}"#,
            )
            .await;
        let message = got.json()["error"]["message"]
            .as_str()
            .unwrap()
            .to_lowercase();
        assert!(message.starts_with(&format!("{header}: ")), "{message}");
    }
}
