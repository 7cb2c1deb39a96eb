//! Servers on session streams: their pages, their carriers, their keys and their users.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Browser, FINE, HOSTILE, PHONE, encoded};
use crate::harness::{Cluster, eventually};
use crate::session_streams::process::Stream;

/// Name of the application.
const CHAT: &str = HOSTILE[0];

const RENEW_EVERY: Duration = Duration::from_millis(500);

async fn open(cluster: &Cluster, key: Option<&str>) -> Result<Stream, (u16, String)> {
    let application = encoded(CHAT);
    let host = "h".repeat(128);
    let description = format!("application={application}&host={host}&library=lib&version=1.2");
    Stream::try_open_as(&cluster.gateway("gw-1").api(), key, Some(&description)).await
}

async fn start(cluster: &Cluster, key: Option<&str>, name: &str, user: &str) -> Stream {
    let stream = open(cluster, key).await.unwrap();
    let mut stream = stream.attached(name, 1, None).await;
    stream.register(&[user], &[]).await;
    stream
}

/// Renews the lease of a server, and answers its queries for topics, until the work is done.
async fn while_serving(stream: &mut Stream, work: impl Future<Output = ()>) {
    let serve = async {
        loop {
            while let Ok(frame) = tokio::time::timeout(RENEW_EVERY, stream.next_frame()).await {
                if frame["type"] == "query" {
                    stream
                        .answer(&frame, json!({ "topics": [["room:7", 1]] }))
                        .await;
                }
            }
            stream.begin("sync", json!({})).await;
        }
    };
    tokio::select! {
        () = serve => {}
        () = work => {}
    }
}

async fn texts(browser: &mut Browser, selector: &str) -> Value {
    browser.run(json!(["texts", selector])).await
}

/// Waits for these texts on a page, which must be accessible and fit a phone.
async fn visit(browser: &mut Browser, page: &str, expected: &[&str]) {
    browser.go(page).await;
    browser.sees(expected).await;
    assert_eq!(browser.run(json!(["excess"])).await, 0, "{page}");
    assert_eq!(
        browser.run(json!(["violations"])).await,
        json!([]),
        "{page}"
    );
}

/// Waits until the open page has the next step that `whereis` prints.
async fn expect_step_of_whereis(browser: &mut Browser, cluster: &Cluster, user: &str) {
    let api = cluster.node(1).api();
    eventually("the page and the command agree", async || {
        let done = cluster
            .verb(&["whereis", user, "-o", "json", "--api", &api])
            .await;
        let printed: Value = serde_json::from_str(&done.out).ok()?;
        let step = printed["diagnosis"]["next_step"].as_str()?.replace('`', "");
        (texts(browser, ".next-step").await[0] == step).then_some(())
    })
    .await;
}

async fn deploy_and_crash(browser: &mut Browser, cluster: &Cluster, key: Option<&str>) {
    let mut old = start(cluster, key, "dead-old", "bob").await;
    assert_eq!(old.request("end", json!({ "fenced": true })).await.0, 204);
    browser.sees(&["1 closed in order"]).await;
    browser.sees_verdict(FINE).await;

    for number in 0..7 {
        drop(start(cluster, key, &format!("dead-{number}"), "bob").await);
    }
    let crashes = format!("7 servers of {CHAT:?} crashed");
    visit(browser, "#/", &[&crashes, "7 crashed, 1 closed in order"]).await;
    browser
        .sees_verdict(&format!("{FINE}, with 1 warning"))
        .await;
    eventually("no table or event names a server", async || {
        let shown = texts(browser, "table, .events").await.to_string();
        (!shown.contains("dead-") && !shown.contains("web-1")).then_some(())
    })
    .await;

    browser.run(json!(["click", "link", CHAT])).await;
    browser.sees(&["web-1", "Ended sessions"]).await;
    assert_eq!(
        texts(browser, "td:first-child:visible").await,
        json!(["web-1"])
    );
    visit(
        browser,
        "#/gateways/dead-3",
        &["Last carrier", "exit status"],
    )
    .await;
    visit(browser, "#/users/bob", &["offline", "crashed, at"]).await;
    expect_step_of_whereis(browser, cluster, "bob").await;
}

async fn drain_the_only_carrier(browser: &mut Browser) {
    browser.go("#/gateways/gw-1").await;
    browser.press("Drain …").await;
    browser.sees(&["cuts off 1 server with 1 connection"]).await;
    browser.press("Drain 0 clients and 1 stream").await;
    browser
        .sees(&["still has 1 stream. The streams have nowhere to go"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_follow_servers_through_crashes_a_drain_and_a_revocation() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::start_secured(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--lease", "30s"])
        .await;
    cluster.wait_ready().await;
    let of_chat = cluster.create_key("chat-1", &["gateway"]).await;
    let key = of_chat.key();
    browser.open(&cluster.node(1).api(), "light", PHONE).await;
    browser.fill("Key", cluster.http.key().unwrap()).await;
    browser.press("Sign in").await;

    let mut server = start(&cluster, key, "web-1", "alice").await;
    let tour = async {
        deploy_and_crash(&mut browser, &cluster, key).await;
        visit(
            &mut browser,
            "#/gateways/web-1",
            &["lib 1.2", "chat-1", "alice"],
        )
        .await;
        visit(&mut browser, "#/users/alice", &["Carrier", "room:7"]).await;
        expect_step_of_whereis(&mut browser, &cluster, "alice").await;
        drain_the_only_carrier(&mut browser).await;

        let usage = format!("1 server of {CHAT} with 1 connection");
        visit(&mut browser, "#/keys", &[&usage]).await;
        browser.press("Revoke chat-1").await;
        browser.sees(&[&format!("This cuts off {usage}")]).await;
    };
    while_serving(&mut server, Box::pin(tour)).await;

    browser.press("Revoke the key").await;
    assert_eq!(server.closed().await, Some(4401));
    assert!(open(&cluster, key).await.is_err());
    visit(
        &mut browser,
        "#/servers",
        &["locked out", "Refused streams"],
    )
    .await;
    browser.go("#/").await;
    browser.sees_verdict("Some users can’t be reached").await;
    visit(&mut browser, "#/users/alice", &["key revoked, at"]).await;
    expect_step_of_whereis(&mut browser, &cluster, "alice").await;
    browser.expect_no_problems().await;
}
