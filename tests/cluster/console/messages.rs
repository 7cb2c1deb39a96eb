//! Message rules, stored pushes, and the messages on the pages of users and topics.

use serde_json::json;

use super::{Browser, HOSTILE, PHONE};
use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_are_set_and_stored_messages_are_shown_as_text_and_deleted() {
    let Some(mut browser) = Browser::start().await else { return };
    let cluster = Cluster::start(1, 1).await;
    let (http, api) = (&cluster.http, &cluster.node(1).api());
    browser.open(&format!("{api}/#/rules"), "dark", PHONE).await;
    browser.press("Create a rule …").await;
    browser.fill("Name", "chat").await;
    browser.fill("Users", "*").await;
    browser.fill("Topics", "room:*\nthe hall\n").await;
    browser.press("Create").await;
    browser.sees(&["The message store is on directory node 1."]).await;
    browser.press("Change chat").await;
    browser.fill("Messages", "4321").await;
    browser.press("Save").await;
    browser.sees(&["4,321"]).await;
    assert_eq!(http.get(api, "/v1/message-rules").await.body["rules"][0]["topics"], json!(["room:*", "the hall"]));
    assert_usable(&mut browser).await;
    let inbox = "/v1/users/alice/messages";
    eventually("the store answers", async || (http.get(api, inbox).await.status == 200).then_some(())).await;

    browser.go("#/push?user=alice").await;
    browser.run(json!(["select", "Store the message", "yes"])).await;
    browser.press("Push").await;
    browser.sees(&["Stored at position", "Nobody is connected."]).await;
    let odd = [json!(HOSTILE[0]), json!(HOSTILE[1]), json!(u64::MAX), json!("x".repeat(5000))];
    let items =
        (0..16).map(|n| json!(n)).chain(odd).map(|data| json!({ "user": "alice", "data": data, "store": true }));
    http.post(api, "/v1/push:batch", json!({ "items": items.collect::<Vec<_>>() })).await;
    browser.go("#/users/alice").await;
    browser.sees(&[HOSTILE[0], "evil[U+202E]gpj.exe", "18446744073709551615"]).await;
    browser.run(json!(["misses", "hello"])).await;
    browser.press("Show older").await;
    browser.sees(&[r#"{"text":"hello"}"#]).await;
    assert_usable(&mut browser).await;
    browser.press("Delete the messages …").await;
    browser.press("Delete all messages").await;
    browser.sees(&["21 messages deleted.", "No message is stored."]).await;

    http.post(api, "/v1/topics/room:7/push", json!({ "data_b64": "AP8=" })).await;
    browser.go("#/topics/room:7").await;
    browser.sees(&["base64: AP8="]).await;
    browser.go("#/rules").await;
    browser.press("Remove chat").await;
    browser.press("Remove the rule").await;
    browser.sees(&["There is no rule"]).await;
    browser.expect_no_problems().await;
}

async fn assert_usable(browser: &mut Browser) {
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    assert_eq!(browser.run(json!(["excess"])).await, json!(0), "the page fits a phone");
}
