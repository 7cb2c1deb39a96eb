//! Pages about users: search, topics, odd names, and the layout on a phone.

use serde_json::json;

use super::custom::{self, LONG_LEASE};
use super::{Browser, DESKTOP, PHONE, encoded};
use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_are_found_by_their_start_and_odd_names_have_pages() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut clients = Vec::new();
    for user in ["alice", " alice", "Alice.Smith@example.com", "bob"] {
        clients.push(cluster.connect("gw-1", &encoded(user)).await);
    }
    let mut dots = cluster.connect("gw-1", "..&topics=room:7,.").await;
    browser.open(&cluster.node(1).api(), "light", DESKTOP).await;

    browser.go("#/users").await;
    browser.fill("User id begins with", "ALI").await;
    browser.press("Search").await;
    browser
        .sees(&["Page of the user ALI", "Alice.Smith@example.com"])
        .await;
    let found = browser.run(json!(["texts", "tbody td:first-child"])).await;
    assert_eq!(
        found,
        json!(["alice", "[U+0020]alice", "Alice.Smith@example.com"])
    );
    browser.go("#/users/alice.smith").await;
    browser
        .sees(&[
            "offline",
            "Online users whose ids begin like this",
            "Alice.Smith@example.com",
        ])
        .await;

    browser.go("#/users/..").await;
    browser.sees(&["online with 1 connection", "room:7"]).await;
    browser.run(json!(["click", "link", "."])).await;
    browser.sees(&["1 subscriber at 1 gateway"]).await;

    let api = format!("--api={}", cluster.node(1).api());
    let rule = ["member-rules", "set", "rooms", "--topics=room:*", &api];
    assert_eq!(cluster.verb(&rule).await.code, 0);
    let markup = format!("{}&topics=room:7", encoded("<b>eve</b>"));
    clients.push(cluster.connect("gw-1", &markup).await);
    browser.go("#/topics/room:7").await;
    browser.sees(&["Users in this topic at revision"]).await;
    let members = browser.run(json!(["texts", "[data-title=Member]"])).await;
    assert_eq!(members, json!(["..", "<b>eve</b>"]));

    browser.go("#/users/..").await;
    browser.sees(&["room:7 (member)"]).await;
    browser.press("Ban …").await;
    browser.press("Ban ..").await;
    dots.expect_close(4003).await;
    browser.sees(&["until the ban is lifted"]).await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_topics_of_a_user_come_from_all_gateways_and_stay_within_the_key() {
    let cluster = Cluster::start_secured(1, 2).await;
    let _one = cluster.connect("gw-1", "chat-1&topics=room:7,staff").await;
    let _two = cluster.connect("gw-2", "chat-1&topics=room:7").await;
    let _other = cluster.connect("gw-2", "bob&topics=room:7,room:8").await;
    let _chat = custom::gateway(&cluster, "chat", 1, None, LONG_LEASE).await;
    let key = json!({ "name": "rooms", "roles": ["read"], "users": ["*"], "topics": ["room:*"] });
    let api = cluster.node(1).api();
    let limited = cluster.http.with_key(
        cluster.http.post(&api, "/v1/keys", key).await.body["key"]
            .as_str()
            .unwrap(),
    );
    let (room, staff) = (
        json!({ "topic": "room:7", "connections": 2 }),
        json!({ "topic": "staff", "connections": 1 }),
    );
    for (http, topics) in [
        (&cluster.http, json!([room, staff])),
        (&limited, json!([room])),
    ] {
        // A gateway is unknown, too, while the node still opens its link to it.
        let found = eventually("both gateways answer", async || {
            let found = http.get(&api, "/v1/users/chat-1/topics").await.body;
            (found["unknown"] == json!(["chat"])).then_some(found)
        })
        .await;
        assert_eq!(found["topics"], topics);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_long_names_stay_short_on_a_phone() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let long = "x".repeat(255);
    let _long = cluster.connect("gw-1", &long).await;
    let _chat = custom::gateway(&cluster, "chat", 60, None, LONG_LEASE).await;
    browser
        .open(&format!("{}/#/users", cluster.node(1).api()), "dark", PHONE)
        .await;
    browser.sees(&[&long, "chat-9"]).await;
    assert!(
        browser.height("tbody tr").await < 70.0,
        "a connection has two lines, also with a long name"
    );
    assert!(browser.height("body").await < 2400.0);

    browser.go(&format!("#/users/{long}")).await;
    browser.press("Ban …").await;
    assert!(browser.height("h1").await < 70.0);
    assert!(browser.height("dialog h2").await < 100.0);
    browser.press("Cancel").await;

    browser.go("#/gateways/chat").await;
    browser.sees(&["Address for clients"]).await;
    assert_eq!(
        browser.run(json!(["uncovered", ".details"])).await,
        json!(0),
        "no tile is empty, in percent"
    );
    browser.expect_no_problems().await;
}
