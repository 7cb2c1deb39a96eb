//! Partitions that the group gives to this bridge: where they begin, and whether they are read.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metrics::gauge;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::{ClientContext, Offset, Statistics, TopicPartitionList};
use switchboard_runtime::lock::Lock;

use super::ANSWER_TIMEOUT;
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
}

/// Callbacks of the consumer.
#[derive(Debug, Default)]
pub(super) struct Assignments {
    /// Offsets at which partitions begin that have no committed one. Others begin with their oldest
    /// record: they are newer than this bridge.
    pub(super) starts: Lock<HashMap<Partition, i64>>,
    /// Offsets that follow the last records, or at which partitions were assigned.
    expected: Lock<HashMap<Partition, i64>>,
    /// Offsets without a record, whose cause is not known yet. Besides deletions, transactions and
    /// compaction leave such gaps.
    gaps: Lock<HashMap<Partition, Vec<Range<i64>>>>,
    /// Whether the group has accepted this bridge.
    pub(super) is_member: AtomicBool,
    /// Whether the bridge has no room for records.
    pub(super) is_paused: AtomicBool,
}

impl ClientContext for Assignments {
    fn stats(&self, statistics: Statistics) {
        for (name, topic) in statistics.topics {
            let own = topic
                .partitions
                .values()
                .filter(|partition| partition.desired);
            let lag: i64 = own.map(|partition| partition.consumer_lag.max(0)).sum();
            gauge!("switchboard_bridge_lag", "source" => name)
                .set(u32::try_from(lag).unwrap_or(u32::MAX));
        }
    }
}

impl ConsumerContext for Assignments {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(partitions) = rebalance
            && partitions.count() > 0
            && let Err(error) = self.begin(consumer, partitions)
        {
            tracing::warn!(%error, "the start of new partitions is not committed");
        }
    }

    fn post_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let Rebalance::Assign(partitions) = rebalance else {
            return;
        };
        self.is_member.store(true, Ordering::Relaxed);

        // A partition keeps its pause while it belongs to another bridge.
        let set = if self.is_paused.load(Ordering::Relaxed) {
            consumer.pause(partitions)
        } else {
            consumer.resume(partitions)
        };
        if let Err(error) = set {
            tracing::warn!(%error, "partitions may stay paused");
        }
    }
}

impl Assignments {
    /// Notes that a record was read.
    pub(super) fn note_read(&self, partition: &Partition, offset: i64) {
        let expected = self.expected.lock().insert(partition.clone(), offset + 1);
        if let Some(from) = expected.filter(|from| *from < offset) {
            self.gaps
                .lock()
                .entry(partition.clone())
                .or_default()
                .push(from..offset);
        }
    }

    /// Counts the offsets in gaps that lie before the oldest record of their partition.
    pub(super) fn count_gaps(&self, consumer: &impl Consumer<Self>) {
        let all = std::mem::take(&mut *self.gaps.lock());
        for (partition, gaps) in all {
            match consumer.fetch_watermarks(&partition.topic, partition.number, ANSWER_TIMEOUT) {
                Ok((oldest, _)) => {
                    let deleted = gaps
                        .iter()
                        .map(|gap| (gap.end.min(oldest) - gap.start).max(0));
                    count_trimmed(&partition.topic, partition.number, deleted.sum());
                }
                // The next call tries these gaps again.
                Err(_) => self.gaps.lock().entry(partition).or_default().extend(gaps),
            }
        }
    }

    /// Commits the start of partitions without an offset, which would otherwise begin anew after a
    /// restart, and counts the records that the brokers have deleted unread.
    fn begin(
        &self,
        consumer: &BaseConsumer<Self>,
        assigned: &TopicPartitionList,
    ) -> Result<(), KafkaError> {
        // Another bridge may have read these partitions meanwhile.
        self.expected.lock().retain(|known, _| {
            assigned
                .find_partition(&known.topic, known.number)
                .is_none()
        });

        let mut first = TopicPartitionList::new();
        let offsets = consumer.committed_offsets(assigned.clone(), ANSWER_TIMEOUT)?;
        for place in offsets.elements() {
            let topic = place.topic();
            let partition = place.partition();
            let start = match place.offset() {
                Offset::Offset(committed) => {
                    let (oldest, _) = consumer
                        .fetch_watermarks(topic, partition, ANSWER_TIMEOUT)
                        .unwrap_or_default();
                    count_trimmed(topic, partition, oldest - committed);
                    self.expected
                        .lock()
                        .insert(Partition::new(topic, partition), oldest.max(committed));
                    Some(oldest).filter(|oldest| *oldest > committed)
                }
                _ => self
                    .starts
                    .lock()
                    .get(&Partition::new(topic, partition))
                    .copied(),
            };

            if let (Some(start), Some(mut own)) = (start, assigned.find_partition(topic, partition))
            {
                self.expected
                    .lock()
                    .insert(Partition::new(topic, partition), start);
                own.set_offset(Offset::Offset(start))?;
                first.add_partition_offset(topic, partition, Offset::Offset(start))?;
            }
        }

        if first.count() == 0 {
            Ok(())
        } else {
            consumer.commit(&first, CommitMode::Sync)
        }
    }
}

/// Counts records that were deleted before the bridge read them, if `count` is positive.
fn count_trimmed(topic: &str, partition: i32, count: i64) {
    if let Ok(count @ 1..) = u64::try_from(count) {
        Outcome::Trimmed.count(count);
        tracing::warn!(
            topic,
            partition,
            count,
            "records were deleted before they were pushed"
        );
    }
}
