//! Authorization service of clients of goim.

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::message;
use crate::harness::{Cluster, GoimClient, goim_frame, in_time};

type Posts = mpsc::UnboundedSender<Value>;

/// Accepts clients whose message or cookie names a user.
async fn authorize(
    State(posts): State<Posts>,
    Json(body): Json<Value>,
) -> (StatusCode, Json<Value>) {
    let known = [&body["body"], &body["cookie"]]
        .iter()
        .any(|text| **text == "name=ada");
    posts.send(body).unwrap();
    if known {
        (
            StatusCode::OK,
            Json(json!({ "mid": 7, "key": "ada-1", "room": "live://9", "accepts": [1001] })),
        )
    } else {
        (
            StatusCode::UNAUTHORIZED,
            Json(json!({ "error": { "message": "who?" } })),
        )
    }
}

/// Takes messages of clients.
async fn hear(State(posts): State<Posts>, Json(body): Json<Value>) -> StatusCode {
    posts.send(body).unwrap();
    StatusCode::NO_CONTENT
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_service_gets_the_message_and_the_cookies_and_says_who_the_client_is() {
    let (posts, mut posted) = mpsc::unbounded_channel();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [connect, upstream] =
        ["connect", "hear"].map(|path| format!("http://{}/{path}", listener.local_addr().unwrap()));
    let routes = Router::new()
        .route("/connect", post(authorize))
        .route("/hear", post(hear))
        .with_state(posts);
    let server = tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });
    let cluster = Cluster::start_with_goim(
        1,
        1,
        &["--connect-url", &connect, "--upstream-url", &upstream],
    )
    .await;
    let gateway = cluster.gateway("gw-1");

    let mut tcp = GoimClient::tcp(gateway).await;
    tcp.enter("name=ada").await;
    let asked = in_time("a post", posted.recv()).await.unwrap();
    assert_eq!(
        (&asked["type"], &asked["protocol"], &asked["body"]),
        (&json!("authorize"), &json!("goim"), &json!("name=ada"))
    );
    assert!(
        asked["remote"].is_string() && asked["gateway"] == "gw-1",
        "{asked}"
    );
    assert_eq!(tcp.online().await, 1);
    cluster
        .push_to("gw-1", "users/7", message("1001", "eA=="))
        .await;
    tcp.expect(1001, b"x").await;

    // Operations of the application go to its upstream service.
    for (body, data) in [
        (&b"{\"a\":1}"[..], json!({ "a": 1 })),
        (b"hi", json!("hi")),
        (b"\xff", json!({ "data_b64": "/w==" })),
    ] {
        tcp.ask(1004, body, 1004, b"").await;
        let heard = in_time("a post", posted.recv()).await.unwrap();
        assert_eq!(
            (&heard["type"], &heard["user"]),
            (&json!("send"), &json!("7")),
            "{heard}"
        );
        assert_eq!(
            (&heard["event"], &heard["data"]),
            (&json!("1004"), &data),
            "{heard}"
        );
    }

    // The key has one connection, also when its owner comes back over another transport.
    let mut web = GoimClient::web(gateway, "Cookie: name=ada\r\n").await;
    web.enter("{}").await;
    tcp.expect_end().await;
    assert_eq!(
        in_time("a post", posted.recv()).await.unwrap()["cookie"],
        "name=ada"
    );
    cluster
        .push_to("gw-1", "users/goim-key:ada-1", message("1001", "eA=="))
        .await;
    web.expect(1001, b"x").await;

    for mut stranger in [
        GoimClient::tcp(gateway).await,
        GoimClient::web(gateway, "").await,
    ] {
        stranger.send(&goim_frame(7, 1, b"\xff")).await;
        stranger.expect_end().await;
        assert_eq!(
            in_time("a post", posted.recv()).await.unwrap()["body_b64"],
            "/w=="
        );
    }
    server.abort();
}
