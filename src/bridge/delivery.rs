//! Delivery of messages: in order for each receiver, with retries and dead letters.
//!
//! Each receiver has one push in flight, and different receivers go in parallel. A message is
//! settled when its push has an outcome, or when it is a dead letter. Only then may a source
//! confirm it to the broker. The next message of a receiver does not wait for the storing of a dead
//! letter.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use metrics::{counter, gauge, histogram};
use switchboard_deadline::Deadline;
use switchboard_runtime::keyed_queue::KeyedQueue;
use switchboard_runtime::net::LogThrottle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::backoff::{self, BACKOFF};
use crate::error::DeadLetterError;
use crate::health::Health;
use crate::message::Message;
use crate::receiver::Receiver;
use crate::rules::{Push, Rules};
use crate::slow_topics::SlowTopics;

/// Pushes in flight in each of the [`Lanes`] of one source. More would only queue in the API.
const PARALLEL: usize = 128;

/// Time after which a first attempt makes room for others. It probably waits for its client.
const SLOW_AFTER: Duration = Duration::from_millis(50);

/// Most such attempts of one source. Each may need a connection to the API.
const SLOW_MAX: usize = 512;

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
    /// The message waits for disconnected clients, or is stored.
    Accepted,
    /// The receiver was not connected.
    Offline,
    /// The message is a dead letter.
    Dead,
    /// The message of a channel found no room.
    Dropped,
    /// The broker deleted the message before it had another outcome.
    Trimmed,
}

impl Outcome {
    /// Counts messages with this outcome.
    pub(crate) fn count(self, messages: u64) {
        let label = match self {
            Self::Delivered => "delivered",
            Self::Partial => "partial",
            Self::Accepted => "accepted",
            Self::Offline => "offline",
            Self::Dead => "dead",
            Self::Dropped => "dropped",
            Self::Trimmed => "trimmed",
        };
        counter!("switchboard_bridge_messages_total", "outcome" => label).increment(messages);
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
pub type DeadLetterFn =
    Arc<dyn Fn(DeadLetter) -> BoxFuture<'static, Result<(), DeadLetterError>> + Send + Sync>;

/// Limits of the log lines about dead letters.
#[derive(Debug, Default)]
pub struct DeadLetterLogs {
    undelivered: LogThrottle,
    unstored: LogThrottle,
}

/// Way of messages out of the bridge.
#[derive(Clone)]
pub struct Sink {
    /// Rules for receivers and payloads.
    pub rules: Arc<Rules>,
    /// Pushes a message.
    pub push: PushFn,
    /// Stream or topic of the dead letters, for the log.
    pub dead_letters: Arc<str>,
    /// Stores a dead letter.
    pub store_dead_letter: DeadLetterFn,
    /// Limits of the log lines about dead letters.
    pub logs: Arc<DeadLetterLogs>,
    /// Readiness of the bridge.
    pub health: Health,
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
        Self {
            messages: (10_000 / sources).max(1),
            bytes: (64 << 20) / sources,
        }
    }
}

/// Messages of one source that are not settled yet. A receipt confirms a message to its broker.
pub struct Deliveries<R> {
    lanes: Arc<Lanes>,
    limits: DeliveryLimits,
    /// Messages by the number of their arrival.
    open: HashMap<u64, OpenMessage<R>>,
    next: u64,
    queue: KeyedQueue<Receiver, WaitingPush>,
    slow_topics: SlowTopics,
    tasks: JoinSet<Progress>,
    bytes: usize,
}

struct OpenMessage<R> {
    message: Arc<Message>,
    receipt: R,
    /// Pushes and dead letters that are not complete.
    parts: usize,
    bytes: usize,
    since: Instant,
}

struct WaitingPush {
    /// Number of the message.
    number: u64,
    push: Push,
    /// Whether the bridge needs its room, and so waits for no client.
    is_given_up: bool,
}

/// Reason why a push becomes a dead letter.
#[derive(Debug, thiserror::Error)]
enum Undeliverable {
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unreached(String),
    #[error("pushed without confirmation, because this receiver is silent and the bridge fills up")]
    GivenUp,
}

/// Completed step of the message with this number.
enum Progress {
    Pushed {
        number: u64,
        receiver: Receiver,
        outcome: Result<Outcome, Undeliverable>,
        began: Instant,
    },
    DeadLettered(u64),
}

/// Sink with separate limits, so that slow clients, retries and dead letters delay no new push.
struct Lanes {
    sink: Sink,
    first: Semaphore,
    slow: Semaphore,
    retries: Semaphore,
    dead_letters: Semaphore,
}

impl<R> Deliveries<R> {
    /// Creates the deliveries of a source.
    pub fn new(sink: Sink, limits: DeliveryLimits) -> Self {
        let lanes = Arc::new(Lanes {
            sink,
            first: Semaphore::new(PARALLEL),
            slow: Semaphore::new(SLOW_MAX),
            retries: Semaphore::new(PARALLEL),
            dead_letters: Semaphore::new(PARALLEL),
        });

        Self {
            lanes,
            limits,
            open: HashMap::new(),
            next: 0,
            queue: KeyedQueue::default(),
            slow_topics: SlowTopics::default(),
            tasks: JoinSet::new(),
            bytes: 0,
        }
    }

    /// Whether the source may take another message from its broker.
    pub fn has_room(&self) -> bool {
        self.push_count() < self.limits.messages && self.bytes < self.limits.bytes
    }

    fn is_half_full(&self) -> bool {
        self.push_count() >= self.limits.messages / 2 || self.bytes >= self.limits.bytes / 2
    }

    fn push_count(&self) -> usize {
        self.queue.item_count() + self.tasks.len()
    }

    /// Number of messages that are not settled.
    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// Adds a message behind all others to its receivers.
    pub fn add(&mut self, message: impl Into<Arc<Message>>, receipt: R) {
        let message = message.into();
        let number = self.next;
        let pushes = self.lanes.sink.rules.pushes(&message);

        // A message that makes no push has one part: its dead letter.
        let parts = pushes.as_ref().map_or(1, Vec::len);
        // All pushes of a message share their body.
        let body = pushes.as_ref().map_or(0, |pushes| pushes[0].body.len());
        let bytes = message.size() + body;
        let open = OpenMessage {
            message,
            receipt,
            parts,
            bytes,
            since: Instant::now(),
        };
        self.open.insert(number, open);
        self.next = number + 1;
        self.bytes += bytes;
        gauge!("switchboard_bridge_waiting").increment(1);

        match pushes {
            Ok(pushes) => {
                for push in pushes {
                    let waiting = WaitingPush {
                        number,
                        push,
                        is_given_up: false,
                    };
                    self.queue.push(waiting.push.receiver.clone(), waiting);
                }
            }
            Err(error) => self.store_dead_letter(number, error.to_string()),
        }
        self.start();
    }

    fn start(&mut self) {
        while let Some((receiver, mut waiting)) = self.queue.pop() {
            if self.slow_topics.contains(&receiver) {
                waiting.push.skip_writes();
            }

            let began = Instant::now();
            let lanes = Arc::clone(&self.lanes);
            self.tasks.spawn(async move {
                let outcome = if waiting.is_given_up {
                    lanes.hand_over(waiting.push).await
                } else {
                    lanes.deliver(waiting.push, UNREACHED_FOR).await
                };
                Progress::Pushed {
                    number: waiting.number,
                    receiver,
                    outcome,
                    began,
                }
            });
        }
    }

    /// Gives up the waiting pushes of a receiver that has its turn. Each would take
    /// [`UNREACHED_FOR`], and together they would use up the room of all other receivers.
    fn give_up(&mut self, receiver: &Receiver) {
        let count = self.queue.items(receiver).len();
        for mut waiting in self.queue.take_first(receiver, count) {
            waiting.is_given_up = true;
            self.queue.push(receiver.clone(), waiting);
        }
    }

    fn store_dead_letter(&mut self, number: u64, reason: String) {
        let lanes = Arc::clone(&self.lanes);
        let message = Arc::clone(&self.open[&number].message);
        self.tasks.spawn(async move {
            lanes
                .store_dead_letter(DeadLetter { message, reason })
                .await;
            Progress::DeadLettered(number)
        });
    }

    /// Waits for the next settled message, and returns its receipt. Waits for ever if there are no
    /// messages. Cancel-safe.
    ///
    /// # Panics
    /// If a delivery panicked.
    pub async fn settled(&mut self) -> R {
        loop {
            let Some(progress) = self.tasks.join_next().await else {
                return std::future::pending().await;
            };
            let progress = progress.expect("deliveries are only aborted with their source");

            let (number, outcome) = match progress {
                Progress::DeadLettered(number) => (number, Ok(Outcome::Dead)),
                Progress::Pushed {
                    number,
                    receiver,
                    outcome,
                    began,
                } => {
                    if matches!(outcome, Ok(Outcome::Partial)) {
                        self.slow_topics.note_partial(&receiver, began.elapsed());
                    }
                    if matches!(outcome, Err(Undeliverable::Unreached(_))) && self.is_half_full() {
                        self.give_up(&receiver);
                    }

                    let outcome = outcome.map_err(|reason| format!("{receiver}: {reason}"));
                    self.queue.end_turn(receiver);
                    self.start();
                    (number, outcome)
                }
            };

            match outcome {
                Ok(outcome) => {
                    if let Some(receipt) = self.complete(number, outcome) {
                        return receipt;
                    }
                }
                Err(reason) => self.store_dead_letter(number, reason),
            }
        }
    }

    /// Completes one part of a message, and returns its receipt after the last.
    fn complete(&mut self, number: u64, outcome: Outcome) -> Option<R> {
        outcome.count(1);
        let open = self.open.get_mut(&number)?;
        open.parts -= 1;
        if open.parts > 0 {
            return None;
        }

        let OpenMessage {
            receipt,
            bytes,
            since,
            ..
        } = self.open.remove(&number)?;
        self.bytes -= bytes;
        gauge!("switchboard_bridge_waiting").decrement(1);
        histogram!("switchboard_bridge_delivery_duration_seconds").record(since.elapsed());
        Some(receipt)
    }
}

impl<R> Drop for Deliveries<R> {
    fn drop(&mut self) {
        gauge!("switchboard_bridge_waiting")
            .decrement(u32::try_from(self.open.len()).unwrap_or(u32::MAX));
    }
}

impl Lanes {
    /// Pushes until there is an outcome, or no connection was reached for the time `patience`.
    async fn deliver(&self, push: Push, patience: Duration) -> Result<Outcome, Undeliverable> {
        let mut attempt = self.first_attempt(push.clone()).await;

        let mut backoff = BACKOFF;
        let mut unreached = None;
        let mut permit = None;
        // This guard keeps the bridge unready until the next attempt has ended.
        let mut _retrying;
        loop {
            _retrying = match attempt {
                Attempt::Done(outcome) => return Ok(outcome),
                Attempt::Refused(why) => return Err(Undeliverable::Refused(why)),
                Attempt::Unreached(why) => {
                    let deadline = unreached.get_or_insert_with(|| Deadline::after(patience));
                    if deadline.has_passed() {
                        return Err(Undeliverable::Unreached(why));
                    }
                    // The API works, so other retries may have the permit during the pause.
                    permit = None;
                    None
                }
                // A retry keeps its place, which limits the attempts during an outage.
                Attempt::Unavailable(why) => Some(self.sink.health.retrying("pushes wait", why)),
            };

            counter!("switchboard_bridge_retries_total").increment(1);
            backoff::pause(&mut backoff).await;
            if permit.is_none() {
                permit = self.retries.acquire().await.ok();
            }
            attempt = (self.sink.push)(push.clone()).await;
        }
    }

    async fn first_attempt(&self, push: Push) -> Attempt {
        let permit = self.first.acquire().await;
        let mut attempt = (self.sink.push)(push);
        let room = async {
            tokio::time::sleep(SLOW_AFTER).await;
            self.slow.acquire().await
        };

        // A slow attempt trades its permit for one of the slow lane, so that a new push can begin.
        tokio::select! {
            biased;
            done = &mut attempt => done,
            _room = room => {
                drop(permit);
                attempt.await
            }
        }
    }

    /// Leaves a push to the queues of its sockets.
    async fn hand_over(&self, mut push: Push) -> Result<Outcome, Undeliverable> {
        push.skip_clients();

        match self.deliver(push, Duration::ZERO).await {
            Ok(Outcome::Offline) => Ok(Outcome::Offline),
            Err(Undeliverable::Refused(why)) => Err(Undeliverable::Refused(why)),
            Ok(_) | Err(_) => Err(Undeliverable::GivenUp),
        }
    }

    /// Stores a dead letter, however long that takes.
    async fn store_dead_letter(&self, letter: DeadLetter) {
        let DeadLetter { message, reason } = &letter;
        let Sink {
            dead_letters,
            store_dead_letter,
            logs,
            health,
            ..
        } = &self.sink;

        let _permit = self.dead_letters.acquire().await;
        let mut backoff = BACKOFF;
        let mut _retrying = None;
        while let Err(error) = store_dead_letter(letter.clone()).await {
            let error = error.to_string();
            if logs.unstored.is_due() {
                tracing::error!(
                    %message,
                    reason,
                    error,
                    "a dead letter can't be stored; the bridge tries again"
                );
            }
            _retrying = Some(health.retrying("dead letters can't be stored", error));
            backoff::pause(&mut backoff).await;
        }

        if logs.undelivered.is_due() {
            tracing::warn!(
                %message,
                reason,
                stored_in = &**dead_letters,
                "a message can't be delivered"
            );
        }
    }
}

#[cfg(test)]
mod tests;
