//! Mistakes with secrets: comments in their files, a replacement in one step, and the end of the
//! last admin key.

use serde_json::json;
use switchboard_test_kit::{PusherApp, arguments};

use super::{random_text, replace};
use crate::harness::{Cluster, eventually, verb};
use crate::released::rolling;

const COMMENT: &str = "# managed by our configuration tool, do not edit";
const APP: PusherApp = PusherApp {
    id: "1",
    key: "key",
    secret: "secret",
};

/// Status and text of the answer to a signed event.
async fn trigger(api: &str) -> (u16, String) {
    let event = json!({ "name": "e", "channel": "c", "data": "d" });
    let (url, within) = (
        format!("{api}{}", APP.signed_path("events", &event)),
        crate::harness::patience(),
    );
    let client = switchboard_test_kit::http::Client::default();
    let answer = client
        .request(
            "POST".parse().unwrap(),
            &url,
            Default::default(),
            event.to_string().into(),
            within,
        )
        .await;
    answer.map_or((0, String::new()), |it| {
        (
            it.status.as_u16(),
            String::from_utf8_lossy(&it.body).into_owned(),
        )
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_comment_is_no_cluster_secret() {
    let cluster = Cluster::found(1);
    let file = cluster.file("comment");
    std::fs::write(&file, COMMENT).unwrap();

    let flags = arguments::gateway("gw-1", &cluster.gateway_ip("gw-1"), &[cluster.peer(1)]);
    let words: Vec<&str> = flags.iter().map(String::as_str).collect();
    let variable = ("SWITCHBOARD_CLUSTER_SECRET_FILE", file.to_str().unwrap());
    let refused = verb(&words, &[variable]).await;
    assert!(
        refused.code != 0 && refused.err.contains("has only comments"),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apps_name_a_lost_cluster_secret_and_a_new_first_key_replaces_the_last_admin_key() {
    let mut cluster = Cluster::start_secured(1, 0).await;
    let api = cluster.node(1).api();
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/apps", APP.definition())
            .await
            .status,
        201
    );
    let name = cluster.http.get(&api, "/v1/keys").await.body["keys"][0]["name"].take();
    let revoked = cluster
        .verb(&["keys", "revoke", name.as_str().unwrap(), "--api", &api])
        .await;
    assert!(
        revoked.code == 0 && revoked.err.contains("last admin key"),
        "{revoked:?}"
    );

    let key = random_text();
    replace(&cluster.file("first-key"), &format!("{COMMENT}\n{key}\n"));
    replace(&cluster.file("cluster-secret"), &random_text());
    cluster.http = cluster.http.with_key(&key);
    rolling::replace(cluster.nodes.get_mut(&1).unwrap(), |_| {}).await;
    cluster.wait_for_key(&cluster.http).await;
    let (status, why) = trigger(&api).await;
    assert!(
        status == 503 && why.contains("switchboard apps rotate 1"),
        "{status} {why}"
    );
    eventually("the leader warns", async || {
        cluster
            .node(1)
            .log()
            .contains("apps rotate 1")
            .then_some(())
    })
    .await;
}
