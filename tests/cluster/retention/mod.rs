//! Retained events after snapshots, restarts and replacements of nodes.

pub mod story;

use std::time::Duration;

use serde_json::json;

use crate::harness::{Cluster, Process, eventually, scaled, within};
use crate::released::rolling::replace;
use crate::webhooks::Receiver;
use story::{Session, Story, request};

/// Makes every running node take a snapshot of all changes so far.
pub async fn take_snapshots(cluster: &Cluster) {
    for node in cluster.nodes.values().filter(|node| node.is_running()) {
        cluster.user(&node.api(), "nobody").await;
        request(
            &cluster.http,
            &node.api(),
            "POST /v1/cluster/snapshot",
            json!({}),
        )
        .await;
    }
}

async fn kill_and_restart_nodes(cluster: &mut Cluster) {
    cluster.nodes.values_mut().for_each(Process::kill);
    for node in cluster.nodes.values_mut() {
        node.restart().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_has_the_events_before_the_snapshots_after_a_kill_of_all_nodes() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::start_secured(nodes, 1).await;
        let story = Story::play(&cluster).await;

        for _ in 0..2 {
            take_snapshots(&cluster).await;
            kill_and_restart_nodes(&mut cluster).await;
            story.assert_retained(&cluster).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_gets_the_events_before_its_first_snapshot_and_keeps_them_alone() {
    let mut cluster = Cluster::secured(1);
    cluster.start_all(&["--snapshot-every=100"], 0).await;
    cluster.wait_for_key(&cluster.http).await;
    let story = Story::play(&cluster).await;
    let mut session = Session::open(&cluster.http, &cluster.node(1).api(), "filler").await;
    for serial in 1..=300 {
        session.register(serial, &format!("user-{serial}")).await;
    }
    take_snapshots(&cluster).await;

    cluster.join(2, "voter").await;
    cluster.wait_ready().await;
    assert!(cluster.node(2).log().contains("installed a snapshot"));
    cluster.remove(1).await;
    cluster.nodes.remove(&1);

    kill_and_restart_nodes(&mut cluster).await;
    story.assert_retained(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_damaged_files_name_them_and_get_the_events_when_a_sound_node_returns() {
    let mut cluster = Cluster::start(3, 0).await;
    let story = Story::play(&cluster).await;
    take_snapshots(&cluster).await;

    cluster.nodes.values_mut().for_each(Process::kill);
    for id in [1, 2] {
        for file in std::fs::read_dir(cluster.data_dir(id).join("events")).unwrap() {
            std::fs::write(file.unwrap().path(), "damaged").unwrap();
        }
        cluster.nodes.get_mut(&id).unwrap().restart().await;
    }
    cluster.wait_ready().await;

    let api = cluster.node(1).api();
    let refused = cluster.http.get(&api, "/v1/watch?from_revision=0").await;
    assert_eq!(refused.body["error"]["code"], "compacted");
    assert!(cluster.node(1).log().contains(".events"));

    cluster.nodes.get_mut(&3).unwrap().restart().await;
    for api in cluster.apis() {
        eventually("the node has all events", async || {
            let history = cluster.http.try_get(&api, "/v1/users/ann/history").await?;
            (history.body["oldest_revision"] == 0).then_some(())
        })
        .await;
    }
    story.assert_retained(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_with_a_grace_gets_each_departure_and_no_reload_through_a_rolling_restart() {
    let grace = scaled(Duration::from_secs(5));
    let mut cluster = Cluster::start(3, 0).await;
    let api = cluster.node(1).api();
    let receiver = Receiver::start("secret").await;
    let webhook = json!({
        "url": receiver.url, "secret": "secret", "types": ["user.online", "user.offline"],
        "offline_after_ms": grace.as_millis(),
    });
    request(&cluster.http, &api, "POST /v1/webhooks", webhook).await;

    // The reload begins before the first absence that lasts, and ends after its start.
    let mut session = Session::open(&cluster.http, &api, "custom").await;
    session.register(1, "reloads").await;
    session.register(2, "leaves").await;
    session.unregister(1).await;
    session.unregister(2).await;
    session.register(3, "reloads").await;
    session.register(4, "stays").await;
    eventually("the progress is recorded", async || {
        let listed = cluster.http.get(&api, "/v1/webhooks").await.body;
        (listed["webhooks"][0]["delivered"] == 3).then_some(())
    })
    .await;

    take_snapshots(&cluster).await;
    for id in 1..=3 {
        replace(cluster.nodes.get_mut(&id).unwrap(), |_| {}).await;
        cluster.wait_ready().await;
    }

    let events = within(grace * 4, "the departure arrives", async || {
        let events = receiver.first_copies();
        let has_departure = events.iter().any(|event| event["type"] == "user.offline");
        has_departure.then_some(events)
    })
    .await;
    let mut users: Vec<_> = events
        .iter()
        .map(|event| event["user"].as_str().unwrap())
        .collect();
    users.sort_unstable();
    assert_eq!(
        users,
        ["leaves", "leaves", "reloads", "stays"],
        "{events:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_webhook_that_wanted_none_of_many_events_is_told_of_no_loss_after_a_restart() {
    let mut cluster = Cluster::start_with(1, 0, &["--retain-events=1000"]).await;
    let api = cluster.node(1).api();
    let receiver = Receiver::start("secret").await;
    let webhook = json!({ "url": receiver.url, "secret": "secret", "types": ["user.online"] });
    request(&cluster.http, &api, "POST /v1/webhooks", webhook).await;
    let status = async || cluster.http.get(&api, "/v1/webhooks").await.body["webhooks"][0].take();

    let mut session = Session::open(&cluster.http, &api, "custom").await;
    session.register(1, "ann").await;
    eventually("the first report", async || {
        (status().await["delivered"] == 1).then_some(())
    })
    .await;

    for batch in 0..60 {
        let topics: Vec<_> = (0..20).map(|n| format!("{batch}-{n}")).collect();
        session
            .apply(json!({ "op": "join", "topics": topics }))
            .await;
    }
    let history = cluster.http.get(&api, "/v1/users/ann/history").await.body;
    eventually("the recorded mark is retained", async || {
        let mark = status().await["mark"].as_str()?.parse().ok();
        (mark >= history["oldest_revision"].as_u64()).then_some(())
    })
    .await;

    kill_and_restart_nodes(&mut cluster).await;
    session.register(2, "bob").await;
    eventually("the next event", async || receiver.has("bob").then_some(())).await;
    assert_eq!(receiver.first_copies().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_seen_is_never_null_while_a_node_loads_its_events() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut session = Session::open(&cluster.http, &cluster.node(1).api(), "custom").await;
    session.register(1, "ann").await;
    session.unregister(1).await;
    let last_seen = cluster.user(&cluster.node(1).api(), "ann").await["last_seen"].take();
    take_snapshots(&cluster).await;
    cluster.gateways.values_mut().for_each(Process::kill);
    cluster.nodes.values_mut().for_each(Process::kill);

    // The node reads its only file of events from a pipe, and so waits for the test.
    let mut files = std::fs::read_dir(cluster.data_dir(1).join("events")).unwrap();
    let file = files.next().unwrap().unwrap().path();
    let events = std::fs::read(&file).unwrap();
    std::fs::remove_file(&file).unwrap();
    let made = std::process::Command::new("mkfifo").arg(&file).status();
    assert!(made.unwrap().success());
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster.start_gateway("gw-1").await;

    for api in cluster.apis() {
        eventually("the look-up says what it waits for", async || {
            let read = cluster.http.try_get(&api, "/v1/users/ann?timeout_ms=300");
            let read = read.await?;
            assert_eq!(read.status, 503, "{}", read.body);
            read.body.to_string().contains("last_seen").then_some(())
        })
        .await;
    }

    std::fs::write(&file, events).unwrap();
    for api in cluster.apis() {
        assert_eq!(cluster.user(&api, "ann").await["last_seen"], last_seen);
    }
}
