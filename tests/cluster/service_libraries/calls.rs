//! Calls of a service to clients: results, the wait, cancellation, and many at once.

use std::time::Duration;

use serde_json::{Value, json};

use super::driver::Driver;
use super::{ODD_NAMES, assert_has, connect, patient};
use crate::harness::{Cluster, Socket, eventually, let_pass, patience};

/// Calls that are open at once. The pools of HTTP libraries have limits of 100 and 256.
const CROWD: usize = 300;

/// Connects a client that takes calls to `gw-1`.
pub(super) async fn agent(cluster: &Cluster, user: &str, device: &str) -> Socket {
    let user: String = user.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let mut socket = Socket::open(
        cluster.gateway("gw-1"),
        &format!("/ws?user={user}&device={device}&calls=true"),
    )
    .await;
    socket.welcome().await;
    socket
}

/// Answers the next frame, which must be a call, with its own data. Returns the frame.
pub(super) async fn echo(socket: &mut Socket) -> Value {
    let call = socket.frame("call").await;
    socket
        .send(json!({ "type": "answer", "re": call["id"], "data": call["data"] }))
        .await;
    call
}

/// Waits until a process has this number of open calls.
pub(super) async fn until_open(cluster: &Cluster, api: &str, count: f64) {
    let has_them =
        async || (cluster.metric(api, "switchboard_calls_open").await == count).then_some(());
    eventually(&format!("{count} calls are open"), has_them).await;
}

async fn start() -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reply_an_error_not_sent_and_unknown_are_different_outcomes() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let cluster = start().await;
    for mut driver in drivers {
        driver
            .use_apis(&[cluster.node(1).api(), cluster.gateway("gw-1").api()])
            .await;
        get_answers(&cluster, &mut driver).await;
        reach_nobody(&cluster, &mut driver).await;
        get_no_answer(&cluster, &mut driver).await;
        for (args, options, code) in [
            (json!(["", "e", 1]), json!({}), "argument"),
            (json!(["a", "e", { "$bytes": [1] }]), json!({}), "argument"),
            (json!(["a", "e", 1]), json!({ "timeout_ms": 0 }), "argument"),
            (
                json!(["a", "e", 1]),
                json!({ "wait_ms": 300_001 }),
                "argument",
            ),
            (
                json!(["a", "e", 1]),
                json!({ "idempotency_key": "k" }),
                "argument",
            ),
            (json!(["a", "", 1]), json!({}), "bad_request"),
        ] {
            assert_eq!(driver.refusal("service.call", args, options).await, code);
        }
    }
}

async fn get_answers(cluster: &Cluster, driver: &mut Driver) {
    for name in ODD_NAMES {
        let mut socket = agent(cluster, name, driver.name).await;
        let id = socket.id.clone();
        let options = json!({ "devices": [driver.name], "timeout_ms": 300_000 });
        for (method, to, data) in [
            ("service.call", name, json!({ "to": name })),
            ("service.call_connection", &id, json!(null)),
        ] {
            let called = driver.call_with(method, json!([to, "e", data]), options.clone());
            let (result, call) = tokio::join!(called, echo(&mut socket));
            assert_has(&call, &json!({ "event": "e", "timeout_ms": 300_000 }));
            let origin = json!({ "id": call["id"], "connection": id, "gateway": "gw-1", "granted": call["granted"] });
            assert_has(&result, &origin);
            assert_has(&result, &json!({ "outcome": "reply", "reply": data }));
        }
        let error = json!({ "code": "full", "message": "no room", "data": [name] });
        let (result, ()) = tokio::join!(
            driver.call_with("service.call", json!([name, "e", 1]), options),
            async {
                let call = socket.frame("call").await;
                socket
                    .send(json!({ "type": "answer", "re": call["id"], "error": error }))
                    .await;
            }
        );
        assert_has(
            &result,
            &json!({ "outcome": "error", "error": error, "connection": id }),
        );
    }
}

async fn reach_nobody(cluster: &Cluster, driver: &mut Driver) {
    let (plain, twice) = (
        format!("plain-{}", driver.name),
        format!("twice-{}", driver.name),
    );
    let sockets = [
        connect(cluster, &plain).await,
        agent(cluster, &twice, "a").await,
        agent(cluster, &twice, "b").await,
    ];
    for (method, to, reason) in [
        ("service.call", "nobody", "offline"),
        ("service.call_connection", "c-1-999", "offline"),
        ("service.call", &plain, "no_calls"),
    ] {
        let result = driver.call(method, json!([to, "e", 1])).await;
        assert_has(
            &result,
            &json!({ "outcome": "not_sent", "reason": reason, "connections": [] }),
        );
    }
    let result = driver.call("service.call", json!([twice, "e", 1])).await;
    assert_has(
        &result,
        &json!({ "outcome": "not_sent", "reason": "several_connections" }),
    );
    let second = json!({ "connection": sockets[2].id, "device": "b" });
    assert!(
        result["connections"].as_array().unwrap().contains(&second),
        "{result}"
    );
}

/// The service has a second address, at which a repeated call would find the client.
async fn get_no_answer(cluster: &Cluster, driver: &mut Driver) {
    let user = driver.name;
    let mut socket = agent(cluster, user, "web").await;
    let result = driver
        .call_with(
            "service.call",
            json!([user, "e", 1]),
            json!({ "timeout_ms": 1000 }),
        )
        .await;
    assert_has(
        &result,
        &json!({ "outcome": "unknown", "reason": "timeout" }),
    );
    assert_eq!(
        socket.frame("call").await["id"],
        socket.frame("cancel").await["id"]
    );

    let open = driver
        .begin(
            "service.call",
            json!([user, "e", 2]),
            patient(json!({ "wait_ms": 300_000 })),
        )
        .await;
    assert_eq!(socket.frame("call").await["data"], 2);
    drop(socket);
    assert_has(
        &driver.result(&open).await,
        &json!({ "outcome": "unknown", "reason": "disconnected" }),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_waits_for_a_late_connection_and_a_slow_answer_beyond_the_deadline() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let cluster = start().await;
    let (api, mut open) = (cluster.node(1).api(), Vec::new());
    for driver in &mut drivers {
        let settings = json!({ "apis": [api], "deadline_ms": 1000, "attempt_ms": 1000 });
        driver.call_with("service.new", json!([]), settings).await;
        let options = patient(json!({ "wait_ms": patience().as_millis().min(300_000) }));
        open.push(
            driver
                .begin("service.call", json!([driver.name, "e", "late"]), options)
                .await,
        );
    }
    until_open(&cluster, &api, 3.0).await;
    let mut calls = Vec::new();
    for driver in &drivers {
        let mut socket = agent(&cluster, driver.name, "web").await;
        calls.push((socket.frame("call").await, socket));
    }
    // Longer than an attempt with its grace, and than the 5 s for which an idle connection lives.
    let_pass(Duration::from_secs(7), "the calls stay open").await;
    for ((driver, open), (call, socket)) in drivers.iter_mut().zip(&open).zip(&mut calls) {
        socket
            .send(json!({ "type": "answer", "re": call["id"], "data": call["data"] }))
            .await;
        assert_has(
            &driver.result(open).await,
            &json!({ "outcome": "reply", "reply": "late" }),
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_call_tells_its_client_or_ends_its_wait() {
    let Some([node, python, _]) = Driver::all().await else {
        return;
    };
    let cluster = start().await;
    let (api, long) = (
        cluster.node(1).api(),
        json!({ "wait_ms": 300_000, "timeout_ms": 300_000 }),
    );
    for mut driver in [node, python] {
        let user = driver.name;
        driver.use_apis(std::slice::from_ref(&api)).await;
        let waiting = driver
            .begin("service.call", json!([user, "e", "never"]), long.clone())
            .await;
        until_open(&cluster, &api, 1.0).await;
        driver.cancel(&waiting).await;
        until_open(&cluster, &api, 0.0).await;

        let mut socket = agent(&cluster, user, "web").await;
        for n in 0..3 {
            let open = driver
                .begin("service.call", json!([user, "e", n]), long.clone())
                .await;
            let call = socket.frame("call").await;
            assert_eq!(call["data"], n);
            driver.cancel(&open).await;
            assert_has(
                &socket.frame("cancel").await,
                &json!({ "id": call["id"], "reason": "cancelled" }),
            );
            let (result, _) = tokio::join!(
                driver.call("service.call", json!([user, "e", "next"])),
                echo(&mut socket)
            );
            assert_eq!(result["reply"], "next");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_open_calls_get_their_own_answers_and_hold_up_no_push() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let cluster = start().await;
    for mut driver in drivers {
        let user = driver.name;
        driver.use_apis(&[cluster.node(1).api()]).await;
        let mut socket = agent(&cluster, user, "web").await;
        // The second round finds the idle connections of the first one.
        for _ in 0..2 {
            let (mut open, mut calls) = (Vec::new(), Vec::new());
            for n in 0..CROWD {
                open.push(
                    driver
                        .begin(
                            "service.call",
                            json!([user, "e", n]),
                            json!({ "timeout_ms": 300_000 }),
                        )
                        .await,
                );
            }
            for _ in 0..CROWD {
                calls.push(socket.frame("call").await);
            }
            for n in 0..20 {
                assert_eq!(
                    driver
                        .call_with("service.push_to_user", json!([user, n]), patient(json!({})))
                        .await["delivered"],
                    1
                );
                assert_eq!(socket.expect_push().await, n);
            }
            for call in calls.iter().rev() {
                socket
                    .send(json!({ "type": "answer", "re": call["id"], "data": call["data"] }))
                    .await;
            }
            for (n, open) in open.iter().enumerate() {
                assert_has(
                    &driver.result(open).await,
                    &json!({ "outcome": "reply", "reply": n }),
                );
            }
        }
    }
}
