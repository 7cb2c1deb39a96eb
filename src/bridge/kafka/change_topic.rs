//! Kafka topic of changes. Its position is committed for a consumer group: offsets of all
//! partitions, and the mark up to which they contain every change.
//!
//! After a restart the records after these offsets are read, and their changes are not written
//! again.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::future_producer::DeliveryFuture;
use rdkafka::producer::{FutureRecord, Producer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use switchboard_deadline::Deadline;
use switchboard_runtime::random;
use tokio::time::Instant;

use super::error_log::ErrorLog;
use super::partitions::Partition;
use super::producer::{Producer, ProducerClient};
use super::{ANSWER_TIMEOUT, CHECK_EVERY, KafkaSettings, call_blocking, watermarks};
use crate::changes::{Change, ChangeId, ChangeLog, Position};
use crate::error::BrokerError;

/// Interval of commits while there are changes. After a restart, changes of this time are read.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// Silence after which the queue of a client counts as empty. Without any wait, each log line would
/// end the poll.
const EMPTY_AFTER: Duration = Duration::from_millis(1);

type PositionClient = BaseConsumer<ErrorLog>;

/// Topic of changes.
pub(super) struct ChangeTopic {
    topic: Arc<str>,
    producer: Producer,
    consumer: Arc<PositionClient>,
    /// Offset after the last known record of each partition.
    ends: BTreeMap<i32, i64>,
    /// Changes after the position that the topic contains already.
    written: HashSet<ChangeId>,
    committed: Option<Instant>,
    /// Whether changes were stored after the last commit.
    is_ahead: bool,
}

/// Offsets of all partitions and the position that they stand for.
struct Checkpoint {
    ends: BTreeMap<i32, i64>,
    position: Option<Position>,
}

impl ChangeTopic {
    pub(super) fn new(settings: &KafkaSettings, topic: &str) -> Result<Self, KafkaError> {
        let mut config = settings.client(&[("auto.offset.reset", "earliest")]);
        config.set("group.id", format!("{}-changes-{topic}", settings.group));
        config
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true");

        Ok(Self {
            topic: topic.into(),
            producer: Producer::new(settings, &[])?,
            consumer: Arc::new(config.create_with_context(ErrorLog::default())?),
            ends: BTreeMap::new(),
            written: HashSet::new(),
            committed: None,
            is_ahead: false,
        })
    }

    async fn commit(&mut self, position: &Position) -> Result<(), BrokerError> {
        let topic = Arc::clone(&self.topic);
        let ends = self.ends.clone();
        let mark = position.to_string();
        let consumer = Arc::clone(&self.consumer);

        call_blocking(move || {
            discard_events(&consumer);

            let mut offsets = TopicPartitionList::new();
            for (partition, end) in ends {
                let mut place = offsets.add_partition(&topic, partition);
                place.set_offset(Offset::Offset(end))?;
                place.set_metadata(&mark);
            }
            consumer.commit(&offsets, CommitMode::Sync)
        })
        .await?;

        self.committed = Some(Instant::now());
        self.is_ahead = false;
        Ok(())
    }
}

/// Empties the queue of a client without partitions, in which its errors pile up.
fn discard_events(consumer: &PositionClient) {
    while consumer.poll(EMPTY_AFTER).is_some() {}
}

/// Committed position. A new topic begins with its next record.
fn committed(
    producer: &ProducerClient,
    consumer: &PositionClient,
    topic: &str,
) -> Result<Checkpoint, KafkaError> {
    // If the brokers create missing topics, they do so for a producer only.
    let metadata = producer
        .client()
        .fetch_metadata(Some(topic), ANSWER_TIMEOUT)?;
    let found = metadata
        .topics()
        .first()
        .filter(|topic| topic.error().is_none());
    let partitions = found.map_or(&[][..], |topic| topic.partitions());
    if partitions.is_empty() {
        return Err(KafkaError::MetadataFetch(
            RDKafkaErrorCode::UnknownTopicOrPartition,
        ));
    }

    let mut asked = TopicPartitionList::new();
    let mut all = Vec::new();
    for partition in partitions {
        asked.add_partition(topic, partition.id());
        all.push(Partition::new(topic, partition.id()));
    }

    let mut ends = BTreeMap::new();
    let mut position = None;
    let mut has_lost_changes = false;
    let offsets = consumer.committed_offsets(asked, ANSWER_TIMEOUT)?;
    let ranges = watermarks::fetch(consumer, &all)?;
    for place in offsets.elements() {
        let Range { start: first, end } = ranges[&Partition::new(topic, place.partition())];
        let end = match place.offset() {
            Offset::Offset(offset) if offset > end => {
                has_lost_changes = true;
                end
            }
            Offset::Offset(offset) => {
                position = position.or_else(|| place.metadata().parse().ok());
                // The brokers may have deleted the record at the committed offset.
                offset.max(first)
            }
            // A partition that was added later is read from its beginning.
            _ if position.is_some() => first,
            _ => end,
        };
        ends.insert(place.partition(), end);
    }

    let position = position.filter(|_| !has_lost_changes);
    Ok(Checkpoint { ends, position })
}

/// Reads the changes after these offsets, and moves the offsets to the ends.
fn read(
    consumer: &PositionClient,
    topic: &str,
    ends: &mut BTreeMap<i32, i64>,
) -> Result<HashSet<ChangeId>, KafkaError> {
    let mut places = TopicPartitionList::new();
    for (partition, end) in ends.iter() {
        places.add_partition_offset(topic, *partition, Offset::Offset(*end))?;
    }
    consumer.assign(&places)?;

    let mut written = HashSet::new();
    let mut unread: HashSet<i32> = ends.keys().copied().collect();
    let mut deadline = Deadline::after(ANSWER_TIMEOUT);
    let mut cause = KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut);
    while !unread.is_empty() && !deadline.has_passed() {
        match consumer.poll(deadline.left()) {
            Some(Ok(record)) => {
                // Gaps have no number, and are written again at worst.
                if let Some(json) = record.payload()
                    && let Ok(id) = serde_json::from_slice::<ChangeId>(json)
                {
                    written.insert(id);
                }
                ends.insert(record.partition(), record.offset() + 1);
                deadline = Deadline::after(ANSWER_TIMEOUT);
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                unread.remove(&partition);
            }
            // The client tries again, and the error may be about a broker without these partitions.
            Some(Err(error)) => cause = error,
            None => {}
        }
    }

    consumer.unassign()?;
    if unread.is_empty() {
        Ok(written)
    } else {
        Err(cause)
    }
}

/// Puts a record into the queue of the producer, behind all others.
fn send(
    producer: &ProducerClient,
    record: FutureRecord<'_, str, [u8]>,
) -> Result<DeliveryFuture, BrokerError> {
    producer
        .send_result(record)
        .map_err(|(error, _)| error.into())
}

impl ChangeLog for ChangeTopic {
    fn has_entries(&self) -> bool {
        self.ends.values().any(|end| *end > 0)
    }

    async fn position(&mut self) -> Result<Option<Position>, BrokerError> {
        let producer = self.producer.client()?;
        let consumer = Arc::clone(&self.consumer);
        let topic = Arc::clone(&self.topic);

        let found = call_blocking(move || {
            discard_events(&consumer);
            let mut checkpoint = committed(&producer, &consumer, &topic)?;
            let written = read(&consumer, &topic, &mut checkpoint.ends)?;
            Ok((checkpoint, written))
        });
        let (checkpoint, written) = found.await?;

        self.ends = checkpoint.ends;
        self.written = written;
        Ok(checkpoint.position)
    }

    async fn store(&mut self, changes: &[Change], position: &Position) -> Result<(), BrokerError> {
        let producer = self.producer.client()?;
        let mut sent = Vec::with_capacity(changes.len());
        let mut has_gap = false;
        for change in changes {
            if self.written.remove(&change.id) {
                continue;
            }

            let record = || FutureRecord::<str, [u8]>::to(&self.topic).payload(&change.json[..]);
            if let Some(subject) = &change.subject {
                sent.push(send(&producer, record().key(subject))?);
            } else {
                // Readers of every partition have to know of a gap. A compacted topic needs a key,
                // and keeps a record whose key no later one has.
                has_gap = true;
                let key = format!("gap:{}", random::nonce());
                for partition in self.ends.keys() {
                    sent.push(send(&producer, record().key(&key).partition(*partition))?);
                }
            }
        }

        let reports = try_join_all(sent).await;
        for report in reports.map_err(|_| BrokerError::ProducerEnded)? {
            let stored = report.map_err(|(error, _)| error)?;
            self.ends.insert(stored.partition, stored.offset + 1);
        }

        self.is_ahead = true;
        if has_gap {
            // The changes of another cluster have the same ids.
            self.written.clear();
        }

        // A gap is committed at once, because `read` would not recognize it after a restart.
        let is_due = self.committed.is_none_or(|at| at.elapsed() >= COMMIT_EVERY);
        if changes.is_empty() || has_gap || is_due {
            self.commit(position).await?;
        }
        Ok(())
    }

    async fn flush(&mut self, position: &Position) -> Result<(), BrokerError> {
        // A repeated commit shows that the brokers answer, and keeps the offsets from expiring.
        if self.is_ahead || self.committed.is_none_or(|at| at.elapsed() >= CHECK_EVERY) {
            self.commit(position).await?;
        }
        Ok(())
    }
}
