//! Streams that only receive, as those of `EventSource` and `curl -N`.

use axum::http::{HeaderMap, Method, StatusCode};
use axum::{Json, Router};
use serde_json::{Value, json};
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{Authority, TlsClient};
use tokio::task::JoinSet;

use super::{enter, expect_served, push, start};
use crate::harness::{Cluster, Events, Http, eventually, patience};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curl_gets_payloads_with_line_breaks_behind_a_proxy_header() {
    let cluster = start(&[
        "--anonymous-clients",
        "--trusted-proxies",
        "127.0.0.0/8",
        "--proxy-protocol",
    ])
    .await;
    let gateway = cluster.gateway("gw-1");
    let url = format!("http://{}/sse?user=alice", gateway.address("clients"));
    let Some(mut events) = Events::curl(&["--haproxy-protocol", &url]).await else {
        return;
    };
    for header in [
        "content-type: text/event-stream; charset=utf-8\n",
        "x-accel-buffering: no\n",
        "no-transform",
    ] {
        assert!(
            events.head.contains(header) && !events.head.contains("content-length"),
            "{}",
            events.head
        );
    }
    events.frame("welcome").await;
    let body = "{\"data\":{\r\n\"a\":\r[1,\n\n2],\n\"b\":\"x\\r\\n\\nid: 7\"\n}}";
    let (url, client) = (
        format!("{}/v1/users/alice/push", gateway.api()),
        Client::default(),
    );
    let pushed = client
        .request(
            Method::POST,
            &url,
            HeaderMap::new(),
            body.into(),
            patience(),
        )
        .await
        .unwrap();
    assert_eq!(pushed.status, 200, "{pushed:?}");
    assert_eq!(
        events.frame("push").await["data"],
        json!({ "a": [1, 2], "b": "x\r\n\nid: 7" })
    );
    let metrics = cluster.http.text(&gateway.api(), "/metrics").await;
    assert!(
        metrics
            .lines()
            .any(|line| line.contains("transport=\"sse\"") && line.ends_with(" 1")),
        "{metrics}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn curl_gets_a_stream_over_tls() {
    let (mut cluster, authority) = (Cluster::start(1, 0).await, Authority::new("root"));
    let [chain, key, root] = ["sse.pem", "sse.key", "root.pem"].map(|name| cluster.file(name));
    authority
        .issue(&[cluster.gateway_ip("gw-1")])
        .write(&chain, &key)
        .unwrap();
    std::fs::write(&root, authority.pem()).unwrap();
    let [chain, key, root] = [&chain, &key, &root].map(|file| file.to_str().unwrap());
    cluster.http = Http::trusting(&TlsClient::trusting(&authority.pem()));
    for (variable, file) in [
        ("SWITCHBOARD_TLS_CERT_FILE", chain),
        ("SWITCHBOARD_TLS_KEY_FILE", key),
    ] {
        cluster
            .environment
            .push((variable.to_owned(), file.to_owned()));
    }
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    let url = format!(
        "https://{}/sse?user=alice",
        cluster.gateway("gw-1").address("clients")
    );
    let Some(mut events) = Events::curl(&["--cacert", root, &url]).await else {
        return;
    };
    events.frame("welcome").await;
    let body = json!({ "data": "x".repeat(200_000) });
    cluster
        .http
        .post(
            &cluster.gateway("gw-1").api(),
            "/v1/users/alice/push",
            body.clone(),
        )
        .await;
    assert!(events.frame("push").await["data"] == body["data"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_event_id_resumes_at_any_gateway_300_times() {
    let (cluster, query) = (start(&[]).await, "user=alice&topics=room&resume=old&seq=9");
    let mut events = enter(&cluster, "gw-1", query).await;
    for round in 1..=300 {
        // A move to another gateway waits 50 ms for late broadcasts.
        let gateway = cluster.gateway(if round % 30 == 0 { "gw-2" } else { "gw-1" });
        push(
            &cluster,
            if round % 2 == 0 {
                "users/alice"
            } else {
                "topics/room"
            },
            json!({ "data": round }),
        )
        .await;
        // The push is in the old socket, and is lost with it.
        events = events.reopen(gateway, query).await;
        let welcome = events.frame("welcome").await;
        assert_eq!(
            (&welcome["resumed"], &welcome["missed"]),
            (&json!(true), &json!(false)),
            "{round}: {welcome}"
        );
        let replayed = events.frame("push").await;
        assert_eq!(
            (&replayed["seq"], &replayed["data"]),
            (&json!(round), &json!(round))
        );
    }
    // A copy of the page takes the place of a stream that is still open.
    let mut copy = Events::open(
        cluster.gateway("gw-1"),
        &format!("{query}&last_event_id={}", events.last_id),
    )
    .await;
    assert_eq!(copy.frame("welcome").await["resumed"], true);
    assert_eq!(events.frame("goodbye").await["code"], 4004);
    copy.last_id = String::from("no id of ours");
    let welcome = copy
        .reopen(cluster.gateway("gw-1"), query)
        .await
        .frame("welcome")
        .await;
    assert_eq!(
        (&welcome["resumed"], &welcome["missed"]),
        (&json!(false), &json!(true)),
        "{welcome}"
    );
}

/// Expects a final `goodbye`, after which `EventSource` is told to stop.
async fn expect_stopped(cluster: &Cluster, mut events: Events, code: u16) {
    assert_eq!(events.frame("goodbye").await["code"], code);
    assert_eq!(events.next().await, None);
    assert_eq!(
        events
            .reopen(cluster.gateway("gw-2"), "user=alice")
            .await
            .status(),
        204
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_tab_and_a_kicked_one_stay_away() {
    let cluster = start(&["--policy", "newest_wins"]).await;
    let first = enter(&cluster, "gw-1", "user=alice").await;
    let mut second = enter(&cluster, "gw-2", "user=alice").await;
    expect_stopped(&cluster, first, 4004).await;
    expect_served(&cluster, &mut second).await;
    let kicked = cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/users/alice/disconnect",
            json!({}),
        )
        .await;
    assert_eq!(kicked.status, 200, "{kicked:?}");
    expect_stopped(&cluster, second, 4003).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_stops_waits_until_its_streams_have_resumed() {
    let mut cluster = start(&[
        "--drain-jitter",
        "100ms",
        "--drain-grace",
        "20s",
        "--drain",
        "60s",
    ])
    .await;
    let mut events = enter(&cluster, "gw-1", "user=alice&topics=room").await;
    eventually("gw-1 knows gw-2", async || {
        let listed = cluster
            .http
            .get(&cluster.gateway("gw-1").api(), "/v1/gateways")
            .await;
        listed.body.to_string().contains("gw-2").then_some(())
    })
    .await;
    cluster.gateway("gw-1").terminate();
    assert_eq!(events.frame("goodbye").await["code"], 4200);
    assert_eq!((events.next().await, events.retry_ms < 1000), (None, true));
    push(
        &cluster,
        "users/alice",
        json!({ "data": "between", "ttl_ms": 30_000 }),
    )
    .await;
    let mut events = events.reopen(cluster.gateway("gw-1"), "user=alice").await;
    assert_eq!(
        (events.status(), &events.frame("goodbye").await["code"]),
        (200, &json!(4100))
    );
    let mut events = events.reopen(cluster.gateway("gw-2"), "user=alice").await;
    assert_eq!(events.frame("welcome").await["resumed"], true);
    assert_eq!(events.frame("push").await["data"], "between");
    assert_eq!(cluster.gateways.get_mut("gw-1").unwrap().ended().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cookie_is_enough_for_an_authorization_service() {
    let admit = async |Json(asked): Json<Value>| match asked["cookie"].as_str() {
        Some("session=a") => Ok(Json(json!({ "user": "alice" }))),
        Some(_) => Err(StatusCode::INTERNAL_SERVER_ERROR),
        None => Err(StatusCode::UNAUTHORIZED),
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, mut service) = (
        format!("http://{}/", listener.local_addr().unwrap()),
        JoinSet::new(),
    );
    service.spawn(async move { axum::serve(listener, Router::new().fallback(admit)).await });
    let origins = "--client-allowed-origins=https://app.example";
    let cluster = start(&["--connect-url", &url, origins]).await;
    let open = async |headers| {
        Events::open_with(cluster.gateway("gw-1").address("clients"), "", headers).await
    };
    assert_eq!(open("").await.status(), 401);
    assert_eq!(
        open("Cookie: session=b\r\n").await.frame("goodbye").await["reconnect"],
        true
    );
    let mut events = open("Cookie: session=a\r\nOrigin: https://app.example\r\n").await;
    assert!(
        events
            .head
            .contains("access-control-allow-credentials: true\n"),
        "{}",
        events.head
    );
    assert_eq!(events.frame("welcome").await["user"], "alice");
    expect_served(&cluster, &mut events).await;
}
