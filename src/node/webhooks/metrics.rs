//! Metrics of webhooks.

use std::sync::Arc;

use metrics::{Counter, Gauge, counter, gauge};

/// Metrics of one receiver, which add up over all receivers.
pub(super) struct WebhookMetrics {
    taken: Counter,
    refused: Counter,
    delivered: Counter,
    dead: Counter,
    waiting: Gauge,
    /// This receiver's share of `waiting`.
    own_waiting: usize,
}

impl WebhookMetrics {
    pub(super) fn new(process: &Arc<str>) -> Self {
        let requests = |result: &'static str| {
            counter!(
                "switchboard_webhook_requests_total",
                "process" => Arc::clone(process),
                "result" => result
            )
        };
        let events = |outcome: &'static str| {
            counter!(
                "switchboard_webhook_events_total",
                "process" => Arc::clone(process),
                "outcome" => outcome
            )
        };

        Self {
            taken: requests("taken"),
            refused: requests("refused"),
            delivered: events("delivered"),
            dead: events("dead"),
            waiting: gauge!("switchboard_webhook_waiting_events", "process" => Arc::clone(process)),
            own_waiting: 0,
        }
    }

    pub(super) fn taken(&self, events: usize) {
        self.taken.increment(1);
        self.delivered.increment(events as u64);
    }

    pub(super) fn refused(&self) {
        self.refused.increment(1);
    }

    pub(super) fn dead(&self, events: u64) {
        self.dead.increment(events);
    }

    /// Sets the number of changes that wait now.
    pub(super) fn set_waiting(&mut self, events: usize) {
        self.waiting
            .increment(events as f64 - self.own_waiting as f64);
        self.own_waiting = events;
    }
}

impl Drop for WebhookMetrics {
    fn drop(&mut self) {
        self.set_waiting(0);
    }
}
