//! Failovers behind Sentinels.

use switchboard_push::storage::store::MessageStore;
use switchboard_wire::stored::ReadFrom;

use super::server::{Network, PORT, Server, store_at};
use crate::suite::{
    append, bodies, keyed, read_all, request, stream, try_append, wait_until, wait_until_up,
};

async fn repoint(sentinel: &Server, master: &Server) {
    sentinel.run("SENTINEL REMOVE main").await;
    sentinel
        .run(&format!("SENTINEL MONITOR main {} {PORT} 1", master.ip))
        .await;
}

#[tokio::test]
async fn writes_to_a_deposed_master_show_as_a_gap_at_the_new_one() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let former = network.server("").await;
    let next = network.server("").await;
    let sentinel = network.sentinel(&former, "").await;
    let late = store_at(&format!("redis+sentinel://{}/main", sentinel.address()));
    let early = next.store();
    wait_until_up(&late).await;
    wait_until_up(&early).await;
    // A client leaves with a position of the new master, before a sender learns of that master.
    let stream = stream("s");
    let position = read_all(&early, &stream).await.head;
    append(&late, &stream, "lost").await;

    repoint(&sentinel, &next).await;
    let has_moved = async || {
        late.read(request(&stream, ReadFrom::Last(1)))
            .await
            .is_ok_and(|page| page.entries.is_empty())
    };
    wait_until("the sender has left the former master", has_moved).await;
    let head = read_all(&early, &stream).await.head;
    assert!(head.offset > position.offset);
    assert_eq!(append(&late, &stream, "next").await[0].previous(), head);
}

#[tokio::test]
async fn an_idle_process_reports_for_a_sender_that_died_at_the_deposed_master() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let former = network.server("").await;
    let next = network.server("").await;
    let sentinel = network.sentinel(&former, "").await;
    let idle = store_at(&format!("redis+sentinel://{}/main", sentinel.address()));
    let sender = former.store();
    let reader = next.store();
    let stream = stream("s");
    for store in [&idle, &sender, &reader] {
        wait_until_up(store).await;
    }
    let position = read_all(&reader, &stream).await.head;
    append(&sender, &stream, "lost").await;
    drop(sender);
    repoint(&sentinel, &next).await;
    wait_until("the head jumps", async || {
        read_all(&reader, &stream).await.head != position
    })
    .await;
}

#[tokio::test]
#[ignore = "waits for a failover"]
async fn the_store_follows_a_failover_and_outlasts_its_sentinels() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let mut master = network.server("").await;
    let replica = network
        .server(&format!("replicaof {} {PORT}", master.ip))
        .await;
    replica.catch_up(&master).await;
    let mut sentinel = network
        .sentinel(&master, "sentinel down-after-milliseconds main 2000")
        .await;
    sentinel.wait_for("INFO", "slaves=1").await;
    // This one misses the failover, and goes on naming another master.
    let other = network.server("").await;
    let mut stale = network.sentinel(&other, "").await;
    stale.redis.process.kill().await.unwrap();
    let store = store_at(&format!(
        "redis+sentinel://{},{}/main/2",
        stale.address(),
        sentinel.address()
    ));
    wait_until_up(&store).await;
    let stream = stream("s");
    let before = try_append(&store, keyed(&stream, "a", "k", 1))
        .await
        .unwrap();
    replica.catch_up(&master).await;

    master.redis.process.kill().await.unwrap();
    replica.wait_for("INFO", "role:master").await;
    wait_until_up(&store).await;
    assert_eq!(
        try_append(&store, keyed(&stream, "a", "k", 1)).await,
        Ok(before)
    );
    let after = append(&store, &stream, "b").await[0];
    assert!(after.previous().offset > before.position.offset);

    stale.redis.restart().await;
    let fresh = store_at(&format!(
        "redis+sentinel://{},{}/main/2",
        stale.address(),
        sentinel.address()
    ));
    wait_until_up(&fresh).await;
    assert_eq!(bodies(&read_all(&fresh, &stream).await), ["a", "b"]);

    stale.redis.process.kill().await.unwrap();
    sentinel.redis.process.kill().await.unwrap();
    // Losing the connection must not lose the master either.
    replica.run("CLIENT KILL TYPE normal").await;
    wait_until_up(&store).await;
    assert_eq!(
        append(&store, &stream, "c").await[0].previous(),
        after.position
    );
}
