//! Topics with compaction and with transactions, both of which leave offsets without a record.

use rdkafka::producer::Producer as _;

use super::*;

/// Settings with which the broker compacts all but the newest records within a second.
const COMPACTED: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
];

/// Stores an order of `ann`.
async fn order(producer: &FutureProducer, topic: &str, partition: i32, key: &str, n: u64) {
    let headers = OwnedHeaders::new().insert(Header {
        key: "user",
        value: Some("ann"),
    });
    let payload = json!({ "n": n }).to_string();
    let record = FutureRecord::to(topic).partition(partition).key(key);
    let record = record.payload(&payload).headers(headers);
    producer.send(record, PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_topic_of_changes_takes_a_gap_and_keeps_it() {
    let Some(world) = World::start().await else {
        return;
    };
    world.create_with("compacted", PARTITIONS, &COMPACTED).await;
    let producer = world.producer();
    // A topic with records and without a position gets a gap.
    order(&producer, "compacted", 0, "gap", 100).await;

    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        changes_to: Some("compacted".into()),
        ..world.settings()
    });
    ready(&health).await;
    let _ann = world.connect("ann").await;

    let compacted = async || {
        order(&producer, "compacted", 0, "gap", 101).await;
        let all = world.records("compacted").await;
        let has = |name: &str, value: Value| all.iter().any(|record| record[name] == value);
        (has("user", json!("ann")) && !has("n", json!(100))).then_some(all)
    };
    let all = poll(PATIENCE, compacted).await.expect("a compaction");
    let gaps = all.iter().filter(|change| change["type"] == "gap");
    assert_eq!(gaps.count(), 3, "one in each partition: {all:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_topic_is_read_in_order_and_without_a_loss() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    world.create_with("compacted", 1, &COMPACTED).await;
    let producer = world.producer();
    for (key, n) in [("a", 0), ("b", 100), ("b", 101), ("b", 1), ("c", 2)] {
        order(&producer, "compacted", 0, key, n).await;
    }
    let compacted = async || {
        order(&producer, "compacted", 0, "d", 3).await;
        (world.records("compacted").await[1]["n"] == 1).then_some(())
    };
    poll(PATIENCE, compacted).await.expect("a compaction");

    let (stop, running) = world.bridge(KafkaSettings {
        topics: vec!["compacted".into()],
        ..world.settings()
    });
    expect_orders(&mut ann, 0..4).await;
    stop.cancel();
    running.await.unwrap().unwrap();
    assert_eq!(metric(TRIMMED), 0.0);
}

/// Partitions of the topic with transactions. One request for each would take half a second.
const MANY: i32 = 48;

/// Runs a transaction with the order `n` in each partition.
async fn transact(producer: &FutureProducer, n: u64, commits: bool) {
    producer.begin_transaction().unwrap();
    let orders = (0..MANY).map(|partition| order(producer, "ledger", partition, "key", n));
    futures_util::future::join_all(orders).await;

    if commits {
        producer.commit_transaction(PATIENCE).unwrap();
    } else {
        producer.abort_transaction(PATIENCE).unwrap();
    }
}

async fn expect_transaction(client: &mut Socket, n: u64) {
    for _ in 0..MANY {
        expect_orders(client, n..n + 1).await;
    }
}

impl World {
    /// Creates the topic `ledger`, and returns its producer and the settings of its bridge.
    async fn ledger(&self) -> (FutureProducer, KafkaSettings) {
        self.create_with("ledger", MANY, &[]).await;
        let mut config = self.client();
        let producer: FutureProducer = config.set("transactional.id", "test").create().unwrap();
        producer.init_transactions(PATIENCE).unwrap();

        let settings = KafkaSettings {
            topics: vec!["ledger".into()],
            ..self.settings()
        };
        (producer, settings)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_over_many_partitions_leave_a_bridge_ready() {
    // The time of one check, and the time after which a missing answer is a problem.
    const OBSERVED: Duration = Duration::from_secs(20);
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let (producer, settings) = world.ledger().await;
    let (_stop, _running, health) = world.observed_bridge(settings);
    ready(&health).await;

    transact(&producer, 0, true).await;
    expect_transaction(&mut ann, 0).await;
    transact(&producer, 100, false).await;
    transact(&producer, 1, true).await;
    expect_transaction(&mut ann, 1).await;

    assert_eq!(poll(OBSERVED, async || health.check().err()).await, None);
    assert_eq!(metric(TRIMMED), 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ends_of_transactions_are_neither_lag_nor_loss() {
    const LAG: &str = r#"switchboard_bridge_lag{source="ledger"}"#;
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let (producer, settings) = world.ledger().await;
    transact(&producer, 0, true).await;
    transact(&producer, 100, false).await;
    let (stop, running) = world.bridge(settings.clone());
    expect_transaction(&mut ann, 0).await;

    // Each partition has two records, and the ends of their transactions.
    let is_at_the_end = async || {
        let offsets = world
            .committed("switchboard", "ledger", MANY)
            .to_topic_map();
        offsets
            .values()
            .all(|offset| *offset == Offset::Offset(4))
            .then_some(())
    };
    poll(PATIENCE, is_at_the_end).await.expect("a commit");
    let reported = format!("{LAG} 0\n");
    let has_no_lag = async || {
        telemetry::render("bridge")
            .contains(&reported)
            .then_some(())
    };
    let found = poll(PATIENCE, has_no_lag).await;
    assert!(found.is_some(), "the lag is {}", metric(LAG));
    stop.cancel();
    running.await.unwrap().unwrap();

    // The retention passes the last transaction, and then one that no bridge has read.
    let delete_all = async || {
        let mut ends = TopicPartitionList::new();
        ends.add_partition_range("ledger", 0, MANY - 1);
        ends.set_all_offsets(Offset::End).unwrap();
        let admin = world.admin();
        admin
            .delete_records(&ends, &AdminOptions::new())
            .await
            .unwrap();
    };
    delete_all().await;
    transact(&producer, 1, true).await;
    let (stop, running) = world.bridge(settings.clone());
    expect_transaction(&mut ann, 1).await;
    stop.cancel();
    running.await.unwrap().unwrap();
    assert_eq!(metric(TRIMMED), 0.0);

    transact(&producer, 101, true).await;
    delete_all().await;
    transact(&producer, 2, true).await;
    let _bridge = world.bridge(settings);
    expect_transaction(&mut ann, 2).await;
    assert!(metric(TRIMMED) >= f64::from(MANY), "{}", metric(TRIMMED));
}
