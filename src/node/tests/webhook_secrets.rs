//! Secrets of webhooks in the files and backups of a node.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::json;
use switchboard_runtime::secrets::ClusterSecrets;

use super::*;

/// Secrets of the webhooks that are registered without and with a cluster secret.
const SECRETS: [&str; 2] = [
    "registered without a cluster secret",
    "registered with a cluster secret",
];

fn contains(bytes: &[u8], secret: &str) -> bool {
    bytes
        .windows(secret.len())
        .any(|window| window == secret.as_bytes())
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

/// Needs a stopped node, because a running one renames and deletes files.
fn is_on_disk(dir: &Path, secret: &str) -> bool {
    files(dir)
        .iter()
        .any(|file| contains(&std::fs::read(file).unwrap(), secret))
}

async fn call(node: &Node, method: Method, path: &str, body: String) -> Bytes {
    let url = format!("http://{}{path}", node.api);
    let begun = Instant::now();
    loop {
        let answer = Client::new()
            .request(
                method.clone(),
                &url,
                HeaderMap::new(),
                body.clone().into(),
                patience(),
            )
            .await;
        match answer.unwrap() {
            answer if answer.status.is_success() => return answer.body,
            answer => assert!(begun.elapsed() < patience(), "{:?}", answer.body),
        }
    }
}

async fn register(node: &Node, secret: &str) {
    let number = SECRETS.iter().position(|known| *known == secret).unwrap();
    let webhook = json!({"url": format!("http://127.0.0.1:1/{number}"), "secret": secret});
    call(node, Method::POST, "/v1/webhooks", webhook.to_string()).await;
}

async fn backup(node: &Node) -> Bytes {
    call(node, Method::GET, "/v1/cluster/backup", String::new()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_cluster_secret_no_backup_and_no_new_entry_contains_the_secret_of_a_webhook() {
    let data = tempfile::tempdir().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "0123456789abcdef".repeat(4)).unwrap();
    let bind = || Listener::bind("127.0.0.1:0");
    let api = bind().await.unwrap();
    let peer = bind().await.unwrap();
    let addresses = [api.address().to_string(), peer.address().to_string()];
    let settings = Settings {
        id: 1,
        cluster: "test".to_owned(),
        data_dir: data.path().to_owned(),
        peers: BTreeMap::from([(1, addresses[1].clone())]),
        disk_reserve: 0,
        ..Settings::default()
    };
    let stop = CancellationToken::new();
    let node = Node::start_on(settings.clone(), api, peer, stop.clone())
        .await
        .unwrap();
    register(&node, SECRETS[0]).await;
    assert!(contains(&backup(&node).await, SECRETS[0]));
    stop.cancel();
    node.wait().await.unwrap();
    assert!(is_on_disk(data.path(), SECRETS[0]));

    let secrets = Some(Arc::new(
        ClusterSecrets::read(&[file.path().to_owned()]).unwrap(),
    ));
    let [api, peer] =
        addresses.map(|address| async move { Listener::bind(&address).await.unwrap() });
    let settings = Settings {
        secrets,
        ..settings
    };
    let stop = CancellationToken::new();
    let node = Node::start_on(settings, api.await, peer.await, stop.clone())
        .await
        .unwrap();
    register(&node, SECRETS[1]).await;
    let begun = Instant::now();
    while contains(&backup(&node).await, SECRETS[0]) {
        assert!(begun.elapsed() < patience(), "the leader encrypts it");
    }
    assert!(!contains(&backup(&node).await, SECRETS[1]));
    stop.cancel();
    node.wait().await.unwrap();
    assert!(!is_on_disk(data.path(), SECRETS[1]));
}
