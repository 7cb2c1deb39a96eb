//! Requests that outlive their key or their app.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use switchboard_test_kit::PusherApp;

use super::open_request::{Body, OpenRequest};
use super::{FAR_REVISION, Names, Operation, SilentServer, create_key, delete};
use crate::harness::{Cluster, Http, eventually};
use crate::session_streams::process::Stream;

const SHOP: PusherApp = PusherApp {
    id: "shop",
    key: "key",
    secret: "secret",
};

/// Routes with waits of their own: the rest of the request line, further headers, and the body.
const OWN_WAITS: [(&str, &str, &str, &str); 6] = [
    (
        "POST /v1/users/{user}/call",
        "",
        "",
        r#"{"event":"e","devices":["absent"],"wait_ms":300000}"#,
    ),
    (
        "POST /v1/connections/{id}/call",
        "",
        "",
        r#"{"event":"e","timeout_ms":300000}"#,
    ),
    ("DELETE /v1/connections/{id}", "?timeout_ms=60000", "", ""),
    (
        "POST /v1/users/{user}/disconnect",
        "",
        "",
        r#"{"timeout_ms":60000}"#,
    ),
    ("GET /v1/watch", "", "accept: application/x-ndjson\r\n", ""),
    ("GET /v1/watch", "", "accept: text/event-stream\r\n", ""),
];

/// Time for a body. On a very slow machine it passes before the key or the app ends.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Route of the servers, which every test has one of.
const STREAM: &str = "GET /v1/sessions:stream";

/// Caller of all routes that last.
struct Service<'a> {
    http: &'a Http,
    /// App that a key of the cluster selects.
    selects: Option<&'a str>,
    /// Whether the requests concern an app, and so no route of the cluster.
    is_in_app: bool,
}

impl Service<'_> {
    /// Opens each route in every way in which it can wait, at the node and at the gateway.
    async fn open_all(&self, cluster: &Cluster, server: &Names) -> Vec<OpenRequest> {
        let mut open = Vec::new();
        for operation in Operation::lasting(cluster)
            .await
            .iter()
            .filter(|operation| operation.name != STREAM)
        {
            let has_own_wait = OWN_WAITS.iter().any(|(name, ..)| *name == operation.name);
            let has_usual_wait = operation.has_body || operation.takes("min_revision");
            assert!(
                has_own_wait || (has_usual_wait && !operation.takes("wait_ms")),
                "list {}",
                operation.name
            );

            if operation.takes("app") {
                for api in cluster.apis() {
                    open.extend(self.open(&api, operation, server).await);
                }
            } else if !self.is_in_app {
                open.extend(self.open(&cluster.node(1).api(), operation, server).await);
            }
        }

        OpenRequest::wait_until_read(&open).await;
        open
    }

    async fn open(&self, api: &str, operation: &Operation, server: &Names) -> Vec<OpenRequest> {
        // Requests of Pusher have no key, and belong to the app in their path.
        if let Some(route) = operation.name.strip_prefix("POST /apps/{app}/") {
            if !self.is_in_app {
                return Vec::new();
            }
            let line = format!("POST {}", SHOP.signed_path(route, &operation.example));
            return vec![OpenRequest::send(api, &line, "", Body::Withheld).await];
        }

        let mut headers = format!("authorization: Bearer {}\r\n", self.http.key().unwrap());
        headers.extend(
            self.selects
                .map(|app| format!("switchboard-app: {app}\r\n")),
        );
        let line = operation.request_for(server);
        let mut open = Vec::new();

        if operation.has_body {
            let query = if line.contains("/goim/") {
                "?operation=1&keys=k&mids=1&type=live&room=1"
            } else {
                ""
            };
            open.push(
                OpenRequest::send(api, &format!("{line}{query}"), &headers, Body::Withheld).await,
            );
        }
        if operation.takes("min_revision") {
            let body = if operation.has_body {
                operation.example.to_string()
            } else {
                String::new()
            };
            open.push(
                OpenRequest::send(
                    api,
                    &format!("{line}?{FAR_REVISION}"),
                    &headers,
                    Body::Sent(&body),
                )
                .await,
            );
        }
        for (_, query, more, body) in OWN_WAITS
            .iter()
            .filter(|(name, ..)| *name == operation.name)
        {
            open.push(
                OpenRequest::send(
                    api,
                    &format!("{line}{query}"),
                    &format!("{headers}{more}"),
                    Body::Sent(body),
                )
                .await,
            );
        }
        open
    }
}

/// Expects that each request has ended for its key or app, and has seen nothing of the user `next`.
async fn expect_ended(open: Vec<OpenRequest>, ended: Instant) {
    let mut wrong = Vec::new();
    for request in open {
        let line = request.line.clone();
        let was_over = ended - request.sent >= BODY_TIMEOUT;
        let response = request.response().await;
        if was_over && response.starts_with("HTTP/1.1 408") {
            continue;
        }

        let is_refused =
            response.starts_with("HTTP/1.1 401") || response.starts_with("HTTP/1.1 403");
        let is_ended_watch = line == "GET /v1/watch" && !response.contains(r#""next""#);
        let is_unsent = !line.ends_with("/alice/call") || response.contains(r#""applied":"no""#);
        if !(is_refused && is_unsent || is_ended_watch) {
            wrong.push(format!("{line}: {response}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Expects that a stream takes no further request, gets no further message, and is closed.
async fn expect_closed(mut stream: Stream) {
    stream
        .try_begin(
            "push",
            json!({ "topic": "room", "data": "of the former key" }),
        )
        .await;
    stream
        .try_begin(
            "sync",
            json!({ "seq": 2, "ops": [{ "op": "register", "serial": 9, "user": "ghost" }] }),
        )
        .await;

    let (frames, code) = stream.rest().await;
    assert_eq!(code, Some(4401));
    assert!(
        frames
            .iter()
            .all(|frame| frame["type"] != "response" && frame["body"]["data"] != "next"),
        "{frames:?}"
    );
}

/// Expects that the client `next` gets a push of its own service first.
async fn expect_undisturbed(cluster: &Cluster, http: &Http, app: &str) {
    let api = cluster.gateway("gw-1").api();
    let mut next = cluster
        .connect("gw-1", &format!("next&app={app}&topics=room"))
        .await;
    let push = json!({ "data": "next", "ack": "none" });
    assert_eq!(
        http.post(&api, "/v1/topics/room/push", push).await.status,
        202
    );
    assert_eq!(next.expect_push().await, "next");
    assert_eq!(
        http.get(&api, "/v1/users/ghost").await.body["online"],
        false
    );
}

async fn create_shop(cluster: &Cluster) -> Http {
    let mut shop = SHOP.definition();
    shop["clients_without_token"] = json!(true);
    let created = cluster
        .http
        .post(&cluster.node(1).api(), "/v1/apps", shop)
        .await;
    assert_eq!(created.status, 201, "{}", created.body);
    create_key(cluster, "shop", "service").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_request_that_lasts_ends_with_its_key() {
    let cluster = Cluster::start_secured(1, 1).await;
    let http = create_key(&cluster, "default", "service").await;
    let mut server = SilentServer::start(&cluster, &http, "chat").await;
    let service = Service {
        http: &http,
        selects: None,
        is_in_app: false,
    };
    let names = server.names.clone();
    let open = server
        .reading_during(service.open_all(&cluster, &names))
        .await;

    delete(&cluster, "/v1/keys/service").await;
    let ended = Instant::now();
    expect_undisturbed(&cluster, &cluster.http, "default").await;
    expect_closed(server.stream).await;
    expect_ended(open, ended).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_that_lasts_reaches_the_next_app_with_its_id() {
    let cluster = Cluster::start_secured(1, 1).await;
    let mut shop = create_shop(&cluster).await;
    for selects in [None, Some("shop")] {
        let mut server =
            SilentServer::start(&cluster, &shop, &format!("chat-{}", selects.is_some())).await;
        let http = if selects.is_some() {
            &cluster.http
        } else {
            &shop
        };
        let service = Service {
            http,
            selects,
            is_in_app: true,
        };
        let names = server.names.clone();
        let open = server
            .reading_during(service.open_all(&cluster, &names))
            .await;

        delete(&cluster, "/v1/apps/shop").await;
        let ended = Instant::now();
        shop = create_shop(&cluster).await;
        expect_undisturbed(&cluster, &shop, "shop").await;
        expect_closed(server.stream).await;
        expect_ended(open, ended).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sessions_of_a_removed_app_end_without_their_carrier_and_leave_no_claims() {
    let mut cluster = Cluster::start_secured(1, 1).await;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    let shop = create_shop(&cluster).await;
    cluster.wait_for_key(&shop).await;
    let exclusive = json!({ "seq": 1, "ops": [
        { "op": "register", "serial": 1, "user": "charger", "policy": "oldest_wins" },
        { "op": "join", "topics": ["room"] },
    ] });
    let former = Stream::try_open(&cluster.gateway("gw-2").api(), shop.key())
        .await
        .unwrap();
    let mut former = former.attached("former", 1, None).await;
    assert_eq!(
        former.sync(exclusive.clone()).await["results"][0]["ok"],
        true
    );

    cluster.gateway("gw-2").freeze();
    delete(&cluster, "/v1/apps/shop").await;
    let shop = create_shop(&cluster).await;
    let topic = shop
        .get(&cluster.node(1).api(), "/v1/topics/room")
        .await
        .body;
    assert_eq!(topic["gateways"], json!([]), "{topic}");
    let next = Stream::try_open(&cluster.gateway("gw-1").api(), shop.key())
        .await
        .unwrap();
    let result = next.attached("next", 1, None).await.sync(exclusive).await["results"][0].take();
    assert!(
        result["ok"] == true && result["granted"].is_u64(),
        "{result}"
    );

    cluster.gateway("gw-2").thaw();
    assert!(matches!(former.closed().await, Some(4401 | 4410)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_ends_its_requests_when_it_expires_and_can_revoke_itself() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.node(1).api();
    let own = create_key(&cluster, "default", "own").await;
    let revoked = own
        .send("DELETE".parse().unwrap(), &api, "/v1/keys/own", &[], None)
        .await
        .unwrap();
    assert_eq!((revoked.status, revoked.body), (204, Value::Null));

    // On a busy machine the key may be over before the call.
    eventually("a key expires during a call", async || {
        let key = json!({ "name": fastrand::u64(..).to_string(), "roles": ["push"], "ttl": "2s" });
        let http = cluster.http.with_key(
            cluster.http.post(&api, "/v1/keys", key).await.body["key"]
                .as_str()
                .unwrap(),
        );
        let answer = http
            .post(
                &api,
                "/v1/users/alice/call",
                json!({ "event": "e", "wait_ms": 300_000 }),
            )
            .await;
        assert_eq!(answer.status, 401, "{}", answer.body);
        (answer.body["error"]["applied"] == "no").then_some(())
    })
    .await;
}
