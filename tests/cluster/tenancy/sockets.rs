//! Clients of our own protocol in apps.

use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_tungstenite::tungstenite::Error;

use super::{STORED, STORED_IN_URL, call, catch_up, create_app, expect, start};
use crate::harness::{Cluster, Process, Socket, in_time};

/// Service that records requests, and admits every client as the user and app that it claims.
pub struct Receiver {
    pub url: String,
    bodies: mpsc::UnboundedReceiver<Value>,
    _server: JoinSet<()>,
}

impl Receiver {
    pub async fn start() -> Self {
        let (sender, bodies) = mpsc::unbounded_channel();
        let routes = Router::new().fallback(move |Json(body): Json<Value>| async move {
            let answer = json!({ "user": body["user"], "app": body["app"] });
            sender.send(body).ok();
            Json(answer)
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, mut server) = (
            format!("http://{}/", listener.local_addr().unwrap()),
            JoinSet::new(),
        );
        server.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Self {
            url,
            bodies,
            _server: server,
        }
    }

    pub async fn next(&mut self) -> Value {
        in_time("a request", self.bodies.recv()).await.unwrap()
    }
}

/// Status of a refused upgrade.
async fn refusal(gateway: &Process, query: &str) -> u16 {
    match Socket::try_open(gateway, &format!("/ws?{query}")).await {
        Err(Error::Http(answer)) => answer.status().as_u16(),
        other => panic!("{query} was not refused: {:?}", other.map(|_| ())),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_following_and_resumption_stay_in_the_app() {
    let (cluster, mut tenants) = start().await;
    let (gateway, api) = (cluster.gateway("gw-1"), cluster.node(1).api());
    let bob = cluster.connect("gw-1", "bob&app=shop").await;
    for tenant in &mut tenants {
        let alice = &mut tenant.alice;
        alice
            .send(json!({ "type": "subscribe", "topics": ["live://1"], "presence": true }))
            .await;
        let presence = alice.frame("presence").await;
        assert_eq!(presence["topic"], "live://1");
        assert_eq!(
            presence["state"],
            json!({ &alice.id: { "user": "alice", "device": "web" } })
        );
        alice
            .send(json!({ "type": "follow", "users": ["bob"] }))
            .await;
        assert_eq!(
            alice.frame("users").await[if tenant.app == "shop" {
                "online"
            } else {
                "offline"
            }],
            json!(["bob"])
        );
        for (kind, field) in [("subscribe", "topics"), ("follow", "users")] {
            alice.send(json!({ "type": kind, field: [STORED] })).await;
            assert_eq!(alice.frame("error").await["code"], "bad_request");
        }
    }
    expect(
        201,
        cluster
            .http
            .post(&api, "/v1/apps", json!({ "id": "closed" }))
            .await,
    );
    assert_eq!(refusal(gateway, "user=bob&app=closed").await, 403);
    assert_eq!(refusal(gateway, "user=bob&app=none").await, 403);
    assert_eq!(
        refusal(gateway, &format!("user={STORED_IN_URL}")).await,
        400
    );

    let (id, resume) = (
        bob.id.clone(),
        format!(
            "bob&seq=0&resume={}",
            bob.greeting["resume"].as_str().unwrap()
        ),
    );
    bob.close().await;
    for tenant in &tenants {
        for path in ["/v1/broadcast", &format!("/v1/connections/{id}/push")] {
            tenant
                .http
                .post(&api, path, json!({ "data": tenant.app, "ttl_ms": 30_000 }))
                .await;
        }
    }
    assert_eq!(
        cluster.connect("gw-1", &resume).await.greeting["resumed"],
        false
    );
    let mut bob = cluster.connect("gw-1", &format!("{resume}&app=shop")).await;
    assert_eq!(
        [bob.expect_push().await, bob.expect_push().await],
        ["shop", "shop"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_names_its_app() {
    let mut cluster = Cluster::start(1, 0).await;
    let (api, file) = (
        cluster.node(1).api(),
        cluster.file("secret").display().to_string(),
    );
    std::fs::write(&file, "a secret of the tests that is long enough").unwrap();
    cluster
        .start_gateway_with("gw-1", &["--client-token-hmac-secret-file", &file])
        .await;
    cluster.wait_ready().await;
    let gateway = cluster.gateway("gw-1");
    let mint = async |app: &str| {
        let words = format!(
            r#"token mint --user alice --topic of:{{user}} --claims {{"iat":1}} --app {app}"#
        );
        let words: Vec<_> = words.split(' ').chain(["--secret-file", &file]).collect();
        cluster.verb(&words).await.out.trim().to_owned()
    };
    let open = async |token: &str| {
        let mut socket = Socket::open(gateway, &format!("/ws?token={token}")).await;
        assert_eq!(socket.welcome().await["user"], "alice");
        socket
    };
    let (unrelated, of_shop) = (mint("ios").await, mint("shop").await);
    assert_eq!(refusal(gateway, &format!("token={unrelated}")).await, 403);
    let mut in_default = open(&mint("default").await).await;
    create_app(&cluster, "shop").await;
    assert_eq!(refusal(gateway, &format!("token={unrelated}")).await, 403);
    let mut in_shop = open(&of_shop).await;
    for (socket, answer) in [(&mut in_shop, "ok"), (&mut in_default, "error")] {
        socket
            .send(json!({ "type": "refresh", "id": 1, "token": of_shop }))
            .await;
        socket.frame(answer).await;
    }
    expect(
        200,
        cluster
            .http
            .post(
                &api,
                "/v1/topics/of:alice/push?app=shop",
                json!({ "data": 1 }),
            )
            .await,
    );
    assert_eq!(in_shop.expect_push().await, 1);
    expect(
        200,
        cluster
            .http
            .post(&api, "/v1/users/alice/logout?app=shop", json!({}))
            .await,
    );
    in_shop.expect_close(4001).await;
    assert_eq!(refusal(gateway, &format!("token={of_shop}")).await, 401);
    expect(
        200,
        cluster
            .http
            .post(&api, "/v1/users/alice/push", json!({ "data": 2 }))
            .await,
    );
    assert_eq!(in_default.expect_push().await, 2);

    expect(
        204,
        call(&cluster.http, &api, "DELETE /v1/apps/shop", Value::Null).await,
    );
    catch_up(&cluster).await;
    assert_eq!(refusal(gateway, &format!("token={of_shop}")).await, 403);
    cluster
        .start_gateway_with("gw-2", &["--client-token-hmac-secret-file", &file])
        .await;
    cluster.wait_ready().await;
    assert_eq!(
        refusal(cluster.gateway("gw-2"), &format!("token={of_shop}")).await,
        403
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_of_the_operator_name_and_learn_the_app() {
    let (mut cluster, mut service) = (Cluster::start(1, 0).await, Receiver::start().await);
    create_app(&cluster, "shop").await;
    let flags = [
        "--connect-url",
        &service.url,
        "--upstream-url",
        &service.url,
        "--upstream-events",
        "send,connect",
    ];
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    let mut alice = cluster.connect("gw-1", "alice&app=shop").await;
    for kind in ["send", "refresh"] {
        alice
            .send(json!({ "type": kind, "id": 1, "data": [1] }))
            .await;
        alice.frame("ok").await;
    }
    for kind in ["authorize", "connect", "send", "authorize"] {
        let body = service.next().await;
        assert_eq!(
            json!([body["type"], body["app"], body["user"]]),
            json!([kind, "shop", "alice"])
        );
    }
    cluster.check().await;
}
