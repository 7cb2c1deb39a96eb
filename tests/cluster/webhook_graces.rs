//! Webhooks with a grace beside a leader that has lost its majority.

use std::time::Duration;

use serde_json::json;

use crate::harness::{Cluster, eventually, let_pass, scaled, within};
use crate::retention::story::{Session, request};
use crate::webhooks::Receiver;

/// Type of the last event about a user.
fn last_word(receiver: &Receiver, user: &str) -> Option<String> {
    let events = receiver.first_copies();
    let last = events.iter().rfind(|event| event["user"] == user)?;
    last["type"].as_str().map(str::to_owned)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_ends_no_grace_of_a_user_who_has_returned() {
    let grace = scaled(Duration::from_secs(4));
    let mut cluster = Cluster::found(3);
    // Node 1 takes long to doubt its lead.
    cluster.start_node_with(1, &["--election=16s-17s"]).await;
    cluster.start_node(2).await;
    cluster.start_node(3).await;
    cluster.wait_ready().await;
    cluster.transfer_leader(1).await;

    let api = cluster.node(2).api();
    let receiver = Receiver::start("secret").await;
    let webhook = json!({
        "url": receiver.url, "secret": "secret", "types": ["user.online", "user.offline"],
        "offline_after_ms": grace.as_millis(),
    });
    request(&cluster.http, &api, "POST /v1/webhooks", webhook).await;
    let mut session = Session::open(&cluster.http, &api, "custom").await;
    session.register(1, "ann").await;
    eventually("the progress is recorded", async || {
        let listed = cluster.http.get(&api, "/v1/webhooks").await.body;
        (listed["webhooks"][0]["delivered"] == 1).then_some(())
    })
    .await;

    // Ann returns through the next leader, and the former one runs alone when her grace ends.
    session.unregister(1).await;
    cluster.node(1).freeze();
    session.register(2, "ann").await;
    for id in [2, 3] {
        cluster.node(id).freeze();
    }
    cluster.node(1).thaw();
    let_pass(grace, "the grace ends by the clock of node 1").await;
    for id in [2, 3] {
        cluster.node(id).thaw();
    }

    session.register(3, "bob").await;
    session.unregister(3).await;
    within(grace * 4, "a later grace has ended", async || {
        (last_word(&receiver, "bob")? == "user.offline").then_some(())
    })
    .await;
    assert_eq!(last_word(&receiver, "ann").unwrap(), "user.online");
}
