//! Passwords in the URLs of webhooks, apps and custom gateways.

use std::collections::BTreeSet;

use axum::http::{HeaderMap, Uri};
use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use switchboard_test_kit::{PusherApp, PusherSocket};
use tokio::sync::mpsc;

use super::{random_text, replace};
use crate::harness::{Cluster, CustomSession, SYNC, eventually, in_time};

const PASSWORD: &str = "password-of-the-receiver";
const APP: PusherApp = PusherApp {
    id: "1",
    key: "key",
    secret: "secret",
};

/// Starts a receiver. Returns its URL with credentials, and the path of each request, which must
/// have them.
pub(crate) async fn receiver() -> (String, mpsc::UnboundedReceiver<String>) {
    let (sender, paths) = mpsc::unbounded_channel();
    let routes = Router::new().fallback(move |uri: Uri, headers: HeaderMap| async move {
        let expected = format!("Basic {}", STANDARD.encode(format!("ann:{PASSWORD}")));
        let is_known = headers
            .get("authorization")
            .is_some_and(|value| value == &expected);
        sender
            .send(if is_known {
                uri.path().to_owned()
            } else {
                format!("{uri} without credentials")
            })
            .ok();
        Json(json!({ "delivered": 1, "failed": 0 }))
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://ann:{PASSWORD}@{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, routes).await });
    (url, paths)
}

/// Registers one URL of each kind, with names that end in `nth`.
async fn register(cluster: &Cluster, url: &str, nth: u32) {
    let webhooks = json!([{ "url": format!("{url}/app"), "events": ["cache_miss"] }]);
    let app = json!({ "id": nth, "key": if nth == 1 { APP.key } else { "other" }, "secret": APP.secret, "webhooks": webhooks });
    for (path, body) in [
        (
            "/v1/webhooks",
            json!({ "name": format!("n{nth}"), "url": format!("{url}/webhook"), "types": ["user.online"], "prefix": "client" }),
        ),
        ("/v1/apps", app),
        (
            SYNC,
            json!({ "gateway": format!("own-{nth}"), "nonce": "n", "lease_ms": 60_000, "deliver_url": format!("{url}/own-{nth}") }),
        ),
    ] {
        let answer = cluster
            .http
            .post(&cluster.node(1).api(), path, body.clone())
            .await;
        let status = if path == SYNC { 200 } else { 201 };
        assert!(
            answer.status == status && !answer.body.to_string().contains(PASSWORD),
            "{path}: {}",
            answer.body
        );
        if path == SYNC {
            let session = CustomSession::new(&cluster.http, body, &answer.body);
            let ops =
                json!({ "seq": 1, "ops": [{ "op": "register", "serial": 1, "user": "bob" }] });
            session.batch(&cluster.node(1).api(), ops).await;
        }
    }
}

async fn backup(cluster: &Cluster) -> Vec<u8> {
    let file = cluster.file(&random_text());
    let saved = cluster
        .verb(&[
            "snapshot",
            "save",
            file.to_str().unwrap(),
            "--api",
            &cluster.node(1).api(),
        ])
        .await;
    assert_eq!(saved.code, 0, "{saved:?}");
    std::fs::read(file).unwrap()
}

/// Credentials in the URLs of a backup, except for the masked ones of the audit log.
async fn stored_passwords(cluster: &Cluster) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(&backup(cluster).await).into_owned();
    let all = text
        .split("http://")
        .skip(1)
        .filter_map(|url| Some(url.split_once("@127.0.0.1")?.0.to_owned()));
    all.filter(|credentials| credentials != "***").collect()
}

/// Makes nodes and gateways call every receiver.
async fn check_requests(
    cluster: &Cluster,
    paths: &mut mpsc::UnboundedReceiver<String>,
    gateway: &str,
) {
    let user = format!("client-{gateway}");
    let _client = cluster.connect(gateway, &user).await;
    let mut socket = PusherSocket::connect(cluster.gateway(gateway).address("clients"), APP)
        .await
        .unwrap();
    socket
        .subscribe(&format!("cache-{user}"), None)
        .await
        .unwrap();
    for api in [cluster.node(1).api(), cluster.gateway(gateway).api()] {
        cluster
            .http
            .post(&api, "/v1/broadcast", json!({ "data": 1 }))
            .await;
    }
    let mut missing = vec![
        "/app", "/own-1", "/own-1", "/own-2", "/own-2", "/webhook", "/webhook",
    ];
    while !missing.is_empty() {
        let path = in_time(&format!("requests to {missing:?}"), paths.recv())
            .await
            .unwrap();
        assert!(!path.contains("without credentials"), "{path}");
        missing
            .iter()
            .position(|wanted| *wanted == path)
            .map(|at| missing.remove(at));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passwords_in_urls_are_stored_encrypted_and_follow_the_cluster_secret() {
    let (mut cluster, (url, mut paths)) = (Cluster::start(1, 0).await, receiver().await);
    register(&cluster, &url, 1).await;
    assert_eq!(
        stored_passwords(&cluster).await,
        [format!("ann:{PASSWORD}")].into()
    );

    let (old, new, key) = (random_text(), random_text(), random_text());
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "cluster-secret", &old);
    cluster.set_file("SWITCHBOARD_FIRST_KEY_FILE", "first-key", &key);
    cluster.http = cluster.http.with_key(&key);
    cluster.start_all(&[], 1).await;
    cluster.wait_for_key(&cluster.http).await;
    register(&cluster, &url, 2).await;
    let sealed = eventually("all passwords are encrypted", async || {
        Some(stored_passwords(&cluster).await)
            .filter(|all| all.iter().all(|text| !text.contains(PASSWORD)))
    })
    .await;
    assert_eq!(sealed.len(), 6);
    check_requests(&cluster, &mut paths, "gw-1").await;

    cluster.gateways.remove("gw-1");
    replace(&cluster.file("cluster-secret"), &format!("{new}\n{old}"));
    cluster.node(1).reload();
    eventually("they follow the secret", async || {
        stored_passwords(&cluster)
            .await
            .is_disjoint(&sealed)
            .then_some(())
    })
    .await;
    replace(&cluster.file("cluster-secret"), &new);
    cluster.node(1).reload();
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    check_requests(&cluster, &mut paths, "gw-2").await;
}
