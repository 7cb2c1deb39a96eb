//! Presence of a client whose data changes, or whose page reloads.

use axum::http::Method;
use serde_json::{Value, json};

use super::{enter, mint, open, resuming, start, token};
use crate::harness::{Cluster, Socket};

/// Client at the first gateway that sees the presence of the room, once that has `count` entries.
async fn viewer(cluster: &Cluster, count: usize) -> Socket {
    let mut viewer = enter(cluster, "gw-1", "viewer").await;
    viewer
        .send(json!({ "type": "subscribe", "topics": ["room:7"], "presence": true }))
        .await;
    let mut listed = 0;
    while listed < count {
        let frame = viewer.frame("presence").await;
        listed += ["state", "joins"]
            .iter()
            .filter_map(|field| Some(frame[field].as_object()?.len()))
            .sum::<usize>();
    }
    viewer
}

/// Expects a frame that changes one entry, and returns that.
async fn changed(viewer: &mut Socket, id: &str) -> Value {
    let frame = viewer.frame("presence").await;
    assert_eq!(
        (frame["joins"].as_object().unwrap().len(), &frame["leaves"]),
        (1, &json!({})),
        "{frame}"
    );
    frame["joins"][id].clone()
}

async fn request(
    socket: &mut Socket,
    kind: &str,
    (field, value): (&str, Value),
    answer: &str,
) -> Value {
    socket
        .send(json!({ "type": kind, "id": 1, field: value }))
        .await;
    socket.frame(answer).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_and_a_newer_token_change_the_entry_of_a_live_connection() {
    let cluster = start(&[]).await;
    let with_avatar = async |avatar: u32| {
        mint(
            &cluster,
            "ann",
            &[
                "--topic=room:7",
                "--presence=room:7",
                "--claims",
                &json!({ "meta": { "avatar": avatar } }).to_string(),
            ],
        )
        .await
    };
    let mut ann = open(&cluster, "gw-2", &with_avatar(1).await).await;
    let (mut viewer, id) = (viewer(&cluster, 2).await, ann.id.clone());
    request(&mut ann, "status", ("data", json!({ "away": true })), "ok").await;
    assert_eq!(
        changed(&mut viewer, &id).await,
        json!({ "user": "ann", "meta": { "avatar": 1 }, "status": { "away": true } })
    );
    let refused = request(
        &mut ann,
        "status",
        ("data", json!("x".repeat(511))),
        "error",
    )
    .await;
    assert_eq!(refused["code"], "too_large");
    request(&mut ann, "status", ("data", Value::Null), "ok").await;
    assert_eq!(
        changed(&mut viewer, &id).await,
        json!({ "user": "ann", "meta": { "avatar": 1 } })
    );

    let (api, path) = (cluster.node(1).api(), format!("/v1/connections/{id}"));
    let in_directory = async || cluster.user(&api, "ann").await["connections"][0]["meta"].take();
    request(
        &mut ann,
        "refresh",
        ("token", json!(with_avatar(2).await)),
        "ok",
    )
    .await;
    assert_eq!(
        changed(&mut viewer, &id).await["meta"],
        json!({ "avatar": 2 })
    );
    assert_eq!(in_directory().await, json!({ "avatar": 2 }));

    // Tokens without news keep the metadata that a service has set.
    let of_service = json!({ "muted": true });
    cluster
        .http
        .send(
            Method::PUT,
            &api,
            &format!("{path}/meta"),
            &[],
            Some(&of_service),
        )
        .await
        .unwrap();
    for token in [with_avatar(2).await, token(&cluster, "ann").await] {
        request(&mut ann, "refresh", ("token", json!(token)), "ok").await;
        assert_eq!(in_directory().await, of_service);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_reloads_and_resumes_never_leaves() {
    let cluster = start(&[]).await;
    let token = token(&cluster, "ann").await;
    let mut ann = open(&cluster, "gw-2", &token).await;
    let mut viewer = viewer(&cluster, 2).await;
    // A page closes its socket when it reloads. A client whose network has changed can't.
    for (gateway, closes) in [
        ("gw-2", true),
        ("gw-1", true),
        ("gw-1", false),
        ("gw-2", false),
        ("gw-1", true),
    ] {
        let (old_id, query) = (ann.id.clone(), resuming(&token, &ann.greeting, 0));
        if closes {
            ann.begin_close().await;
            while ann.next().await.is_ok() {}
        }
        ann = open(&cluster, gateway, &query).await;
        let frame = viewer.frame("presence").await;
        assert_eq!(
            frame["joins"],
            json!({ &ann.id: { "user": "ann", "replaces": old_id } }),
            "{frame}"
        );
        assert_eq!(frame["leaves"], json!({ old_id: { "user": "ann" } }));
    }
    let id = ann.id.clone();
    ann.close().await;
    let frame = viewer.frame("presence").await;
    assert_eq!(
        (&frame["joins"], &frame["leaves"]),
        (&json!({}), &json!({ id: { "user": "ann" } }))
    );
}
