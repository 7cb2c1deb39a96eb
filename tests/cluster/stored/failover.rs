//! Redis behind one address changes its server, or is rolled back while it runs.

use super::clients::position;
use super::redis::{PORT, Redis, open_store, read, store, texts};
use crate::harness::{Cluster, eventually};

/// Node and `gw-1`, which use Redis as `sender`, and `gw-2`, which uses it as `reader`.
async fn start(lines: &str) -> Option<(Cluster, Redis)> {
    let mut cluster = Cluster::found(1);
    let redis = Redis::start(&cluster, PORT, lines, None).await?;
    cluster.environment = vec![redis.setting("sender")];
    cluster.start_all(&[], 1).await;
    cluster.environment = vec![redis.setting("reader")];
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    open_store(&cluster).await;
    Some((cluster, redis))
}

/// Gives the address to another master. Open connections stay, except that of the reader.
async fn hand_over(from: &Redis, spare_port: u16, to: &Redis) {
    from.ask::<()>(&format!("CONFIG SET port {spare_port}"))
        .await;
    to.ask::<()>(&format!("CONFIG SET port {PORT}")).await;
    from.ask::<()>("CLIENT KILL USER reader").await;
}

/// Waits until the reader has the message after a position, or a gap.
async fn expect_message_or_gap(cluster: &Cluster, since: &str, text: &str) {
    let (api, since) = (cluster.gateway("gw-2").api(), format!("since={since}"));
    eventually("the reader has the message or a gap", async || {
        let page = read(cluster, &api, &since).await;
        (page["recovered"] == false || texts(&page) == [text]).then_some(())
    })
    .await;
}

/// Promotes a replica, and pushes at a gateway that is still connected to the former master.
/// Returns the new master, and a position that the reader had there before the push.
async fn push_during_failover(cluster: &Cluster, former: &Redis) -> (Redis, String) {
    let [sender, reader] = ["gw-1", "gw-2"].map(|name| cluster.gateway(name).api());
    let next = Redis::start(
        cluster,
        PORT + 1,
        &format!("replicaof {} {PORT}", former.ip),
        None,
    )
    .await
    .unwrap();
    store(cluster, &sender, "ann", "kept").await;
    let has_all = async || next.try_count("*:list").await == Some(1);
    eventually("the replica has the message", async || {
        has_all().await.then_some(())
    })
    .await;
    next.ask::<()>("REPLICAOF NO ONE").await;
    hand_over(former, PORT + 2, &next).await;
    let since = position(&read(cluster, &reader, "last=0").await);
    store(cluster, &sender, "ann", "late").await;
    (next, since)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_to_a_master_that_is_demoted_afterwards_ends_in_a_gap() {
    let Some((cluster, former)) = start("").await else {
        return;
    };
    let (next, since) = push_during_failover(&cluster, &former).await;
    former
        .ask::<()>(&format!("REPLICAOF {} {PORT}", next.ip))
        .await;
    expect_message_or_gap(&cluster, &since, "late").await;
    assert_eq!(
        texts(&read(&cluster, &cluster.gateway("gw-2").api(), "last=9").await)[0],
        "kept"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_to_a_former_master_ends_in_a_gap_although_its_sender_has_died() {
    let Some((mut cluster, former)) = start("").await else {
        return;
    };
    // The node has stored and read nothing, and is the only witness that survives.
    let is_connected = async || {
        former
            .ask::<String>("CLIENT LIST")
            .await
            .matches("user=sender")
            .count()
            >= 2
    };
    eventually("the idle node is connected", async || {
        is_connected().await.then_some(())
    })
    .await;
    let (_next, since) = push_during_failover(&cluster, &former).await;
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    drop(former);
    expect_message_or_gap(&cluster, &since, "late").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processes_that_are_split_between_two_masters_follow_the_address_there_and_back() {
    let Some((cluster, former)) = start("").await else {
        return;
    };
    let [sender, reader] = ["gw-1", "gw-2"].map(|name| cluster.gateway(name).api());
    let (next, since) = push_during_failover(&cluster, &former).await;
    expect_message_or_gap(&cluster, &since, "late").await;
    let head = async |api| position(&read(&cluster, api, "last=0").await);
    let together = async || (head(&sender).await == head(&reader).await).then_some(());
    eventually("both use the new master", together).await;

    hand_over(&next, PORT + 1, &former).await;
    let since = head(&reader).await;
    store(&cluster, &sender, "ann", "later").await;
    expect_message_or_gap(&cluster, &since, "later").await;
    eventually("both use the first master", together).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_of_a_running_server_shows_as_a_gap() {
    let Some((cluster, redis)) = start("enable-debug-command yes").await else {
        return;
    };
    let sender = cluster.gateway("gw-1").api();
    let since = store(&cluster, &sender, "ann", "kept").await;
    redis.ask::<()>("SAVE").await;
    store(&cluster, &sender, "ann", "lost").await;
    redis.ask::<()>("DEBUG RELOAD NOSAVE").await;
    expect_message_or_gap(&cluster, &since, "lost").await;

    let (since, mut dumps) = (
        store(&cluster, &sender, "ann", "kept, too").await,
        Vec::new(),
    );
    for key in redis.ask::<Vec<String>>("KEYS *").await {
        dumps.push((redis.ask::<Vec<u8>>(&format!("DUMP {key}")).await, key));
    }
    store(&cluster, &sender, "ann", "lost, too").await;
    for (dump, key) in dumps {
        redis
            .send::<()>(&[b"RESTORE", key.as_bytes(), b"0", &dump, b"REPLACE"])
            .await;
    }
    expect_message_or_gap(&cluster, &since, "lost, too").await;
}
