//! Message rules and the choice of their store: changes, restarts, restores, apps and releases.

use std::sync::Arc;

use axum::http::Method;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_directory::{StreamKind, scope};
use switchboard_peer::{Directory, Settings};
use switchboard_test_kit::released_program;
use switchboard_wire::peer::{DEFAULT_CLUSTER, WatchFrom};

use crate::harness::{Answer, Cluster, Process, eventually};

const RULE: &str = "/v1/message-rules/all";
const STORE: &str = "/v1/message-store";

async fn place_of_store(cluster: &Cluster, api: &str) -> Value {
    let store = get(cluster, api, STORE).await;
    json!({ "engine": store["engine"], "node": store["node"] })
}

fn for_all() -> Value {
    json!({ "users": ["*"], "topics": ["*"] })
}

async fn send(cluster: &Cluster, method: Method, api: &str, path: &str, body: Value) -> Answer {
    cluster
        .http
        .send(
            method,
            api,
            path,
            &[],
            Some(&body).filter(|body| !body.is_null()),
        )
        .await
        .unwrap()
}

/// Repeats a `PUT` until it succeeds: a new leader first has to hear from all members.
async fn put(cluster: &Cluster, api: &str, path: &str, body: Value) -> Value {
    let done = async || {
        Some(send(cluster, Method::PUT, api, path, body.clone()).await)
            .filter(|put| put.status == 200)
    };
    eventually(&format!("PUT {path} succeeds"), done).await.body
}

async fn get(cluster: &Cluster, api: &str, path: &str) -> Value {
    let done = async || {
        cluster
            .http
            .try_get(api, path)
            .await
            .filter(|answer| answer.status == 200)
    };
    eventually(&format!("GET {path} succeeds"), done).await.body
}

/// Key of a user's inbox, as a new watcher learns it from a node.
async fn inbox_key(cluster: &Cluster, node: u64, user: &str) -> Option<Arc<str>> {
    let settings = Settings {
        cluster: DEFAULT_CLUSTER.into(),
        name: "a test".into(),
        nodes: vec![cluster.peer(node)],
    };
    let directory = Directory::new(settings);
    // The rules precede the first frame of the directory.
    let begun = async || {
        directory
            .watch(WatchFrom::Sessions)
            .await
            .ok()?
            .next()
            .await
            .ok()
    };
    eventually("a watch begins", begun).await;
    directory
        .rules()
        .current()
        .stream(StreamKind::Inbox, user)
        .map(|stream| stream.key)
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, words: &str) {
    assert!(
        answer.status == status && answer.body.to_string().contains(words),
        "{} {}",
        answer.status,
        answer.body
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_shows_each_change_also_the_300th_and_after_a_restart() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .start_gateway_with("gw-2", &["--replica", "lru:1000"])
        .await;
    cluster.wait_ready().await;
    let apis = cluster.apis();
    let change = async |name: usize, count: usize| {
        let (api, path) = (
            &apis[name % apis.len()],
            format!("/v1/message-rules/{name:02}"),
        );
        put(
            &cluster,
            api,
            &path,
            json!({ "topics": [format!("{name}:*")], "count": count }),
        )
        .await
    };
    for count in 1..=3 {
        for names in Vec::from_iter(0..100).chunks(20) {
            join_all(names.iter().map(|name| change(*name, count))).await;
        }
        for api in &apis {
            let rules = get(&cluster, api, "/v1/message-rules").await["rules"].take();
            assert_eq!(
                rules
                    .as_array()
                    .unwrap()
                    .iter()
                    .filter(|rule| rule["count"] == count)
                    .count(),
                100
            );
        }
    }
    assert_refused(
        &send(&cluster, Method::PUT, &apis[1], RULE, for_all()).await,
        409,
        "100 message rules",
    );
    for status in [204, 404] {
        assert_eq!(
            send(
                &cluster,
                Method::DELETE,
                &apis[2],
                "/v1/message-rules/07",
                Value::Null
            )
            .await
            .status,
            status
        );
    }

    // One change is in the snapshot, and one in the log.
    assert!(
        cluster
            .http
            .post(&apis[0], "/v1/cluster/snapshot", json!({}))
            .await
            .status
            < 300
    );
    put(&cluster, &apis[1], RULE, for_all()).await;
    let (before, key) = (
        get(&cluster, &apis[0], "/v1/message-rules").await,
        inbox_key(&cluster, 1, "ann").await,
    );
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    for api in &apis {
        assert_eq!(
            get(&cluster, api, "/v1/message-rules").await["rules"],
            before["rules"]
        );
        assert_eq!(
            place_of_store(&cluster, api).await,
            json!({ "engine": "embedded", "node": 1 })
        );
    }
    assert_eq!(inbox_key(&cluster, 1, "ann").await.unwrap(), key.unwrap());
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_requests_name_their_cause() {
    let cluster = Cluster::start(1, 0).await;
    let api = cluster.node(1).api();
    for (body, words) in [
        (json!({}), "at least one pattern"),
        (json!({ "users": [""] }), "users[0]"),
        (json!({ "topics": vec!["a"; 33] }), "at most 32"),
        (
            json!({ "users": ["*"], "count": 0 }),
            "count: 1 to 100000, not 0",
        ),
        (
            json!({ "users": ["*"], "age_s": 1_u64 << 32 }),
            "age_s: 1 to 31622400",
        ),
        (
            json!({ "users": ["*"], "bytes": (1 << 30) + 1 }),
            "bytes: 1 to 1073741824",
        ),
    ] {
        assert_refused(
            &send(&cluster, Method::PUT, &api, RULE, body).await,
            400,
            words,
        );
    }
    assert_refused(
        &send(&cluster, Method::DELETE, &api, RULE, Value::Null).await,
        404,
        "no message rule all",
    );
    assert_refused(
        &send(
            &cluster,
            Method::PUT,
            &api,
            STORE,
            json!({ "engine": "redis" }),
        )
        .await,
        409,
        "no URL of Redis",
    );
    assert_eq!(
        get(&cluster, &api, STORE).await,
        json!({ "engine": null, "node": null })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_outlast_their_rule_and_a_restore_but_not_their_app() {
    let mut cluster = Cluster::start(1, 1).await;
    let (api, ann, rule) = (
        cluster.gateway("gw-1").api(),
        scope::scoped("shop", "ann"),
        format!("{RULE}?app=shop"),
    );
    let app = async |cluster: &Cluster, method, path: &str, body| {
        let answer = send(cluster, method, &api, path, body).await;
        assert!(answer.status < 300, "{path}: {}", answer.body);
    };
    app(&cluster, Method::POST, "/v1/apps", json!({ "id": "shop" })).await;
    put(&cluster, &api, &rule, for_all()).await;
    let key = inbox_key(&cluster, 1, &ann).await;
    assert!(key.is_some() && inbox_key(&cluster, 1, "ann").await.is_none());
    for enabled in [false, true] {
        app(
            &cluster,
            Method::PATCH,
            "/v1/apps/shop",
            json!({ "enabled": enabled }),
        )
        .await;
        assert_eq!(inbox_key(&cluster, 1, &ann).await, key);
    }
    app(&cluster, Method::DELETE, &rule, Value::Null).await;
    assert_eq!(inbox_key(&cluster, 1, &ann).await, None);
    put(&cluster, &api, &rule, for_all()).await;

    let (file, dir) = (
        cluster.file("backup").display().to_string(),
        cluster.data_dir(2).display().to_string(),
    );
    assert_eq!(
        cluster
            .verb(&["snapshot", "save", &file, "--api", &cluster.node(1).api()])
            .await
            .code,
        0
    );
    put(&cluster, &api, "/v1/message-rules/later", for_all()).await;
    cluster.nodes.remove(&1).unwrap().kill();
    let restored = cluster
        .verb(&["snapshot", "restore", &file, "--data-dir", &dir])
        .await;
    assert_eq!(restored.code, 0, "{restored:?}");
    cluster.start_node_of(2, 2..=2, &[]).await;
    let api = cluster.node(2).api();
    eventually("a member has the store", async || {
        (get(&cluster, &api, STORE).await["node"] == 2).then_some(())
    })
    .await;
    assert_eq!(
        (
            inbox_key(&cluster, 2, &ann).await,
            inbox_key(&cluster, 2, "ann").await
        ),
        (key.clone(), None)
    );

    assert!(
        send(&cluster, Method::DELETE, &api, "/v1/apps/shop", Value::Null)
            .await
            .status
            < 300
    );
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/apps", json!({ "id": "shop" }))
            .await
            .status,
        201
    );
    assert_eq!(
        get(&cluster, &api, "/v1/message-rules?app=shop").await["rules"],
        json!([])
    );
    put(&cluster, &api, &rule, for_all()).await;
    assert_ne!(inbox_key(&cluster, 2, &ann).await.unwrap(), key.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_manages_rules_and_the_audit_log_names_the_changes() {
    let cluster = Cluster::start_secured(1, 0).await;
    let api = cluster.node(1).api();
    let run = async |line: &str| {
        cluster
            .verb(&[&line.split(' ').collect::<Vec<_>>()[..], &["--api", &api]].concat())
            .await
    };
    assert!(
        run("messages store")
            .await
            .out
            .contains("no message store yet")
    );
    assert_eq!(run("messages rules set a").await.code, 2);
    let set =
        run("messages rules set a/ü --topics c,d --topic a,b:* --count 5 --age 36h --bytes 2KiB")
            .await;
    assert!(
        set.code == 0
            && ["a/ü", "c d a,b:*", "36h", "2KiB"]
                .iter()
                .all(|cell| set.out.contains(cell)),
        "{set:?}"
    );
    assert_eq!(run("messages rules").await.out, set.out);
    let rule = json!({ "name": "a/ü", "topics": ["c", "d", "a,b:*"], "users": [], "count": 5, "age_s": 129_600, "bytes": 2048 });
    assert_eq!(
        run("messages rules list -o json").await.json()["rules"],
        json!([rule])
    );
    assert_eq!(run("messages store --engine embedded").await.code, 0);
    assert_eq!(run("messages rules remove a/ü").await.code, 0);
    let audit = get(&cluster, &api, "/v1/audit").await;
    let entries = audit["entries"].as_array().unwrap().iter().take(3);
    let entries: Value = entries
        .map(|entry| json!([entry["action"], entry["target"]]))
        .collect();
    assert_eq!(
        entries,
        json!([
            ["rule.remove", "a/ü"],
            ["store.engine", "embedded"],
            ["rule.set", "a/ü"]
        ])
    );
    assert!(
        run("messages rules remove a/ü")
            .await
            .err
            .contains("there is no message rule a/ü")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_development_cluster_has_inboxes_when_it_is_ready_and_admits_a_released_gateway() {
    let mut cluster = Cluster::found(0);
    let words = [
        "dev",
        "--ports",
        "auto",
        "--directories",
        "1",
        "--gateways",
        "0",
    ]
    .map(str::to_owned);
    let mut dev = Process::start(&words, &cluster.file("dev.log")).await;
    let address = |which: &str| {
        dev.ready()["directories"][0][which]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (api, peer) = (format!("http://{}", address("api")), address("peer"));
    let rule = json!({ "name": "inboxes", "topics": [], "users": ["*"], "count": 1000, "age_s": 86_400, "bytes": 1 << 20 });
    assert_eq!(
        get(&cluster, &api, "/v1/message-rules").await["rules"],
        json!([rule])
    );
    if let Some(old) = released_program() {
        cluster.program = old;
        cluster
            .start_gateway_with("gw-9", &["--directory", &peer, "--cluster", "dev"])
            .await;
        cluster.wait_ready().await;
        let mut client = cluster.connect("gw-9", "ann").await;
        cluster
            .http
            .post(&api, "/v1/users/ann/push", json!({ "data": 1 }))
            .await;
        assert_eq!(client.expect_push().await, 1);
    }
    dev.terminate();
    assert_eq!(dev.ended().await, 0);
}
