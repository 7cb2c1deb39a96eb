//! Calls by `deliver_url`.

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::LONG_MS;
use crate::harness::{Cluster, CustomSession};
use crate::service_libraries::inbox::Inbox;

/// Opens a session with a connection of carl. Returns it with the result of the registration.
async fn register(cluster: &Cluster, inbox: &Inbox) -> (CustomSession, Value) {
    let api = cluster.node(1).api();
    let open = json!({ "gateway": "custom", "deliver_url": inbox.url });
    let session = cluster.http.open_session(&api, open).await;

    let ops = json!([{ "op": "register", "serial": 1, "user": "carl" }]);
    let result = session.apply(&api, ops).await["results"][0].take();
    (session, result)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_clear_answer_of_a_custom_gateway_means_not_sent() {
    let (cluster, mut inbox) = (Cluster::start(1, 0).await, Inbox::open().await);
    let (_, carl) = register(&cluster, &inbox).await;
    let status = |status: &str| json!({ "call": { "status": status } }).to_string();
    for (code, body, verdict) in [
        (200, status("unsupported"), "409 no no_calls"),
        (200, status("busy"), "429 no too_many_calls"),
        (200, status("timeout"), "504 unknown timeout"),
        (200, status("disconnected"), "504 unknown disconnected"),
        (
            200,
            status("of_a_later_release"),
            "504 unknown gateway_lost",
        ),
        (200, r#"{"results":[]}"#.to_owned(), "409 no no_calls"),
        (204, String::new(), "409 no no_calls"),
        (400, "no".to_owned(), "409 no no_calls"),
        (200, "<html>".to_owned(), "504 unknown gateway_lost"),
        (500, String::new(), "504 unknown gateway_lost"),
        (502, String::new(), "504 unknown gateway_lost"),
    ] {
        let call = cluster.call_at_node("users/carl", json!({ "wait_ms": LONG_MS }));
        inbox
            .next()
            .await
            .answer((StatusCode::from_u16(code).unwrap(), body.clone()));
        assert_eq!(call.verdict().await, verdict, "{code} {body}");
    }

    let call = cluster.call_at_node("users/carl", json!({ "wait_ms": LONG_MS, "data": [1] }));
    inbox.next().await.answer(status("fenced"));
    let request = inbox.next().await;
    let mut as_push = request.json();
    let sent = as_push.as_object_mut().unwrap().remove("call").unwrap();
    assert_eq!(
        as_push,
        json!({ "id": sent["id"], "connections": [], "data": null })
    );
    request.answer(json!({ "call": { "status": "answered", "reply": { "ok": 1 } } }).to_string());
    let response = call.answered().await;
    let (connection, granted) = (&carl["connection"], &carl["granted"]);
    assert_eq!(
        sent,
        json!({ "id": response["id"], "connection": connection, "granted": granted, "event": "run", "data": [1], "timeout_ms": LONG_MS })
    );
    assert_eq!(response["reply"], json!({ "ok": 1 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_ends_with_the_connection_or_the_session_of_a_silent_custom_gateway() {
    let (cluster, mut inbox) = (Cluster::start(1, 0).await, Inbox::open().await);
    let ((session, _), api) = (register(&cluster, &inbox).await, cluster.node(1).api());
    let call = cluster.call_at_node("users/carl", json!({}));
    let _first = inbox.next().await;
    let ops = json!([{ "op": "unregister", "serial": 1 }, { "op": "register", "serial": 2, "user": "carl" }]);
    session.apply(&api, ops).await;
    assert_eq!(call.verdict().await, "504 unknown disconnected");

    let call = cluster.call_at_node("users/carl", json!({}));
    let _second = inbox.next().await;
    cluster
        .http
        .send(axum::http::Method::DELETE, &api, &session.path(), &[], None)
        .await
        .unwrap();
    assert_eq!(call.verdict().await, "504 unknown gateway_lost");
}
