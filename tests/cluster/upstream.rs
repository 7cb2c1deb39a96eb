//! Upstream services: they authorize clients, receive their messages, and learn of connects and
//! disconnects.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use switchboard_runtime::signature::Signer;
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Error;

use crate::harness::{Cluster, Process, Socket, in_time};

type Posts = mpsc::UnboundedSender<(HeaderMap, String)>;

/// Accepts clients with a cookie `name`.
async fn authorize(
    State(posts): State<Posts>,
    headers: HeaderMap,
    text: String,
) -> (StatusCode, Json<Value>) {
    let body: Value = serde_json::from_str(&text).unwrap();
    posts.send((headers, text)).unwrap();
    match body["cookie"]
        .as_str()
        .and_then(|cookie| cookie.strip_prefix("name="))
    {
        Some(name) => (StatusCode::OK, Json(json!({ "sub": name }))),
        None => (
            StatusCode::UNAUTHORIZED,
            Json(json!({ "error": { "message": "bake a cookie first" } })),
        ),
    }
}

/// Echoes the received data.
async fn hear(State(posts): State<Posts>, headers: HeaderMap, text: String) -> Json<Value> {
    let body: Value = serde_json::from_str(&text).unwrap();
    posts.send((headers, text)).unwrap();
    Json(json!({ "data": { "got": body["data"] } }))
}

async fn refused(gateway: &Process, headers: &[(&str, &str)]) -> (u16, Value, bool) {
    match Socket::try_open_with(gateway, "/ws?user=eve&token=s3cr3t", headers).await {
        Err(Error::Http(answer)) => {
            let body = serde_json::from_slice(answer.body().as_ref().unwrap()).unwrap();
            (
                answer.status().as_u16(),
                body,
                answer.headers().contains_key("retry-after"),
            )
        }
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("eve was let in"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_of_ones_own_lets_clients_in_and_hears_what_they_do() {
    let (posts, mut posted) = mpsc::unbounded_channel();
    let routes = Router::new()
        .route("/authorize", post(authorize))
        .route("/hear", post(hear))
        .with_state(posts);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = tokio::spawn(async move { axum::serve(listener, routes).await.unwrap() });

    let mut cluster = Cluster::found(1);
    let secret = cluster.file("secret").display().to_string();
    std::fs::write(&secret, "hush, hush\n").unwrap();
    cluster.start_node(1).await;
    let (authorize, hear) = (format!("{url}/authorize"), format!("{url}/hear"));
    let flags = [
        "--connect-url",
        &authorize,
        "--upstream-url",
        &hear,
        "--upstream-secret-file",
        &secret,
    ];
    let selections = [
        "--upstream-events=send,connect,disconnect",
        "--connect-headers=X-Api-Key, Authorization,x-absent,",
        "--connect-query=tenant,empty",
    ];
    cluster
        .start_gateway_with("gw-1", &[&flags[..], &selections].concat())
        .await;
    cluster.wait_ready().await;
    let gateway = cluster.gateway("gw-1");

    let path = "/ws?user=eve&tenant=first&tenant=%22K%C3%B6ln%22+7&empty=&other=1";
    let headers = [
        ("cookie", "name=alice"),
        ("x-api-key", "k-7"),
        ("authorization", "Basic YTpi"),
        ("x-other", "1"),
    ];
    let mut alice = Socket::try_open_with(gateway, path, &headers)
        .await
        .unwrap();
    assert_eq!(alice.welcome().await["user"], "alice");
    alice
        .send(json!({ "type": "send", "id": 2, "event": "typing", "data": [1] }))
        .await;
    let ok = alice.frame("ok").await;
    assert_eq!(
        (&ok["re"], &ok["data"]),
        (&json!(2), &json!({ "got": [1] }))
    );
    let id = alice.id.clone();
    alice.close().await;
    let signer = Signer::new("hush, hush").unwrap();
    for kind in ["authorize", "connect", "send", "disconnect"] {
        let (headers, text) = in_time("a post", posted.recv()).await.unwrap();
        let text_of = |name: &str| headers[name].to_str().unwrap();
        let signed = signer.sign(
            text_of("webhook-id"),
            text_of("webhook-timestamp").parse().unwrap(),
            text.as_bytes(),
        );
        assert_eq!(headers["webhook-signature"], signed["webhook-signature"]);
        let body: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(body["type"], kind, "{body}");
        if kind == "authorize" {
            let named = json!({ "authorization": "Basic YTpi", "x-api-key": "k-7" });
            assert_eq!(body["headers"], named);
            assert_eq!(
                body["query"],
                json!({ "tenant": "\"Köln\" 7", "empty": "" })
            );
        } else {
            assert_eq!(body["connection"], id.as_str(), "{body}");
        }
    }

    let (status, body, _) = refused(gateway, &[]).await;
    assert_eq!(
        (status, &body["error"]["message"]),
        (401, &json!("bake a cookie first"))
    );
    server.abort();
    assert!(server.await.unwrap_err().is_cancelled());
    let (status, body, comes_back) = refused(gateway, &[("cookie", "name=eve")]).await;
    assert_eq!(
        (status, &body["error"]["code"], comes_back),
        (503, &json!("unavailable"), true),
        "{body}"
    );
    let log = gateway.log();
    assert!(
        log.contains("does not respond") && !log.contains("s3cr3t") && !log.contains("name="),
        "{log}"
    );
    let answered = cluster
        .metric(&gateway.api(), "switchboard_upstream_requests_total")
        .await;
    assert!((answered - 6.0).abs() < 0.1, "{answered}");
}
