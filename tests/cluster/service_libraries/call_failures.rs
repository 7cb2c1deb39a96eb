//! Calls through processes and proxies that fail. None reaches its client twice.

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::calls::{agent, echo, until_open};
use super::driver::Driver;
use super::inbox::Inbox;
use super::{assert_has, patient};
use crate::harness::{Cluster, Socket, let_pass, patience};

/// Asserts that a call is answered, and that no other call has reached the client before it.
async fn assert_next_call_is_new(driver: &mut Driver, socket: &mut Socket) {
    let called = driver.call_with(
        "service.call",
        json!([driver.name, "e", "new"]),
        patient(json!({})),
    );
    let (result, call) = tokio::join!(called, echo(socket));
    assert_eq!(
        [&call["data"], &result["reply"]],
        ["new", "new"],
        "{result}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_is_unknown_if_its_process_is_killed_and_the_next_one_fails_over() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(2).await;
    let apis = [cluster.gateway("gw-2").api(), cluster.gateway("gw-1").api()];
    let mut open = Vec::new();
    for driver in &mut drivers {
        driver.use_apis(&apis).await;
        let mut socket = agent(&cluster, driver.name, "web").await;
        // HTTP libraries like to repeat a request that has failed on a reused connection.
        assert_next_call_is_new(driver, &mut socket).await;
        let number = driver
            .begin(
                "service.call",
                json!([driver.name, "e", "once"]),
                patient(json!({})),
            )
            .await;
        assert_eq!(socket.frame("call").await["data"], "once");
        open.push((number, socket));
    }
    cluster.gateways.get_mut("gw-2").unwrap().kill();
    for (driver, (number, socket)) in drivers.iter_mut().zip(&mut open) {
        assert_has(
            &driver.result(number).await,
            &json!({ "outcome": "unknown", "reason": "no_response" }),
        );
        socket.frame("cancel").await;
        assert_next_call_is_new(driver, socket).await;

        driver.use_apis(&apis).await;
        assert_next_call_is_new(driver, socket).await;
        driver.use_apis(&apis[..1]).await;
        let result = driver
            .call_with(
                "service.call",
                json!([driver.name, "e", 1]),
                json!({ "deadline_ms": 300 }),
            )
            .await;
        assert_has(
            &result,
            &json!({ "outcome": "not_sent", "reason": "unavailable" }),
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_call_goes_on_at_another_process_when_its_own_one_stops() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(2).await;
    let (apis, mut open) = (
        [cluster.gateway("gw-2").api(), cluster.node(1).api()],
        Vec::new(),
    );
    for driver in &mut drivers {
        driver.use_apis(&apis).await;
        let options = patient(json!({ "wait_ms": 300_000 }));
        open.push(
            driver
                .begin("service.call", json!([driver.name, "e", "moved"]), options)
                .await,
        );
    }
    until_open(&cluster, &apis[0], 3.0).await;
    cluster.gateway("gw-2").terminate();
    until_open(&cluster, &apis[1], 3.0).await;
    for (driver, open) in drivers.iter_mut().zip(&open) {
        let mut socket = agent(&cluster, driver.name, "web").await;
        echo(&mut socket).await;
        assert_eq!(driver.result(open).await["reply"], "moved");
    }
}

/// Response of a process that has not carried out a call.
fn refusal(status: u16, code: &str, mut fields: Value) -> Response {
    fields["error"] = json!({ "code": code, "message": "no", "temporary": true, "applied": "no" });
    (StatusCode::from_u16(status).unwrap(), Json(fields)).into_response()
}

/// Responses at a first address, each with the end of its call. `reply` takes the second address.
fn responses(elsewhere: &str) -> Vec<(Response, &'static str)> {
    let vague = json!({ "error": { "code": "unavailable", "message": "no", "temporary": true } });
    let at_connection = |reason| json!({ "reason": reason, "connection": "c-1-1" });
    vec![
        (StatusCode::BAD_GATEWAY.into_response(), "unknown"),
        (StatusCode::SERVICE_UNAVAILABLE.into_response(), "unknown"),
        (StatusCode::GATEWAY_TIMEOUT.into_response(), "unknown"),
        (StatusCode::REQUEST_TIMEOUT.into_response(), "unknown"),
        (StatusCode::NO_CONTENT.into_response(), "unknown"),
        ("<html>".into_response(), "unknown"),
        (Json(json!(null)).into_response(), "unknown"),
        (
            (StatusCode::SERVICE_UNAVAILABLE, Json(vague)).into_response(),
            "unknown",
        ),
        (
            (StatusCode::SEE_OTHER, [(LOCATION, elsewhere)]).into_response(),
            "unknown",
        ),
        (
            (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, elsewhere)]).into_response(),
            "bad_request",
        ),
        (StatusCode::NOT_FOUND.into_response(), "not_found"),
        (StatusCode::TOO_MANY_REQUESTS.into_response(), "not_sent"),
        (
            refusal(429, "rate_limited", at_connection("too_many_calls")),
            "not_sent",
        ),
        (
            refusal(503, "unavailable", at_connection("fenced")),
            "not_sent",
        ),
        (
            refusal(429, "rate_limited", json!({ "reason": "too_many_calls" })),
            "reply",
        ),
        (
            refusal(503, "unavailable", at_connection("unreachable")),
            "reply",
        ),
        (
            refusal(503, "unavailable", json!({ "reason": "no_majority" })),
            "reply",
        ),
        (refusal(503, "unavailable", json!({})), "reply"),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_sure_refusal_for_a_cause_of_one_process_sends_a_call_again() {
    let Some(mut drivers) = Driver::all().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(1).await;
    let api = cluster.gateway("gw-1").api();
    join_all(drivers.iter_mut().map(async |driver| {
        let (mut proxy, mut socket) = (
            Inbox::open().await,
            agent(&cluster, driver.name, "web").await,
        );
        for (response, expected) in responses(&format!("{api}/v1/users/{}/call", driver.name)) {
            driver.use_apis(&[proxy.url.clone(), api.clone()]).await;
            let (status, args) = (response.status(), json!([driver.name, "e", 1]));
            let (result, ()) = tokio::join!(
                driver.try_call("service.call", args, patient(json!({}))),
                async {
                    proxy.next().await.answer(response);
                    if expected == "reply" {
                        echo(&mut socket).await;
                    }
                }
            );
            let end = result.map_or_else(
                |error| error["code"].clone(),
                |result| result["outcome"].clone(),
            );
            assert_eq!(end, expected, "{} after {status}", driver.name);
        }
        assert_next_call_is_new(driver, &mut socket).await;
        leave_a_silent_address(driver, &api, &mut socket).await;
        shrink_the_wait(driver).await;
    }))
    .await;
}

/// A TLS handshake without an answer takes the time of an attempt, not the 5 minutes of the call.
async fn leave_a_silent_address(driver: &mut Driver, api: &str, socket: &mut Socket) {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let apis = [&format!("https://{}", silent.local_addr().unwrap()), api];
    let settings =
        json!({ "apis": apis, "attempt_ms": 2000, "deadline_ms": patience().as_millis() });
    driver.call_with("service.new", json!([]), settings).await;
    let called = driver.call_with(
        "service.call",
        json!([driver.name, "e", 2]),
        json!({ "timeout_ms": 300_000 }),
    );
    assert_eq!(tokio::join!(called, echo(socket)).0["reply"], 2);
}

async fn shrink_the_wait(driver: &mut Driver) {
    let mut proxy = Inbox::open().await;
    driver.use_apis(std::slice::from_ref(&proxy.url)).await;
    let open = driver
        .begin(
            "service.call",
            json!(["a", "e", 1]),
            json!({ "wait_ms": 200_000, "timeout_ms": 7 }),
        )
        .await;
    let mut rests = Vec::new();
    for reason in ["stopping", "no_majority", "unreachable"] {
        let request = proxy.next().await;
        assert!(!request.headers.contains_key("idempotency-key"));
        assert_has(
            &request.json(),
            &json!({ "event": "e", "data": 1, "timeout_ms": 7 }),
        );
        rests.push(request.json()["wait_ms"].as_u64().unwrap());
        let_pass(
            Duration::from_millis(200),
            "the attempt uses a part of the wait",
        )
        .await;
        request.answer(refusal(503, "unavailable", json!({ "reason": reason })));
    }
    assert!(
        rests[0] <= 200_000
            && rests[1] + 200 <= rests[0]
            && rests[2] + 200 <= rests[1]
            && rests[2] > 100_000,
        "{rests:?}"
    );
    assert_has(
        &driver.result(&open).await,
        &json!({ "outcome": "not_sent", "reason": "unreachable" }),
    );
}
