//! Libraries for services in `clients/node` and `clients/python`, as installed packages. Each test
//! makes the same calls in Node, in Python with asyncio, and in blocking Python.

mod access;
mod call_failures;
mod calls;
mod credentials;
mod driver;
mod failover;
pub mod inbox;
mod members;
mod registry;
mod registry_calls;
mod scripts;
mod stored;

use std::fmt::Write;

use serde_json::{Value, json};

use crate::harness::packages::{NODE_MODULES, run};
use crate::harness::{Cluster, Socket, eventually, patience};
use driver::{Driver, NODE, PYTHON, bytes};

/// Names that a careless URL changes.
const ODD_NAMES: [&str; 6] = ["..", ".", "a/../b", " a+b c?#&", "%2E%", "Zoë 🙂\u{2028}"];

/// Asserts that a result has these fields, among others.
#[track_caller]
fn assert_has(result: &Value, fields: &Value) {
    for (name, value) in fields.as_object().unwrap() {
        assert_eq!(&result[name], value, "{name} of {result}");
    }
}

/// Options of a push that a busy machine does not make fail.
fn patient(mut options: Value) -> Value {
    options["timeout_ms"] = json!(patience().as_millis().min(60_000));
    options
}

/// Options of a push whose outcome is not `stale` after a late read on a busy machine.
fn cached(mut options: Value) -> Value {
    options["consistency"] = json!("cached");
    options
}

/// Connects a user with any name to `gw-1`.
async fn connect(cluster: &Cluster, user: &str) -> Socket {
    let encoded = user.bytes().fold(String::new(), |mut text, byte| {
        write!(text, "%{byte:02X}").unwrap();
        text
    });
    cluster.connect("gw-1", &encoded).await
}

#[tokio::test]
async fn the_packages_have_types_and_a_licence() {
    let (Some(node), Some(python)) = tokio::join!(NODE.folder(), PYTHON.folder()) else {
        return;
    };
    let tools = NODE_MODULES.folder().await.unwrap();
    let (tools, package) = (tools.display(), "node_modules/switchboard-service");
    run(&format!("ls {package}/LICENSE {package}/README.md"), &node).await;
    let flags = format!(
        "--strict --noEmit --module node16 --lib es2023 --types node --typeRoots '{tools}/@types'"
    );
    run(
        &format!(
            "node '{tools}/typescript/bin/tsc' --ignoreConfig {flags} consumer.mts consumer.cts"
        ),
        &node,
    )
    .await;
    run("cd .venv/lib/*/site-packages && ls switchboard_service/py.typed switchboard_service-*/licenses/LICENSE", &python)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_lookups_and_control_work_with_any_name() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    for mut driver in drivers {
        driver.use_apis(&[cluster.gateway("gw-1").api()]).await;
        for name in ODD_NAMES {
            let mut socket = connect(&cluster, name).await;
            look_up(&mut driver, name, &socket).await;
            push_in_every_way(&mut driver, name, &mut socket).await;
            let closed = driver
                .call_with(
                    "service.disconnect",
                    json!([name]),
                    patient(json!({ "code": 4321 })),
                )
                .await;
            assert_has(&closed, &json!({ "disconnected": 1, "pending": [] }));
            socket.expect_close(4321).await;
            assert_eq!(
                driver.call("service.connection", json!([socket.id])).await,
                Value::Null
            );
        }
        assert_eq!(
            driver
                .refusal("service.topic", json!([""]), json!({}))
                .await,
            "argument"
        );
        let too_long = json!(["alice".repeat(60), 1]);
        assert_eq!(
            driver
                .refusal("service.push_to_user", too_long, json!({}))
                .await,
            "bad_request"
        );
    }
}

/// Subscribes a user to the topic of the same name, and finds both.
async fn look_up(driver: &mut Driver, name: &str, socket: &Socket) {
    let subscribed = driver
        .call("service.subscribe", json!([name, [name, "other"]]))
        .await;
    assert_has(
        &subscribed,
        &json!({ "connections": 1, "refused": [], "unanswered": [] }),
    );
    driver
        .call("service.unsubscribe", json!([name, ["other"]]))
        .await;
    assert_eq!(
        driver.call("service.topic", json!(["other"])).await["connections"],
        0
    );
    let topic = driver.call("service.topic", json!([name])).await;
    assert_has(
        &topic,
        &json!({ "topic": name, "connections": 1, "at_least": false }),
    );
    let members = json!({ "members": [{ "user": name, "connection": socket.id }], "unknown": [] });
    assert_has(
        &driver.call("service.members", json!([name])).await,
        &members,
    );

    let fresh = json!({ "consistency": "cached", "min_revision": subscribed["revision"] });
    let user = driver.call_with("service.user", json!([name]), fresh).await;
    assert_has(
        &user["connections"][0],
        &json!({ "id": socket.id, "user": name, "device": "web", "meta_version": 1 }),
    );
    assert_has(
        &driver.call("service.connection", json!([socket.id])).await,
        &user["connections"][0],
    );
    let users = driver
        .call("service.users", json!([[name, "nobody"]]))
        .await;
    assert_eq!(
        [&users[name]["online"], &users["nobody"]["online"]],
        [true, false]
    );
}

async fn push_in_every_way(driver: &mut Driver, name: &str, socket: &mut Socket) {
    let id = socket.id.clone();
    for (call, to) in [
        ("service.push_to_user", name),
        ("service.push_to_topic", name),
        ("service.push_to_connection", &id),
    ] {
        let pushed = driver
            .call_with(
                call,
                json!([to, { "to": to }]),
                cached(patient(json!({ "event": "e" }))),
            )
            .await;
        assert_has(
            &pushed,
            &json!({ "outcome": "delivered", "delivered": 1, "failed": 0 }),
        );
        assert_has(
            &socket.frame("push").await,
            &json!({ "id": pushed["id"], "event": "e", "data": { "to": to } }),
        );
    }
    driver
        .call_with(
            "service.broadcast",
            json!(["not for this one"]),
            json!({ "except": [id] }),
        )
        .await;
    driver
        .call("service.broadcast", json!([bytes(&[0, 255])]))
        .await;
    assert_eq!(socket.frame("push").await["data_b64"], "AP8=");

    for _ in 0..2 {
        let options = cached(patient(json!({ "idempotency_key": format!("clé {id}") })));
        let results = driver
            .call_with(
                "service.push_to_users",
                json!([[name, "nobody"], null]),
                options,
            )
            .await;
        assert_eq!(
            [&results[name]["outcome"], &results["nobody"]["outcome"]],
            ["delivered", "offline"]
        );
    }
    assert_eq!(socket.expect_push().await, Value::Null);

    let items = [
        ("user", name),
        ("topic", name),
        ("user", "nobody"),
        ("user", ""),
    ];
    let items = items.map(|(kind, to)| json!({ kind: to, "data": kind }));
    let results = driver
        .call_with("service.push_batch", json!([items]), cached(json!({})))
        .await;
    assert_eq!(
        [0, 1, 2, 3].map(|n| &results[n]["outcome"]),
        ["delivered", "delivered", "offline", "refused"]
    );
    assert_eq!(
        [socket.expect_push().await, socket.expect_push().await],
        ["user", "topic"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_accepted_and_offline_are_different_outcomes() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    for mut driver in drivers {
        let user = driver.name;
        driver.use_apis(&[cluster.gateway("gw-1").api()]).await;
        let socket = connect(&cluster, user).await;
        driver
            .call("service.subscribe", json!([user, [user]]))
            .await;
        let unanswered = json!({ "ack": "client", "timeout_ms": 50 });
        let pushed = driver
            .call_with("service.push_to_user", json!([user, 1]), unanswered)
            .await;
        assert_has(
            &pushed,
            &json!({ "outcome": "failed", "delivered": 0, "failed": 1 }),
        );
        assert_has(
            &pushed["results"][0],
            &json!({ "connection": socket.id, "status": "timeout" }),
        );

        drop(socket);
        eventually("the user is offline", async || {
            (driver.call("service.user", json!([user])).await["online"] == false).then_some(())
        })
        .await;
        let pushed = driver.call("service.push_to_user", json!([user, 2])).await;
        assert_has(&pushed, &json!({ "outcome": "offline", "queued": 0 }));
        assert!(pushed["as_of_revision"].as_u64() > Some(0), "{pushed}");
        let pushed = driver.call("service.push_to_topic", json!([user, 3])).await;
        assert_has(&pushed, &json!({ "outcome": "offline", "queued": 1 }));
        let pushed = driver
            .call_with(
                "service.push_to_user",
                json!([user, 4]),
                cached(json!({ "ttl_ms": 30_000 })),
            )
            .await;
        assert_has(&pushed, &json!({ "outcome": "accepted", "queued": 1 }));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_names_a_failed_listener() {
    let Some(drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    let mut socket = connect(&cluster, "ann").await;
    for mut driver in drivers {
        driver.use_apis(&[cluster.gateway("gw-1").api()]).await;
        let pushed = driver.call_with(
            "service.push_to_user",
            json!(["ann", 1]),
            patient(json!({ "ack": "client" })),
        );
        let (pushed, ()) = tokio::join!(pushed, async {
            let seq = socket.frame("push").await["seq"].take();
            socket.send(json!({ "type": "ack", "seq": seq, "errors": { seq.to_string(): "listener_failed" } })).await;
        });
        assert_has(&pushed, &json!({ "delivered": 1, "reply_errors": 1 }));
        assert_has(
            &pushed["results"][0],
            &json!({ "status": "acked", "reply_error": "listener_failed" }),
        );
    }
}
