//! Partitions that the group gives to this bridge: where they begin, and whether they are read.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use metrics::gauge;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::{ClientContext, Statistics, TopicPartitionList};
use switchboard_runtime::threads;

use super::claim::Claim;
use super::error_log::ErrorLog;
use super::partitions::Partitions;
use crate::error::BrokerError;

/// Callbacks of the consumer.
#[derive(Debug)]
pub(super) struct Assignments {
    pub(super) partitions: Arc<Partitions>,
    pub(super) claim: Claim,
    errors: ErrorLog,
    /// Error that has left an assignment without its starts. The records of this client may then
    /// begin anywhere, or belong to a bridge with other rules.
    pub(super) failure: OnceLock<BrokerError>,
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
            Rebalance::Assign(partitions) if self.failure.get().is_none() => {
                if let Err(error) = threads::in_place(|| self.begin(consumer, partitions)) {
                    self.failure.get_or_init(|| error);
                }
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
    pub(super) fn new(partitions: Arc<Partitions>, claim: Claim) -> Self {
        Self {
            partitions,
            claim,
            errors: ErrorLog::default(),
            failure: OnceLock::new(),
            is_member: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
        }
    }

    /// Sets and commits the starts of partitions, which would otherwise begin anew after a restart.
    fn begin(
        &self,
        consumer: &BaseConsumer<Self>,
        assigned: &TopicPartitionList,
    ) -> Result<(), BrokerError> {
        // Another bridge may have joined since the check before the subscription. If both are new,
        // both leave, and their random pauses decide.
        if !self.is_member.load(Ordering::Relaxed) {
            self.claim.check(consumer.client())?;
        }
        if assigned.count() == 0 {
            return Ok(());
        }

        self.partitions.assign(consumer, assigned)?;
        if let Err(error) = self.partitions.commit_starts(consumer, assigned) {
            tracing::warn!(%error, "the start of new partitions is not committed yet");
        }
        Ok(())
    }
}
