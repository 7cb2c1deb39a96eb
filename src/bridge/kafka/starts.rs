//! Starts of a new consumer group: the ends that its partitions have when the bridge starts.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Offset, TopicPartitionList};

use super::error_log::ErrorLog;
use super::partitions::{Partition, Partitions};
use super::patterns::{self, is_pattern};
use super::{ANSWER_TIMEOUT, KafkaSettings, watermarks};

/// Notes the present end of each partition for which the group has no offset. Blocks.
pub(super) fn note_ends(
    settings: &KafkaSettings,
    partitions: &Partitions,
) -> Result<(), KafkaError> {
    let mut config = settings.client(&[]);
    config.set("group.id", &settings.group);
    // A client never finds the leaders of the topics that it leaves out, and a pattern lists them.
    config.remove(patterns::BLACKLIST);
    let client: BaseConsumer<ErrorLog> = config.create_with_context(ErrorLog::default())?;

    for topic in &settings.topics {
        let all = partitions_of(&client, topic)?;
        if all.count() == 0 {
            continue;
        }

        // A partition with an offset needs no start, and its leader may be down.
        let mut new = Vec::new();
        for place in client.committed_offsets(all, ANSWER_TIMEOUT)?.elements() {
            if !matches!(place.offset(), Offset::Offset(_)) {
                new.push(Partition::new(place.topic(), place.partition()));
            }
        }
        for (partition, offsets) in watermarks::fetch(&client, &new)? {
            partitions.note_end(partition, offsets.end);
        }
    }
    Ok(())
}

/// Partitions of a topic, or of all topics that may match a pattern.
fn partitions_of(
    client: &BaseConsumer<ErrorLog>,
    topic: &str,
) -> Result<TopicPartitionList, KafkaError> {
    // Without a name, the brokers list all topics.
    let name = if is_pattern(topic) { None } else { Some(topic) };
    let metadata = client.fetch_metadata(name, ANSWER_TIMEOUT)?;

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
    Ok(all)
}
