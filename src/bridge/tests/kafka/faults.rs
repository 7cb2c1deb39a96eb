//! Brokers that are away, refuse requests or have lost records, and clients that break.

use rdkafka::consumer::CommitMode;
use rdkafka::types::RDKafkaRespErr::{
    RD_KAFKA_RESP_ERR_FENCED_INSTANCE_ID as FENCED,
    RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED as FORBIDDEN,
    RD_KAFKA_RESP_ERR_OFFSET_OUT_OF_RANGE as OUT_OF_RANGE,
    RD_KAFKA_RESP_ERR_OUT_OF_ORDER_SEQUENCE_NUMBER as OUT_OF_SEQUENCE,
};

use super::*;

/// Consumer groups of the two directions.
const READERS: &str = "switchboard";
const WRITERS: &str = "switchboard-changes-presence";

/// Offset beyond the end of every partition.
const BEYOND: i64 = 1_000;

impl World {
    /// Commits these partitions with their metadata, as if they had lost their last records.
    fn commit_beyond_the_end(&self, group: &str, mut places: TopicPartitionList) {
        places.set_all_offsets(Offset::Offset(BEYOND)).unwrap();
        self.group_client(group)
            .commit(&places, CommitMode::Sync)
            .unwrap();
    }

    /// Waits until the group has this offset in some partition.
    async fn expect_commit(&self, group: &str, offset: i64) {
        let is_committed = async || {
            let offsets = self.committed(group, TOPIC, PARTITIONS).to_topic_map();
            offsets
                .into_values()
                .find(|own| *own == Offset::Offset(offset))
        };
        poll(PATIENCE, is_committed).await.expect("a commit");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_follow_soon_after_an_outage() {
    let Some(mut world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        properties: Vec::new(),
        ..world.reading()
    });
    world.round_trip(&mut ann, 0).await;
    ready(&health).await;

    // Errors queue up until the check of the brokers has timed out.
    world.apache().kill().await;
    unready(&health, "topic orders").await;
    world.apache().restart().await;

    world.round_trip(&mut ann, 1).await;
    world.poison(0).await;
    assert_eq!(world.dead_until(0).await, [0]);
    ready(&health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_follow_soon_after_an_outage() {
    let Some(mut world) = World::start().await else {
        return;
    };
    let (_stop, _running, health) = world.observed_bridge(world.writing());
    ready(&health).await;

    world.apache().kill().await;
    let _ann = world.connect("ann").await;
    // The bridge has given up its write, and tries to read its position.
    unready(&health, "Meta data fetch").await;
    world.apache().restart().await;

    world.wait_for("ann").await;
    ready(&health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_without_changes_notices_an_outage() {
    let Some(mut world) = World::start().await else {
        return;
    };
    let (_stop, _running, health) = world.observed_bridge(world.writing());
    ready(&health).await;

    world.apache().kill().await;
    unready(&health, "changes to presence").await;
    world.apache().restart().await;
    ready(&health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fatal_error_of_the_consumer_ends_the_bridge() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let (_stop, running, health) = world.observed_bridge(world.reading());
    ready(&health).await;

    world
        .mock()
        .request_errors(RDKafkaApiKey::Heartbeat, &[FENCED]);
    let ended = tokio::time::timeout(PATIENCE, running).await.unwrap();
    let error = ended.unwrap().unwrap_err();
    assert!(error.to_string().contains("fenced"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn producers_are_replaced_after_a_fatal_error() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    world.poison(0).await;
    world
        .mock()
        .request_errors(RDKafkaApiKey::Produce, &[OUT_OF_SEQUENCE]);
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.writing()
    });
    assert_eq!(world.dead_until(0).await, [0]);
    ready(&health).await;

    world
        .mock()
        .request_errors(RDKafkaApiKey::Produce, &[OUT_OF_SEQUENCE]);
    let _ann = world.connect("ann").await;
    world.wait_for("ann").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_name_may_have_any_bytes() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let record = raw::record(br#"{"n":0}"#, &[(b"\xff", b""), (b"user", b"ann")]);
    raw::produce(&world, 0, &record).await;

    let _bridge = world.bridge(world.reading());
    expect_orders(&mut ann, 0..1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_whose_commits_fail_is_not_ready() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let (_stop, _running, health) = world.observed_bridge(world.reading());
    ready(&health).await;

    world
        .mock()
        .request_errors(RDKafkaApiKey::OffsetCommit, &[FORBIDDEN; 1_000]);
    world.round_trip(&mut ann, 0).await;
    unready(&health, "commit").await;

    world
        .mock()
        .clear_request_errors(RDKafkaApiKey::OffsetCommit);
    world.expect_commit(READERS, 1).await;
    ready(&health).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offset_beyond_the_end_repeats_no_record() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    world.produce(&["ann"], 0..5).await;
    world.commit_beyond_the_end(READERS, world.committed(READERS, TOPIC, PARTITIONS));

    let (_stop, _running, health) = world.observed_bridge(world.reading());
    ready(&health).await;
    world.round_trip(&mut ann, 5).await;
    world.expect_commit(READERS, 6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shortened_partition_goes_on_with_its_first_new_record() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    world.poison(0).await;
    let (stop, running) = world.bridge(world.reading());
    world.expect_commit(READERS, 1).await;

    world
        .mock()
        .request_errors(RDKafkaApiKey::Fetch, &[OUT_OF_RANGE]);
    world.poison(1).await;
    world.expect_commit(READERS, 2).await;
    stop.cancel();
    running.await.unwrap().unwrap();
    assert_eq!(world.dead_until(1).await, [0, 1]);

    // Once a group has had members, the mock brokers take commits only from these.
    let group = "restored";
    world.commit_beyond_the_end(group, world.committed(READERS, TOPIC, PARTITIONS));
    world.poison(2).await;
    let _bridge = world.bridge(KafkaSettings {
        group: group.into(),
        ..world.reading()
    });
    world.expect_commit(group, 3).await;
    assert_eq!(world.dead_until(2).await, [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_repeats_no_record_if_its_offsets_are_refused_once() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    world.produce(&["ann"], 0..5).await;

    // The second request is that of the assignment.
    let answers = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR, FORBIDDEN];
    world
        .mock()
        .request_errors(RDKafkaApiKey::OffsetFetch, &answers);
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        from_start: false,
        ..world.reading()
    });
    ready(&health).await;
    world.round_trip(&mut ann, 5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_bridge_commits_its_mark_and_a_shortened_topic_gets_a_gap() {
    let Some(world) = World::start().await else {
        return;
    };
    let (stop, running, health) = world.observed_bridge(world.writing());
    ready(&health).await;
    let _clients = [world.connect("ann").await, world.connect("bob").await];
    world.wait_for("bob").await;
    stop.cancel();
    running.await.unwrap().unwrap();

    let places = world.committed(WRITERS, "presence", PARTITIONS);
    let offsets = places.to_topic_map().into_values();
    assert_eq!(offsets.filter_map(Offset::to_raw).sum::<i64>(), 2);

    world.commit_beyond_the_end(WRITERS, places);
    let (_stop, _running, health) = world.observed_bridge(world.writing());
    ready(&health).await;
    let changes = world.records("presence").await;
    assert!(
        changes
            .iter()
            .any(|change| change["reason"] == "position_lost"),
        "{changes:?}"
    );
}
