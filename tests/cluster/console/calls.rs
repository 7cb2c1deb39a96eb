//! Page for calls: answers, refusals, giving up, and the test client.

use serde_json::{Value, json};

use super::{Browser, DESKTOP, HOSTILE, PHONE};
use crate::harness::{Cluster, Socket};

/// Connects a device of `ann` that takes calls.
async fn connect(cluster: &Cluster, device: &str) -> Socket {
    let mut socket = Socket::open(
        cluster.gateway("gw-1"),
        &format!("/ws?user=ann&device={device}&calls=true"),
    )
    .await;
    socket.welcome().await;
    socket
}

/// Sends the form, and returns the call as the client gets it.
async fn call(browser: &mut Browser, client: &mut Socket) -> Value {
    browser.press("Call").await;
    client.frame("call").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_answer_of_a_client_is_shown_as_text() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    browser
        .open(
            &format!("{}/#/users/ann", cluster.node(1).api()),
            "dark",
            PHONE,
        )
        .await;
    browser
        .run(json!(["click", "link", "Call the client"]))
        .await;
    browser.fill("Event", "reset").await;
    browser
        .fill("Data (JSON)", r#"{"serial":9007199254740993}"#)
        .await;
    browser.fill("Wait for a connection (seconds)", "300").await;
    browser.fill("Wait for the answer (seconds)", "200.5").await;
    browser.press("Call").await;
    browser.sees(&["Waiting for the answer"]).await;

    let mut ann = connect(&cluster, "web").await;
    let asked = ann.frame("call").await;
    let serial = json!({ "serial": 9_007_199_254_740_993_u64 });
    assert_eq!(
        [&asked["event"], &asked["data"], &asked["timeout_ms"]],
        [&json!("reset"), &serial, &json!(200_500)]
    );
    ann.send(json!({ "type": "answer", "re": asked["id"], "data": [serial, HOSTILE[0], "x".repeat(500)] })).await;
    browser
        .sees(&[
            &format!("from {} at gw-1", ann.id),
            &serial.to_string(),
            HOSTILE[0],
        ])
        .await;
    assert_eq!(browser.run(json!(["excess"])).await, json!(0));

    let asked = call(&mut browser, &mut ann).await;
    let error = json!({ "code": HOSTILE[1], "message": HOSTILE[2], "data": { "retry": false } });
    ann.send(json!({ "type": "answer", "re": asked["id"], "error": error }))
        .await;
    browser
        .sees(&[
            "error of the handler",
            "evil[U+202E]gpj.exe",
            HOSTILE[2],
            r#"{"retry":false}"#,
        ])
        .await;
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_without_an_answer_says_whether_it_may_have_run() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 1).await;
    browser
        .open(
            &format!("{}/#/call?user=ann", cluster.node(1).api()),
            "light",
            DESKTOP,
        )
        .await;
    browser.press("Call").await;
    browser.sees(&["not carried out", ": offline"]).await;

    let (mut web, mut phone) = (
        connect(&cluster, "web").await,
        connect(&cluster, "phone").await,
    );
    browser.fill("Devices (optional)", "tv, phone").await;
    browser.fill("Wait for the answer (seconds)", "1").await;
    call(&mut browser, &mut phone).await;
    browser
        .sees(&[
            "outcome unknown",
            ": timeout",
            "may have carried out the call",
        ])
        .await;

    browser.fill("Devices (optional)", "").await;
    browser.fill("Wait for the answer (seconds)", "300").await;
    browser.press("Call").await;
    browser
        .sees(&["not carried out", ": several connections"])
        .await;
    assert_eq!(browser.run(json!(["violations"])).await, json!([]));
    browser.press(&format!("Choose {}", web.id)).await;
    let asked = call(&mut browser, &mut web).await;
    browser.press("Give up").await;
    assert_eq!(
        web.frame("cancel").await,
        json!({ "type": "cancel", "id": asked["id"], "reason": "cancelled" })
    );
    browser
        .sees(&["given up", "may have carried out the call"])
        .await;
    assert_eq!(browser.run(json!(["focused"])).await, "Call");

    let asked = call(&mut browser, &mut web).await;
    browser.go(&format!("#/call?connection={}", web.id)).await;
    assert_eq!(
        web.frame("cancel").await["id"],
        asked["id"],
        "leaving the page gives up"
    );

    call(&mut browser, &mut web).await;
    cluster.nodes.get_mut(&1).unwrap().kill();
    browser
        .sees(&["outcome unknown", "may have carried out the call"])
        .await;
    browser.expect_no_problems().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_test_client_answers_a_call() {
    let Some(mut browser) = Browser::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    browser
        .open(
            &format!("{}/#/call", cluster.node(1).api()),
            "light",
            DESKTOP,
        )
        .await;
    browser
        .fill(
            "Gateway",
            &format!("ws://{}/ws", cluster.gateway("gw-1").address("clients")),
        )
        .await;
    browser.press("Connect").await;
    browser.sees(&["connected to gw-1 as console-test"]).await;
    browser.press("Call").await;
    browser.sees(&["call test", "reply in"]).await;
    assert_eq!(
        browser.run(json!(["texts", ".answer"])).await,
        json!([r#"{"text":"hello"}"#])
    );
    browser.fill("Event", "other").await;
    browser.press("Call").await;
    browser.sees(&["error of the handler", "no_handler"]).await;
    browser.expect_no_problems().await;
}
