//! Web console in a real browser, against real clusters.

mod browser;
mod calls;
mod changes;
mod custom;
mod messages;
mod servers;
mod settings;
mod users;
mod verdict;

use axum::http::Method;
use serde_json::json;

use crate::harness::{Cluster, eventually, pause};
use browser::Browser;

const DESKTOP: u32 = 1280;
const PHONE: u32 = 360;

/// Pixels that a browser leaves to the page on a screen that is 768 pixels high.
const LAPTOP_HEIGHT: f64 = 660.0;

/// Headline without any fault.
const FINE: &str = "Everybody can be reached";

/// Names that would be markup, change the direction of a text, or fill the screen.
const HOSTILE: [&str; 3] = [
    "<img src=x onerror=alert(1)>",
    "evil\u{202e}gpj.exe",
    "\"><script>alert(1)</script>",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_screen_names_the_process_that_failed() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::start(3, 0).await;
    // Its lease is long, so that it stays in the list for a while after it was frozen.
    cluster
        .start_gateway_with("gw-1", &["--lease", "30s"])
        .await;
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    let _alice = cluster.connect("gw-1", "alice").await;
    let _bob = cluster.connect("gw-2", "bob").await;
    let follower = cluster.follower().await;
    let watched = [1, 2, 3].into_iter().find(|id| *id != follower).unwrap();
    browser
        .open(&cluster.node(watched).api(), "light", DESKTOP)
        .await;
    browser.sees(&[FINE, "gw-2 started"]).await;
    browser.run(json!(["record", ".findings"])).await;

    cluster.nodes.get_mut(&follower).unwrap().kill();
    browser
        .sees(&[
            &format!(
                "Directory node {follower} ({}) does not answer",
                cluster.ip(follower)
            ),
            "If one more node fails",
        ])
        .await;
    browser
        .sees_verdict("Everybody can be reached, with 1 warning")
        .await;
    let shown = browser.run(json!(["recorded"])).await.to_string();
    assert!(
        !shown.contains(&format!("No report came from node {follower}")),
        "one fault has one card: {shown}"
    );
    assert_eq!(
        browser.last_box(".findings li").await["width"],
        browser.last_box(".table").await["width"]
    );

    cluster.gateways.get_mut("gw-2").unwrap().kill();
    browser
        .sees(&[
            "Gateway gw-2 was lost",
            "It had 1 connection. Of its 1 user, 1 has not come back.",
        ])
        .await;

    cluster.gateway("gw-1").freeze();
    browser
        .sees(&["Some users can’t be reached", "Gateway gw-1 is silent"])
        .await;

    cluster
        .nodes
        .get_mut(&(6 - follower - watched))
        .unwrap()
        .kill();
    browser
        .sees(&[
            "Nobody can be reached",
            "The directory has no majority",
            "Gateway gw-2 was lost",
            "1 of 3 directory nodes answer",
        ])
        .await;
    browser.go("#/users/alice").await;
    browser
        .sees(&["online with 1 connection", "This is the last known state"])
        .await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_shows_what_it_allows_and_its_end_leads_back_to_the_form() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start_secured(1, 1).await;
    let _alice = cluster.connect("gw-1", "alice").await;
    let api = cluster.node(1).api();
    browser.open(&api, "light", DESKTOP).await;
    browser.fill("Key", "swk_unknown").await;
    browser.press("Sign in").await;
    browser
        .sees(&["the key of this request is unknown, or was revoked"])
        .await;
    let places = async |browser: &mut Browser| browser.run(json!(["texts", "nav a"])).await;
    let for_readers = json!([
        "Overview",
        "Directory nodes",
        "Gateways",
        "Servers",
        "Users",
        "Topics",
        "Changes",
        "API"
    ]);
    for (name, roles, expected) in [
        ("pusher", &["push"][..], json!(["Push", "Call", "API"])),
        ("reader", &["read"][..], for_readers),
    ] {
        let key = cluster.create_key(name, roles).await;
        browser.open(&api, "light", DESKTOP).await;
        browser.fill("Key", key.key().unwrap()).await;
        browser.press("Sign in").await;
        browser.sees(&[name, roles[0]]).await;
        assert_eq!(places(&mut browser).await, expected, "{name}");
    }
    assert_eq!(
        browser.run(json!(["texts", "nav p"])).await,
        json!(["CLUSTER", "CLIENTS", "TOOLS"]),
        "no empty group"
    );
    browser.go("#/users/alice").await;
    browser.sees(&["online with 1 connection"]).await;
    assert_eq!(
        browser.run(json!(["texts", "main button:visible"])).await,
        json!([]),
        "a reader can change nothing"
    );
    browser.go("#/keys").await;
    browser
        .sees(&["This page needs a key with the role admin. Yours has: read."])
        .await;

    cluster
        .http
        .send(Method::DELETE, &api, "/v1/keys/reader", &[], None)
        .await
        .unwrap();
    browser.go("#/").await;
    browser
        .sees(&[
            "Sign in",
            "the key of this request is unknown, or was revoked",
        ])
        .await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_selects_an_app_and_a_key_of_an_app_stays_in_it() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start_secured(1, 1).await;
    let of_shop = crate::tenancy::create_app(&cluster, "shop").await;
    let _clients = (
        cluster.connect("gw-1", "alice").await,
        cluster.connect("gw-1", "bob&app=shop").await,
    );
    let sign_in = async |browser: &mut Browser, key: &str| {
        browser.open(&cluster.node(1).api(), "light", DESKTOP).await;
        browser.fill("Key", key).await;
        browser.press("Sign in").await;
    };
    sign_in(&mut browser, cluster.http.key().unwrap()).await;
    browser.go("#/users").await;
    browser.sees(&["alice"]).await;
    browser.run(json!(["select", "App", "shop"])).await;
    browser.sees(&["bob"]).await;
    browser.run(json!(["misses", "alice"])).await;
    let last = browser.last_box("nav a").await;
    assert!(
        last["y"].as_f64().unwrap() + last["height"].as_f64().unwrap() <= LAPTOP_HEIGHT,
        "the menu fits: {last}"
    );
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    browser.go("#/gateways").await;
    browser.sees(&["1 gateway with 2 connections"]).await;

    sign_in(&mut browser, of_shop.key().unwrap()).await;
    browser.sees(&["admin in the app shop", "bob"]).await;
    browser.go("#/keys").await;
    browser
        .sees(&["This page is about the whole cluster"])
        .await;
    browser.expect_no_problems().await;
}

fn encoded(name: &str) -> String {
    name.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_of_users_stay_text_on_every_page() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.node(1).api();
    let long = "x".repeat(255);
    let mut clients = Vec::new();
    browser.open(&api, "light", PHONE).await;
    browser.go("#/changes").await;
    browser
        .sees(&["Connected: new changes appear at the top"])
        .await;
    for user in HOSTILE.into_iter().chain([&*long]) {
        clients.push(cluster.connect("gw-1", &encoded(user)).await);
        let ban = format!("/v1/bans/banned-{}", clients.len());
        cluster
            .http
            .send(
                Method::PUT,
                &api,
                &ban,
                &[],
                Some(&json!({ "reason": user })),
            )
            .await
            .unwrap();
    }
    let shown = [HOSTILE[0], "evil[U+202E]gpj.exe", HOSTILE[2], &*long];
    for page in ["#/changes", "#/users", "#/gateways/gw-1", "#/bans"] {
        browser.go(page).await;
        if page != "#/changes" {
            browser.sees(&shown).await;
        }
        assert_eq!(
            browser.run(json!(["excess"])).await,
            json!(0),
            "{page} fits a phone"
        );
    }
    for (user, text) in HOSTILE.iter().zip(shown) {
        browser.go(&format!("#/users/{}", encoded(user))).await;
        browser.sees(&[text, "online with 1 connection"]).await;
    }
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn actions_name_their_effect_and_report_their_result() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 2).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    let mut bob = cluster.connect("gw-2", "bob").await;
    browser
        .open(&cluster.gateway("gw-2").api(), "light", DESKTOP)
        .await;

    browser.go("#/push?user=bob").await;
    browser.press("Push").await;
    assert_eq!(bob.expect_push().await, json!({ "text": "hello" }));
    browser
        .sees(&["1 reached", "written: the message is in the socket"])
        .await;

    browser.go("#/users/alice").await;
    browser.press("Disconnect …").await;
    browser.sees(&["This closes 1 connection."]).await;
    browser.press("Disconnect 1 connection").await;
    alice.expect_close(4003).await;
    browser.sees(&["1 connection closed.", "offline"]).await;

    browser.press("Ban …").await;
    browser.fill("Until (optional)", "2001-01-01T00:00").await;
    browser.press("Ban alice").await;
    browser.sees(&["is past; to lift a ban, delete it"]).await;
    browser.fill("Until (optional)", "").await;
    browser.press("Ban alice").await;
    browser
        .sees(&[
            "alice is banned, 0 connections closed.",
            "until the ban is lifted",
        ])
        .await;

    browser.go("#/gateways/gw-2").await;
    browser.press("Drain …").await;
    browser
        .sees(&["tells its 1 client to leave. They move to 1 other gateway"])
        .await;
    browser.press("Drain 1 client").await;
    browser.sees(&["gw-2 is draining.", "End the drain"]).await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keyboard_is_enough() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    browser.open(&cluster.node(1).api(), "light", DESKTOP).await;
    browser.sees(&[FINE]).await;
    let key = async |browser: &mut Browser, name: &str| browser.run(json!(["press", name])).await;
    let focus = async |browser: &mut Browser, wanted: &str| {
        eventually(&format!("{wanted:?} gets the focus"), async || {
            browser.run(json!(["press", "Tab"])).await;
            let focused = browser.run(json!(["focused"])).await;
            focused
                .as_str()
                .is_some_and(|text| text == wanted)
                .then_some(())
        })
        .await;
    };
    focus(&mut browser, "Skip to the content").await;
    focus(&mut browser, "find").await;
    browser.run(json!(["type", "alice"])).await;
    key(&mut browser, "Enter").await;
    browser.sees(&["online with 1 connection"]).await;
    focus(&mut browser, "Disconnect …").await;
    key(&mut browser, "Enter").await;
    browser.sees(&["This closes 1 connection."]).await;
    focus(&mut browser, "Disconnect 1 connection").await;
    // A refresh of the page behind the dialog does not move the focus.
    pause().await;
    key(&mut browser, "Enter").await;
    alice.expect_close(4003).await;
    browser.sees(&["1 connection closed."]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_are_accessible_in_both_colour_schemes_and_on_a_phone() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    let _alice = cluster.connect("gw-1", "alice").await;
    for (colours, width) in [("light", DESKTOP), ("dark", PHONE)] {
        browser.open(&cluster.node(1).api(), colours, width).await;
        browser.sees(&[FINE]).await;
        for (page, text) in [
            ("#/", FINE),
            ("#/nodes", "1 of 1 voter must answer"),
            ("#/gateways", "1 gateway with 1 connection"),
            ("#/gateways/gw-1", "alice"),
            ("#/users", "alice"),
            ("#/users/alice", "connection.opened"),
            ("#/topics", "Nobody subscribes"),
            ("#/changes", "Connected"),
            ("#/push", "Wait until"),
            ("#/call", "Wait for the answer"),
            ("#/bans", "Nobody is banned"),
            ("#/webhooks", "There is no webhook"),
            ("#/apps", "There is no app"),
            ("#/keys", "There is no key"),
            ("#/audit", "There is no entry"),
            ("#/api", "API"),
        ] {
            browser.go(page).await;
            browser.sees(&[text]).await;
            assert_eq!(
                browser.run(json!(["violations"])).await,
                json!([]),
                "{page} in {colours}, {width} wide"
            );
            assert_eq!(
                browser.run(json!(["excess"])).await,
                json!(0),
                "{page} at {width}"
            );
        }
    }
    browser.expect_no_problems().await;
}
