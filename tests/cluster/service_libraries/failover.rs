//! Pushes and watches while processes die, stay silent or lose responses.

use std::time::{Duration, Instant};

use axum::Json;
use axum::http::{Method, StatusCode};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::driver::Driver;
use super::inbox::Inbox;
use super::{ODD_NAMES, assert_has, cached, connect, patient};
use crate::harness::{Cluster, Process, Socket, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_arrives_once_if_its_process_is_killed_and_is_stale_without_a_majority() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(2).await;
    let mut sockets = join_all(drivers.iter().map(|driver| connect(&cluster, driver.name))).await;
    let apis = [
        cluster.gateway("gw-2").api(),
        cluster.node(1).api(),
        cluster.gateway("gw-1").api(),
    ];
    for driver in &mut drivers {
        driver.use_apis(&apis).await;
    }
    push_while_killing(
        cluster.gateways.get_mut("gw-2").unwrap(),
        &mut drivers,
        &mut sockets,
    )
    .await;
    push_while_killing(
        cluster.nodes.get_mut(&1).unwrap(),
        &mut drivers,
        &mut sockets,
    )
    .await;

    cluster.nodes.get_mut(&2).unwrap().kill();
    join_all(drivers.iter_mut().map(push_without_majority)).await;
}

/// Kills the process that waits for the acknowledgement of a push from each driver.
async fn push_while_killing(process: &mut Process, drivers: &mut [Driver], sockets: &mut [Socket]) {
    let pushes = join_all(drivers.iter_mut().map(async |driver| {
        let user = driver.name;
        let pushed = driver.call_with(
            "service.push_to_user",
            json!([user, "once"]),
            cached(patient(json!({ "ack": "client" }))),
        );
        assert_has(
            &pushed.await,
            &json!({ "outcome": "delivered", "delivered": 1 }),
        );
        driver
            .call("service.push_to_user", json!([user, "next"]))
            .await;
    }));
    let clients = async {
        let frames = join_all(sockets.iter_mut().map(|socket| socket.frame("push"))).await;
        process.kill();
        for (socket, frame) in sockets.iter_mut().zip(frames) {
            socket.ack(frame["seq"].as_u64().unwrap()).await;
            assert_eq!(
                [&frame["data"], &socket.expect_push().await],
                ["once", "next"]
            );
        }
    };
    tokio::join!(pushes, clients);
}

async fn push_without_majority(driver: &mut Driver) {
    let user = driver.name;
    eventually("a push is stale", async || {
        let pushed = driver.call("service.push_to_user", json!([user, 1])).await;
        (pushed["outcome"] == "stale" && pushed["delivered"] == 1).then_some(())
    })
    .await;
    let results = driver
        .call("service.push_batch", json!([[{ "user": user, "data": 2 }]]))
        .await;
    assert_eq!(results[0]["outcome"], "stale");
    assert_eq!(
        driver
            .call("service.push_to_users", json!([[user], 3]))
            .await[user]["outcome"],
        "stale"
    );

    let soon = json!({ "deadline_ms": 300 });
    let pushed = driver
        .call_with("service.push_to_user", json!(["nobody", 4]), soon.clone())
        .await;
    assert!(
        pushed["outcome"] == "unavailable" || pushed["outcome"] == "unknown",
        "{pushed}"
    );
    assert_eq!(
        driver
            .refusal("service.user", json!(["nobody"]), soon)
            .await,
        "unavailable"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_response_is_never_offline_and_pauses_and_deadlines_hold() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let cluster = Cluster::start(1, 1).await;
    join_all(drivers.iter_mut().map(async |driver| {
        lose_a_response(&cluster, driver).await;
        obey_retry_after(driver).await;
        leave_a_silent_process(&cluster, driver).await;
    }))
    .await;
}

/// A proxy passes a push on, and loses the response. The client leaves before the second attempt.
async fn lose_a_response(cluster: &Cluster, driver: &mut Driver) {
    let (mut proxy, api, user) = (
        Inbox::open().await,
        cluster.gateway("gw-1").api(),
        driver.name,
    );
    driver.use_apis(&[proxy.url.clone(), api.clone()]).await;
    let mut socket = connect(cluster, user).await;
    let (pushed, key) = tokio::join!(
        driver.call("service.push_to_user", json!([user, 1])),
        async {
            let request = proxy.next().await;
            let key = request.header("idempotency-key").to_owned();
            let headers = [("idempotency-key", &*key)];
            cluster
                .http
                .send(
                    Method::POST,
                    &api,
                    &request.path,
                    &headers,
                    Some(&request.json()),
                )
                .await
                .unwrap();
            assert_eq!(socket.expect_push().await, 1);
            let gone = cluster
                .http
                .post(
                    &api,
                    &format!("/v1/users/{user}/disconnect"),
                    patient(json!({})),
                )
                .await;
            assert_eq!(gone.body["pending"], json!([]));
            request.answer((StatusCode::BAD_GATEWAY, "<h1>Bad Gateway</h1>"));
            key
        }
    );
    assert_has(
        &pushed,
        &json!({ "outcome": "unknown", "idempotency_key": key }),
    );
    assert_eq!(
        driver.call("service.push_to_user", json!([user, 2])).await["outcome"],
        "offline"
    );
}

async fn obey_retry_after(driver: &mut Driver) {
    let mut proxy = Inbox::open().await;
    driver.use_apis(&[proxy.url.clone()]).await;
    let (pushed, ()) = tokio::join!(driver.call("service.broadcast", json!([1])), async {
        let first = proxy.next().await;
        let (key, refused) = (first.header("idempotency-key").to_owned(), Instant::now());
        first.answer((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")]));

        // A second attempt first asks for a stream, which this proxy does not pass.
        let mut second = proxy.next().await;
        if second.path.starts_with("/v1/sessions:stream") {
            second.answer(StatusCode::BAD_REQUEST);
            second = proxy.next().await;
        }

        // Timers of Node count from the start of a turn of its event loop.
        assert!(refused.elapsed() > Duration::from_millis(900));
        assert_eq!(second.header("idempotency-key"), key);
        let error = json!({ "error": { "code": "unavailable", "message": "no majority", "temporary": true } });
        second.answer((
            StatusCode::SERVICE_UNAVAILABLE,
            [("retry-after", "3600")],
            Json(error),
        ));
    });
    assert_eq!(
        pushed["outcome"], "unavailable",
        "the pause is longer than the deadline: {pushed}"
    );
}

async fn leave_a_silent_process(cluster: &Cluster, driver: &mut Driver) {
    let silent = Inbox::open().await;
    driver.use_apis(std::slice::from_ref(&silent.url)).await;
    let pushed = driver
        .call_with(
            "service.push_to_users",
            json!([["a"], 1]),
            json!({ "deadline_ms": 1000 }),
        )
        .await;
    assert_eq!(pushed["a"]["outcome"], "unknown", "{pushed}");

    let settings = json!({ "apis": [silent.url, cluster.node(1).api()], "attempt_ms": 500, "deadline_ms": 60_000 });
    driver.call_with("service.new", json!([]), settings).await;
    assert_eq!(
        driver.call("service.user", json!(["a"])).await["online"],
        false
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_has_every_event_once_across_killed_processes_and_reports_a_gap() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start_with(3, 0, &["--retain-events", "1000"]).await;
    cluster.start_steady_gateways(2).await;
    let killed = cluster.follower().await;
    let apis = [
        cluster.node(killed).api(),
        cluster.gateway("gw-2").api(),
        cluster.node(killed % 3 + 1).api(),
    ];
    for driver in &mut drivers {
        driver.use_apis(&apis).await;
        driver
            .call_with(
                "service.watch",
                json!([]),
                json!({ "types": ["user.online", "user.offline"] }),
            )
            .await;
    }
    let (mut sockets, mut marks) = (Vec::new(), Vec::new());
    for (round, users) in ODD_NAMES.chunks(2).enumerate() {
        for user in users {
            sockets.push(connect(&cluster, user).await);
        }
        for driver in &mut drivers {
            for user in users {
                let event = driver.call("watch.next", json!([])).await;
                assert_has(&event, &json!({ "type": "user.online", "user": user }));
                marks.push(event["mark"].clone());
            }
        }
        match round {
            0 => cluster.nodes.get_mut(&killed).unwrap().kill(),
            1 => cluster.gateways.get_mut("gw-2").unwrap().kill(),
            _ => {}
        }
    }
    let stored = json!({ "after": marks[0], "types": ["user.online"] });
    for driver in &mut drivers {
        driver
            .call_with("service.watch", json!([]), stored.clone())
            .await;
        assert_eq!(
            driver.call("watch.next", json!([])).await["user"],
            ODD_NAMES[1]
        );
    }

    outlast_retention(&cluster, &apis[2], &marks[0]).await;
    for driver in &mut drivers {
        driver
            .call_with("service.watch", json!([]), stored.clone())
            .await;
        let (gap, next) = (
            driver.call("watch.next", json!([])).await,
            driver.call("watch.next", json!([])).await,
        );
        assert_eq!(gap["type"], "compacted", "{gap}");
        assert!(
            next["revision"].as_u64().unwrap() > gap["oldest_revision"].as_u64().unwrap(),
            "{gap} {next}"
        );
    }
    let [node, ..] = &mut drivers;
    node.call("service.close", json!([])).await;
    assert_eq!(
        node.call("watch.next", json!([])).await,
        Value::Null,
        "the loop ends"
    );
}

/// Registers users until the events after a mark are no longer retained.
async fn outlast_retention(cluster: &Cluster, api: &str, mark: &Value) {
    let session = cluster
        .http
        .open_session(api, json!({ "gateway": "crowd" }))
        .await;
    let watch = format!("/v1/watch?from_revision={}", mark.as_str().unwrap());
    let mut serials = 1..;
    eventually("the mark is compacted", async || {
        let register = |serial: u64| json!({ "op": "register", "serial": serial, "user": format!("user-{serial}") });
        let ops: Vec<_> = serials.by_ref().take(200).map(register).collect();
        session.apply(api, json!(ops)).await;
        cluster.http.try_lines(api, &watch).await.err().filter(|status| status.starts_with("410"))
    })
    .await;
}
