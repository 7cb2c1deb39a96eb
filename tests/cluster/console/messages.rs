//! Message rules, stored pushes, and the messages on the pages of users and topics.

use serde_json::{Value, json};

use super::{Browser, HOSTILE, PHONE};
use crate::harness::{Cluster, eventually};
use crate::retention::story::request;
use crate::stored::redis::{PORT, Redis, open_store, try_store};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_are_set_and_stored_messages_are_shown_as_text_and_deleted() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let (http, api) = (&cluster.http, &cluster.node(1).api());
    browser.open(&format!("{api}/#/rules"), "dark", PHONE).await;
    browser.press("Create a rule …").await;
    browser.fill("Name", "chat").await;
    browser.fill("Users", "*").await;
    browser.fill("Topics", "room:*\nthe hall\n").await;
    browser.press("Create").await;
    browser
        .sees(&["The message store is on every directory node."])
        .await;

    // The form overwrites nothing that another operator sets while it is open.
    browser.press("Change chat").await;
    browser.fill("Messages", "4321").await;
    browser.fill("Seconds to confirm", "30").await;
    request(
        http,
        api,
        "PUT /v1/message-rules/chat",
        json!({ "age_s": 999_999 }),
    )
    .await;
    browser.press("Save").await;
    browser.sees(&["4,321"]).await;
    let rule = http.get(api, "/v1/message-rules").await.body["rules"][0].take();
    assert_eq!(rule["topics"], json!(["room:*", "the hall"]));
    assert_eq!(rule["age_s"], 999_999);
    assert_eq!(rule["unconfirmed_after_s"], 30);

    browser.press("Create a rule …").await;
    browser.fill("Name", "news").await;
    browser.fill("Topics", "mine").await;
    request(
        http,
        api,
        "PUT /v1/message-rules/news",
        json!({ "topics": ["theirs"] }),
    )
    .await;
    browser.press("Create").await;
    browser.sees(&["A rule has this name already"]).await;
    browser.press("Cancel").await;
    request(http, api, "DELETE /v1/message-rules/news", Value::Null).await;

    assert_usable(&mut browser).await;
    let inbox = "/v1/users/alice/messages";
    eventually("the store answers", async || {
        (http.get(api, inbox).await.status == 200).then_some(())
    })
    .await;

    browser.go("#/push?user=alice").await;
    browser
        .run(json!(["select", "Store the message", "yes"]))
        .await;
    browser.press("Push").await;
    browser
        .sees(&["Stored at position", "Nobody is connected."])
        .await;
    let odd = [
        json!(HOSTILE[0]),
        json!(HOSTILE[1]),
        json!(u64::MAX),
        json!("x".repeat(5000)),
    ];
    let items = (0..16)
        .map(|n| json!(n))
        .chain(odd)
        .map(|data| json!({ "user": "alice", "data": data, "store": true }));
    http.post(
        api,
        "/v1/push:batch",
        json!({ "items": items.collect::<Vec<_>>() }),
    )
    .await;
    browser.go("#/users/alice").await;
    browser
        .sees(&[HOSTILE[0], "evil[U+202E]gpj.exe", "18446744073709551615"])
        .await;
    browser.run(json!(["misses", "hello"])).await;
    browser.press("Show older").await;
    browser.sees(&[r#"{"text":"hello"}"#]).await;
    assert_usable(&mut browser).await;
    browser.press("Delete the messages …").await;
    browser.press("Delete all messages").await;
    browser
        .sees(&["21 messages deleted.", "No message is stored."])
        .await;

    http.post(api, "/v1/topics/room:7/push", json!({ "data_b64": "AP8=" }))
        .await;
    browser.go("#/topics/room:7").await;
    browser.sees(&["base64: AP8="]).await;
    browser.go("#/rules").await;
    browser.press("Remove chat").await;
    browser.press("Remove the rule").await;
    browser.sees(&["There is no rule"]).await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_page_names_a_store_that_fails_and_none_blames_the_directory() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::found(1);
    let Some(redis) = Redis::start(&cluster, PORT, "", None).await else {
        return;
    };
    cluster.environment.push(redis.setting("sender"));
    cluster.start_all(&[], 0).await;
    cluster.start_steady_gateways(1).await;
    open_store(&cluster).await;
    let (http, gateway) = (cluster.http.clone(), cluster.gateway("gw-1").api());
    let place = "The message store is Redis.";
    browser.open(&cluster.node(1).api(), "light", PHONE).await;
    browser.sees(&[place, "used and no limit"]).await;
    browser.run(json!(["record", ".findings"])).await;

    let refusal = redis.ip.clone();
    drop(redis);
    assert_eq!(try_store(&http, &gateway, "ann", "b").await, None);
    let finding = "The message store in Redis is unavailable";
    browser.sees(&[finding, "look at that server"]).await;
    browser.sees_verdict("Stored pushes fail").await;
    let shown = browser.run(json!(["recorded"])).await.to_string();
    assert!(
        !shown.contains("no answer in the directory") && !shown.contains("not affected"),
        "{shown}"
    );
    assert_usable(&mut browser).await;

    for (page, own) in [("#/nodes", "leads in term"), ("#/rules", "Create a rule")] {
        browser.go(page).await;
        browser.sees(&[own, finding, place]).await;
        assert_no_errno(&mut browser).await;
        assert_usable(&mut browser).await;
    }
    browser.go("#/users/ann").await;
    browser.sees(&["offline", &refusal]).await;
    browser.go("#/push?user=ann").await;
    browser
        .run(json!(["select", "Store the message", "yes"]))
        .await;
    browser.press("Push").await;
    browser.sees(&[&refusal]).await;
    assert_no_errno(&mut browser).await;
    browser.expect_no_problems().await;
}

async fn assert_no_errno(browser: &mut Browser) {
    let shown = browser.run(json!(["texts", "main"])).await.to_string();
    assert!(!shown.contains("os error"), "{shown}");
}

async fn assert_usable(browser: &mut Browser) {
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    assert_eq!(
        browser.run(json!(["excess"])).await,
        json!(0),
        "the page fits a phone"
    );
}
