//! Lists of the occupied topics of a rule, and filters that can have no effect.

use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};

use super::{MemberWatch, list, put_rule, until_users};
use crate::harness::{Cluster, eventually, patience};
use crate::restore::restart_from;
use crate::webhooks::Receiver;

const TOPICS: &str = "/v1/member-rules/docs/topics";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_continues_the_pages_of_occupied_rooms() {
    let cluster = Cluster::start(1, 1).await;
    let http = &cluster.http;
    let api = &cluster.gateway("gw-1").api();
    assert_eq!(http.get(api, TOPICS).await.status, 404);

    let grace = patience().min(Duration::from_secs(300));
    put_rule(http, api, "docs", &["doc:*", "doc:1", "desk"], grace).await;
    put_rule(http, api, "others", &["d*"], Duration::ZERO).await;
    let _ann = cluster
        .connect("gw-1", "ann&topics=doc:1,desk,desk:2")
        .await;
    let _bob = cluster.connect("gw-1", "bob&topics=doc:1,doc:%C3%A9").await;
    let reloading = cluster.connect("gw-1", "cy&topics=doc:2").await;
    reloading.close().await;

    let first = http.get(api, &format!("{TOPICS}?limit=2")).await.body;
    assert_eq!(first["topics"], json!(["desk", "doc:1"]));
    let _late = cluster.connect("gw-1", "dan&topics=doc:0").await;
    let cursor = first["next_cursor"].as_str().unwrap();
    let path = format!("{TOPICS}?limit=2&cursor={cursor}");
    let last = http.get(api, &path);
    assert_eq!(
        last.await.body,
        json!({
            "rule": "docs",
            "topics": ["doc:2", "doc:é"],
            "next_cursor": null,
            "complete": true,
            "unknown": [],
            "revision": first["revision"],
        })
    );

    let from = format!("&from_revision={}", first["revision"]);
    let mut watch = MemberWatch::open(http, api, &from).await;
    watch.expect(&["topic.occupied doc:0"]).await;
    let refused = http.get(api, &format!("{TOPICS}?cursor=x")).await;
    assert_eq!(refused.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_lists_only_rules_whose_topics_it_reaches() {
    let cluster = Cluster::start_secured(1, 1).await;
    let admin = &cluster.http;
    put_rule(
        admin,
        &cluster.node(1).api(),
        "docs",
        &["doc:*"],
        Duration::ZERO,
    )
    .await;

    for (name, limits, status) in [
        ("wide", json!({ "topics": ["d*"] }), 200),
        ("narrow", json!({ "topics": ["doc:1*"] }), 403),
        ("users", json!({ "users": ["a*"] }), 403),
    ] {
        let mut key = limits;
        key["name"] = name.into();
        key["roles"] = json!(["read"]);
        let created = admin.post(&cluster.node(1).api(), "/v1/keys", key).await;
        let reader = admin.with_key(created.body["key"].as_str().unwrap());

        for api in cluster.apis() {
            cluster.user(&api, "nobody").await;
            assert_eq!(reader.get(&api, TOPICS).await.status, status, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_no_list_is_complete_before_the_gateways_return() {
    let mut cluster = Cluster::start(1, 1).await;
    let api = &cluster.node(1).api();
    put_rule(&cluster.http, api, "docs", &["doc:*"], Duration::ZERO).await;
    let _ann = cluster.connect("gw-1", "ann&topics=doc:1").await;
    let file = cluster.file("backup").to_str().unwrap().to_owned();
    let saved = cluster
        .verb(&["snapshot", "save", &file, "--api", api])
        .await;
    assert_eq!(saved.code, 0, "{saved:?}");

    cluster.gateway("gw-1").freeze();
    restart_from(&mut cluster, &file).await;
    let http = &cluster.http;
    let api = &cluster.node(1).api();
    http.wait_ready(api).await;
    assert_eq!(list(http, api, "doc:1").await["complete"], false);
    for path in [TOPICS, "/v1/users/ann/topics"] {
        let page = http.get(api, path).await.body;
        assert_eq!(page["complete"], false, "{page}");
        assert_eq!(page["unknown"], json!([]), "{page}");
    }

    cluster.gateway("gw-1").thaw();
    eventually("Ann is back", async || {
        let page = list(http, api, "doc:1").await;
        (page["users"][0] == "ann").then_some(())
    })
    .await;
    until_users(http, api, "doc:1", &["ann"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_without_an_effect_gets_a_warning() {
    let cluster = Cluster::start(1, 1).await;
    let api = &cluster.gateway("gw-1").api();
    let receiver = Receiver::start("secret").await;

    let types = ["member.left", "topic.vacated"];
    let webhook = json!({ "url": receiver.url, "user": "ann", "types": types });
    let created = cluster.http.post(api, "/v1/webhooks", webhook).await;
    assert_eq!(
        created.body["warnings"],
        json!(["`topic.vacated` has no user, so the filter hides all such events"])
    );

    // A refused start ends the answer, which a watch does not.
    for (filters, words) in [
        ("topic=doc:*&types=user.offline", Some("has no topic")),
        ("prefix=a&types=gateway.down", Some("has no user")),
        ("user=ann&topic=doc:1", Some("name them in `types`")),
        ("user=ann&topic=doc:1&types=member.left", None),
    ] {
        let path = format!("/v1/watch?from_revision=999999&{filters}");
        let answer = cluster
            .http
            .send(Method::GET, api, &path, &[], None::<&Value>);
        let headers = answer.await.unwrap().headers;
        let warning = headers.get("warning").map(|text| text.to_str().unwrap());
        assert_eq!(warning.is_some(), words.is_some(), "{filters}");
        assert!(warning.unwrap_or("").contains(words.unwrap_or("")));
    }
}
