//! Requests of services: reused idempotency keys, unknown and misspelt fields, and pushes to lists
//! of users.

use axum::http::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Cluster, Socket, eventually};

impl Cluster {
    async fn push_with_key(&self, api: &str, path: &str, key: &str, body: Value) -> Answer {
        self.http
            .send(
                Method::POST,
                api,
                path,
                &[("idempotency-key", key)],
                Some(&body),
            )
            .await
            .unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_stands_for_one_message_wherever_it_is_used_again() {
    let cluster = Cluster::start(3, 2).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    alice
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["room"] }))
        .await;
    let revision = alice.frame("ok").await["revision"].clone();
    for (n, path) in [
        "/v1/users/alice/push",
        "/v1/topics/room/push",
        "/v1/broadcast",
    ]
    .iter()
    .enumerate()
    {
        let (key, path) = (
            format!("key-{n}"),
            format!("{path}?min_revision={revision}"),
        );
        for api in cluster.apis() {
            let answer = cluster
                .push_with_key(&api, &path, &key, json!({ "data": { "a": n, "b": 1 } }))
                .await;
            assert_eq!(
                (answer.status, &answer.body["delivered"]),
                (200, &json!(1)),
                "{path}: {}",
                answer.body
            );
            let other = cluster
                .push_with_key(&api, &path, &key, json!({ "data": "another" }))
                .await;
            assert_eq!(
                (other.status, &other.body["error"]["code"]),
                (422, &json!("conflict")),
                "{}",
                other.body
            );
            assert_eq!(other.body["error"]["applied"], "no");
            assert!(
                other.body["error"]["message"]
                    .as_str()
                    .unwrap()
                    .contains("Idempotency-Key")
            );
        }
        assert_eq!(
            alice.expect_push().await,
            json!({ "a": n, "b": 1 }),
            "once, and nothing else"
        );
    }
    let api = cluster.gateway("gw-2").api();
    assert_eq!(
        cluster
            .push_with_key(&api, "/v1/users/alice/push", "new", json!({ "data": 1 }))
            .await
            .status,
        200
    );
    assert_eq!(alice.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_push_is_acknowledged_when_its_client_has_acknowledged_it() {
    let cluster = Cluster::start(1, 2).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    alice
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["room"] }))
        .await;
    let revision = alice.frame("ok").await["revision"].clone();
    for path in ["/v1/users/alice/push", "/v1/topics/room/push"] {
        let path = format!("{path}?min_revision={revision}");
        let push = async |gateway: &str, timeout_ms: u64| {
            let body = json!({ "data": 1, "ack": "client", "timeout_ms": timeout_ms });
            cluster
                .push_with_key(&cluster.gateway(gateway).api(), &path, &path, body)
                .await
                .body
        };
        for gateway in ["gw-1", "gw-2", "gw-1"] {
            let answer = push(gateway, 50).await;
            assert_eq!(
                (&answer["outcome"], &answer["delivered"]),
                (&json!("failed"), &json!(0)),
                "{answer}"
            );
            assert_eq!(answer["results"][0]["status"], "timeout");
        }
        let seq = alice.frame("push").await["seq"].as_u64().unwrap();
        // Another push that waits for its client does not displace the first one.
        let body = json!({ "data": 2, "ack": "client", "timeout_ms": 50 });
        cluster
            .http
            .post(&cluster.gateway("gw-1").api(), &path, body)
            .await;
        let (answer, ()) = tokio::join!(push("gw-2", 20_000), alice.ack(seq));
        assert_eq!(
            (&answer["outcome"], &answer["results"][0]["status"]),
            (&json!("delivered"), &json!("acked"))
        );
        assert_eq!(push("gw-1", 50).await["results"][0]["status"], "acked");
        assert_eq!(alice.expect_push().await, 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelt_field_changes_nothing_and_is_named() {
    let cluster = Cluster::start(1, 1).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    for api in cluster.apis() {
        for (method, path, body, expected) in [
            (
                Method::PUT,
                "/v1/bans/alice",
                json!({ "untill": "2099-01-01T00:00:00Z" }),
                "`until`",
            ),
            (
                Method::POST,
                "/v1/users/alice/disconnect",
                json!({ "device": ["tv"] }),
                "`devices`",
            ),
            (
                Method::POST,
                "/v1/users/alice/push",
                json!({ "data": 1, "exept": [alice.id] }),
                "`except`",
            ),
            (
                Method::DELETE,
                "/v1/connections/c-1-1?cod=4010",
                Value::Null,
                "`code`",
            ),
        ] {
            let body = Some(&body).filter(|body| !body.is_null());
            let answer = cluster
                .http
                .send(method, &api, path, &[], body)
                .await
                .unwrap();
            assert_eq!(
                (answer.status, &answer.body["error"]["code"]),
                (400, &json!("bad_request")),
                "{path}"
            );
            let message = answer.body["error"]["message"].as_str().unwrap();
            assert!(
                message.contains("unknown") && message.contains(expected),
                "{message}"
            );
        }
        assert_eq!(
            cluster.http.get(&api, "/v1/bans").await.body["bans"],
            json!([])
        );
    }
    let api = cluster.gateway("gw-1").api();
    assert_eq!(
        cluster
            .http
            .post(
                &api,
                "/v1/users/alice/push",
                json!({ "data": "still here" })
            )
            .await
            .status,
        200
    );
    assert_eq!(alice.expect_push().await, "still here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_ignores_unknown_names_with_a_warning_unless_the_caller_is_strict() {
    let cluster = Cluster::start(1, 1).await;
    let _alice = cluster.connect("gw-1", "alice").await;
    for api in cluster.apis() {
        for (query, field, warned) in [
            ("", "trace_id", "field `trace_id`"),
            ("", "é\r\n\"", "field `????`"),
            ("?trace=1", "users", "parameter `trace`"),
        ] {
            let path = format!("/v1/users:lookup{query}");
            let mut body = json!({ "users": ["alice"] });
            body[field] = json!(["alice"]);
            let strict = [("prefer", "wait=5, handling=strict")];
            let refused = cluster
                .http
                .send(Method::POST, &api, &path, &strict, Some(&body))
                .await
                .unwrap();
            assert_eq!(refused.status, 400, "{path} {body}");

            let answer = cluster.http.post(&api, &path, body).await;
            assert_eq!(answer.body["users"]["alice"]["online"], true, "{answer:?}");
            assert_eq!(
                answer.headers["warning"],
                format!("299 - \"unknown {warned} is ignored\"")
            );
        }
    }
    // The users of a removed app are not those of the default app.
    let node = cluster.node(1).api();
    assert_eq!(
        cluster
            .http
            .post(&node, "/v1/apps", json!({ "id": "billing" }))
            .await
            .status,
        201
    );
    assert_eq!(
        cluster
            .http
            .send(Method::DELETE, &node, "/v1/apps/billing", &[], None)
            .await
            .unwrap()
            .status,
        204
    );
    for api in cluster.apis() {
        cluster.user(&api, "alice").await;
        let answer = cluster
            .http
            .post(
                &api,
                "/v1/users/alice/push?app=billing",
                json!({ "data": 1 }),
            )
            .await;
        assert_eq!(answer.body["error"]["code"], "not_found", "{}", answer.body);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_users_is_told_at_once_across_all_gateways() {
    let cluster = Cluster::start(3, 2).await;
    let mut sockets = Vec::new();
    for n in 0..20 {
        sockets.push(
            cluster
                .connect(["gw-1", "gw-2"][n % 2], &format!("u-{n}"))
                .await,
        );
    }
    let mut twice = Socket::open(cluster.gateway("gw-2"), "/ws?user=u-0&device=phone").await;
    let revision = twice.welcome().await["revision"].clone();
    let users: Vec<String> = (0..500).map(|n| format!("u-{n}")).collect();
    let data = "x".repeat(40 << 10);
    for api in cluster.apis() {
        let path = format!("/v1/users:push?min_revision={revision}");
        let answer = cluster
            .http
            .post(&api, &path, json!({ "users": users, "data": data }))
            .await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(
            answer.body["outcomes"],
            json!({ "delivered": 20, "offline": 480 })
        );
        let results = answer.body["results"].as_array().unwrap();
        assert_eq!(results.len(), 500);
        assert_eq!(
            results[0],
            json!({ "user": "u-0", "outcome": "delivered", "delivered": 2 })
        );
        assert_eq!(
            (&results[20]["user"], &results[20]["outcome"]),
            (&json!("u-20"), &json!("offline"))
        );
        assert!(results[20]["as_of_revision"].as_u64() >= revision.as_u64());
        for socket in sockets.iter_mut().chain([&mut twice]) {
            let push = socket.frame("push").await;
            assert_eq!(
                (&push["id"], push["data"].as_str().unwrap().len()),
                (&answer.body["id"], data.len())
            );
        }
    }
    // Without a majority, pushes reach all known users, and no user is called offline.
    let api = cluster.gateway("gw-1").api();
    (1..=3)
        .filter(|id| *id != 1)
        .for_each(|id| cluster.node(id).freeze());
    let answer = eventually("the gateway notices", async || {
        let body = json!({ "users": ["u-0", "u-499"], "data": 1, "timeout_ms": 500 });
        let answer = cluster.http.try_post(&api, "/v1/users:push", &body).await?;
        (answer.body["outcomes"]["unavailable"] == 1).then_some(answer)
    });
    let answer = answer.await;
    assert_eq!(
        answer.body["outcomes"],
        json!({ "delivered": 1, "unavailable": 1 }),
        "{}",
        answer.body
    );
}
