//! Numbered messages in a stream and in channels, while bridges, Redis and a gateway fail.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use switchboard_test_kit::{Ledger, released_program};

use super::{ORDERS, Redis, metrics};
use crate::harness::{Cluster, Process, Socket, eventually, let_pass, pause};

/// Time after which a bridge has lost its lease.
const BEYOND_LEASE: Duration = Duration::from_millis(5500);

/// Channels that overlap, and a stream for dead letters.
const CHANNELS: [&str; 6] = [
    "--channel",
    "user:*",
    "--channel",
    "user:bob",
    "--dead-letters",
    "dead",
];

/// Publisher of numbered messages: to ann in a stream, and to bob in a channel.
#[derive(Default)]
struct Publisher {
    /// Number of the next message.
    next: AtomicU64,
}

impl Publisher {
    /// Publishes to both while something happens.
    async fn during<T>(&self, redis: &Redis, work: impl Future<Output = T>) -> T {
        let is_done = AtomicBool::new(false);
        let published = async {
            while !is_done.load(Ordering::Relaxed) {
                let n = self.next.fetch_add(1, Ordering::Relaxed);
                redis.append("orders", &["ann"], n..n + 1).await;
                assert!(
                    redis.publish("user:bob", "bob", n).await,
                    "no bridge listens"
                );
                pause().await;
            }
        };
        let worked = async {
            let result = work.await;
            is_done.store(true, Ordering::Relaxed);
            result
        };
        tokio::join!(published, worked).1
    }

    /// Waits for this number of further messages.
    async fn more(&self, count: u64) {
        let end = self.next.load(Ordering::Relaxed) + count;
        eventually("more is published", async || {
            (self.next.load(Ordering::Relaxed) >= end).then_some(())
        })
        .await;
    }

    /// Checks that the clients have got all messages from `first` on, once and in order.
    async fn judge(&self, first: u64, clients: &mut [Socket; 2], what: &str) -> u64 {
        let end = self.next.load(Ordering::Relaxed);
        for (user, client) in ["ann", "bob"].into_iter().zip(clients) {
            let mut ledger = Ledger::default();
            (first..end).for_each(|n| ledger.hand_over(user, n));
            while ledger.last(user) != Some(end - 1) {
                ledger.arrive(user, client.expect_push().await["n"].as_u64().unwrap());
            }
            assert_eq!((ledger.judge(0), ledger.repeated()), (Ok(()), 0), "{what}");
        }
        end
    }
}

async fn reads(cluster: &Cluster, bridge: &Process, sources: f64) {
    let count = async || {
        cluster
            .metric(&metrics(bridge), "switchboard_bridge_sources")
            .await
    };
    eventually("the bridge reads its share", async || {
        (count().await >= sources).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_message_is_lost_while_bridges_are_added_stopped_killed_and_frozen() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-1", &["--ping", "120s"])
        .await;
    cluster.wait_ready().await;
    let mut clients = [
        cluster.connect("gw-1", "ann").await,
        cluster.connect("gw-1", "bob").await,
    ];
    let (flags, publisher) = ([&ORDERS[..], &CHANNELS].concat(), Publisher::default());
    let mut first = cluster.bridge(&redis, "first", &flags).await;

    let added_and_stopped = async {
        let second = cluster.bridge(&redis, "second", &flags).await;
        reads(&cluster, &second, 1.0).await;
        first.terminate();
        assert_eq!(first.ended().await, 0);
        reads(&cluster, &second, 3.0).await;
        second
    };
    let mut second = publisher.during(&redis, added_and_stopped).await;
    let next = publisher.judge(0, &mut clients, "added and stopped").await;

    let killed = async {
        first.restart().await;
        reads(&cluster, &first, 1.0).await;
        second.kill();
        reads(&cluster, &first, 3.0).await;
    };
    publisher.during(&redis, killed).await;
    let next = publisher.judge(next, &mut clients, "killed").await;

    let frozen = async {
        second.restart().await;
        reads(&cluster, &second, 1.0).await;
        first.freeze();
        reads(&cluster, &second, 3.0).await;
        first.thaw();
        publisher.more(50).await;
    };
    publisher.during(&redis, frozen).await;
    publisher.judge(next, &mut clients, "frozen").await;
    assert_eq!(redis.entries("dead").await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_have_an_outcome_while_redis_and_gateways_are_frozen_added_and_killed() {
    let Some(mut redis) = Redis::start().await else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    cluster
        .start_gateway_with("gw-2", &["--ping", "120s"])
        .await;
    cluster.wait_ready().await;
    let mut clients = [
        cluster.connect("gw-2", "ann").await,
        cluster.connect("gw-2", "bob").await,
    ];
    let (flags, publisher) = ([&ORDERS[..], &CHANNELS].concat(), Publisher::default());
    let bridge = cluster.bridge(&redis, "bridge", &flags).await;
    let stalled = async {
        redis.signal("-STOP").await;
        let is_unready = async || {
            cluster
                .http
                .try_get(&metrics(&bridge), "/readyz")
                .await
                .filter(|ready| ready.status == 503)
        };
        let began = Instant::now();
        eventually("the bridge is not ready", is_unready).await;
        let_pass(
            BEYOND_LEASE.saturating_sub(began.elapsed()),
            "its lease runs out",
        )
        .await;
        redis.signal("-CONT").await;
        cluster.http.wait_ready(&metrics(&bridge)).await;
    };
    publisher.during(&redis, stalled).await;
    let next = publisher.judge(0, &mut clients, "stalled").await;

    let frozen_and_added = async {
        cluster.gateway("gw-2").freeze();
        publisher.more(20).await;
        cluster.gateway("gw-2").thaw();
        cluster.start_gateway("gw-1").await;
    };
    publisher.during(&redis, frozen_and_added).await;
    let next = publisher.judge(next, &mut clients, "gateways").await;

    eventually("all is confirmed", async || {
        (redis.pending("orders").await == 0).then_some(())
    })
    .await;
    redis.kill().await;
    let breaks = async || {
        cluster
            .metric(&metrics(&bridge), "switchboard_bridge_interruptions_total")
            .await
    };
    eventually("both channels report it", async || {
        (breaks().await >= 2.0).then_some(())
    })
    .await;
    redis.restart().await;
    cluster.http.wait_ready(&metrics(&bridge)).await;
    publisher.during(&redis, publisher.more(10)).await;
    publisher.judge(next, &mut clients, "Redis killed").await;

    let killed = async {
        publisher.more(10).await;
        cluster.gateways.get_mut("gw-2").unwrap().kill();
        eventually("the users are offline", async || {
            (cluster.outcomes(&bridge, "offline").await > 0.0).then_some(())
        })
        .await;
    };
    publisher.during(&redis, killed).await;
    let published = f64::from(u32::try_from(2 * publisher.next.load(Ordering::Relaxed)).unwrap());
    let outcomes = async || {
        cluster
            .metric(&metrics(&bridge), "switchboard_bridge_messages_total")
            .await
    };
    eventually("each message has one outcome", async || {
        (outcomes().await == published).then_some(())
    })
    .await;
    assert_eq!(cluster.outcomes(&bridge, "dropped").await, 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_repeats_nothing_when_it_takes_over_from_a_released_one() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::start(1, 1).await;
    let mut clients = [
        cluster.connect("gw-1", "ann").await,
        cluster.connect("gw-1", "bob").await,
    ];
    let (flags, publisher) = ([&ORDERS[..], &CHANNELS[..2]].concat(), Publisher::default());
    let program = std::mem::replace(&mut cluster.program, released);
    let mut old = cluster.bridge(&redis, "old", &flags).await;
    reads(&cluster, &old, 2.0).await;
    cluster.program = program;
    let new = cluster.bridge(&redis, "new", &flags).await;
    reads(&cluster, &new, 1.0).await;
    publisher.during(&redis, publisher.more(10)).await;
    let next = publisher.judge(0, &mut clients, "both").await;
    old.terminate();
    assert_eq!(old.ended().await, 0);
    reads(&cluster, &new, 2.0).await;
    publisher.during(&redis, publisher.more(10)).await;
    publisher.judge(next, &mut clients, "upgraded").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_bridge_says_how_many_messages_of_a_channel_it_leaves() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;
    let mut bridge = cluster
        .bridge(&redis, "bridge", &[&ORDERS[..], &CHANNELS].concat())
        .await;
    cluster.node(1).freeze();
    for n in 0..3 {
        assert!(redis.publish("user:bob", "bob", n).await);
    }
    bridge.terminate();
    assert_eq!(bridge.ended().await, 0);
    let log = bridge.log();
    assert!(
        log.lines()
            .any(|line| line.contains("no other bridge runs") && line.contains("count=3")),
        "{log}"
    );
}
