//! Places of the records that make no push.

use rdkafka::message::Headers as _;

use super::*;

/// Topic of dead letters of the group `switchboard`.
const DEFAULT: &str = "switchboard-dead-switchboard";

impl World {
    /// Stores a record without a receiver.
    async fn refused(&self, topic: &str, payload: &str) {
        let record = FutureRecord::<str, str>::to(topic).partition(0);
        let producer = self.producer();
        let sent = producer.send(record.payload(payload), PATIENCE).await;
        sent.map_err(|(error, _)| error).unwrap();
    }

    /// Dead letters in the order of their offsets, as soon as there are `count`.
    async fn letters(&self, topic: &str, count: usize) -> Vec<OwnedMessage> {
        let stored = async || Some(self.raw_records(topic).await).filter(|all| all.len() >= count);
        let mut letters = poll(PATIENCE, stored).await.expect("the dead letters");
        letters.sort_by_key(|letter| header(letter, "dead-offset"));
        letters
    }
}

fn header(record: &OwnedMessage, name: &str) -> Option<String> {
    let header = record.headers()?.iter().find(|header| header.key == name)?;
    String::from_utf8(header.value?.to_vec()).ok()
}

fn sizes(letters: &[OwnedMessage]) -> Vec<Option<usize>> {
    let size = |letter: &OwnedMessage| letter.payload().map(<[u8]>::len);
    letters.iter().map(size).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_flag_refused_records_are_kept_whole_and_no_pattern_reads_them() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let limit = [("max.message.bytes", "4000000")];
    world.create_with("large", 1, &limit).await;
    world.refused("large", "1").await;
    world.refused("large", &"x".repeat(2 << 20)).await;

    let mut settings = KafkaSettings {
        topics: vec![String::from("^.*")],
        dead_letters: None,
        ..world.settings()
    };
    let blacklist = (String::from("topic.blacklist"), String::from("^__"));
    settings.properties.push(blacklist);
    let (stop, running) = world.bridge(settings.clone());
    let letters = world.letters(DEFAULT, 2).await;
    assert_eq!(sizes(&letters), [Some(1), Some(2 << 20)]);
    let reason = header(&letters[0], "dead-reason").unwrap();
    assert!(reason.contains("no receiver"), "{reason}");
    stop.cancel();
    running.await.unwrap().unwrap();

    // Another group finds the topic at its start.
    let (stop, running) = world.bridge(KafkaSettings {
        group: String::from("other group"),
        ..settings
    });
    world.round_trip(&mut ann, 0).await;
    world.letters("switchboard-dead-other_group", 2).await;
    stop.cancel();
    running.await.unwrap().unwrap();
    assert_eq!(
        world.letters("switchboard-dead-other_group", 2).await.len(),
        2
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_record_that_is_too_large_for_the_topic_loses_its_payload() {
    let Some(world) = World::start().await else {
        return;
    };
    let limit = [("max.message.bytes", "10000")];
    world.create_with("small", 1, &limit).await;
    for size in [6000, 6000, 20_000, 6000] {
        world.refused(TOPIC, &"x".repeat(size)).await;
    }

    let _bridge = world.bridge(KafkaSettings {
        dead_letters: Some("small".into()),
        ..world.reading()
    });
    let letters = world.letters("small", 4).await;
    assert_eq!(sizes(&letters), [6000, 6000, 0, 6000].map(Some));
    assert_eq!(header(&letters[2], "dead-omitted-bytes").unwrap(), "20000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_topic_takes_dead_letters_without_a_key() {
    let Some(world) = World::start().await else {
        return;
    };
    let settings = [
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "10000"),
    ];
    world.create_with("compacted", 1, &settings).await;
    for size in [1, 2, 20_000] {
        world.refused(TOPIC, &"x".repeat(size)).await;
    }

    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        dead_letters: Some("compacted".into()),
        ..world.reading()
    });
    let letters = world.letters("compacted", 3).await;
    let keys: BTreeSet<_> = letters.iter().map(Message::key).collect();
    assert_eq!(keys.len(), 3, "compaction keeps them all");
    assert_eq!(sizes(&letters), [1, 2, 0].map(Some));
    ready(&health).await;
}
