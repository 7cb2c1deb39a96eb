//! Life cycle of a connection, for every protocol on each of its transports.

use axum::{Json, Router};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::Case;
use super::clients::{Client, Protocol};
use crate::harness::{Cluster, eventually};

/// Starts a cluster whose first gateway has these flags, and returns a case for each protocol.
async fn start(flags: &[&str]) -> (Cluster, Vec<Case>) {
    let case = |protocol, name| Case {
        protocol,
        gateway: "gw-1",
        app_max: (protocol == Protocol::Pusher).then_some(0),
        name,
    };
    let cases = vec![
        case(Protocol::Native, "1"),
        case(Protocol::GoimTcp, "2"),
        case(Protocol::GoimWeb, "3"),
        case(Protocol::Pusher, "4"),
        case(Protocol::SseOneWay, "5"),
        case(Protocol::SseTwoWay, "6"),
    ];
    let mut cluster = Cluster::start(1, 0).await;
    assert_eq!(
        cluster
            .http
            .post(
                &cluster.node(1).api(),
                "/v1/apps",
                cases[3].app().definition()
            )
            .await
            .status,
        201
    );
    let listen = format!("{}:0", cluster.gateway_ip("gw-1"));
    cluster
        .start_gateway_with("gw-1", &[flags, &["--listen-goim", &listen]].concat())
        .await;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    (cluster, cases)
}

/// Connects the client of each case.
async fn enter(cluster: &Cluster, cases: &[Case]) -> Vec<Client> {
    join_all(cases.iter().map(async |case| case.enter(cluster).await.0)).await
}

/// Reads until the connection ends, and returns the last frame.
async fn last_frame(client: &mut Client) -> String {
    let mut last = String::new();
    while let Some(frame) = client.next().await {
        last = frame;
    }
    last
}

impl Case {
    async fn is_online(&self, cluster: &Cluster) -> bool {
        self.ok(
            cluster,
            &format!("GET /v1/users/{}", self.name),
            Value::Null,
        )
        .await["online"]
            == true
    }

    /// Expects that watchers get this reason for the end of the client.
    async fn expect_end(&self, cluster: &Cluster, reason: &str) {
        eventually(&format!("{self:?} is offline"), async || {
            (!self.is_online(cluster).await).then_some(())
        })
        .await;
        let history = self
            .ok(
                cluster,
                &format!("GET /v1/users/{}/history", self.name),
                Value::Null,
            )
            .await;
        assert_eq!(
            super::texts(&history, &["reason"]).first(),
            Some(&reason),
            "{self:?}: {history}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_closes_a_client_and_refuses_its_return() {
    let (cluster, cases) = start(&["--lease", "30s"]).await;
    for (case, mut client) in cases.iter().zip(enter(&cluster, &cases).await) {
        let ban = format!("/v1/bans/{}", case.name);
        let put = format!("PUT {ban}");
        tokio::join!(
            case.ok(&cluster, &put, Value::Null),
            last_frame(&mut client)
        );
        assert!(
            !case.is_online(&cluster).await && Client::connect(&cluster, case).await.is_err(),
            "{case:?}"
        );
        case.ok(&cluster, &format!("DELETE {ban}"), Value::Null)
            .await;
        assert!(Client::connect(&cluster, case).await.is_ok(), "{case:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_ends_every_connection_and_refuses_new_ones() {
    let (cluster, cases) = start(&["--lease", "30s", "--drain-grace", "500ms"]).await;
    let clients = enter(&cluster, &cases).await;
    let drained = cluster
        .http
        .post(
            &cluster.node(1).api(),
            "/v1/gateways/gw-1/drain",
            json!({ "jitter_ms": 100 }),
        )
        .await;
    assert!(drained.status < 300, "{drained:?}");
    for (case, mut client) in cases.iter().zip(clients) {
        let last = last_frame(&mut client).await;
        let has_goodbye = matches!(
            case.protocol,
            Protocol::Native | Protocol::SseOneWay | Protocol::SseTwoWay
        );
        assert_eq!(
            last.contains(r#""reason":"drain""#),
            has_goodbye,
            "{case:?}: {last}"
        );
        case.expect_end(&cluster, "drained").await;
    }
    assert!(Client::connect(&cluster, &cases[3]).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusive_client_gets_nothing_while_its_gateway_has_no_lease() {
    let (cluster, cases) = start(&["--policy", "newest_wins", "--lease-lost-grace", "60s"]).await;
    let (clients, api) = (enter(&cluster, &cases).await, cluster.gateway("gw-1").api());
    let push = async |case: &Case, data: &str| {
        let path = format!(
            "/v1/users/{}/push?consistency=cached&app={}",
            case.name,
            case.app().id
        );
        cluster
            .http
            .post(&api, &path, json!({ "data": data }))
            .await
            .body["delivered"]
            == 1
    };
    cluster.node(1).freeze();
    eventually("the lease is over", async || {
        (!push(&cases[0], "early").await).then_some(())
    })
    .await;
    let fenced = join_all(cases.iter().map(|case| push(case, "fenced"))).await;
    // Clients of Pusher are never exclusive.
    assert_eq!(fenced, [false, false, false, true, false, false]);
    cluster.node(1).thaw();
    for (case, mut client) in cases.iter().zip(clients) {
        eventually("the lease is back", async || {
            push(case, "late").await.then_some(())
        })
        .await;
        let mut frames = String::new();
        while !frames.contains("late") {
            frames += &client.next().await.unwrap();
        }
        assert_eq!(
            frames.contains("fenced"),
            case.protocol == Protocol::Pusher,
            "{case:?}: {frames}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_does_not_read_is_closed() {
    let (cluster, cases) = start(&["--lease", "30s", "--outbox-messages-max", "4"]).await;
    let (_clients, large) = (
        enter(&cluster, &cases).await,
        json!({ "data": "x".repeat(400_000), "ack": "none" }),
    );
    for case in &cases {
        eventually(&format!("{case:?} is closed"), async || {
            case.call(
                &cluster,
                &format!("POST /v1/users/{}/push", case.name),
                large.clone(),
            )
            .await;
            (!case.is_online(&cluster).await).then_some(())
        })
        .await;
        case.expect_end(&cluster, "slow_consumer").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_credentials_close_a_client() {
    let admit = async |Json(asked): Json<Value>| match asked["body"].as_str() {
        Some(of_goim) => Json(serde_json::from_str(of_goim).unwrap()),
        None => Json(json!({ "user": asked["user"], "subscribe": ["*"] })),
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, mut service) = (
        format!("http://{}/", listener.local_addr().unwrap()),
        JoinSet::new(),
    );
    service.spawn(async move { axum::serve(listener, Router::new().fallback(admit)).await });
    let (cluster, cases) = start(&["--lease", "30s", "--connect-url", &url]).await;
    for (case, mut client) in cases.iter().zip(enter(&cluster, &cases).await) {
        if case.protocol == Protocol::Pusher {
            // The app is the credential of such a client.
            let disabled = json!({ "enabled": false });
            let (api, path) = (cluster.node(1).api(), format!("/v1/apps/{}", case.name));
            cluster
                .http
                .send(axum::http::Method::PATCH, &api, &path, &[], Some(&disabled))
                .await
                .unwrap();
        } else {
            // A logout spares what was granted in its own second.
            eventually(&format!("{case:?} is logged out"), async || {
                case.ok(
                    &cluster,
                    &format!("POST /v1/users/{}/logout", case.name),
                    json!({}),
                )
                .await;
                (!case.is_online(&cluster).await).then_some(())
            })
            .await;
        }
        last_frame(&mut client).await;
    }
}
