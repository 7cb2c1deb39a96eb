//! Moves of slots and failovers in a Cluster.

use std::cell::Cell;

use switchboard_wire::stored::{ReadFrom, StoreError};

use super::access::documented_rights;
use super::server::{CLUSTER_NODE, Network, PORT, Server, store_at};
use crate::redis::keys::StreamKeys;
use crate::suite::{
    append, bodies, message, read, read_all, stream, try_append, wait_until, wait_until_up,
};

/// Stream whose slot belongs to the first master.
const NAME: &str = "b";

/// Move of the slot of [`NAME`], in the steps of `redis-cli --cluster reshard`.
struct Migration<'a> {
    from: &'a Server,
    to: &'a Server,
    slot: u16,
}

async fn id(server: &Server) -> String {
    server.ask("CLUSTER MYID").await
}

impl<'a> Migration<'a> {
    async fn begin(from: &'a Server, to: &'a Server) -> Self {
        let slot = StreamKeys::of(NAME).slot();
        to.run(&format!(
            "CLUSTER SETSLOT {slot} IMPORTING {}",
            id(from).await
        ))
        .await;
        from.run(&format!(
            "CLUSTER SETSLOT {slot} MIGRATING {}",
            id(to).await
        ))
        .await;
        Self { from, to, slot }
    }

    async fn move_keys(&self, count: u32) {
        for key in self
            .from
            .ask::<Vec<String>>(&format!("CLUSTER GETKEYSINSLOT {} {count}", self.slot))
            .await
        {
            self.from
                .run(&format!("MIGRATE {} {PORT} {key} 0 10000", self.to.ip))
                .await;
        }
    }

    async fn finish(self) {
        self.move_keys(100).await;
        for server in [self.to, self.from] {
            server
                .run(&format!(
                    "CLUSTER SETSLOT {} NODE {}",
                    self.slot,
                    id(self.to).await
                ))
                .await;
        }
        let info: String = self.to.ask("CLUSTER INFO").await;
        let epoch = info
            .lines()
            .find(|line| line.starts_with("cluster_current_epoch"))
            .unwrap();
        self.from.wait_for("CLUSTER INFO", epoch).await;
    }
}

#[tokio::test]
#[ignore = "waits for a Cluster"]
async fn a_moving_slot_is_followed_and_shows_as_a_gap() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let masters = network.cluster().await;
    for master in &masters {
        master
            .run(&format!("ACL SETUSER ann on >hush {}", documented_rights()))
            .await;
    }
    let store = store_at(&format!(
        "redis+cluster://ann:hush@{}",
        masters[2].address()
    ));
    wait_until_up(&store).await;
    let stream = stream(NAME);
    let before = append(&store, &stream, "a").await[0];

    let migration = Migration::begin(&masters[0], &masters[1]).await;
    migration.move_keys(1).await;
    let split = try_append(&store, message(&stream, "refused")).await;
    assert!(
        matches!(&split, Err(StoreError::Unavailable(why)) if why.contains("being moved")),
        "{split:?}"
    );
    migration.move_keys(1).await;
    let asked = append(&store, &stream, "b c").await;
    assert!(asked[0].previous().offset > before.position.offset);
    migration.finish().await;
    append(&store, &stream, "d").await;
    assert_eq!(
        bodies(&read_all(&store, &stream).await),
        ["a", "b", "c", "d"]
    );
}

/// The other node may have lost messages, together with its era in the head.
#[tokio::test]
#[ignore = "waits for a Cluster"]
async fn a_slot_that_returns_to_its_node_shows_as_a_gap() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let masters = network.cluster().await;
    let store = store_at(&format!("redis+cluster://{}", masters[0].address()));
    wait_until_up(&store).await;
    let stream = stream(NAME);
    let before = append(&store, &stream, "a").await[0].position;
    Migration::begin(&masters[0], &masters[1])
        .await
        .finish()
        .await;
    Migration::begin(&masters[1], &masters[0])
        .await
        .finish()
        .await;
    wait_until("the head jumps", async || {
        read_all(&store, &stream).await.head != before
    })
    .await;
}

#[tokio::test]
#[ignore = "waits for a Cluster"]
async fn batches_keep_their_order_and_come_once_while_a_slot_moves() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let masters = network.cluster().await;
    let store = store_at(&format!("redis+cluster://{}", masters[0].address()));
    wait_until_up(&store).await;
    let stream = stream(NAME);
    let moves = Cell::new(0);
    let mut sent = Vec::new();
    append(&store, &stream, "first").await;
    let sender = wait_until("all moves are done", async || {
        let words = format!("{0}a {0}b {0}c", sent.len());
        append(&store, &stream, &words).await;
        sent.push(words);
        moves.get() == 6
    });
    let mover = async {
        for nth in 0..6 {
            Migration::begin(&masters[nth % 2], &masters[1 - nth % 2])
                .await
                .finish()
                .await;
            moves.set(nth + 1);
        }
    };
    tokio::join!(sender, mover);
    let mut stored = Vec::new();
    let mut after = 0;
    while let page = read(&store, &stream, ReadFrom::After(after)).await
        && let Some(last) = page.entries.last()
    {
        stored.push(bodies(&page).join(" "));
        after = last.link.position.offset;
    }
    assert_eq!(stored.join(" "), format!("first {}", sent.join(" ")));
}

#[tokio::test]
#[ignore = "waits for a failover"]
async fn a_replica_takes_over_from_the_only_seed() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let mut masters = network.cluster().await;
    let replica = network.server(CLUSTER_NODE).await;
    let master_id = id(&masters[0]).await;
    let replica_id = id(&replica).await;
    for master in &masters {
        replica
            .run(&format!("CLUSTER MEET {} {PORT}", master.ip))
            .await;
    }
    replica.wait_for("CLUSTER NODES", &master_id).await;
    replica.run(&format!("CLUSTER REPLICATE {master_id}")).await;
    for master in &masters {
        master
            .wait_for(&format!("CLUSTER REPLICAS {master_id}"), &replica_id)
            .await;
    }
    let store = store_at(&format!("redis+cluster://{}", masters[0].address()));
    wait_until_up(&store).await;
    let stream = stream(NAME);
    let before = append(&store, &stream, "a").await[0];
    replica.catch_up(&masters[0]).await;

    masters[0].redis.process.kill().await.unwrap();
    replica.wait_for("INFO", "role:master").await;
    wait_until_up(&store).await;
    let after = append(&store, &stream, "b").await[0];
    assert!(after.previous().offset > before.position.offset);
    assert_eq!(bodies(&read_all(&store, &stream).await), ["a", "b"]);
}
