//! Tests of keys, roles, patterns and the audit log.

use axum::body::Body;
use axum::extract::Request;
use futures_util::StreamExt;
use switchboard_directory::{ApiKey, KeyHash, Role};
use switchboard_wire::request::DirectoryRequest;
use tower_service::Service;

use super::*;
use crate::catalog::GROUPS;
use crate::route::Group;
use crate::rule::Access;
use crate::{AccessPolicy, DirectoryBackend, KeyPolicy, TrustedProcess};

async fn start(keys: KeyPolicy) -> Api {
    let access = AccessPolicy {
        keys,
        ..AccessPolicy::default()
    };
    Api::with(
        ApiLimits {
            access,
            ..ApiLimits::default()
        },
        ServeLimits::default(),
    )
    .await
}

fn key(name: &str, roles: &[Role]) -> ApiKey {
    ApiKey {
        name: name.into(),
        hash: KeyHash::of(name),
        roles: roles.to_vec(),
        users: Vec::new(),
        topics: Vec::new(),
        rate_per_s: 0,
        until_ms: None,
        created_ms: 0,
    }
}

impl Api {
    /// Stores a key whose text is its name.
    async fn put_key(&self, key: ApiKey) {
        self.backend
            .ask(DirectoryRequest::PutKey(key))
            .await
            .unwrap();
    }

    async fn call_as(&self, key: &str, method: &str, path: &str, body: &Value) -> ApiResponse {
        let headers = [("authorization", format!("Bearer {key}"))];
        let headers = headers
            .each_ref()
            .map(|(name, value)| (*name, value.as_str()));
        self.call(method.parse().unwrap(), path, &headers, body.to_string())
            .await
    }
}

#[tokio::test]
async fn every_route_needs_its_role() {
    let api = start(KeyPolicy::Required).await;
    for role in Role::ALL {
        api.put_key(key(&role.to_string(), &[role])).await;
    }
    for route in GROUPS
        .iter()
        .flat_map(Group::routes)
        .filter(|route| route.rule.access != Access::Pusher && route.method != "HEAD")
    {
        let method = route.method;
        let rule = route.rule;
        let mut path = path_of(route.path);
        if route.path == "/v1/watch" {
            // A watch does not end, unless its query is refused.
            path.push_str("?types=none");
        }
        if route.path.ends_with("/messages") && method == "GET" {
            // Payloads need a second role.
            path.push_str("?last=0");
        }
        let of = async |key: &str| api.call_as(key, method, &path, &json!({})).await;
        let access = match rule.access {
            Access::Metrics => Access::Role(Role::Read),
            other => other,
        };
        let Access::Role(needed) = access else {
            assert!(
                ![401, 403].contains(&of("").await.status),
                "{method} {path}"
            );
            continue;
        };
        for stranger in ["", "unknown"] {
            let refused = of(stranger).await;
            assert_eq!(
                refused.error(),
                (401, "unauthorized".into()),
                "{method} {path} with {stranger:?}"
            );
            assert_eq!(refused.header("www-authenticate"), Some("Bearer"));
        }
        for role in Role::ALL {
            let got = of(&role.to_string()).await;
            if role.includes(needed) {
                assert!(
                    ![401, 403, 500].contains(&got.status),
                    "{method} {path} as {role}: {:?}",
                    got.body
                );
            } else {
                assert_eq!(
                    got.error(),
                    (403, "forbidden".into()),
                    "{method} {path} as {role}"
                );
                assert_eq!(got.json()["role"], json!(needed.to_string()));
            }
        }
    }
}

/// Path of a route with `x` for each parameter.
fn path_of(route: &str) -> String {
    let parts: Vec<_> = route
        .split('/')
        .map(|part| if part.contains('{') { "x" } else { part })
        .collect();
    parts.join("/")
}

#[tokio::test]
async fn a_policy_says_whether_keys_are_needed() {
    let ban = json!({});
    for (policy, statuses) in [
        (KeyPolicy::Ignored, [200, 200, 200, 200]),
        (KeyPolicy::Accepted, [200, 200, 403, 200]),
        (KeyPolicy::Required, [401, 401, 403, 200]),
    ] {
        let api = start(policy).await;
        api.put_key(key("reader", &[Role::Read])).await;
        api.put_key(key("controller", &[Role::Control])).await;
        let mut got = Vec::new();
        for key in ["", "unknown", "reader", "controller"] {
            got.push(api.call_as(key, "PUT", "/v1/bans/a", &ban).await.status);
        }
        assert_eq!(got, statuses, "{policy:?}");
    }
}

#[tokio::test]
async fn a_key_may_be_in_either_header_and_ends_with_its_time() {
    let api = start(KeyPolicy::Required).await;
    api.put_key(key("reader", &[Role::Read])).await;
    api.put_key(ApiKey {
        until_ms: Some(1),
        ..key("old", &[Role::Read])
    })
    .await;
    for (headers, status) in [
        (&[("x-api-key", "reader")][..], 200),
        (&[("authorization", "bearer   reader ")], 200),
        (
            &[("authorization", "Basic dTpw"), ("x-api-key", "reader")],
            200,
        ),
        (
            &[("authorization", "Bearer reader"), ("x-api-key", "old")],
            400,
        ),
        (&[("x-api-key", "old")], 401),
        (&[("authorization", "Basic dTpw")], 401),
    ] {
        assert_eq!(
            api.call(Method::GET, "/v1/info", headers, "").await.status,
            status,
            "{headers:?}"
        );
    }
    let expired = api
        .call(Method::GET, "/v1/info", &[("x-api-key", "old")], "")
        .await;
    assert!(
        expired.json()["error"]["message"]
            .as_str()
            .unwrap()
            .contains("expired")
    );
}

#[tokio::test]
async fn a_process_without_keys_refuses_for_now_unless_keys_are_optional() {
    for (policy, status) in [(KeyPolicy::Required, 503), (KeyPolicy::Accepted, 200)] {
        let api = start(policy).await;
        api.backend.configure(|overrides| {
            overrides.keys_unknown = Some("the keys are not loaded yet".into())
        });
        let got = api.call_as("reader", "GET", "/v1/info", &json!({})).await;
        assert_eq!(got.status, status);
        assert!(
            status == 200 || got.json()["error"]["temporary"] == json!(true),
            "{:?}",
            got.body
        );
        assert_eq!(api.get("/livez").await.status, 200);
    }
}

#[tokio::test]
async fn health_is_open_by_its_setting_and_metrics_need_a_reader() {
    let access = AccessPolicy {
        keys: KeyPolicy::Required,
        open_health: false,
        open_metrics: false,
    };
    let closed = Api::with(
        ApiLimits {
            access,
            ..ApiLimits::default()
        },
        ServeLimits::default(),
    )
    .await;
    closed.put_key(key("gateway", &[Role::Gateway])).await;
    let open = start(KeyPolicy::Required).await;
    assert_eq!(open.get("/metrics").await.status, 401);
    let metrics = closed
        .call_as("gateway", "GET", "/metrics", &json!({}))
        .await;
    assert_eq!(metrics.status, 403);

    for path in ["/livez", "/readyz"] {
        assert_eq!(
            (open.get(path).await.status, closed.get(path).await.status),
            (200, 401),
            "{path}"
        );
        assert_eq!(
            closed
                .call_as("gateway", "GET", path, &json!({}))
                .await
                .status,
            200,
            "any key is enough: {path}"
        );
    }
}

/// API with the connections of `acme:1` and `bob`, in this order, and two keys for `acme:*`. One of
/// them also reaches the topics `room:*`.
async fn with_tenants() -> (Api, [String; 2]) {
    let api = start(KeyPolicy::Required).await;
    api.put_key(key("admin", &[Role::Admin])).await;
    let of_users = |name| ApiKey {
        users: vec!["acme:*".into()],
        ..key(name, &[Role::Read, Role::Push, Role::Control])
    };
    api.put_key(of_users("users")).await;
    api.put_key(ApiKey {
        topics: vec!["room:*".into()],
        ..of_users("acme")
    })
    .await;
    let opened = json!({"gateway": "gw", "nonce": "n", "url": "ws://x/ws"});
    let session = api.call_as("admin", "POST", SYNC, &opened).await.json()["session"].clone();
    let op = |serial: u64, user: &str| json!({"op": "register", "serial": serial, "user": user});
    let done = api
        .call_as(
            "admin",
            "POST",
            SYNC,
            &json!({"gateway": "gw", "nonce": "n", "session": session, "ops": [op(1, "acme:1"), op(2, "bob")]}),
        )
        .await
        .json();
    let connections = [0, 1].map(|n| {
        done["results"][n]["connection"]
            .as_str()
            .unwrap()
            .to_owned()
    });
    (api, connections)
}

#[tokio::test]
async fn a_key_with_patterns_reaches_only_what_they_name() {
    let (api, [ours, other]) = with_tenants().await;
    let data = json!({"data": 1});
    let none = json!({});
    let topics = |topic: &str| json!({"topics": [topic]});
    for (method, path, body, status) in [
        ("GET", "/v1/users/acme:1", &none, 200),
        ("GET", "/v1/users/acme%3A1", &none, 200),
        ("GET", "/v1/users/bob", &none, 403),
        ("GET", "/v1/%75sers/bob/", &none, 403),
        ("HEAD", "/v1/users/bob", &none, 403),
        ("GET", "/v1/users/bob/history", &none, 403),
        (
            "POST",
            "/v1/users:lookup",
            &json!({"users": ["acme:1"]}),
            200,
        ),
        (
            "POST",
            "/v1/users:lookup",
            &json!({"users": ["acme:1", "bob"]}),
            403,
        ),
        ("POST", "/v1/users/acme:1/push", &data, 200),
        ("POST", "/v1/users/bob/push", &data, 403),
        ("GET", &format!("/v1/connections/{ours}"), &none, 200),
        ("GET", &format!("/v1/connections/{other}"), &none, 403),
        ("POST", &format!("/v1/connections/{ours}/push"), &data, 200),
        ("POST", &format!("/v1/connections/{other}/push"), &data, 403),
        ("POST", "/v1/connections/c-999-1/push", &data, 404),
        ("POST", "/v1/connections/nonsense/push", &data, 404),
        ("DELETE", &format!("/v1/connections/{other}"), &none, 403),
        ("PUT", &format!("/v1/connections/{other}/meta"), &none, 403),
        ("DELETE", "/v1/connections/c-999-1", &none, 404),
        ("GET", "/v1/connections", &none, 403),
        ("GET", "/v1/connections?user=acme:1", &none, 200),
        ("GET", "/v1/connections?user=bob", &none, 403),
        ("GET", "/v1/connections?topic=room:7", &none, 200),
        ("GET", "/v1/connections?topic=hall", &none, 403),
        ("GET", "/v1/topics/room:7", &none, 200),
        ("GET", "/v1/topics/hall/members", &none, 403),
        ("POST", "/v1/topics/hall/push", &data, 403),
        ("POST", "/v1/users/acme:1/subscribe", &topics("hall"), 403),
        ("POST", "/v1/users/bob/subscribe", &topics("room:7"), 403),
        (
            "POST",
            "/v1/users/acme:1/disconnect",
            &json!({"code": 1}),
            400,
        ),
        ("POST", "/v1/users/bob/disconnect", &none, 403),
        ("PUT", "/v1/bans/bob", &none, 403),
        ("POST", "/v1/broadcast", &data, 403),
        ("GET", "/v1/stats", &none, 403),
        ("GET", "/v1/bans", &none, 403),
        ("GET", "/v1/webhooks", &none, 403),
        ("GET", "/v1/watch", &none, 403),
        ("GET", "/v1/watch?user=bob", &none, 403),
        ("GET", "/v1/watch?prefix=ac", &none, 403),
        ("GET", "/v1/info", &none, 200),
    ] {
        let got = api.call_as("acme", method, path, body).await;
        assert_eq!(got.status, status, "{method} {path}: {:?}", got.body);
        let text = String::from_utf8_lossy(&got.body);
        assert!(
            !path.contains(&other) || !text.contains("bob"),
            "the owner of a connection is told: {text}"
        );
    }
    assert_eq!(
        api.call_as("users", "POST", "/v1/topics/room:7/push", &data)
            .await
            .status,
        403
    );
    for feed in ["user=acme:1", "prefix=acme:"] {
        api.backend.configure(|overrides| {
            overrides.feed_refused = Some(crate::FeedError::Unavailable("no".into()))
        });
        let got = api
            .call_as("users", "GET", &format!("/v1/watch?{feed}"), &none)
            .await;
        assert_eq!(got.status, 503, "the feed is asked for: {feed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_with_its_key() {
    let backend = TestBackend::new();
    backend
        .ask(DirectoryRequest::PutKey(key("reader", &[Role::Read])))
        .await
        .unwrap();
    let access = AccessPolicy {
        keys: KeyPolicy::Required,
        ..AccessPolicy::default()
    };
    let mut router = router(
        backend.clone(),
        ApiLimits {
            access,
            ..ApiLimits::default()
        },
    );
    let request = Request::get("/v1/watch")
        .header("x-api-key", "reader")
        .body(Body::empty())
        .unwrap();
    let mut watch = router
        .call(request)
        .await
        .unwrap()
        .into_body()
        .into_data_stream();
    let minute = Duration::from_secs(60);
    let mut until_over =
        async || timeout(minute, async { while watch.next().await.is_some() {} }).await;
    assert!(
        until_over().await.is_err(),
        "it goes on while the key is valid"
    );
    backend
        .ask(DirectoryRequest::RemoveKey {
            name: "reader".into(),
        })
        .await
        .unwrap();
    assert!(until_over().await.is_ok());
}

#[tokio::test]
async fn a_forbidden_part_of_a_batch_is_refused_alone() {
    let api = start(KeyPolicy::Required).await;
    api.put_key(ApiKey {
        users: vec!["acme:*".into()],
        ..key("acme", &[Role::Push])
    })
    .await;
    let item = |field: &str, target: &str| json!({field: target, "data": 1});
    let items = json!({"items": [item("user", "acme:1"), item("user", "bob"), item("topic", "t"),
                                 item("connection", "c-9-9")]});
    let results = api
        .call_as("acme", "POST", "/v1/push:batch", &items)
        .await
        .json()["results"]
        .clone();
    let codes: Vec<_> = (0..4)
        .map(|n| results[n]["error"]["code"].as_str().unwrap())
        .collect();
    assert_eq!(codes, ["offline", "forbidden", "forbidden", "offline"]);
    let users = json!({"users": ["bob", "acme:1"], "data": 1});
    let pushed = api
        .call_as("acme", "POST", "/v1/users:push", &users)
        .await
        .json();
    assert_eq!(pushed["outcomes"], json!({"forbidden": 1, "offline": 1}));
    assert_eq!(
        (
            &pushed["results"][0]["user"],
            &pushed["results"][0]["outcome"]
        ),
        (&json!("bob"), &json!("forbidden"))
    );
    let none = api
        .call_as(
            "acme",
            "POST",
            "/v1/users:push",
            &json!({"users": ["bob"], "data": 1}),
        )
        .await;
    assert_eq!(
        (none.status, &none.json()["outcomes"]),
        (200, &json!({"forbidden": 1}))
    );
}

#[tokio::test]
async fn a_key_is_slowed_down_alone() {
    let api = start(KeyPolicy::Required).await;
    api.put_key(ApiKey {
        rate_per_s: 1,
        ..key("slow", &[Role::Read])
    })
    .await;
    api.put_key(key("fast", &[Role::Read])).await;
    let refused = async {
        loop {
            let got = api.call_as("slow", "GET", "/v1/info", &json!({})).await;
            if got.status != 200 {
                return got;
            }
        }
    };
    let refused = timeout(patience(), refused)
        .await
        .expect("more than one request a second is refused");
    assert_eq!(
        (refused.error(), refused.header("retry-after")),
        ((429, "rate_limited".into()), Some("1"))
    );
    assert_eq!(
        api.call_as("fast", "GET", "/v1/info", &json!({}))
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn a_key_is_made_listed_without_its_text_and_revoked() {
    let api = start(KeyPolicy::Required).await;
    api.put_key(key("admin", &[Role::Admin])).await;
    let name = "ci \"prod\" ü";
    let body = json!({"name": name, "roles": ["push", "read"], "ttl": "90d", "users": ["acme:*"], "rate_per_second": 50});
    let made = api.call_as("admin", "POST", "/v1/keys", &body).await;
    assert_eq!(made.status, 201, "{:?}", made.body);
    let text = made.json()["key"].as_str().unwrap().to_owned();
    assert!(text.starts_with("swk_") && text.len() == 47, "{text}");
    assert_eq!(
        api.call_as(&text, "GET", "/v1/users/acme:1", &json!({}))
            .await
            .status,
        200
    );
    assert_eq!(
        api.call_as("admin", "POST", "/v1/keys", &body)
            .await
            .error(),
        (409, "conflict".into())
    );

    let list = api.call_as("admin", "GET", "/v1/keys", &json!({})).await;
    let listed = &list.json()["keys"][1];
    assert_eq!(
        (&listed["name"], &listed["roles"]),
        (&json!(name), &json!(["read", "push"]))
    );
    let shown = String::from_utf8(list.body.to_vec()).unwrap();
    assert!(!shown.contains(&text) && !shown.contains("hash"), "{shown}");

    let path = "/v1/keys/ci%20%22prod%22%20%C3%BC";
    assert_eq!(
        api.call_as("admin", "DELETE", path, &json!({}))
            .await
            .status,
        204
    );
    assert_eq!(
        api.call_as(&text, "GET", "/v1/users/acme:1", &json!({}))
            .await
            .status,
        401
    );
    assert_eq!(
        api.call_as("admin", "DELETE", path, &json!({}))
            .await
            .error(),
        (404, "not_found".into())
    );
}

#[tokio::test]
async fn the_audit_log_has_successes_and_refusals_and_no_strangers() {
    let api = start(KeyPolicy::Required).await;
    api.put_key(key("admin", &[Role::Admin])).await;
    api.put_key(key("reader", &[Role::Read])).await;
    let none = json!({});
    let user = "/v1/bans/a%22b%20%C3%BC%3Cb%3E";
    assert_eq!(api.call_as("admin", "PUT", user, &none).await.status, 200);
    assert_eq!(
        api.call_as("admin", "PUT", "/v1/bans/a%0Ab", &none)
            .await
            .status,
        400
    );
    assert_eq!(
        api.call_as("reader", "DELETE", user, &none).await.status,
        403
    );
    assert_eq!(
        api.call_as("stranger", "DELETE", user, &none).await.status,
        401
    );
    assert_eq!(
        api.call_as("admin", "GET", "/v1/bans", &none).await.status,
        200
    );
    let headers = [("x-api-key", "admin"), ("x-request-id", "r-1")];
    let made = api
        .call(
            Method::POST,
            "/v1/keys",
            &headers,
            r#"{"name":"new","roles":[]}"#,
        )
        .await;
    assert_eq!(made.status, 400);

    let list = async |query: &str| {
        api.call_as("admin", "GET", &format!("/v1/audit{query}"), &none)
            .await
            .json()
    };
    let all = list("").await;
    let texts = |list: &Value| -> Vec<[String; 4]> {
        let entries = list["entries"].as_array().unwrap();
        let text = |entry: &Value, name: &str| {
            entry[name]
                .as_str()
                .map_or_else(|| entry[name].to_string(), str::to_owned)
        };
        entries
            .iter()
            .map(|entry| ["action", "key", "target", "status"].map(|name| text(entry, name)))
            .collect()
    };
    let expected = [
        ["key.create", "admin", "new", "400"],
        ["user.unban", "reader", "a\"b ü<b>", "403"],
        ["user.ban", "admin", "a\u{fffd}b", "400"],
        ["user.ban", "admin", "a\"b ü<b>", "200"],
    ];
    assert_eq!(texts(&all), expected);
    let first = &all["entries"][0];
    assert_eq!(
        (&first["request_id"], &first["from"], &first["process"]),
        (&json!("r-1"), &json!("127.0.0.1"), &json!("node 1"))
    );
    assert_eq!(texts(&list("?key=reader").await), expected[1..2]);
    assert_eq!(
        texts(&list("?user=a%22b%20%C3%BC%3Cb%3E&limit=1").await),
        expected[1..2]
    );
    let page = list("?limit=3").await;
    let next = list(&format!(
        "?limit=3&cursor={}",
        page["next_cursor"].as_str().unwrap()
    ))
    .await;
    assert_eq!(
        (texts(&next), &next["next_cursor"]),
        (vec![expected[3].map(str::to_owned)], &Value::Null)
    );
}

#[tokio::test]
async fn an_answer_does_not_depend_on_the_audit_log() {
    let api = start(KeyPolicy::Ignored).await;
    let before = api.backend.revision();
    assert_eq!(api.put("/v1/bans/a", json!({})).await.status, 200);
    assert_eq!(
        api.backend.revision(),
        before + 1,
        "without keys, nothing but the ban is stored"
    );
}

#[tokio::test]
async fn other_processes_and_preflights_need_no_key() {
    let access = AccessPolicy {
        keys: KeyPolicy::Required,
        ..AccessPolicy::default()
    };
    let limits = ApiLimits {
        access,
        cors_origins: vec!["https://a.b".parse().unwrap()],
        ..ApiLimits::default()
    };
    let mut router = router(TestBackend::new(), limits.clone());
    for (is_trusted, status) in [(true, 200), (false, 401)] {
        let mut request = Request::get("/v1/stats").body(Body::empty()).unwrap();
        if is_trusted {
            request.extensions_mut().insert(TrustedProcess);
        }
        assert_eq!(router.call(request).await.unwrap().status(), status);
    }
    let api = Api::with(limits, ServeLimits::default()).await;
    let asked = [
        ("origin", "https://a.b"),
        ("access-control-request-method", "PUT"),
        ("access-control-request-headers", "x-api-key,authorization"),
    ];
    let preflight = api.call(Method::OPTIONS, "/v1/bans/a", &asked, "").await;
    let allowed = preflight
        .header("access-control-allow-headers")
        .unwrap_or_default();
    assert!(
        preflight.status == 200
            && allowed.contains("x-api-key")
            && allowed.contains("authorization"),
        "{allowed}"
    );
}
