//! Delivery of messages: in order for each receiver, with retries and dead letters.
//!
//! Each receiver has one push in flight, and different receivers go in parallel. A message is
//! settled when its push has an outcome, or when it is a dead letter. Only then may a source
//! confirm it to the broker.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use metrics::{counter, gauge, histogram};
use switchboard_deadline::Deadline;
use switchboard_runtime::keyed_queue::KeyedQueue;
use switchboard_runtime::net::LogThrottle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::message::Message;
use crate::rules::{Push, Receiver, Rules};

/// Pushes in flight for one source. More would only queue in the API.
const PARALLEL: usize = 128;

/// Time for which a push is repeated that reached none of the user's connections. A gateway that
/// died leaves the directory sooner.
const UNREACHED_FOR: Duration = Duration::from_secs(30);

/// Result of one attempt to push a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    /// The push has an outcome.
    Done(Outcome),
    /// Every attempt would be refused.
    Refused(String),
    /// None of the receiver's connections was reached.
    Unreached(String),
    /// The API can't push now.
    Unavailable(String),
}

/// Outcome of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// All connections got the message.
    Delivered,
    /// Some connections got the message.
    Partial,
    /// The message waits for disconnected clients.
    Accepted,
    /// The receiver was not connected.
    Offline,
    /// The message is a dead letter.
    Dead,
}

impl Outcome {
    /// Value of the label in metrics.
    fn label(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::Partial => "partial",
            Self::Accepted => "accepted",
            Self::Offline => "offline",
            Self::Dead => "dead",
        }
    }
}

/// Message that can't be delivered.
#[derive(Debug, Clone)]
pub struct DeadLetter {
    /// The message.
    pub message: Arc<Message>,
    /// Reason.
    pub reason: String,
}

/// Function that pushes a message.
pub type PushFn = Arc<dyn Fn(Push) -> BoxFuture<'static, Attempt> + Send + Sync>;

/// Function that stores a dead letter.
pub type BuryFn = Arc<dyn Fn(DeadLetter) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Way of messages out of the bridge.
#[derive(Clone)]
pub struct Outlet {
    /// Rules for receivers and payloads.
    pub rules: Arc<Rules>,
    /// Pushes a message.
    pub push: PushFn,
    /// Stores a dead letter. Without this function the log names it.
    pub bury: Option<BuryFn>,
    /// Limits the log line about dead letters.
    pub burials: Arc<LogThrottle>,
}

/// Limits for the messages of one source that are not settled yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryLimits {
    /// Maximum messages.
    pub messages: usize,
    /// Maximum bytes.
    pub bytes: usize,
}

impl DeliveryLimits {
    /// Share of one among `sources`. All together hold as many messages as an API can push in about
    /// a second, and little memory.
    pub fn shared(sources: usize) -> Self {
        let sources = sources.max(1);
        Self { messages: (10_000 / sources).max(1), bytes: (64 << 20) / sources }
    }
}

/// Messages of one source that are not settled yet. A receipt confirms a message to its broker.
pub struct Deliveries<R> {
    outlet: Outlet,
    limits: DeliveryLimits,
    /// Messages by their receiver. Those without one have a queue of their own.
    queue: KeyedQueue<Option<Receiver>, Job<R>>,
    in_flight: JoinSet<DeliveryOutcome<R>>,
    bytes: usize,
}

struct Job<R> {
    /// Message, and the reason why it has no receiver.
    message: Arc<Message>,
    no_receiver: Option<String>,
    receipt: R,
    since: Instant,
}

struct DeliveryOutcome<R> {
    receiver: Option<Receiver>,
    bytes: usize,
    receipt: R,
}

impl<R: Send + 'static> Deliveries<R> {
    /// Creates the deliveries of a source.
    pub fn new(outlet: Outlet, limits: DeliveryLimits) -> Self {
        Self { outlet, limits, queue: KeyedQueue::default(), in_flight: JoinSet::new(), bytes: 0 }
    }

    /// Whether the source may take another message from its broker.
    pub fn has_room(&self) -> bool {
        self.count() < self.limits.messages && self.bytes < self.limits.bytes
    }

    /// Number of messages that are not settled.
    pub fn count(&self) -> usize {
        self.queue.item_count() + self.in_flight.len()
    }

    /// Adds a message behind all others to its receiver.
    pub fn add(&mut self, message: Message, receipt: R) {
        self.bytes += message.size();
        gauge!("switchboard_bridge_waiting").increment(1);
        let (receiver, no_receiver) = match self.outlet.rules.receiver(&message) {
            Ok(receiver) => (Some(receiver), None),
            Err(why) => (None, Some(why)),
        };
        let job = Job { message: Arc::new(message), no_receiver, receipt, since: Instant::now() };
        self.queue.push(receiver, job);
        self.start();
    }

    fn start(&mut self) {
        while self.in_flight.len() < PARALLEL
            && let Some((receiver, job)) = self.queue.pop()
        {
            self.in_flight.spawn(settle(self.outlet.clone(), receiver, job));
        }
    }

    /// Waits for the next settled message, and returns its receipt. Waits for ever if there are no
    /// messages. Cancel-safe.
    ///
    /// # Panics
    /// If a delivery panicked.
    pub async fn settled(&mut self) -> R {
        let Some(settled) = self.in_flight.join_next().await else { return std::future::pending().await };
        let DeliveryOutcome { receiver, bytes, receipt } =
            settled.expect("deliveries are only aborted with their source");
        self.bytes -= bytes;
        gauge!("switchboard_bridge_waiting").decrement(1);
        self.queue.end_turn(receiver);
        self.start();
        receipt
    }
}

impl<R> Drop for Deliveries<R> {
    fn drop(&mut self) {
        let count = u32::try_from(self.queue.item_count() + self.in_flight.len()).unwrap_or(u32::MAX);
        gauge!("switchboard_bridge_waiting").decrement(count);
    }
}

async fn settle<R>(outlet: Outlet, receiver: Option<Receiver>, job: Job<R>) -> DeliveryOutcome<R> {
    let Job { message, no_receiver, receipt, since } = job;
    let push = match (&receiver, no_receiver) {
        (Some(receiver), _) => outlet.rules.push(receiver.clone(), &message),
        (None, why) => Err(why.unwrap_or_default()),
    };
    let outcome = match push {
        Ok(push) => outlet.deliver(push).await,
        Err(why) => Err(why),
    };
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(reason) => {
            outlet.bury(DeadLetter { message: Arc::clone(&message), reason }).await;
            Outcome::Dead
        }
    };
    counter!("switchboard_bridge_messages_total", "outcome" => outcome.label()).increment(1);
    histogram!("switchboard_bridge_delivery_duration_seconds").record(since.elapsed());
    DeliveryOutcome { receiver, bytes: message.size(), receipt }
}

impl Outlet {
    /// Pushes until there is an outcome. The error is the reason for a dead letter.
    async fn deliver(&self, push: Push) -> Result<Outcome, String> {
        let (mut backoff, mut unreached) = (Backoff::default(), None);
        loop {
            match (self.push)(push.clone()).await {
                Attempt::Done(outcome) => return Ok(outcome),
                Attempt::Refused(why) => return Err(why),
                Attempt::Unreached(why) => {
                    if unreached.get_or_insert_with(|| Deadline::after(UNREACHED_FOR)).has_passed() {
                        return Err(why);
                    }
                }
                Attempt::Unavailable(_) => {}
            }
            counter!("switchboard_bridge_retries_total").increment(1);
            backoff.pause().await;
        }
    }

    /// Stores a dead letter, however long that takes.
    async fn bury(&self, letter: DeadLetter) {
        let DeadLetter { message, reason } = &letter;
        if self.burials.is_due() {
            tracing::warn!(%message, reason, stored = self.bury.is_some(), "a message can't be delivered");
        }
        let Some(bury) = &self.bury else { return };
        let mut backoff = Backoff::default();
        while bury(letter.clone()).await.is_err() {
            backoff.pause().await;
        }
    }
}

#[cfg(test)]
mod tests;
