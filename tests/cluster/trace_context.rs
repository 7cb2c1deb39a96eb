//! Request ids and W3C trace context, in the logs of all processes and in their requests.

use axum::http::{HeaderMap, Method, StatusCode};
use axum::{Json, Router};
use serde_json::{Value, json};
use switchboard_runtime::signature::Signer;
use switchboard_test_kit::{PusherApp, PusherSocket};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::harness::{Answer, Cluster, Process, Socket, eventually, in_time};

const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";
const PARENT: &str = "00-5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174-01";
const OTHER_PARENT: &str = "00-7d3a1c90be5f42a6881f0c2d9e47b365-1a2b3c4d5e6f7081-01";
const STATE: &str = r#"shop=a "b",x@y=1"#;

/// Filter of the manual.
const FILTER: &str = "error,switchboard=info,switchboard::trace=debug";

/// Cluster of one node, whose processes log hops as JSON.
async fn logging_cluster() -> Cluster {
    let mut cluster = Cluster::found(1);
    let variables = [
        ("SWITCHBOARD_LOG", FILTER),
        ("SWITCHBOARD_LOG_FORMAT", "json"),
    ];
    cluster
        .environment
        .extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    cluster.start_all(&[], 0).await;
    cluster
}

fn headers(request_id: &str) -> [(&str, &str); 3] {
    [
        ("x-request-id", request_id),
        ("traceparent", PARENT),
        ("tracestate", STATE),
    ]
}

async fn post(
    cluster: &Cluster,
    at: &Process,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> Answer {
    cluster
        .http
        .send(Method::POST, &at.api(), path, headers, Some(body))
        .await
        .unwrap()
}

/// Lines of a JSON log with this message and request id. A process logs before it answers.
fn lines(process: &Process, message: &str, request_id: &str) -> Vec<Value> {
    let is_meant = |line: &Value| line["message"] == message && line["request_id"] == request_id;
    process
        .log()
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .filter(is_meant)
        .collect()
}

/// One field of these lines, all of which must have the trace context of [`headers`].
#[track_caller]
fn traced(process: &Process, message: &str, request_id: &str, field: &str) -> Vec<Value> {
    let lines = lines(process, message, request_id);
    for line in &lines {
        assert_eq!(
            [&line["trace_id"], &line["traceparent"], &line["tracestate"]],
            [TRACE_ID, PARENT, STATE]
        );
    }
    lines.iter().map(|line| line[field].clone()).collect()
}

/// HTTP server that stands for a service or a custom gateway.
struct Receiver {
    url: String,
    requests: mpsc::UnboundedReceiver<(HeaderMap, String)>,
    _server: JoinSet<()>,
}

impl Receiver {
    async fn start(answer: fn(&Value) -> (StatusCode, Value)) -> Self {
        let (received, requests) = mpsc::unbounded_channel();
        let routes = Router::new().fallback(async move |headers: HeaderMap, text: String| {
            let (status, body) = answer(&serde_json::from_str(&text).unwrap());
            // The test may have ended.
            let _ = received.send((headers, text));
            (status, Json(body))
        });
        let (listener, mut server) = (
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            JoinSet::new(),
        );
        let url = format!("http://{}/", listener.local_addr().unwrap());
        server.spawn(async move { axum::serve(listener, routes).await.unwrap() });
        Self {
            url,
            requests,
            _server: server,
        }
    }

    async fn next(&mut self) -> (HeaderMap, String) {
        in_time("a request", self.requests.recv()).await.unwrap()
    }
}

/// Request id, `traceparent` and `tracestate` of a request; empty if absent.
fn context(headers: &HeaderMap) -> [&str; 3] {
    ["x-request-id", "traceparent", "tracestate"]
        .map(|name| headers.get(name).map_or("", |of| of.to_str().unwrap()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn every_kind_of_push_is_logged_by_every_process_on_its_way() {
    let mut cluster = logging_cluster().await;
    cluster.start_steady_gateways(2).await;
    let (node, first, last) = (
        cluster.node(1),
        cluster.gateway("gw-1"),
        cluster.gateway("gw-2"),
    );
    let app = PusherApp {
        id: "shop",
        key: "key-of-the-shop",
        secret: "secret-of-the-shop-0123456789",
    };
    assert_eq!(
        post(&cluster, node, "/v1/apps", &[], &app.definition())
            .await
            .status,
        201
    );
    let mut of_pusher = PusherSocket::connect(last.address("clients"), app)
        .await
        .unwrap();
    of_pusher.subscribe("news", None).await.unwrap();
    let mut client = Socket::open(last, "/ws?user=7&topics=room").await;
    client.welcome().await;
    let (data, event) = (
        json!({ "data": 1 }),
        json!({ "name": "e", "channel": "news", "data": "1" }),
    );
    let pushes = [
        ("/v1/users/7/push", &data, "1 written"),
        (
            &format!("/v1/connections/{}/push", client.id),
            &data,
            "1 written",
        ),
        (
            "/v1/users:push",
            &json!({ "users": ["7", "nobody"], "data": 1 }),
            "1 offline, 1 written",
        ),
        (
            "/v1/push:batch",
            &json!({ "items": [{ "user": "7", "data": 1 }] }),
            "1 written",
        ),
        ("/v1/topics/room/push", &data, "1 delivered"),
        ("/v1/broadcast", &data, "1 delivered"),
        ("/goim/push/mids?operation=1000&mids=7", &data, "1 written"),
        ("/goim/push/all?operation=1000", &data, "1 delivered"),
        (&app.signed_path("events", &event), &event, "1 delivered"),
    ];
    for (entry, from) in [
        (node, json!("node 1")),
        (first, json!("gateway gw-1")),
        (last, Value::Null),
    ] {
        for (n, (path, body, result)) in pushes.iter().enumerate() {
            let id = &format!("\"{}\\{n}", entry.address("api"));
            assert_eq!(
                post(&cluster, entry, path, &headers(id), body).await.status,
                200,
                "{path}"
            );
            assert_eq!(
                traced(entry, "finished a push", id, "result"),
                [*result],
                "{path}"
            );
            assert_eq!(
                traced(entry, "answered a request", id, "status"),
                [200],
                "{path}"
            );
            assert_eq!(
                traced(entry, "sending a push", id, "gateway").contains(&json!("gw-2")),
                !from.is_null()
            );
            assert_eq!(
                traced(last, "handled a push", id, "from"),
                std::slice::from_ref(&from),
                "{path}"
            );
            let message_ids = traced(entry, "finished a push", id, "message_id");
            assert_eq!(
                traced(last, "handled a push", id, "message_id"),
                message_ids,
                "{path}"
            );
        }
    }

    drop(client);
    let is_gone = async || (cluster.user(&node.api(), "7").await["online"] == false).then_some(());
    eventually("the client is detached", is_gone).await;
    for (entry, id) in [(node, "kept"), (last, "kept-here")] {
        let patient = json!({ "data": 1, "ttl_ms": 60_000 });
        assert_eq!(
            post(&cluster, entry, "/v1/users/7/push", &headers(id), &patient)
                .await
                .status,
            202
        );
        assert_eq!(
            traced(last, "handled a push", id, "result").last().unwrap(),
            "1 queued"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_logged_by_every_process_on_its_way_and_traced_at_a_deliver_url() {
    let mut cluster = logging_cluster().await;
    cluster.start_steady_gateways(1).await;
    let (node, gateway, body) = (
        cluster.node(1),
        cluster.gateway("gw-1"),
        json!({ "event": "run" }),
    );
    let (mut agent, headers) = (
        cluster.connect("gw-1", "alice&calls=true").await,
        headers("c"),
    );
    let (response, ()) = tokio::join!(
        post(&cluster, node, "/v1/users/alice/call", &headers, &body),
        async {
            let re = agent.frame("call").await["id"].take();
            agent.send(json!({ "type": "answer", "re": re })).await;
        }
    );
    for (process, message) in [
        (node, "sending a call"),
        (gateway, "handled a call"),
        (node, "finished a call"),
    ] {
        assert_eq!(
            traced(process, message, "c", "message_id"),
            std::slice::from_ref(&response.body["id"]),
            "{message}"
        );
    }

    let mut custom =
        Receiver::start(|_| (StatusCode::OK, json!({ "call": { "status": "answered" } }))).await;
    let session = json!({ "gateway": "custom", "lease_ms": 60_000, "deliver_url": custom.url });
    let session = cluster.http.open_session(&node.api(), session).await;
    let ops = json!({ "ops": [{ "op": "register", "serial": 1, "user": "carl" }] });
    session.batch(&node.api(), ops).await;
    assert_eq!(
        post(&cluster, node, "/v1/users/carl/call", &headers, &body)
            .await
            .status,
        200
    );
    assert_eq!(context(&custom.next().await.0), ["c", PARENT, STATE]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_text_log_has_only_pushes_whose_callers_want_them_traced() {
    let mut cluster = logging_cluster().await;
    cluster
        .environment
        .retain(|(name, _)| name != "SWITCHBOARD_LOG_FORMAT");
    cluster.start_steady_gateways(1).await;
    let _alice = cluster.connect("gw-1", "alice").await;
    let (unsampled, upper_case) = (PARENT.replace("-01", "-00"), PARENT.to_uppercase());
    for (headers, fields) in [
        (
            &[("x-request-id", "a\"b")][..],
            Some(String::from(r#"request_id="a\"b" message_id"#)),
        ),
        (
            &[("traceparent", PARENT)],
            Some(format!(
                r#"request_id="ID" trace_id="{TRACE_ID}" traceparent="{PARENT}""#
            )),
        ),
        (&[("traceparent", &unsampled)], None),
        (&[("traceparent", &upper_case)], None),
        (&[], None),
    ] {
        let answer = post(
            &cluster,
            cluster.node(1),
            "/v1/users/alice/push",
            headers,
            &json!({ "data": 1 }),
        )
        .await;
        assert_eq!(answer.body["outcome"], "delivered");
        let fields = fields.map(|fields| fields.replace("ID", context(&answer.headers)[0]));
        let log = cluster.gateway("gw-1").log();
        let line = log
            .lines()
            .find(|line| line.contains(answer.body["id"].as_str().unwrap()));
        assert_eq!(line.is_some(), fields.is_some(), "{headers:?}: {line:?}");
        assert!(
            line.zip(fields)
                .is_none_or(|(line, fields)| line.contains(&fields)),
            "{line:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deliver_url_gets_the_headers_with_every_attempt_and_its_warning_has_them() {
    let mut custom = Receiver::start(|body| {
        let status = if body["data"] == "fails" {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::OK
        };
        let result = if body["data"] == "left" {
            "gone"
        } else {
            "written"
        };
        let connection = body["connections"][0].as_str().unwrap_or("");
        (
            status,
            json!({ "results": [{ "connection": connection, "status": result }], "delivered": 1 }),
        )
    })
    .await;
    let cluster = logging_cluster().await;
    let node = cluster.node(1);
    let session = json!({ "gateway": "custom", "lease_ms": 60_000, "deliver_url": custom.url });
    let session = cluster.http.open_session(&node.api(), session).await;
    let ops = json!([{ "op": "register", "serial": 1, "user": "carl" }, { "op": "join", "topics": ["room"] }]);
    session.apply(&node.api(), ops).await;
    let push = async |target: &str, headers: &[(&str, &str)], data: &str| {
        post(
            &cluster,
            node,
            &format!("/v1/{target}/push"),
            headers,
            &json!({ "data": data, "timeout_ms": 30_000 }),
        )
        .await
    };
    for (target, data, attempts) in [
        ("users/carl", "user", 1),
        ("topics/room", "topic", 1),
        ("users/carl", "left", 2),
    ] {
        push(target, &headers(data), data).await;
        for _ in 0..attempts {
            assert_eq!(context(&custom.next().await.0), [data, PARENT, STATE]);
        }
        assert_eq!(
            traced(node, "sending a push", data, "by"),
            vec!["deliver_url"; attempts]
        );
    }
    let later = format!("7f{}-more", &PARENT[2..]);
    for (given, passed_on) in [
        (
            &[
                ("TraceParent", &*later),
                ("tracestate", "a=1"),
                ("tracestate", "B=2, c=3"),
            ][..],
            [PARENT, "a=1,c=3"],
        ),
        (
            &[
                ("traceparent", PARENT),
                ("traceparent", OTHER_PARENT),
                ("tracestate", "a=1"),
            ],
            ["", ""],
        ),
        (&[("traceparent", "ä"), ("tracestate", "a=1")], ["", ""]),
    ] {
        assert_eq!(
            push(
                "users/carl",
                &[given, &[("x-request-id", "odd")]].concat(),
                ""
            )
            .await
            .status,
            200
        );
        assert_eq!(context(&custom.next().await.0)[1..], passed_on, "{given:?}");
    }
    push("users/carl", &[], "").await;
    assert_eq!(context(&custom.next().await.0), ["", "", ""]);
    push("users/carl", &headers("fails"), "fails").await;
    assert_eq!(
        traced(node, "a custom gateway may miss pushes", "fails", "level"),
        ["WARN"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn requests_about_a_client_have_its_context_or_a_request_id_of_their_own() {
    let mut service = Receiver::start(|body| match body["user"].as_str() {
        Some("mallory") => (StatusCode::OK, json!("no claims")),
        user => (StatusCode::OK, json!({ "sub": user })),
    })
    .await;
    let mut cluster = logging_cluster().await;
    let secret = cluster.file("secret").display().to_string();
    std::fs::write(&secret, "hush, hush").unwrap();
    let flags = [
        "--connect-url",
        &service.url,
        "--upstream-url",
        &service.url,
        "--upstream-secret-file",
        &secret,
    ];
    let more = [
        "--upstream-events",
        "send,connect,disconnect",
        "--lease",
        "30s",
        "--upstream-timeout",
        "30s",
    ];
    cluster
        .start_gateway_with("gw-1", &[&flags[..], &more].concat())
        .await;
    cluster.wait_ready().await;
    let (gateway, signer) = (cluster.gateway("gw-1"), Signer::new("hush, hush").unwrap());
    let sends = [
        json!({ "type": "send", "id": 1 }),
        json!({ "type": "send", "id": 2, "traceparent": OTHER_PARENT, "tracestate": "a=1,b=2\r\nc: 3" }),
        json!({ "type": "send", "id": 3, "traceparent": 7 }),
        json!({ "type": "refresh", "id": 4 }),
    ];
    for (handshake, usual) in [(&headers("upgrade")[..], [PARENT, STATE]), (&[], ["", ""])] {
        let mut client = Socket::try_open_with(gateway, "/ws?user=alice", handshake)
            .await
            .unwrap();
        client.welcome().await;
        for frame in &sends {
            client.send(frame.clone()).await;
            client.frame("ok").await;
        }
        client.close().await;
        let kinds = [
            "authorize",
            "connect",
            "send",
            "send",
            "send",
            "authorize",
            "disconnect",
        ];
        for (n, kind) in kinds.into_iter().enumerate() {
            let (got, text) = service.next().await;
            let ([id, parent, state], post_id) =
                (context(&got), got["webhook-id"].to_str().unwrap());
            assert_eq!(
                [parent, state],
                if n == 3 { [OTHER_PARENT, "a=1"] } else { usual },
                "{text}"
            );
            assert_eq!(
                id,
                if handshake.is_empty() {
                    post_id
                } else {
                    "upgrade"
                },
                "{text}"
            );
            let at = got["webhook-timestamp"].to_str().unwrap().parse().unwrap();
            assert_eq!(
                got["webhook-signature"],
                signer.sign(post_id, at, text.as_bytes())["webhook-signature"]
            );
            let is_its = |line: &Value| {
                line["kind"] == kind && line["traceparent"].as_str().unwrap_or("") == parent
            };
            let line = async || {
                lines(gateway, "asked the upstream", id)
                    .into_iter()
                    .find(is_its)
            };
            assert_eq!(
                eventually("the request is logged", line).await["result"],
                "ok"
            );
        }
    }
    assert!(
        Socket::try_open_with(gateway, "/ws?user=mallory", &headers("refused"))
            .await
            .is_err()
    );
    assert_eq!(
        traced(
            gateway,
            "the authorization service sent an invalid response",
            "refused",
            "level"
        ),
        ["WARN"]
    );
}
