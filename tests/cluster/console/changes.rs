//! Pages that follow the changes of others, also behind a proxy and through the end of a host.

use serde_json::{Value, json};

use super::{Browser, DESKTOP, FINE};
use crate::harness::{Cluster, eventually};
use crate::proxies::programs::PREFIX;
use crate::retention::story::request;

async fn misses(browser: &mut Browser, text: &str) {
    browser.run(json!(["misses", text])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_follow_a_second_window_behind_a_prefix() {
    let Some(mut first) = Browser::start().await else {
        return;
    };
    let Some(mut second) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 2).await;
    let Some(proxy) = PREFIX.start(&cluster, &[]).await else {
        return;
    };
    let _alice = cluster.connect("gw-1", "alice&topics=hall").await;
    let prefixed = format!("{}/ops/board/#/users", proxy.api);
    first.open(&prefixed, "light", DESKTOP).await;
    second.open(&cluster.node(1).api(), "light", DESKTOP).await;

    first.sees(&["alice"]).await;
    let bob = cluster.connect("gw-1", "bob").await;
    second.go("#/users/alice").await;
    second.press("Disconnect …").await;
    second.press("Disconnect 1 connection").await;
    first.sees(&["bob"]).await;
    misses(&mut first, "alice").await;

    first.go("#/gateways/gw-1").await;
    first.sees(&["bob"]).await;
    bob.close().await;
    first.sees(&["No client is connected"]).await;

    first.go("#/topics").await;
    first.sees(&["Nobody subscribes"]).await;
    let _carol = cluster.connect("gw-2", "carol&topics=garden").await;
    first.sees(&["garden"]).await;

    first.go("#/bans").await;
    first.sees(&["Nobody is banned"]).await;
    second.press("Ban …").await;
    second.press("Ban alice").await;
    first.sees(&["alice"]).await;

    first.go("#/rules").await;
    first.sees(&["There is no rule"]).await;
    second.go("#/rules").await;
    second.press("Create a rule …").await;
    second.fill("Name", "chat").await;
    second.fill("Topics", "foo:*, bar:*").await;
    second.press("Create").await;
    first.sees(&["bar:*"]).await;
    let rules = cluster.granted("GET /v1/message-rules", Value::Null).await;
    assert_eq!(rules["rules"][0]["topics"], json!(["foo:*", "bar:*"]));

    for (page, empty, route, body) in [
        ("#/apps", "no app", "POST /v1/apps", json!({ "id": "shop" })),
        (
            "#/keys",
            "no key",
            "POST /v1/keys",
            json!({ "name": "shop", "roles": ["read"] }),
        ),
    ] {
        first.go(page).await;
        first.sees(&[&format!("There is {empty}")]).await;
        cluster.granted(route, body).await;
        misses(&mut first, &format!("There is {empty}")).await;
    }

    first.go("#/push").await;
    let gateway = format!("ws://{}/ws", cluster.gateway("gw-2").address("clients"));
    first.fill("Gateway", &gateway).await;
    first.press("Connect").await;
    first.sees(&["connected to gw-2 as console-test"]).await;
    first.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_test_client_joins_topics_and_keeps_what_was_typed() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let page = format!("{api}/#/push?topic=room:7");
    browser.open(&page, "light", DESKTOP).await;
    browser.fill("Event", "typed").await;
    browser.press("Push").await;
    browser.sees(&["Nobody subscribes to this topic"]).await;

    browser.fill("Gateway", "ws://127.0.0.1:1/ws").await;
    browser.press("Connect").await;
    browser.sees(&["No gateway announces this address"]).await;

    let clients = cluster.gateway("gw-1").address("clients");
    let printed = format!("ws://{clients}/ws?user=alice");
    browser.fill("Gateway", &printed).await;
    browser.fill("Topics to join", "hall, room:7").await;
    browser.press("Connect").await;
    browser
        .sees(&["connected to gw-1 as alice", "\"room:7\""])
        .await;
    browser.press("Push").await;
    browser.sees(&["typed in room:7"]).await;

    browser.go("#/call").await;
    browser.press("Call").await;
    browser.sees(&["call test", "reply in"]).await;

    request(
        &cluster.http,
        &api,
        "POST /v1/users/alice/disconnect",
        json!({}),
    )
    .await;
    browser.sees(&["disconnected:"]).await;
    browser.fill("Name", "bob").await;
    browser.press("Connect").await;
    browser.sees(&["connected to gw-1 as alice"]).await;
    let typed = browser.run(json!(["values", "#target, #client-url"])).await;
    assert_eq!(typed, json!(["bob", printed]));
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dialogs_pauses_and_a_disabled_app_leave_no_wrong_picture() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let page = format!("{api}/#/changes");
    browser.open(&page, "light", DESKTOP).await;
    browser.sees(&["Connected: new changes"]).await;
    let _early = cluster.connect("gw-1", "early").await;
    browser.sees(&["early"]).await;
    browser.press("Pause").await;
    let _bea = cluster.connect("gw-1", "bea").await;
    browser.press("Continue").await;
    browser.sees(&["bea", "early"]).await;

    browser.go("#/users/bea").await;
    browser.press("Ban …").await;
    browser.sees(&["Ban bea"]).await;
    browser.run(json!(["back"])).await;
    misses(&mut browser, "Ban bea").await;

    // The request has left, so the dialog stays until it has its answer.
    browser.go("#/keys").await;
    browser.press("Create a key …").await;
    browser.fill("Name", "slow").await;
    cluster.node(1).freeze();
    browser.press("Create").await;
    browser.run(json!(["press", "Escape"])).await;
    let disabled = json!(["texts", "dialog[open] button:disabled"]);
    assert_eq!(browser.run(disabled).await, json!(["Cancel", "Create"]));
    cluster.node(1).thaw();
    browser.sees(&["The new key", "slow"]).await;

    browser.go("#/api").await;
    browser.sees(&["Look up a user"]).await;
    browser.run(json!(["expand"])).await;
    let text = eventually("the routes are open", async || {
        let text = browser.run(json!(["texts", "main"])).await.to_string();
        text.contains("Responses").then_some(text)
    })
    .await;
    assert!(!text.contains('`'));

    let app = json!({ "id": "shop", "enabled": false });
    request(&cluster.http, &api, "POST /v1/apps", app).await;
    browser.run(json!(["select", "App", "shop"])).await;
    browser.go("#/gateways").await;
    browser
        .sees(&["The app shop is disabled", "1 gateway with 2 connections"])
        .await;
    browser.go("#/").await;
    browser.sees(&[FINE, "serving"]).await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_of_a_dead_host_offers_the_others_and_the_last_one_tells_the_truth() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::for_hosts();
    cluster.start_hosts().await;
    let key = cluster.http.key().unwrap().to_owned();
    let sign_in = async |browser: &mut Browser| {
        browser.fill("Key", &key).await;
        browser.press("Sign in").await;
    };
    browser.open(&cluster.host(1).api(), "light", DESKTOP).await;
    sign_in(&mut browser).await;
    browser.sees_verdict(FINE).await;

    cluster.host_mut(1).kill();
    browser.sees(&["The page shows what it knew at"]).await;
    let good = browser.run(json!(["texts", ".mark.good:visible"])).await;
    assert_eq!(good, json!([]));

    let last = cluster.host(3).api().replace("http://", "");
    browser.run(json!(["click", "link", last])).await;
    sign_in(&mut browser).await;
    let lacking = "These counts lack the pushes that services sent to";
    browser.sees(&["was lost", lacking]).await;

    cluster.host_mut(2).kill();
    browser
        .sees(&[
            "The directory has no majority",
            "looks for a majority",
            "was lost",
        ])
        .await;
    misses(&mut browser, "still deliver").await;
    browser.expect_no_problems().await;
}
