//! Servers as operators see them: in `GET /v1/servers`, and in the metrics and logs of carriers.

use serde_json::{Value, json};

use super::process::Stream;
use crate::harness::{Cluster, Http, LEASE, eventually, scaled};

const CHAT: &str = "application=chat&host=web-3&pid=4711&library=own&version=1.0";

/// Attaches a server of the application `chat` at `gw-1`, with one user of its own name.
async fn server(cluster: &Cluster, http: &Http, name: &str) -> Stream {
    let api = cluster.gateway("gw-1").api();
    let opened = Stream::try_open_as(&api, http.key(), Some(CHAT)).await;
    let mut stream = opened.unwrap().attached(name, 1, None).await;
    stream.register(&[name], &[]).await;
    stream
}

/// Waits for a complete list that has a value at a JSON pointer.
async fn list_with(http: &Http, api: &str, pointer: &str, value: Value) -> Value {
    eventually(&format!("{pointer} is {value}"), async || {
        let list = http.try_get(api, "/v1/servers").await?.body;
        (list["unknown"] == json!([]) && list.pointer(pointer) == Some(&value)).then_some(list)
    })
    .await
}

/// Waits for a line with all these parts in the log of `gw-1`.
async fn logged(cluster: &Cluster, parts: &[&str]) {
    eventually(&format!("the log has {parts:?}"), async || {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        let log = cluster.gateway("gw-1").log();
        log.lines().any(has_all).then_some(())
    })
    .await;
}

async fn delete(cluster: &Cluster, path: &str) {
    let api = cluster.node(1).api();
    let method = "DELETE".parse().unwrap();
    let answer = cluster.http.send(method, &api, path, &[], None).await;
    assert!(answer.unwrap().status < 300);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_dies_during_its_attach_ends_as_a_server_of_its_application() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let mut stream = Stream::try_open_as(&api, None, Some(CHAT)).await.unwrap();

    let lease_ms = scaled(LEASE).as_millis() as u64;
    let attach = json!({ "gateway": "early", "nonce": "n", "attachment": 1, "kinds": true, "lease_ms": lease_ms });
    stream.begin("attach", attach).await;
    drop(stream);

    list_with(&cluster.http, &api, "/ended/0/group", json!("chat")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_servers_of_an_application_are_one_row_with_their_ends_and_stalls() {
    let cluster = Cluster::start(1, 1).await;
    let http = &cluster.http;
    let api = cluster.gateway("gw-1").api();
    let mut ann = server(&cluster, http, "ann").await;

    // The process does not wait for the response.
    let mut tidy = server(&cluster, http, "tidy").await;
    tidy.begin("end", json!({ "fenced": true })).await;
    tidy.close().await;
    let list = list_with(http, &api, "/ended/0/cause", json!("closed")).await;
    assert_eq!(list["findings"], json!([]));
    logged(&cluster, &["stream has ended", "tidy", "Closed"]).await;

    for name in ["first", "second"] {
        drop(server(&cluster, http, name).await);
    }
    let row = json!({
        "name": "chat", "app": null, "servers": 1, "connections": 1, "unwell": 0,
        "hosts": ["web-3"], "libraries": ["own 1.0"], "keys": [], "carriers": ["gw-1"],
        "ends": { "closed": 1, "crashed": 2, "cut_off": 0, "key_revoked": 0 },
    });
    ann.sync(json!({})).await;
    for api in cluster.apis() {
        let list = list_with(http, &api, "/applications", json!([row])).await;
        assert_eq!(list["findings"].as_array().unwrap().len(), 1, "{list}");
        assert_eq!(list["findings"][0]["kind"], "crashes");
    }

    let gateways = http.get(&api, "/v1/gateways").await.body["gateways"].take();
    assert_eq!(gateways[0]["weight"], 0.0, "{gateways}");
    assert_eq!(gateways[1]["weight"], 1.0, "{gateways}");

    http.post(&api, "/v1/users/ann/push", json!({ "data": 1 }))
        .await;
    list_with(http, &api, "/findings/0/kind", json!("stalled")).await;
    let gauge = "switchboard_session_streams_stalled";
    let is_counted = async || (cluster.metric(&api, gauge).await == 1.0).then_some(());
    eventually("the stall is counted", is_counted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_have_their_cause_and_name_a_revoked_key() {
    let cluster = Cluster::start_secured(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    let node = cluster.node(1).api();
    let chat = cluster.create_key("chat-1", &["gateway"]).await;
    let reader = cluster.create_key("reader", &["read"]).await;
    let refuse = async |api: &str, http: &Http| {
        let opened = Stream::try_open_as(api, http.key(), Some(CHAT)).await;
        assert!(opened.is_err());
    };

    let mut ann = server(&cluster, &chat, "ann").await;
    let mut rival = Stream::try_open(&api, chat.key()).await.unwrap();
    rival.options = json!({ "nonce": "another" });
    assert_eq!(rival.attach("ann", 1, None).await.0, 409);
    refuse(&node, &chat).await;
    refuse(&api, &reader).await;

    delete(&cluster, "/v1/keys/chat-1").await;
    assert_eq!(ann.closed().await, Some(4401));
    for _ in 0..20 {
        refuse(&api, &chat).await;
    }

    for api in [&api, &node] {
        let list = list_with(&reader, api, "/findings/0/kind", json!("key_revoked")).await;
        let rows = list["refused"].as_array().unwrap().iter();
        let mut rows: Vec<_> = rows
            .map(|row| json!([row["cause"], row["key"], row["process"], row["count"]]))
            .collect();
        rows.sort_by_key(Value::to_string);
        let expected = json!([
            ["key", "chat-1", "gateway gw-1", 20],
            ["name_taken", "chat-1", "gateway gw-1", 1],
            ["not_a_gateway", "chat-1", "node 1", 1],
            ["role", "reader", "gateway gw-1", 1],
        ]);
        assert_eq!(json!(rows), expected);
    }

    let metrics = cluster.http.text(&api, "/metrics").await;
    let is_count = |line: &str| line.contains(r#"cause="key""#) && line.ends_with(" 20");
    assert!(metrics.lines().any(is_count), "{metrics}");

    logged(&cluster, &["stream is refused", "chat-1", "revoked"]).await;
    let log = cluster.gateway("gw-1").log();
    assert_eq!(log.matches("stream is refused").count(), 3, "{log}");
    assert!(!log.contains(chat.key().unwrap()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_of_an_app_sees_only_the_servers_of_that_app() {
    let cluster = Cluster::start_secured(1, 1).await;
    let admin = &cluster.http;
    let api = cluster.gateway("gw-1").api();
    let created = admin.post(&api, "/v1/apps", json!({ "id": "shop" })).await;
    assert_eq!(created.status, 201, "{}", created.body);
    let key = json!({ "name": "web", "roles": ["gateway", "read"], "app": "shop" });
    let created = admin.post(&api, "/v1/keys", key).await;
    let shop = admin.with_key(created.body["key"].as_str().unwrap());
    cluster.wait_for_key(&shop).await;

    let _ann = server(&cluster, admin, "ann").await;
    let _bob = server(&cluster, &shop, "bob").await;
    assert!(Stream::try_open(&api, None).await.is_err());

    for api in cluster.apis() {
        let own = list_with(&shop, &api, "/servers/0/key", json!("shop/web")).await;
        assert_eq!(own["servers"].as_array().unwrap().len(), 1);
        assert_eq!(own["refused"], json!([]));

        let all = list_with(admin, &api, "/applications/1/app", json!("shop")).await;
        assert_eq!(all["refused"][0]["cause"], "key");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_ends_when_its_streams_have_found_another_carrier() {
    let mut cluster = Cluster::start(1, 1).await;
    let http = cluster.http.clone();
    let api = cluster.node(1).api();
    let mut ann = server(&cluster, &http, "ann").await;

    http.post(&api, "/v1/gateways/gw-1/drain", json!({})).await;
    ann.frame("move").await;
    logged(&cluster, &["nowhere to go"]).await;
    list_with(&http, &api, "/findings/0/kind", json!("no_carrier")).await;
    assert!(!cluster.gateway("gw-1").log().contains("drained; it takes"));

    cluster.start_gateway("gw-2").await;
    http.wait_ready(&cluster.gateway("gw-2").api()).await;
    ann.frame("move").await;
    let _moved = ann.moved(&cluster, "gw-2", ("ann", 2)).await;
    logged(&cluster, &["stream has ended", "Moved"]).await;
    logged(&cluster, &["drained; it takes"]).await;
    list_with(&http, &api, "/findings", json!([])).await;

    // Without a directory the list says what it lacks.
    cluster.nodes.get_mut(&1).unwrap().kill();
    let list = http
        .get(&cluster.gateway("gw-2").api(), "/v1/servers")
        .await
        .body;
    assert_eq!(list["servers"][0]["name"], "ann", "{list}");
    assert_eq!(list["unknown"][0], "all directory nodes");
}
