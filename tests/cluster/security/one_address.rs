//! Commands of an operator who reaches only one process.

use switchboard_test_kit::Authority;

use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_backup_and_status_work_through_a_gateway_that_alone_has_tls() {
    let mut cluster = Cluster::start_secured(2, 0).await;
    let (authority, ip) = (Authority::new("test"), cluster.gateway_ip("gw-1"));
    let [ca, chain, key, backup] =
        ["ca.pem", "chain.pem", "key.pem", "backup"].map(|name| cluster.file(name));
    std::fs::write(&ca, authority.pem()).unwrap();
    authority.issue(&[&ip]).write(&chain, &key).unwrap();
    let [ca, chain, key, backup] = [&ca, &chain, &key, &backup].map(|path| path.to_str().unwrap());
    cluster
        .start_gateway_with("gw-1", &["--tls-cert-file", chain, "--tls-key-file", key])
        .await;
    let api = format!("https://{}", cluster.gateway("gw-1").address("api"));
    let run = async |cluster: &Cluster, words: &[&str]| {
        cluster
            .verb(&[words, &["--api", &api, "--ca-file", ca]].concat())
            .await
    };
    for words in [
        &["status", "--wait=clients"][..],
        &["check"],
        &["snapshot", "save", backup],
        &["snapshot", "inspect", backup],
    ] {
        let done = if words.contains(&"inspect") {
            cluster.verb(words).await
        } else {
            run(&cluster, words).await
        };
        assert_eq!(done.code, 0, "{words:?}: {done:?}");
    }
    let leader = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/cluster")
        .await
        .body["leader"]
        .as_u64()
        .unwrap();
    cluster.nodes.get_mut(&(3 - leader)).unwrap().kill();
    let done = run(&cluster, &["status"]).await;
    assert!(done.err.contains("1 of 2 voters answer"), "{done:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_relays_nothing_for_a_key_that_no_majority_has_confirmed() {
    let mut cluster = Cluster::start_secured(2, 0).await;
    let api = cluster.node(1).api();
    assert_eq!(
        cluster
            .http
            .get(&api, "/v1/cluster?directory_node=2")
            .await
            .headers["x-node"],
        "2"
    );
    cluster.nodes.values_mut().for_each(|node| node.kill());
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    let own = async || {
        cluster
            .http
            .try_get(&api, "/v1/cluster")
            .await
            .filter(|answer| answer.status == 200)
    };
    eventually("the node accepts the key on its disk", own).await;
    let relayed = cluster.http.get(&api, "/v1/cluster?directory_node=1").await;
    assert_eq!(relayed.status, 503, "{}", relayed.body);
}
