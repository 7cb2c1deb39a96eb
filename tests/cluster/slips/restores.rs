//! Restored clusters, which may be a copy beside the original.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{Cluster, eventually, let_pass, scaled};
use crate::released::rolling::replace;
use crate::restore::restart_from;
use crate::retention::story::Session;
use crate::retention::take_snapshots;
use crate::webhooks::Receiver;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_webhooks_of_a_backup_wait_for_a_command_and_then_get_all_changes() {
    let mut cluster = Cluster::start(1, 0).await;
    let api = cluster.node(1).api();
    let production = Receiver::start("secret").await;
    let own = Receiver::start("secret").await;
    let add = async |cluster: &Cluster, receiver: &Receiver| {
        let webhook = json!({ "url": receiver.url, "secret": "secret" });
        cluster.granted("POST /v1/webhooks", webhook).await;
    };
    add(&cluster, &production).await;
    let backup = cluster.file("backup").display().to_string();
    cluster.succeed(&format!("snapshot save {backup}")).await;

    let restored = restart_from(&mut cluster, &backup).await;
    take_snapshots(&cluster).await;
    replace(cluster.nodes.get_mut(&1).unwrap(), |_| {}).await;
    add(&cluster, &own).await;
    let mut session = Session::open(&cluster.http, &api, "custom").await;
    session.register(1, "ann").await;

    let gets_ann = async |receiver: &Receiver| {
        eventually("ann is posted", async || receiver.has("ann").then_some(())).await;
    };
    gets_ann(&own).await;
    let_pass(scaled(Duration::from_millis(500)), "no request may come").await;
    assert_eq!(production.first_copies(), [] as [Value; 0]);
    assert_eq!(restored["webhooks_paused"], true);
    assert!(
        cluster
            .succeed("webhooks")
            .await
            .contains("webhooks resume")
    );
    cluster.finding(&api, "webhooks_paused").await;

    for _ in 0..2 {
        cluster.succeed("webhooks resume").await;
    }
    gets_ann(&production).await;
    assert!(!cluster.succeed("webhooks").await.contains("paused"));
}
