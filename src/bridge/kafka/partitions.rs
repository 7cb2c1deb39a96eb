//! Progress of the bridge in all partitions. It outlasts assignments and clients.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use metrics::counter;
use rdkafka::consumer::{CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::{Offset, TopicPartitionList};
use switchboard_runtime::clock;
use switchboard_runtime::lock::Lock;

use super::offsets::{Offsets, Position};
use super::{ANSWER_TIMEOUT, native, watermarks};
use crate::delivery::Outcome;

/// Partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) number: i32,
}

impl Partition {
    pub(super) fn new(topic: &str, number: i32) -> Self {
        Self {
            topic: topic.into(),
            number,
        }
    }

    fn add_to(&self, list: &mut TopicPartitionList, position: Position) -> Result<(), KafkaError> {
        let mut place = list.add_partition(&self.topic, self.number);
        place.set_metadata(position.metadata());
        place.set_offset(Offset::Offset(position.offset))
    }

    /// Hands a position to the next periodic commit.
    fn store<C: ConsumerContext>(
        &self,
        consumer: &impl Consumer<C>,
        position: Position,
    ) -> Result<(), KafkaError> {
        let mut list = TopicPartitionList::with_capacity(1);
        self.add_to(&mut list, position)?;
        consumer.store_offsets(&list)
    }

    /// Counts the offsets without a record that lie before the oldest one. Transactions and
    /// compaction leave the others.
    fn count_gap<C: ConsumerContext>(&self, consumer: &impl Consumer<C>, gap: Range<i64>) {
        if let Some(oldest) = native::oldest_offset(consumer.client(), &self.topic, self.number) {
            self.count_trimmed(gap.end.min(oldest) - gap.start);
        }
    }

    /// Counts records that were deleted before the bridge read them, if `count` is positive.
    fn count_trimmed(&self, count: i64) {
        if let Ok(count @ 1..) = u64::try_from(count) {
            Outcome::Trimmed.count(count);
            tracing::warn!(
                topic = &*self.topic,
                partition = self.number,
                count,
                "records were deleted before they were pushed"
            );
        }
    }

    fn count_lost_offset(&self, offset: i64, continues_at: &str) {
        counter!("switchboard_bridge_interruptions_total").increment(1);
        tracing::warn!(
            topic = &*self.topic,
            partition = self.number,
            offset,
            continues_at,
            "Kafka has lost the offset of the bridge, so records may be missing"
        );
    }
}

/// Progress in all partitions.
#[derive(Debug, Default)]
pub(super) struct Partitions {
    /// Starts of the partitions that have no committed offset. Others begin with their oldest
    /// record: they are newer than this bridge.
    starts: Lock<HashMap<Partition, Position>>,
    offsets: Lock<HashMap<Partition, Offsets>>,
}

impl Partitions {
    /// Lets a partition without a committed offset begin at its present end.
    pub(super) fn note_end(&self, partition: Partition, end: i64) {
        self.starts
            .lock()
            .entry(partition)
            .or_insert(as_of_now(end));
    }

    /// Notes that a record was read, and returns whether it is new.
    pub(super) fn note_read<C: ConsumerContext>(
        &self,
        consumer: &impl Consumer<C>,
        partition: &Partition,
        offset: i64,
        time_ms: Option<i64>,
    ) -> bool {
        let mut all = self.offsets.lock();
        let offsets = all
            .entry(partition.clone())
            .or_insert_with(|| Offsets::new(Position { offset, time_ms: 0 }));

        let expected = offsets.expected();
        if offset > expected {
            partition.count_gap(consumer, expected..offset);
        } else if offset < expected && !offsets.is_skipping {
            partition.count_lost_offset(expected, "the first record with a later time");
        }

        // A time in the future would make all later records look old.
        offsets.begin(offset, time_ms.map(|time| time.min(now_ms())))
    }

    /// Notes the outcome of a record, for the next periodic commit.
    pub(super) fn settle<C: ConsumerContext>(
        &self,
        consumer: &impl Consumer<C>,
        partition: &Partition,
        offset: i64,
    ) -> Result<(), KafkaError> {
        let moved = self
            .offsets
            .lock()
            .get_mut(partition)
            .and_then(|offsets| offsets.settle(offset));
        moved.map_or(Ok(()), |position| partition.store(consumer, position))
    }

    /// Passes the offsets that the client has read after the last record of each partition: the
    /// ends of transactions, and aborted records. They would count as lag, and later as trimmed.
    ///
    /// Each record that the client has returned must have gone through [`Self::note_read`].
    pub(super) fn pass_markers<C: ConsumerContext>(
        &self,
        consumer: &impl Consumer<C>,
    ) -> Result<(), KafkaError> {
        for place in consumer.position()?.elements() {
            let partition = Partition::new(place.topic(), place.partition());
            let mut all = self.offsets.lock();
            if let Offset::Offset(next) = place.offset()
                && let Some(offsets) = all.get_mut(&partition)
                && next > offsets.expected()
            {
                partition.count_gap(consumer, offsets.expected()..next);
                if let Some(position) = offsets.skip_to(next) {
                    partition.store(consumer, position)?;
                }
            }
        }
        Ok(())
    }

    /// Sets the start of the assigned partitions that can't begin at a committed offset.
    pub(super) fn assign<C: ConsumerContext>(
        &self,
        consumer: &impl Consumer<C>,
        assigned: &TopicPartitionList,
    ) -> Result<(), KafkaError> {
        let commits = consumer.committed_offsets(assigned.clone(), ANSWER_TIMEOUT)?;
        let mut continued = Vec::new();
        for commit in commits.elements() {
            if matches!(commit.offset(), Offset::Offset(_)) {
                continued.push(Partition::new(commit.topic(), commit.partition()));
            }
        }
        // Without an answer, the first record of a partition shows its losses.
        let mut ranges = watermarks::fetch(consumer, &continued).unwrap_or_default();

        for commit in commits.elements() {
            let partition = Partition::new(commit.topic(), commit.partition());
            let first_start = self.starts.lock().remove(&partition);
            let start = match commit.offset() {
                Offset::Offset(offset) => {
                    let range = ranges.remove(&partition).unwrap_or(0..offset);
                    Some(continuation(&partition, range, offset, commit.metadata()))
                }
                _ => first_start,
            };

            let mut all = self.offsets.lock();
            let first_read = match start {
                Some(start) => {
                    all.insert(partition.clone(), Offsets::new(start));
                    Offset::Offset(start.offset)
                }
                // The group has lost its offset, or the topic is a new one with the same name.
                None => Offset::Beginning,
            };
            if first_read != commit.offset()
                && let Some(offsets) = all.get_mut(&partition)
                && let Some(mut own) = assigned.find_partition(&partition.topic, partition.number)
            {
                offsets.needs_commit = true;
                own.set_offset(first_read)?;
            }
        }
        Ok(())
    }

    /// Commits the positions of assigned partitions that the periodic commits leave out.
    pub(super) fn commit_starts<C: ConsumerContext>(
        &self,
        consumer: &impl Consumer<C>,
        assigned: &TopicPartitionList,
    ) -> Result<(), KafkaError> {
        let mut starts = TopicPartitionList::new();
        for (partition, offsets) in self.offsets.lock().iter_mut() {
            if offsets.needs_commit
                && assigned
                    .find_partition(&partition.topic, partition.number)
                    .is_some()
            {
                partition.add_to(&mut starts, offsets.position())?;
                offsets.needs_commit = false;
            }
        }
        if starts.count() == 0 {
            return Ok(());
        }

        let result = consumer.commit(&starts, CommitMode::Sync);
        if result.is_err() {
            for start in starts.elements() {
                self.set_needs_commit(&Partition::new(start.topic(), start.partition()));
            }
        }
        result
    }

    fn set_needs_commit(&self, partition: &Partition) {
        if let Some(offsets) = self.offsets.lock().get_mut(partition) {
            offsets.needs_commit = true;
        }
    }
}

/// Position at which a partition continues after a commit. Counts the losses of the brokers.
fn continuation(partition: &Partition, range: Range<i64>, offset: i64, metadata: &str) -> Position {
    let Range { start: oldest, end } = range;
    partition.count_trimmed(oldest - offset);

    let offset = offset.max(oldest);
    if let Some(position) = Position::parse(offset, metadata) {
        return position;
    }
    if offset > end {
        partition.count_lost_offset(offset, "the end");
    }
    as_of_now(offset.min(end))
}

fn as_of_now(offset: i64) -> Position {
    Position {
        offset,
        time_ms: now_ms(),
    }
}

fn now_ms() -> i64 {
    clock::wall_ms().cast_signed()
}
