//! Processes that return with the id of a session in a cluster that has since lost its data.

use axum::http::Method;
use serde_json::{Value, json};

use super::process::Stream;
use crate::harness::{Cluster, SYNC};

/// Id that the next session of an idle cluster gets, after `others` entries of the log.
async fn coming_session(cluster: &Cluster, others: u64) -> String {
    let revision = cluster.user(&cluster.node(1).api(), "nobody").await["revision"]
        .as_u64()
        .unwrap();
    format!("s-{}", revision + others + 1)
}

async fn sync(cluster: &Cluster, gateway: &str, session: Option<&str>) -> Value {
    let body =
        json!({ "gateway": gateway, "nonce": gateway, "session": session, "lease_ms": 60_000 });
    let answer = cluster
        .http
        .post(&cluster.gateway("gw-1").api(), SYNC, body)
        .await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body["session"].clone()
}

async fn end(cluster: &Cluster, session: &Value) {
    let path = format!("/v1/sessions/{}", session.as_str().unwrap());
    let ended = cluster
        .http
        .send(
            Method::DELETE,
            &cluster.gateway("gw-1").api(),
            &path,
            &[],
            None,
        )
        .await;
    assert_eq!(ended.unwrap().status, 204);
    cluster.user(&cluster.gateway("gw-1").api(), "nobody").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_session_on_a_stream_never_has_the_id_that_its_process_names() {
    let cluster = Cluster::start(1, 1).await;
    for others in 0..3 {
        let former = coming_session(&cluster, others).await;
        let name = format!("chat-{others}");
        let mut stream = Stream::open(&cluster, "gw-1")
            .await
            .attached(&name, 5, Some(&former))
            .await;
        assert_ne!(stream.session, former);
        stream.register(&["alice"], &["room"]).await;
        stream
            .moved(&cluster, "gw-1", (&name, 6))
            .await
            .request("end", json!({}))
            .await;
    }

    // An `attach` that its process has given up can leave a session with that id.
    let left = sync(&cluster, "late", None).await;
    let stream = Stream::open(&cluster, "gw-1")
        .await
        .attached("late", 6, left.as_str())
        .await;
    assert_ne!(stream.session, left);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sync_gets_neither_the_id_that_it_names_nor_the_session_of_another_gateway() {
    let cluster = Cluster::start(1, 1).await;
    let former = coming_session(&cluster, 0).await;
    let first = sync(&cluster, "first", Some(&former)).await;
    assert_ne!(first, former);
    assert_eq!(sync(&cluster, "first", first.as_str()).await, first);
    assert_ne!(sync(&cluster, "second", first.as_str()).await, first);

    // The earlier cluster was far ahead. The gateway gets later sessions, too.
    let mut session = json!("s-1000000");
    for _ in 0..3 {
        let next = sync(&cluster, "third", session.as_str()).await;
        assert_ne!(next, session);
        end(&cluster, &next).await;
        session = next;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_of_the_earlier_cluster_neither_changes_nor_ends_the_session_that_has_its_id() {
    let cluster = Cluster::start(1, 1).await;
    let node = cluster.node(1).api();
    let open = json!({ "gateway": "chat", "nonce": "new" });
    let session = cluster.http.open_session(&node, open).await;
    let register = json!([{ "op": "register", "serial": 1, "user": "alice" }]);
    session.apply(&node, register).await;

    let end = async |api: &str, nonce: &str| {
        let body = json!({ "nonce": nonce, "fenced": true });
        let ended = cluster
            .http
            .send(Method::DELETE, api, &session.path(), &[], Some(&body))
            .await;
        assert_eq!(ended.unwrap().status, 204);
    };

    // The earlier process has the same name, too, as that of a restarted service does.
    for api in cluster.apis() {
        let mut earlier = session.request(json!({ "ops": [{ "op": "unregister", "serial": 1 }] }));
        earlier["nonce"] = json!("earlier");
        let refused = cluster.http.post(&api, SYNC, earlier).await;
        assert_eq!(refused.status, 409, "{}", refused.body);

        end(&api, "earlier").await;
        assert_eq!(cluster.user(&api, "alice").await["online"], true);
    }

    end(&cluster.gateway("gw-1").api(), "new").await;
    assert_eq!(cluster.user(&node, "alice").await["online"], false);
}
