//! Records of Kafka topics, committed after their outcome.
//!
//! When a partition moves to another bridge, that one repeats the records after the last commit.
//! Both have pushed them in order and with equal idempotency keys, so clients get each once and in
//! order.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, StreamConsumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::{Message as _, Offset, TopicPartitionList};
use switchboard_deadline::Deadline;
use switchboard_runtime::threads;
use tokio_util::sync::CancellationToken;

use super::assignments::Assignments;
use super::partitions::{Partition, Partitions};
use super::patterns::{self, is_pattern};
use super::{ANSWER_TIMEOUT, CHECK_EVERY, KafkaSettings, call_blocking, headers};
use crate::backoff::{self, BACKOFF};
use crate::delivery::Deliveries;
use crate::error::BrokerError;
use crate::health::{Health, PartHealth};
use crate::message::{Content, Message};

/// Time without room after which the partitions are paused. Kafka excludes a consumer that reads
/// nothing for 5 minutes.
const FULL_MAX: Duration = Duration::from_secs(60);

/// Time for which an error of the consumer makes the bridge unready, unless records follow.
const ERROR_FOR: Duration = Duration::from_secs(15);

/// Interval of the checks whether the group has accepted the bridge.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Partition, and offset within it.
pub(super) struct PartitionOffset {
    partition: Partition,
    offset: i64,
}

type GroupConsumer = StreamConsumer<Assignments>;

/// Creates the consumer, which has not joined its group yet.
fn create(
    settings: &KafkaSettings,
    partitions: Arc<Partitions>,
) -> Result<GroupConsumer, KafkaError> {
    let pattern_properties = patterns::consumer_properties(settings);
    let mut defaults = vec![
        // `Partitions` says where a partition begins. This is for an offset that Kafka has lost.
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
    config.create_with_context(Assignments::new(partitions))
}

/// Reader of all topics. It replaces a client that has failed to join or to find its starts.
pub(super) struct TopicReader {
    settings: KafkaSettings,
    partitions: Arc<Partitions>,
    deliveries: Deliveries<PartitionOffset>,
    /// Client that has not been used yet.
    unused: Option<GroupConsumer>,
    /// Whether the ends of the partitions have yet to be noted as their starts.
    needs_ends: bool,
    brokers: PartHealth,
    group: PartHealth,
}

impl TopicReader {
    pub(super) fn new(
        settings: &KafkaSettings,
        deliveries: Deliveries<PartitionOffset>,
        health: &Health,
    ) -> Result<Self, KafkaError> {
        // The operator's property overrides `from_start`. Its last value counts, as in the client.
        let reset = settings
            .properties
            .iter()
            .rfind(|(name, _)| name == "auto.offset.reset");
        let from_start = reset.map_or(settings.from_start, |(_, to)| {
            matches!(&**to, "earliest" | "smallest" | "beginning")
        });

        let partitions = Arc::default();
        Ok(Self {
            settings: settings.clone(),
            unused: Some(create(settings, Arc::clone(&partitions))?),
            partitions,
            deliveries,
            needs_ends: !from_start,
            brokers: health.part(format!("Kafka {}", settings.brokers)),
            group: health.part(format!("group {}", settings.group)),
        })
    }

    /// Reads records until `stop`, settles them, and commits.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), BrokerError> {
        let mut backoff = BACKOFF;
        while !stop.is_cancelled() {
            let another = || create(&self.settings, Arc::clone(&self.partitions));
            match self.unused.take().map_or_else(another, Ok) {
                Ok(consumer) => {
                    let consumer = Arc::new(consumer);
                    self.read(&consumer, &stop).await;
                    leave(consumer).await?;
                }
                Err(error) => self.brokers.fails(&error.to_string()),
            }
            stop.run_until_cancelled(backoff::pause(&mut backoff)).await;
        }
        Ok(())
    }

    /// Reads until `stop`, or until this client can't go on.
    async fn read(&mut self, consumer: &Arc<GroupConsumer>, stop: &CancellationToken) {
        let joining = join(Arc::clone(consumer), self.settings.clone(), self.needs_ends);
        match stop.run_until_cancelled(joining).await {
            Some(Ok(())) => self.needs_ends = false,
            Some(Err(error)) => return self.brokers.fails(&error.to_string()),
            None => return,
        }

        let KafkaSettings { group, topics, .. } = &self.settings;
        tokio::select! {
            () = forward(consumer, group, &mut self.deliveries, &self.group, stop) => {}
            () = check(consumer, topics, &self.brokers) => {}
        }
    }
}

/// Notes where the partitions end now, if that is needed, and subscribes.
async fn join(
    consumer: Arc<GroupConsumer>,
    settings: KafkaSettings,
    needs_ends: bool,
) -> Result<(), BrokerError> {
    call_blocking(move || {
        if needs_ends {
            for topic in &settings.topics {
                note_ends(&consumer, &settings, topic)?;
            }
        }
        let topics: Vec<_> = settings.topics.iter().map(String::as_str).collect();
        consumer.subscribe(&topics)
    })
    .await
}

/// Commits and leaves the group, both of which wait for answers.
async fn leave(consumer: Arc<GroupConsumer>) -> Result<(), BrokerError> {
    if let Some((_, reason)) = consumer.client().fatal_error() {
        // librdkafka may never finish closing this client, so only a new process gets rid of it.
        std::mem::forget(consumer);
        return Err(BrokerError::FatalConsumerError(reason));
    }

    let leaving = threads::run_blocking(move || {
        if let Err(error) = commit(&consumer) {
            tracing::warn!(%error, "the last positions are not committed");
        }
        drop(consumer);
    });
    Ok(leaving.await?)
}

/// Counts deleted records, and commits all positions that have moved. librdkafka does not report
/// the result of its periodic commits, but leaves their positions to this one if they fail.
fn commit(consumer: &GroupConsumer) -> Result<(), KafkaError> {
    let partitions = &consumer.context().partitions;
    partitions.count_gaps(consumer);

    let assigned = consumer.assignment()?;
    if assigned.count() == 0 {
        return Ok(());
    }

    let result = partitions
        .commit_starts(consumer, &assigned)
        .and_then(|()| consumer.commit_consumer_state(CommitMode::Sync));
    match result {
        Err(KafkaError::ConsumerCommit(
            RDKafkaErrorCode::NoOffset | RDKafkaErrorCode::RebalanceInProgress,
        )) => Ok(()),
        result => result,
    }
}

/// Reason why this client can't go on.
fn failure(consumer: &GroupConsumer) -> Option<String> {
    let fatal = consumer.client().fatal_error().map(|(_, reason)| reason);
    fatal.or_else(|| consumer.context().failure.get().map(ToString::to_string))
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
            let partition = Partition::new(place.topic(), place.partition());
            consumer.context().partitions.note_end(partition, end);
        }
    }
    Ok(())
}

/// Reports from time to time whether the brokers know all topics and take commits. For a pattern
/// they only have to answer: the consumer itself reports one that matches nothing.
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
                health.fails(&problems.join(", "));
            }
        }

        if problems.is_empty() {
            let consumer = Arc::clone(consumer);
            let committed = call_blocking(move || commit(&consumer));
            match health.expect_answer(committed).await {
                Ok(()) => health.works(),
                Err(error) => health.fails(&error.to_string()),
            }
        }

        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Passes on records until `stop`, or until the client can't go on. Errors and records share one
/// queue, so a pause after an error would delay all records behind it.
async fn forward(
    consumer: &Arc<GroupConsumer>,
    group: &str,
    deliveries: &mut Deliveries<PartitionOffset>,
    health: &PartHealth,
    stop: &CancellationToken,
) {
    let Assignments {
        is_member,
        is_paused,
        partitions,
        failure: failed_assignment,
        ..
    } = &**consumer.context();
    let mut full_until = Deadline::after(FULL_MAX);
    // Time until which the last error counts, and whether it has ended all reading.
    let mut error_until = None::<Deadline>;
    let mut is_stuck = false;
    let mut was_member = false;
    let mut looks = tokio::time::interval(LOOK_EVERY);

    while !(stop.is_cancelled() && deliveries.count() == 0) {
        // A queue that is never empty would starve the checks beside this loop.
        tokio::task::coop::consume_budget().await;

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
            PartitionOffset { partition, offset } = deliveries.settled() => {
                // Fails if the partition belongs to another bridge by now.
                let _ = partitions.settle(&**consumer, &partition, offset);
            }
            // Paused partitions have no records, but reading them shows that this consumer lives.
            record = consumer.recv(), if polls && !stop.is_cancelled() => match record {
                // The next client reads this record again, if it is due.
                Ok(_) if failed_assignment.get().is_some() => {}
                Ok(record) => {
                    let partition = Partition::new(record.topic(), record.partition());
                    let offset = record.offset();
                    if partitions.note_read(&partition, offset, record.timestamp().to_millis()) {
                        deliveries.add(to_message(&record, group), PartitionOffset { partition, offset });
                    }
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
                }
            },
            () = full_until.passed(), if !reads => {
                let paused = consumer.assignment().and_then(|all| consumer.pause(&all));
                is_paused.store(paused.is_ok(), Ordering::Relaxed);
                full_until = Deadline::after(FULL_MAX);
            }
            _ = looks.tick() => {
                if let Some(reason) = failure(consumer) {
                    return health.fails(&reason);
                }
                if is_stuck || error_until.is_some_and(|until| !until.has_passed()) {
                    continue;
                }

                if is_member.load(Ordering::Relaxed) {
                    was_member = true;
                    health.works();
                } else if was_member {
                    health.fails("the bridge has lost its partitions, and joins again");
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

    Message {
        channel: topic.into(),
        place: format!("{partition}/{offset}"),
        identity: format!("kafka\n{group}\n{topic}\n{partition}\n{offset}\n{time}"),
        key: record.key().map(<[u8]>::to_vec),
        headers: headers::read(record),
        // A record without a payload deletes its key in a compacted topic.
        content: Content::Payload(record.payload().unwrap_or(b"null").to_vec()),
    }
}
