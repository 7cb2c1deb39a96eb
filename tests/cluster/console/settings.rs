//! Pages that administer the cluster: apps, webhooks, keys, nodes and drains.

use serde_json::json;

use super::custom::{self, ClosedPort, LONG_LEASE};
use super::{Browser, DESKTOP};
use crate::harness::{Cluster, eventually};
use crate::retention::story::request;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apps_and_webhooks_are_created_and_removed() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    browser
        .open(&format!("{api}/#/apps"), "light", DESKTOP)
        .await;
    browser.press("Create an app …").await;
    browser.fill("Id", "shop").await;
    browser
        .run(json!([
            "click",
            "checkbox",
            "Admit clients without a token"
        ]))
        .await;
    browser.press("Create").await;
    browser.sees(&["The secret of shop"]).await;
    let first = browser.run(json!(["texts", ".secret"])).await;
    let mut bob = cluster.connect("gw-1", "bob&app=shop").await;
    browser.press("Change shop").await;
    browser.fill("Connections at most", "5000").await;
    let elsewhere = json!({ "subscription_count": true });
    request(&cluster.http, &api, "PATCH /v1/apps/shop", elsewhere).await;
    browser.press("Save").await;
    browser.sees(&["1 of 5,000"]).await;
    let app = cluster.http.get(&api, "/v1/apps/shop").await.body;
    assert_eq!(app["subscription_count"], true);
    browser.press("New secret for shop").await;
    browser.press("Replace the secret").await;
    eventually("a new secret", async || {
        (browser.run(json!(["texts", ".secret"])).await != first).then_some(())
    })
    .await;
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    browser.run(json!(["select", "App", "shop"])).await;
    browser.press("Remove shop").await;
    browser.press("Remove the app").await;
    bob.expect_close_frame().await;
    browser.sees(&["There is no app"]).await;

    let port = ClosedPort::bind();
    browser.go("#/webhooks").await;
    browser.press("Create a webhook …").await;
    browser.fill("URL", &port.url()).await;
    let _receiver = port.open();
    browser.press("Create").await;
    browser.sees(&["whsec_", "nothing sent yet"]).await;
    let webhook = cluster.http.get(&api, "/v1/webhooks").await.body["webhooks"][0].take();
    assert_eq!(webhook["types"], json!(["user.online", "user.offline"]));
    let _alice = cluster.connect("gw-1", "alice").await;
    browser.sees(&["delivering"]).await;
    browser
        .press(&format!("Remove {}", webhook["id"].as_str().unwrap()))
        .await;
    browser.press("Remove the webhook").await;
    browser.sees(&["There is no webhook"]).await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drains_keys_and_followers_are_described_as_they_are() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::start(2, 1).await;
    let _chat = custom::gateway(&cluster, "chat", 0, None, LONG_LEASE).await;
    browser
        .open(
            &format!("{}/#/gateways/gw-1", cluster.node(1).api()),
            "light",
            DESKTOP,
        )
        .await;
    browser.press("Drain …").await;
    browser
        .sees(&["No other gateway has an address for clients, so they lose their connections."])
        .await;
    browser.press("Cancel").await;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    browser.go("#/gateways").await;
    browser.run(json!(["click", "link", "gw-2"])).await;
    browser.press("Drain …").await;
    browser
        .sees(&[
            "They move to 1 other gateway and",
            "1 gateway without an address for clients gets none.",
        ])
        .await;
    browser.press("Cancel").await;

    browser.go("#/keys").await;
    browser.sees(&["This process ignores keys"]).await;
    browser.go("#/nodes").await;
    eventually("each node shows its revision", async || {
        let applied = browser
            .run(json!(["texts", "td[data-title=Applied]"]))
            .await;
        let numbers = applied
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|text| text.as_str()?.parse::<u64>().ok());
        (numbers.count() == 2).then_some(())
    })
    .await;
    browser.expect_no_problems().await;
}
