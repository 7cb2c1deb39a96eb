//! Member rules: the command line, limits, restarts and backups.

use std::time::Duration;

use axum::http::Method;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::put_rule;
use crate::harness::{Answer, Cluster, eventually};

async fn put(cluster: &Cluster, api: &str, body: &Value) -> Answer {
    let path = "/v1/member-rules/rooms";
    let sent = cluster.http.send(Method::PUT, api, path, &[], Some(body));
    sent.await.unwrap()
}

async fn rules(cluster: &Cluster, api: &str) -> Vec<Value> {
    eventually("the rules are listed", async || {
        let answer = cluster.http.try_get(api, "/v1/member-rules").await?;
        answer.body["rules"].as_array().cloned()
    })
    .await
}

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, words: &str) {
    assert_eq!(answer.status, status, "{}", answer.body);
    assert!(answer.body.to_string().contains(words), "{}", answer.body);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_manages_rules_and_the_audit_log_names_the_changes() {
    let cluster = Cluster::start_secured(1, 0).await;
    let api = cluster.node(1).api();
    let run = async |line: &str| {
        let line = format!("member-rules {line} --api {api}");
        let words: Vec<_> = line.split_whitespace().collect();
        cluster.verb(&words).await
    };

    for line in [
        "set a",
        "set a --topic a --grace 5",
        "set a --topic a --grace 6m",
    ] {
        assert_eq!(run(line).await.code, 2, "{line}");
    }

    let set = run("set a/ü --topics c,d --topic a,b:* --grace 2s").await;
    assert!(set.code == 0 && set.out.contains("2s"), "{set:?}");
    assert_eq!(run("").await.out, set.out);
    let rule = json!({ "name": "a/ü", "topics": ["c", "d", "a,b:*"], "grace_ms": 2000 });
    assert_eq!(run("list -o json").await.json()["rules"], json!([rule]));

    assert_eq!(run("remove a/ü").await.code, 0);
    let audit = cluster.http.get(&api, "/v1/audit").await.body;
    assert_eq!(audit["entries"][0]["action"], "member_rule.remove");
    assert_eq!(audit["entries"][1]["action"], "member_rule.set");
    assert_eq!(audit["entries"][1]["target"], "a/ü");

    let again = run("remove a/ü").await;
    assert!(again.err.contains("no member rule a/ü"), "{again:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_have_limits_and_outlast_a_restart_and_a_restore() {
    let mut cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    for (body, words) in [
        (json!({}), "topics"),
        (json!({ "topics": [] }), "at least one pattern"),
        (json!({ "topics": "room:*" }), "topics"),
        (json!({ "topics": ["a", ""] }), "topics[1]"),
        (json!({ "topics": vec!["a"; 33] }), "at most 32"),
        (json!({ "topics": ["a"], "grace_ms": -1 }), "grace_ms"),
        (
            json!({ "topics": ["a"], "grace_ms": 300_001 }),
            "0 to 300000",
        ),
    ] {
        assert_refused(&put(&cluster, &api, &body).await, 400, words);
    }

    let names: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    for names in names.chunks(20) {
        let puts = names
            .iter()
            .map(|name| put_rule(&cluster.http, &api, name, &["a"], Duration::ZERO));
        join_all(puts).await;
    }
    let refused = put(&cluster, &api, &json!({ "topics": ["*"] })).await;
    assert_refused(&refused, 409, "100 member rules");
    put_rule(&cluster.http, &api, "7", &["b"], Duration::from_secs(300)).await;
    let before = rules(&cluster, &api).await;
    assert_eq!(before.len(), 100);

    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    for api in cluster.apis() {
        assert_eq!(rules(&cluster, &api).await, before);
    }

    let file = cluster.file("backup").display().to_string();
    let node = cluster.node(1).api();
    let saved = cluster
        .verb(&["snapshot", "save", &file, "--api", &node])
        .await;
    assert_eq!(saved.code, 0, "{saved:?}");
    cluster.nodes.remove(&1).unwrap().kill();

    let dir = cluster.data_dir(2).display().to_string();
    let restored = cluster
        .verb(&["snapshot", "restore", &file, "--data-dir", &dir])
        .await;
    assert_eq!(restored.code, 0, "{restored:?}");
    cluster.start_node_of(2, 2..=2, &[]).await;
    assert_eq!(rules(&cluster, &cluster.node(2).api()).await, before);
}
