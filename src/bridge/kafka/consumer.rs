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
use rdkafka::{ClientConfig, Message as _};
use switchboard_deadline::Deadline;
use switchboard_runtime::threads;
use tokio_util::sync::CancellationToken;

use super::assignments::Assignments;
use super::claim::Claim;
use super::partitions::{Partition, Partitions};
use super::patterns::{self, is_pattern};
use super::{
    ANSWER_TIMEOUT, CHECK_EVERY, KafkaSettings, call_blocking, dead_letters, headers, starts,
};
use crate::Bridge;
use crate::api::Api;
use crate::backoff::{self, BACKOFF};
use crate::delivery::{Deliveries, DeliveryLimits};
use crate::error::BrokerError;
use crate::fingerprint::{ConflictWait, Fingerprint};
use crate::health::PartHealth;
use crate::message::{Content, Message};

/// Default of `session.timeout.ms`, after which a group forgets a dead member.
const SESSION: Duration = Duration::from_secs(45);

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

/// Configuration of the consumer, without its claim.
fn config(settings: &KafkaSettings) -> ClientConfig {
    let mut config = settings.client(&[
        // `Partitions` says where a partition begins. This is for an offset that Kafka has lost.
        ("auto.offset.reset", "earliest"),
        ("auto.commit.interval.ms", "1000"),
        ("statistics.interval.ms", "5000"),
        // Records that wait in memory, besides those that are being pushed.
        ("queued.max.messages.kbytes", "32768"),
    ]);
    patterns::configure(&mut config, settings);

    // The position is committed from time to time, and only passes records with an outcome.
    config
        .set("group.id", &settings.group)
        .set("enable.auto.commit", "true")
        .set("enable.auto.offset.store", "false");
    config
}

/// Reader of all topics. It replaces a client that has failed to join or to find its starts, or
/// whose claim names a former cluster.
pub(super) struct TopicReader {
    settings: Arc<KafkaSettings>,
    api: Arc<Api>,
    /// Description of the rules, for the fingerprint.
    rules: String,
    partitions: Arc<Partitions>,
    deliveries: Deliveries<PartitionOffset>,
    /// Whether the ends of the partitions have yet to be noted as their starts.
    needs_ends: bool,
    conflict: ConflictWait,
    brokers: PartHealth,
    group: PartHealth,
}

impl TopicReader {
    /// Prepares the reader, unless librdkafka refuses the settings.
    pub(super) fn new(settings: &KafkaSettings, bridge: &Bridge) -> Result<Self, KafkaError> {
        drop(config(settings).create::<BaseConsumer>()?);
        let dead_letters = settings.dead_letter_topic();
        let sink = bridge.sink(&dead_letters, dead_letters::store_fn(settings)?);

        // The operator's property overrides `from_start`.
        let reset = settings.property("auto.offset.reset");
        let from_start = reset.map_or(settings.from_start, |to| {
            matches!(to, "earliest" | "smallest" | "beginning")
        });
        let session_ms = settings.property("session.timeout.ms");
        let session_ms = session_ms.and_then(|ms| ms.parse().ok());

        Ok(Self {
            settings: Arc::new(settings.clone()),
            api: Arc::clone(&bridge.api),
            rules: bridge.rules.description(&dead_letters),
            partitions: Arc::default(),
            deliveries: Deliveries::new(sink, DeliveryLimits::shared(1)),
            needs_ends: !from_start,
            conflict: ConflictWait::new(session_ms.map_or(SESSION, Duration::from_millis)),
            brokers: bridge.health.part(format!("Kafka {}", settings.brokers)),
            group: bridge.health.part(format!("group {}", settings.group)),
        })
    }

    /// Reads records until `stop`, settles them, and commits.
    pub(super) async fn run(mut self, stop: CancellationToken) -> Result<(), BrokerError> {
        let mut backoff = BACKOFF;
        while let Some(created) = stop.run_until_cancelled(self.create()).await {
            match created {
                Ok((consumer, destination)) => {
                    let read = self.read(&consumer, destination, &stop).await;
                    leave(consumer).await?;
                    read?;
                }
                Err(error) => self.brokers.fails(&error.to_string()),
            }
            stop.run_until_cancelled(backoff::pause(&mut backoff)).await;
        }
        Ok(())
    }

    /// Creates a consumer that has not joined its group yet, with the destination in its claim.
    async fn create(&mut self) -> Result<(Arc<GroupConsumer>, Option<String>), BrokerError> {
        // A new group begins now, also if the API answers only later.
        if self.needs_ends {
            let settings = Arc::clone(&self.settings);
            let partitions = Arc::clone(&self.partitions);
            call_blocking(move || starts::note_ends(&settings, &partitions)).await?;
            self.needs_ends = false;
        }

        let destination = self.api.destination().await;
        let fingerprint = Fingerprint::new(&self.rules, destination.as_deref());
        let claim = Claim::new(&self.settings, fingerprint);
        let mut config = config(&self.settings);
        let client_id = format!("{}{claim}", config.get("client.id").unwrap_or_default());
        config.set("client.id", client_id);

        let context = Assignments::new(Arc::clone(&self.partitions), claim);
        Ok((Arc::new(config.create_with_context(context)?), destination))
    }

    /// Reads until `stop`, or until this client can't go on.
    ///
    /// # Errors
    /// When a bridge with other rules stays in the group.
    async fn read(
        &mut self,
        consumer: &Arc<GroupConsumer>,
        destination: Option<String>,
        stop: &CancellationToken,
    ) -> Result<(), BrokerError> {
        let KafkaSettings { group, topics, .. } = &*self.settings;
        let joining = join(Arc::clone(consumer), topics.clone());
        match stop.run_until_cancelled(joining).await {
            Some(Ok(())) => {
                self.conflict.end();
                tokio::select! {
                    () = forward(consumer, group, &mut self.deliveries, &self.group, stop) => {}
                    () = check(consumer, topics, &self.brokers) => {}
                    () = self.api.other_destination(destination) => {}
                }
            }
            Some(Err(BrokerError::Conflict(conflict))) => {
                self.brokers.works();
                self.group.fails(&self.conflict.note(conflict)?);
            }
            Some(Err(error)) => self.brokers.fails(&error.to_string()),
            None => {}
        }
        Ok(())
    }
}

/// Subscribes, unless a member of the group contradicts the claim of this consumer.
async fn join(consumer: Arc<GroupConsumer>, topics: Vec<String>) -> Result<(), BrokerError> {
    let joining = threads::run_blocking(move || {
        consumer.context().claim.check(consumer.client())?;

        let topics: Vec<_> = topics.iter().map(String::as_str).collect();
        Ok(consumer.subscribe(&topics)?)
    });
    joining.await?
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

/// Commits all positions that have moved. librdkafka does not report the result of its periodic
/// commits, but leaves their positions to this one if they fail.
fn commit(consumer: &GroupConsumer) -> Result<(), KafkaError> {
    let partitions = &consumer.context().partitions;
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
    let mut marker_checks = tokio::time::interval(CHECK_EVERY);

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
                    let time_ms = record.timestamp().to_millis();
                    if partitions.note_read(&**consumer, &partition, offset, time_ms) {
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
            _ = marker_checks.tick() => pass_markers(consumer),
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
    pass_markers(consumer);
}

/// Passes the ends of transactions, unless [`forward`] has ignored records of this client.
fn pass_markers(consumer: &GroupConsumer) {
    if failure(consumer).is_none() {
        // Fails if a partition belongs to another bridge by now.
        let _ = consumer.context().partitions.pass_markers(consumer);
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
