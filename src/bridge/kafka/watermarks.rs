//! Offsets at which partitions begin and end.

use std::collections::HashMap;
use std::ops::Range;

use rdkafka::consumer::{Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};

use super::ANSWER_TIMEOUT;
use super::partitions::Partition;

/// Asks for the offsets of all these partitions, with two requests to each broker. Blocks.
pub(super) fn fetch<C: ConsumerContext>(
    consumer: &impl Consumer<C>,
    partitions: &[Partition],
) -> Result<HashMap<Partition, Range<i64>>, KafkaError> {
    if partitions.is_empty() {
        return Ok(HashMap::new());
    }

    let ask = |edge: Offset| {
        let mut asked = TopicPartitionList::new();
        for partition in partitions {
            asked.add_partition_offset(&partition.topic, partition.number, edge)?;
        }
        consumer.offsets_for_times(asked, ANSWER_TIMEOUT)
    };
    let beginnings = ask(Offset::Beginning)?;
    let ends = ask(Offset::End)?;

    let mut ranges = HashMap::new();
    for (beginning, end) in beginnings.elements().iter().zip(ends.elements()) {
        beginning.error().and(end.error())?;
        let (Offset::Offset(first), Offset::Offset(last)) = (beginning.offset(), end.offset())
        else {
            return Err(KafkaError::MetadataFetch(
                RDKafkaErrorCode::LeaderNotAvailable,
            ));
        };
        ranges.insert(Partition::new(end.topic(), end.partition()), first..last);
    }
    Ok(ranges)
}
