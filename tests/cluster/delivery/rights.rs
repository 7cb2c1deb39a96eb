//! Rights and subscriptions that change on a live client, and that follow it to its next gateway.

use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::{connect, cut, post, resume};
use crate::harness::{Cluster, Socket};

const SECRET: &str = "a secret of the tests that is long enough";

async fn start(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster.start_gateway_with(gateway, flags).await;
    }
    cluster.wait_ready().await;
    cluster
}

async fn mint(cluster: &Cluster, words: &[&str]) -> String {
    let done = cluster
        .verb(&[&["token", "mint", "--secret", SECRET], words].concat())
        .await;
    assert_eq!(done.code, 0, "{done:?}");
    done.out.trim().to_owned()
}

/// Subscribes, and returns `ok` or the code of the error.
async fn subscribe(socket: &mut Socket, topic: &str, token: Option<&str>) -> Value {
    socket
        .send(json!({ "type": "subscribe", "id": 1, "topics": [topic], "token": token }))
        .await;
    let mut answer = socket.next().await.unwrap();
    if answer["type"] == "error" {
        answer["code"].take()
    } else {
        answer["type"].take()
    }
}

/// Whether a push to a topic reaches the client.
async fn hears(cluster: &Cluster, socket: &mut Socket, topic: &str) -> bool {
    let (status, _) = post(
        cluster,
        &format!("/v1/topics/{topic}/push"),
        json!({ "data": topic }),
    )
    .await;
    status == 200 && socket.expect_push().await == topic
}

async fn change(cluster: &Cluster, verb: &str, topic: &str) -> Value {
    let (status, mut answer) = post(
        cluster,
        &format!("/v1/users/alice/{verb}"),
        json!({ "topics": [topic] }),
    )
    .await;
    assert_eq!(status, 200, "{answer}");
    answer["connections"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_further_token_authorizes_one_subscription_which_survives_a_move() {
    let cluster = start(&["--client-token-hmac-secret-key", SECRET]).await;
    let query = format!(
        "token={}",
        mint(&cluster, &["--user", "alice", "--subscribe", "room"]).await
    );
    let (mut alice, welcome) = connect(&cluster, "gw-1", &query).await;
    let own = mint(&cluster, &["--user", "alice", "--subscribe", "dm:*"]).await;
    let of_bob = mint(&cluster, &["--user", "bob", "--subscribe", "dm:*"]).await;
    for (topic, token, answer) in [
        ("dm:7", None, "forbidden"),
        ("dm:7", Some(&*of_bob), "unauthorized"),
        ("dm:7", Some("x.y.z"), "unauthorized"),
        ("hall", Some(&*own), "forbidden"),
        ("dm:7", Some(&*own), "ok"),
        ("dm:8", None, "forbidden"),
        ("room", None, "ok"),
    ] {
        assert_eq!(
            subscribe(&mut alice, topic, token).await,
            answer,
            "{topic} with {token:?}"
        );
    }
    cut(&cluster, alice, &welcome).await;
    let (mut alice, _) = resume(&cluster, "gw-2", &query, &welcome).await;
    assert!(hears(&cluster, &mut alice, "dm:7").await);
    alice
        .send(json!({ "type": "unsubscribe", "topics": ["dm:7"] }))
        .await;
    assert_eq!(subscribe(&mut alice, "dm:7", None).await, "forbidden");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_authorization_service_decides_about_a_further_topic() {
    let decide = async |Json(asked): Json<Value>| {
        let allowed = if asked["topics"] == json!(["dm:7"]) {
            "dm:*"
        } else {
            "room"
        };
        Json(json!({ "user": "alice", "subscribe": allowed, "ask_on_subscribe": true }))
    };
    let (listener, mut service) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        JoinSet::new(),
    );
    let url = format!("http://{}/", listener.local_addr().unwrap());
    service.spawn(async move { axum::serve(listener, Router::new().fallback(decide)).await });
    let cluster = start(&["--connect-url", &url]).await;
    let (mut alice, _) = connect(&cluster, "gw-1", "token=a").await;
    assert_eq!(subscribe(&mut alice, "dm:7", None).await, "ok");
    assert_eq!(subscribe(&mut alice, "dm:8", None).await, "forbidden");
    assert!(hears(&cluster, &mut alice, "dm:7").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_told_what_a_service_decides_and_no_move_undoes_it() {
    let cluster = start(&["--client-token-hmac-secret-key", SECRET]).await;
    let token = mint(
        &cluster,
        &[
            "--user",
            "alice",
            "--claims",
            r#"{"topics":["room","hall"]}"#,
        ],
    )
    .await;
    let query = format!("token={token}&topic_events=true");
    let (mut alice, welcome) = connect(&cluster, "gw-1", &query).await;
    assert_eq!(change(&cluster, "subscribe", "dm:7").await, 1);
    assert_eq!(alice.frame("subscribed").await["topics"], json!(["dm:7"]));
    assert_eq!(subscribe(&mut alice, "dm:7", None).await, "ok");
    assert_eq!(change(&cluster, "unsubscribe", "room").await, 1);
    assert_eq!(alice.frame("unsubscribed").await["topics"], json!(["room"]));

    assert!(
        post(
            &cluster,
            "/v1/gateways/gw-1/drain",
            json!({ "jitter_ms": 0 })
        )
        .await
        .0 < 300
    );
    alice.frame("goodbye").await;
    let (mut moved, welcome) = resume(&cluster, "gw-2", &query, &welcome).await;
    assert_eq!(
        (&welcome["resumed"], &welcome["missed"]),
        (&json!(true), &json!(false))
    );
    assert_eq!(moved.frame("subscribed").await["topics"], json!(["dm:7"]));
    assert_eq!(moved.frame("unsubscribed").await["topics"], json!(["room"]));
    assert!(!hears(&cluster, &mut moved, "room").await);

    cut(&cluster, moved, &welcome).await;
    assert_eq!(
        [
            change(&cluster, "unsubscribe", "hall").await,
            change(&cluster, "subscribe", "dm:8").await
        ],
        [0, 0]
    );
    let (mut back, welcome) = resume(&cluster, "gw-2", &query, &welcome).await;
    assert_eq!(welcome["missed"], true, "no push to dm:8 has waited");
    assert_eq!(
        back.frame("subscribed").await["topics"],
        json!(["dm:7", "dm:8"])
    );
    assert_eq!(
        back.frame("unsubscribed").await["topics"],
        json!(["hall", "room"])
    );
    for (topic, is_heard) in [
        ("dm:7", true),
        ("dm:8", true),
        ("hall", false),
        ("room", false),
    ] {
        assert_eq!(hears(&cluster, &mut back, topic).await, is_heard, "{topic}");
    }
    assert_eq!(
        subscribe(&mut back, "room", None).await,
        "ok",
        "the token still allows it"
    );
    assert!(hears(&cluster, &mut back, "room").await);
}

/// Sends a frame, and returns `ok` or the code of the error. Skips frames about presence.
async fn outcome(socket: &mut Socket, mut frame: Value) -> Value {
    frame["id"] = 1.into();
    socket.send(frame).await;
    loop {
        let mut answer = socket.next().await.unwrap();
        match answer["type"].as_str() {
            Some("presence") => {}
            Some("error") => return answer["code"].take(),
            _ => return answer["type"].take(),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_withholds_presence_at_the_start_after_a_refresh_and_in_a_resume() {
    let cluster = start(&["--client-token-hmac-secret-key", SECRET]).await;
    let token = async |claims: &str| {
        let words = ["--user", "guest", "--subscribe", "news", "--claims", claims];
        mint(&cluster, &words).await
    };
    let withholding = token(r#"{"presence":0}"#).await;
    let usual = token(r#"{"presence":"ne*"}"#).await;
    let look = json!({ "type": "subscribe", "topics": ["news"], "presence": true });
    let status = json!({ "type": "status", "data": "buy now" });
    let viewer = async || {
        let (mut socket, welcome) = connect(&cluster, "gw-1", &format!("token={usual}")).await;
        assert_eq!(outcome(&mut socket, look.clone()).await, "ok");
        socket.frame("presence").await;
        (socket, welcome)
    };

    let query = format!("token={withholding}");
    let (mut guest, _) = connect(&cluster, "gw-1", &query).await;
    assert_eq!(outcome(&mut guest, look.clone()).await, "forbidden");
    assert_eq!(outcome(&mut guest, status.clone()).await, "forbidden");
    assert_eq!(subscribe(&mut guest, "news", None).await, "ok");

    let (socket, welcome) = viewer().await;
    cut(&cluster, socket, &welcome).await;
    let (mut resumed, _) = resume(&cluster, "gw-2", &query, &welcome).await;
    assert_eq!(resumed.frame("error").await["code"], "forbidden");

    let (mut refreshed, _) = viewer().await;
    assert_eq!(outcome(&mut refreshed, status).await, "ok");
    let refresh = json!({ "type": "refresh", "token": withholding });
    let results = [
        outcome(&mut refreshed, refresh).await,
        refreshed.next().await.unwrap()["type"].take(),
    ];
    assert!(
        results == ["ok", "error"] || results == ["forbidden", "ok"],
        "{results:?}"
    );

    // A further viewer shows that presence has changed, and that the status is gone.
    let (mut last, _) = connect(&cluster, "gw-1", &format!("token={usual}")).await;
    assert_eq!(outcome(&mut last, look.clone()).await, "ok");
    assert!(!last.frame("presence").await.to_string().contains("buy now"));
    post(&cluster, "/v1/topics/news/push", json!({ "data": 1 })).await;
    for mut socket in [guest, resumed, refreshed] {
        assert_eq!(socket.expect_push().await, 1);
    }
}
