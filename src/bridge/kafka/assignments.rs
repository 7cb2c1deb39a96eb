//! Partitions that the group gives to this bridge: where they begin, and whether they are read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use metrics::gauge;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::{ClientContext, Statistics, TopicPartitionList};
use switchboard_runtime::threads;

use super::error_log::ErrorLog;
use super::partitions::Partitions;

/// Callbacks of the consumer.
#[derive(Debug, Default)]
pub(super) struct Assignments {
    pub(super) partitions: Arc<Partitions>,
    errors: ErrorLog,
    /// Error that has left an assignment without its starts. The records of this client may then
    /// begin anywhere.
    pub(super) failure: OnceLock<KafkaError>,
    /// Whether the group has accepted this bridge.
    pub(super) is_member: AtomicBool,
    /// Whether the bridge has no room for records.
    pub(super) is_paused: AtomicBool,
}

impl ClientContext for Assignments {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        self.errors.log(level, facility, line);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.errors.error(error, reason);
    }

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
        match rebalance {
            Rebalance::Assign(partitions) if partitions.count() > 0 => {
                threads::in_place(|| self.begin(consumer, partitions));
            }
            Rebalance::Revoke(_) if consumer.assignment_lost() => {
                self.is_member.store(false, Ordering::Relaxed);
            }
            _ => {}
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
    pub(super) fn new(partitions: Arc<Partitions>) -> Self {
        Self {
            partitions,
            ..Self::default()
        }
    }

    /// Sets and commits the starts of partitions, which would otherwise begin anew after a restart.
    fn begin(&self, consumer: &BaseConsumer<Self>, assigned: &TopicPartitionList) {
        if let Err(error) = self.partitions.assign(consumer, assigned) {
            self.failure.get_or_init(|| error);
        } else if let Err(error) = self.partitions.commit_starts(consumer, assigned) {
            tracing::warn!(%error, "the start of new partitions is not committed yet");
        }
    }
}
