//! Records of Kafka topics, committed after their outcome.
//!
//! When a partition moves to another bridge, that one repeats the records after the last commit.
//! Both have pushed them in order and with equal idempotency keys, so clients get each once and in
//! order.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, StreamConsumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use switchboard_deadline::Deadline;
use switchboard_runtime::threads;
use tokio_util::sync::CancellationToken;

use super::assignments::{Assignments, Partition};
use super::offsets::Offsets;
use super::patterns::{self, is_pattern};
use super::{ANSWER_TIMEOUT, KafkaSettings, call_blocking};
use crate::backoff::Backoff;
use crate::delivery::Deliveries;
use crate::health::PartHealth;
use crate::message::{Content, Message};

/// Time without room after which the partitions are paused. Kafka excludes a consumer that reads
/// nothing for 5 minutes.
const FULL_MAX: Duration = Duration::from_secs(60);

/// Interval of the checks whether the brokers answer.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Time for which an error of the consumer makes the bridge unready, unless records follow.
const ERROR_FOR: Duration = Duration::from_secs(15);

/// Interval of the checks whether the group has accepted the bridge.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Partition, and offset within it.
pub(super) struct Place {
    partition: Partition,
    offset: i64,
}

type GroupConsumer = StreamConsumer<Assignments>;

/// Creates the consumer, which has not joined its group yet.
pub(super) fn create(settings: &KafkaSettings) -> Result<GroupConsumer, KafkaError> {
    let pattern_properties = patterns::consumer_properties(settings);
    let mut defaults = vec![
        // `Assignments` says where a partition begins. This is for an offset that was deleted.
        ("auto.offset.reset", "earliest"),
        ("auto.commit.interval.ms", "1000"),
        ("statistics.interval.ms", "5000"),
        // Records that wait in memory, besides those that are being pushed.
        ("queued.max.messages.kbytes", "32768"),
    ];
    for (name, value) in &pattern_properties {
        defaults.push((*name, value.as_str()));
    }

    let mut config = settings.client(&defaults);
    // The position is committed from time to time, and only passes records with an outcome.
    config
        .set("group.id", &settings.group)
        .set("enable.auto.commit", "true")
        .set("enable.auto.offset.store", "false");
    config.create_with_context(Assignments::default())
}

/// Reads records until `stop`, settles them, and commits.
pub(super) async fn run(
    consumer: GroupConsumer,
    settings: KafkaSettings,
    mut deliveries: Deliveries<Place>,
    brokers: PartHealth,
    group: PartHealth,
    stop: CancellationToken,
) {
    let consumer = Arc::new(consumer);
    let joining = join(&consumer, &settings, &brokers);
    if stop.run_until_cancelled(joining).await.is_some() {
        tokio::select! {
            () = forward(&consumer, &settings.group, &mut deliveries, &group, &stop) => {}
            () = check(&consumer, &settings.topics, &brokers) => {}
        }
    }

    // Leaving the group waits for an answer.
    let _ = threads::run_blocking(move || {
        consumer.context().count_gaps(&*consumer);
        // Without a new position there is nothing to commit, which is reported as an error.
        let _ = consumer.commit_consumer_state(CommitMode::Sync);
        drop(consumer);
    })
    .await;
}

/// Notes where the partitions end now, and subscribes.
async fn join(consumer: &Arc<GroupConsumer>, settings: &KafkaSettings, health: &PartHealth) {
    // The operator's property overrides `from_start`. Its last value counts, as in the client.
    let reset = settings
        .properties
        .iter()
        .rfind(|(name, _)| name == "auto.offset.reset");
    let from_start = reset.map_or(settings.from_start, |(_, to)| {
        matches!(&**to, "earliest" | "smallest" | "beginning")
    });

    let mut backoff = Backoff::default();
    loop {
        let consumer = Arc::clone(consumer);
        let settings = settings.clone();
        let joined = call_blocking(move || {
            if !from_start {
                for topic in &settings.topics {
                    note_ends(&consumer, &settings, topic)?;
                }
            }
            let topics: Vec<_> = settings.topics.iter().map(String::as_str).collect();
            consumer.subscribe(&topics)
        });

        match joined.await {
            Ok(()) => return,
            Err(error) => health.fails(&error.to_string()),
        }
        backoff.pause().await;
    }
}

fn note_ends(
    consumer: &GroupConsumer,
    settings: &KafkaSettings,
    topic: &str,
) -> Result<(), KafkaError> {
    // Without a name, the brokers list all topics.
    let name = if is_pattern(topic) { None } else { Some(topic) };
    let metadata = consumer.fetch_metadata(name, ANSWER_TIMEOUT)?;

    let mut all = TopicPartitionList::new();
    let prefix = patterns::literal_prefix(topic);
    for topic in metadata.topics() {
        if !topic.name().starts_with(prefix) {
            continue;
        }
        for partition in topic.partitions() {
            all.add_partition(topic.name(), partition.id());
        }
    }
    if all.count() == 0 {
        return Ok(());
    }

    // A client never finds the leaders of the topics that it leaves out, and a pattern lists them.
    let unfiltered_client = if is_pattern(topic) {
        let mut config = settings.client(&[]);
        config.remove(patterns::BLACKLIST);
        Some(config.create::<BaseConsumer>()?)
    } else {
        None
    };

    // A partition with an offset needs no start, and its leader may be down.
    for place in consumer.committed_offsets(all, ANSWER_TIMEOUT)?.elements() {
        if !matches!(place.offset(), Offset::Offset(_)) {
            let (_, end) = match &unfiltered_client {
                Some(client) => {
                    client.fetch_watermarks(place.topic(), place.partition(), ANSWER_TIMEOUT)?
                }
                None => {
                    consumer.fetch_watermarks(place.topic(), place.partition(), ANSWER_TIMEOUT)?
                }
            };
            consumer
                .context()
                .starts
                .lock()
                .entry(Partition::new(place.topic(), place.partition()))
                .or_insert(end);
        }
    }
    Ok(())
}

/// Reports from time to time whether the brokers know all topics, and counts deleted records. For a
/// pattern they only have to answer: the consumer itself reports one that matches nothing.
async fn check(consumer: &Arc<GroupConsumer>, topics: &[String], health: &PartHealth) {
    loop {
        let mut problems = Vec::new();
        for topic in topics {
            let consumer = Arc::clone(consumer);
            let name = Some(topic.clone()).filter(|topic| !is_pattern(topic));
            let asked =
                call_blocking(move || consumer.fetch_metadata(name.as_deref(), ANSWER_TIMEOUT))
                    .await;
            let problem = match asked {
                Ok(_) if is_pattern(topic) => None,
                Ok(found) => found
                    .topics()
                    .iter()
                    .find_map(|topic| topic.error())
                    .map(|error| format!("{error:?}")),
                Err(error) => Some(error.to_string()),
            };
            if let Some(problem) = problem {
                problems.push(format!("topic {topic}: {problem}"));
            }
        }

        if problems.is_empty() {
            health.works();
        } else {
            health.fails(&problems.join(", "));
        }

        let asking = Arc::clone(consumer);
        let _ = threads::run_blocking(move || asking.context().count_gaps(&*asking)).await;
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

async fn forward(
    consumer: &Arc<GroupConsumer>,
    group: &str,
    deliveries: &mut Deliveries<Place>,
    health: &PartHealth,
    stop: &CancellationToken,
) {
    let Assignments {
        is_member,
        is_paused,
        ..
    } = &**consumer.context();
    let mut partitions = HashMap::<Partition, Offsets>::new();
    let mut backoff = Backoff::default();
    let mut full_until = Deadline::after(FULL_MAX);
    // Time until which the last error counts, and whether it has ended all reading.
    let mut error_until = None::<Deadline>;
    let mut is_stuck = false;
    let mut looks = tokio::time::interval(LOOK_EVERY);

    while !(stop.is_cancelled() && deliveries.count() == 0) {
        let has_room = deliveries.has_room();
        if has_room {
            full_until = Deadline::after(FULL_MAX);
        }
        if has_room && is_paused.load(Ordering::Relaxed) {
            let resumed = consumer.assignment().and_then(|all| consumer.resume(&all));
            is_paused.store(resumed.is_err(), Ordering::Relaxed);
        }

        let reads = has_room || is_paused.load(Ordering::Relaxed);
        let polls = reads && !is_stuck;
        tokio::select! {
            Place { partition, offset } = deliveries.settled() => {
                let position = partitions.entry(partition.clone()).or_default().settle(offset);
                // Fails if the partition belongs to another bridge by now. The call adds 1.
                let _ = consumer.store_offset(&partition.topic, partition.number, position - 1);
            }
            // Paused partitions have no records, but reading them shows that this consumer lives.
            record = consumer.recv(), if polls && !stop.is_cancelled() => match record {
                Ok(record) => {
                    let partition = Partition::new(record.topic(), record.partition());
                    let offset = record.offset();
                    consumer.context().note_read(&partition, offset);
                    partitions.entry(partition.clone()).or_default().begin(offset);
                    deliveries.add(to_message(&record, group), Place { partition, offset });

                    backoff = Backoff::default();
                    error_until = None;
                }
                Err(error) => {
                    // The library passes over records that it can't decompress.
                    is_stuck = error.rdkafka_error_code() == Some(RDKafkaErrorCode::NotImplemented);
                    let cause = if is_stuck {
                        "; records with Zstandard need the feature kafka-zstd"
                    } else {
                        ""
                    };
                    health.fails(&format!("{error}{cause}"));
                    error_until = Some(Deadline::after(ERROR_FOR));
                    backoff.pause().await;
                }
            },
            () = full_until.passed(), if !reads => {
                let paused = consumer.assignment().and_then(|all| consumer.pause(&all));
                is_paused.store(paused.is_ok(), Ordering::Relaxed);
                full_until = Deadline::after(FULL_MAX);
            }
            _ = looks.tick() => {
                let has_error = is_stuck || error_until.is_some_and(|until| !until.has_passed());
                if is_member.load(Ordering::Relaxed) && !has_error {
                    health.works();
                }
            }
            () = stop.cancelled(), if !stop.is_cancelled() => {}
        }
    }
}

fn to_message(record: &BorrowedMessage<'_>, group: &str) -> Message {
    let topic = record.topic();
    let partition = record.partition();
    let offset = record.offset();
    // A topic that was deleted and created again has the same offsets, with other times.
    let time = record.timestamp().to_millis().unwrap_or_default();
    let headers = record
        .headers()
        .into_iter()
        .flat_map(|headers| headers.iter());

    Message {
        channel: topic.into(),
        place: format!("{partition}/{offset}"),
        identity: format!("kafka\n{group}\n{topic}\n{partition}\n{offset}\n{time}"),
        key: record.key().map(<[u8]>::to_vec),
        headers: headers
            .map(|header| {
                (
                    header.key.to_owned(),
                    header.value.unwrap_or_default().to_vec(),
                )
            })
            .collect(),
        // A record without a payload deletes its key in a compacted topic.
        content: Content::Payload(record.payload().unwrap_or(b"null").to_vec()),
    }
}
