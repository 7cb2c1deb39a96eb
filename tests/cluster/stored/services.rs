//! Stored messages as services and operators see them: routes, keys, Rust SDK and command line.

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_client::{Client, Error, ErrorCode, Push, To};

use crate::harness::{Answer, Cluster, Http, eventually, patience};
use crate::service_libraries::inbox::Inbox;
use crate::tenancy::create_app;

const INBOX: &str = "/v1/users/alice/messages";

/// Sets a rule that covers the topic `room:0`, and waits until all processes reach the store.
pub async fn set_rule(cluster: &Cluster, http: &Http, rule: Value) {
    let api = cluster.node(1).api();
    eventually("the rule is set", async || {
        let answer = http
            .send(Method::PUT, &api, "/v1/message-rules/all", &[], Some(&rule))
            .await
            .ok()?;
        assert!([200, 503].contains(&answer.status), "{}", answer.body);
        (answer.status == 200).then_some(())
    })
    .await;
    for api in cluster.apis() {
        eventually("the store answers", async || {
            (http
                .get(&api, "/v1/topics/room:0/messages?last=0")
                .await
                .status
                == 200)
                .then_some(())
        })
        .await;
    }
}

/// Starts a node and a gateway, with a rule for all users and for the topics `room:*`.
pub async fn start() -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    set_rule(&cluster, &cluster.http, everything()).await;
    cluster
}

fn everything() -> Value {
    json!({ "users": ["*"], "topics": ["room:*"] })
}

/// Stores a message for alice, and returns the answer.
async fn store(http: &Http, api: &str, mut push: Value) -> Value {
    push["store"] = json!(true);
    let answer = http.post(api, "/v1/users/alice/push", push).await;
    assert!(answer.body["position"].is_string(), "{}", answer.body);
    answer.body
}

async fn delete(http: &Http, api: &str, path: &str) -> Answer {
    http.send(Method::DELETE, api, path, &[], None)
        .await
        .unwrap()
}

fn payloads(page: &Value) -> Vec<Value> {
    page["messages"]
        .as_array()
        .unwrap_or_else(|| panic!("{page}"))
        .iter()
        .map(|one| one["data"].clone())
        .collect()
}

fn since(answer: &Value) -> String {
    format!("since={}", answer["position"].as_str().unwrap())
}

/// Follows the inbox in pages of 2, at one process after the other. Returns the payloads, with
/// `"gap"` ahead of each page that reports one.
async fn follow(cluster: &Cluster, mut start: String) -> Value {
    let mut seen = Vec::new();
    for api in cluster.apis().iter().cycle().take(20) {
        let page = cluster
            .http
            .get(api, &format!("{INBOX}?limit=2&{start}"))
            .await
            .body;
        seen.extend((page["recovered"] == false).then(|| json!("gap")));
        seen.extend(payloads(&page));
        if page["more"] == false {
            return seen.into();
        }
        start = since(&page);
    }
    panic!("the pages do not end: {seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_gets_each_message_once_and_learns_of_trimmed_and_deleted_ones() {
    let cluster = Cluster::start(1, 1).await;
    let (http, api) = (&cluster.http, &cluster.gateway("gw-1").api());
    for refused in [http.get(api, INBOX).await, delete(http, api, INBOX).await] {
        assert_eq!(
            (refused.status, &refused.body["error"]["code"]),
            (409, &json!("conflict"))
        );
        assert!(
            refused.body["error"]["message"]
                .as_str()
                .unwrap()
                .contains("rule"),
            "{}",
            refused.body
        );
    }
    set_rule(
        &cluster,
        http,
        json!({ "users": ["*"], "topics": ["room:*"], "count": 5 }),
    )
    .await;
    let empty = http.get(api, &format!("{INBOX}?last=0")).await.body;
    let mut pushed = Vec::new();
    for n in 1..=7 {
        pushed.push(store(http, api, json!({ "data": n })).await);
    }
    for (start, seen) in [
        (String::new(), json!([3, 4, 5, 6, 7])),
        (String::from("since=&last=3"), json!([5, 6, 7])),
        (String::from("last=99"), json!([3, 4, 5, 6, 7])),
        (String::from("last=0"), json!([])),
        (since(&empty), json!(["gap", 3, 4, 5, 6, 7])),
        (since(&pushed[1]), json!([3, 4, 5, 6, 7])),
        (since(&pushed[4]) + "&last=1", json!([6, 7])),
        (
            String::from("since=1fffffffffffff-00000000"),
            json!(["gap"]),
        ),
    ] {
        assert_eq!(follow(&cluster, start.clone()).await, seen, "{start}");
    }
    assert_eq!(
        http.get(api, &format!("{INBOX}?last=0")).await.body["position"],
        pushed[6]["position"]
    );
    for query in ["since=7", "last=-1", "limit=0", "limit=10001"] {
        let refused = http.get(api, &format!("{INBOX}?{query}")).await;
        let message = refused.body["error"]["message"].as_str().unwrap();
        assert!(
            refused.status == 400 && message.starts_with(query.split('=').next().unwrap()),
            "{message}"
        );
    }

    for deleted in [5, 0] {
        assert_eq!(
            delete(http, api, INBOX).await.body,
            json!({ "deleted": deleted })
        );
    }
    assert_eq!(follow(&cluster, since(&pushed[5])).await, json!(["gap"]));
    store(http, api, json!({ "data": 8 })).await;
    assert_eq!(follow(&cluster, since(&pushed[5])).await, json!(["gap", 8]));
    assert_eq!(follow(&cluster, since(&pushed[6])).await, json!([8]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_have_all_fields_are_bounded_in_bytes_and_fail_without_the_store() {
    let mut cluster = Cluster::start(1, 1).await;
    let (http, api) = (&cluster.http.clone(), &cluster.gateway("gw-1").api());
    set_rule(
        &cluster,
        http,
        json!({ "users": ["*"], "topics": ["room:*"], "bytes": 8 << 20 }),
    )
    .await;
    let binary = store(
        http,
        api,
        json!({ "data_b64": "AP8=", "event": "e", "devices": ["ios"] }),
    )
    .await;
    store(http, api, json!({ "data": null })).await;
    let page = http.get(api, INBOX).await.body;
    let (first, second) = (&page["messages"][0], &page["messages"][1]);
    let (id, position, at) = (
        &binary["id"],
        &binary["position"],
        first["at"].as_str().unwrap(),
    );
    let expected = json!({ "id": id, "position": position, "at": at, "event": "e", "data_b64": "AP8=", "devices": ["ios"] });
    assert_eq!((first, second.get("data")), (&expected, Some(&Value::Null)));

    for _ in 0..3 {
        store(http, api, json!({ "data": "x".repeat(400_000) })).await;
    }
    let large = http
        .get(api, &format!("{INBOX}?{}", since(&page)))
        .await
        .body;
    assert_eq!(
        json!([payloads(&large).len(), large["more"], large["recovered"]]),
        json!([2, true, true])
    );

    cluster.nodes.get_mut(&1).unwrap().kill();
    for failed in [http.get(api, INBOX).await, delete(http, api, INBOX).await] {
        assert_eq!(
            (failed.status, &failed.body["error"]["code"]),
            (503, &json!("unavailable"))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_patterns_and_apps_limit_reads_and_deletes_and_the_audit_log_has_deletes() {
    let cluster = Cluster::start_secured(1, 1).await;
    let (admin, api) = (&cluster.http, &cluster.gateway("gw-1").api());
    let shop = create_app(&cluster, "shop").await;
    set_rule(&cluster, admin, everything()).await;
    store(admin, api, json!({ "data": "default" })).await;
    assert_eq!(
        shop.get(api, INBOX).await.status,
        409,
        "a rule belongs to its app"
    );
    set_rule(&cluster, &shop, everything()).await;
    store(&shop, api, json!({ "data": "shop" })).await;
    assert_eq!(payloads(&shop.get(api, INBOX).await.body), ["shop"]);
    assert_eq!(
        payloads(&admin.get(api, &format!("{INBOX}?app=shop")).await.body),
        ["shop"]
    );
    assert_eq!(delete(&shop, api, INBOX).await.body["deleted"], 1);
    assert_eq!(payloads(&admin.get(api, INBOX).await.body), ["default"]);

    for (name, roles, statuses) in [
        ("dashboard", &["read"][..], [403, 200, 403]),
        ("sender", &["push"], [403, 403, 403]),
        ("service", &["read", "push"], [200, 200, 403]),
        ("moderator", &["control"], [403, 403, 200]),
    ] {
        let key = cluster.create_key(name, roles).await;
        for path in [INBOX, "/v1/topics/room:7/messages"] {
            let now = key.get(api, &format!("{path}?last=0")).await;
            let answers = [key.get(api, path).await, now, delete(&key, api, path).await];
            assert_eq!(
                answers.map(|answer| answer.status),
                statuses,
                "{name} at {path}"
            );
        }
        let with_both = key
            .get(api, &format!("{INBOX}?last=0&since=1-00000000"))
            .await;
        assert_eq!(with_both.status, statuses[0], "{name}");
    }
    let key = json!({ "name": "of-bob", "roles": ["read", "push", "control"], "users": ["bob"] });
    let of_bob = admin.with_key(
        admin.post(api, "/v1/keys", key).await.body["key"]
            .as_str()
            .unwrap(),
    );
    for (path, status) in [
        ("/v1/users/bob/messages", 200),
        (INBOX, 403),
        ("/v1/topics/room:7/messages", 403),
    ] {
        assert_eq!(
            [
                of_bob.get(api, path).await.status,
                delete(&of_bob, api, path).await.status
            ],
            [status; 2]
        );
    }
    let audit = admin.get(api, "/v1/audit?key=moderator").await.body;
    let entries =
        [0, 1].map(|n| json!([audit["entries"][n]["action"], audit["entries"][n]["target"]]));
    assert_eq!(
        entries,
        [
            json!(["topic.delete_messages", "room:7"]),
            json!(["user.delete_messages", "alice"])
        ]
    );
}

fn client(apis: &str) -> Client {
    Client::builder(apis)
        .wait_at_most(patience())
        .build()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_stores_reads_and_deletes() {
    let cluster = start().await;
    let client = client(&cluster.gateway("gw-1").api());
    let _bob = cluster.connect("gw-1", "bob").await;
    let push = |data: Value| {
        Push::json(&data)
            .unwrap()
            .wait_at_most(patience().min(std::time::Duration::from_secs(60)))
    };
    let first = client
        .push_stored(To::User("a/b"), &push(json!(1)))
        .await
        .unwrap();
    assert_eq!(first.offline, Some(true));
    let results = client
        .push_stored_to_users(&["a/b", "bob"], &push(Value::Null))
        .await
        .unwrap();
    assert_eq!(
        [results[0].offline, results[1].offline],
        [Some(true), Some(false)]
    );
    client
        .push(To::User("a/b"), &push(json!(3)).store(true))
        .await
        .unwrap();

    let mut pages = client
        .user_messages("a/b")
        .since(first.position)
        .page_size(1);
    let mut seen = Vec::new();
    while let Some(page) = pages.next().await.unwrap() {
        assert!(
            page.recovered && page.messages.len() == 1 && seen.len() < 2,
            "{page:?}"
        );
        seen.push((
            page.messages[0].data.as_ref().unwrap().0.to_string(),
            page.position,
        ));
    }
    assert_eq!(
        (&*seen[0].0, &*seen[1].0, Some(&seen[0].1)),
        ("null", "3", results[0].position.as_ref())
    );
    assert_eq!(client.delete_user_messages("a/b").await.unwrap(), 3);

    let unstored = client
        .push(To::Topic("room:7"), &push(json!(4)).store(false))
        .await;
    assert!(
        matches!(unstored, Err(Error::Offline { .. })),
        "{unstored:?}"
    );
    let stored = client
        .push_stored(To::Topic("room:7"), &push(json!(5)))
        .await
        .unwrap();
    assert_eq!(
        client
            .topic_messages("room:7")
            .last(0)
            .next()
            .await
            .unwrap()
            .unwrap()
            .position,
        stored.position
    );
    assert_eq!(client.delete_topic_messages("room:7").await.unwrap(), 1);
    let without_rule = client
        .push_stored(To::Topic("hall"), &push(json!(6)))
        .await
        .unwrap_err();
    assert_eq!(without_rule.code(), Some(ErrorCode::Conflict));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_stores_once_if_an_answer_is_lost() {
    let cluster = start().await;
    let (mut proxy, api) = (Inbox::open().await, cluster.gateway("gw-1").api());
    let (client, push) = (
        client(&format!("{},{api}", proxy.url)),
        Push::json(&1).unwrap(),
    );
    let (stored, lost) = tokio::join!(
        client.push_stored(To::User("alice"), &push),
        proxy.lose_response(&cluster, &api)
    );
    assert_eq!(lost["position"], stored.unwrap().position);
    client.push_stored(To::User("alice"), &push).await.unwrap();
    assert_eq!(
        follow(&cluster, String::new()).await,
        json!([1, 1]),
        "each call has its own key"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_stores_lists_and_deletes() {
    let cluster = start().await;
    let run = async |line: &str, exit: i32| {
        let (code, out, err) = cluster.run(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(code, exit, "{line}: {out}{err}");
        (out, err)
    };
    let start = run("messages list --user a/b --last 0", 0).await.0;
    let (out, _) = run("push user --store a/b --event hi --data \"\u{202e}one\"", 0).await;
    assert!(
        out.contains("stored at position") && out.contains("offline"),
        "{out}"
    );
    run(
        &format!("push user a/b --store=yes --data \"{}\"", "é".repeat(200)),
        0,
    )
    .await;
    run("push user a/b --data 3", 3).await;
    let (out, err) = run("messages list --user a/b --limit 1", 0).await;
    assert!(
        out.contains(r#""\u{202e}one""#) && out.lines().count() == 2,
        "{out}"
    );
    let (badge, next) = err.trim().split_once("\nthere are more: ").unwrap();
    assert!(badge.ends_with("unconfirmed: 2"), "{badge}");
    let (out, _) = run(&format!("messages list --user a/b --no-headers {next}"), 0).await;
    assert!(
        out.trim().ends_with("éé…") && out.lines().count() == 1,
        "{out}"
    );
    assert_eq!(
        run("messages delete --user a/b", 0).await.0,
        "deleted 2 messages of a/b\n"
    );
    let (_, err) = run(
        &format!("messages list --user a/b --since {}", start.trim()),
        0,
    )
    .await;
    assert!(err.contains("messages are missing"), "{err}");

    run("push topic room:7 --data 1", 0).await;
    run("push topic room:7 --data 2 --store=false", 3).await;
    let (out, _) = run("messages list --topic room:7 -o json", 0).await;
    assert_eq!(payloads(&serde_json::from_str(&out).unwrap()), [1]);
    for line in [
        "push topic hall --store --data 1",
        "messages list --topic hall",
        "messages delete --topic hall",
    ] {
        assert!(run(line, 1).await.1.contains("rule"), "{line}");
    }
    for line in [
        "messages delete",
        "messages list --user a --topic b",
        "messages list --user a --since 7",
    ] {
        run(line, 2).await;
    }
}
