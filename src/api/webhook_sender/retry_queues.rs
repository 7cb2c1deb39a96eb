//! Changes that wait for one webhook receiver, in one queue per user, so that a refused change
//! delays only its own user. For the webhooks of an app, a channel takes the place of the user, and
//! for member events their topic does.
//!
//! This file has no tasks and no sockets: the caller reports what happened and when, and asks for
//! the next request. Each user has at most one request in flight, so the changes of a user arrive
//! in order. Changes about no user have a queue of their own. While few users wait, each gets its
//! own request; later they share requests. After a refusal, each user of the request is tried again
//! alone, and always with the same changes, so that the receiver recognizes the request.
//!
//! The changes of a request stay in the [`KeyedQueue`] until the receiver took them or they became
//! dead letters. The turn of a user lasts as long, also over the pauses between retries.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use switchboard_deadline::Backoff;
use switchboard_directory::limits::WEBHOOK_BEHIND_MAX;
use switchboard_directory::{
    DeadLetter, Failing, FeedPlace, Revision, WebhookReport, trim_letters,
};
use switchboard_runtime::keyed_queue::KeyedQueue;
use switchboard_runtime::random::{self, Hashing};
use tokio::time::Instant;

/// Maximum requests in flight: enough for a thousand per second to a receiver that is 16 ms away.
const IN_FLIGHT_MAX: usize = 16;

/// Maximum retries among them. Other requests always find room, however much is refused.
const RETRIES_IN_FLIGHT_MAX: usize = 8;

/// Maximum changes in one request.
const BATCH_EVENTS_MAX: usize = 100;

/// Maximum bytes of changes in one request.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// Maximum changes in memory. Beyond that no more are read, and they stay among the node's retained
/// changes.
const WAITING_EVENTS_MAX: usize = 4096;

/// Maximum bytes of changes in memory.
const WAITING_BYTES_MAX: usize = 2 << 20;

/// Refusals in a row after which a change is given up if the queues are full, so that it does not
/// keep others from being read. A refusal counts only if the receiver took other changes since the
/// previous one. So a receiver that takes nothing loses nothing by this.
pub(super) const BLOCKING_REFUSALS_MAX: u32 = 5;

/// Maximum users that a report newly names as behind. Users that the previous report named stay, so
/// a report may name more.
const NEWLY_BEHIND_MAX: usize = WEBHOOK_BEHIND_MAX / 2;

/// First pause before a retry. Each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Longest pause. A receiver that was down for days is tried again about an hour after its return
/// at the latest.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Longest pause while the receiver takes other changes.
const PAUSE_MAX_WHILE_UP: Duration = Duration::from_secs(60);

/// Average time between the retries of two users once a receiver is back.
const RETRY_INTERVAL_MS: u64 = 10;

/// Time after its first refusal at which a change is given up if the queues are full and the
/// receiver took others meanwhile. Those taken right after the first refusal don't count, because
/// that may have been the beginning of an outage.
const BLOCKING_TIME_MAX: Duration = Duration::from_secs(3600);

/// Share by which pauses vary, so that requests that failed together are not tried again together.
const JITTER: f64 = 0.25;

/// Key of a queue: a user, or `None` for changes that are about no user.
pub type QueueKey = Option<Arc<str>>;

/// Policy for retries.
#[derive(Debug, Clone, Copy)]
pub struct RetryPolicy {
    /// First pause. Each further one is twice as long.
    pub first: Duration,
    /// Longest pause.
    pub longest: Duration,
    /// Time after which a refused change is given up.
    pub dead_after: Duration,
    /// Limit of one request.
    pub batch_max: BatchLimit,
}

/// Limit of a request. Its first change always fits.
#[derive(Debug, Clone, Copy)]
pub struct BatchLimit {
    /// Maximum number of changes.
    pub events: usize,
    /// Maximum size of all changes.
    pub bytes: usize,
}

impl RetryPolicy {
    /// Policy with the usual pauses and batches.
    pub fn new(dead_after: Duration) -> Self {
        Self {
            first: PAUSE_MIN,
            longest: PAUSE_MAX,
            dead_after,
            batch_max: BatchLimit {
                events: BATCH_EVENTS_MAX,
                bytes: BATCH_BYTES_MAX,
            },
        }
    }

    fn pause(&self, attempts: u32, refused_while_up: u32) -> Duration {
        // Short pauses show soon whether a receiver that takes others refuses this one for good.
        let longest = if (1..BLOCKING_REFUSALS_MAX).contains(&refused_while_up) {
            PAUSE_MAX_WHILE_UP
        } else {
            self.longest
        };
        let backoff = Backoff::new(self.first, longest.min(self.longest));
        random::jittered(backoff.pause_after(attempts.saturating_sub(1)), JITTER)
    }
}

/// Changes of one request.
#[derive(Debug, Default)]
pub(super) struct EventBatch {
    /// JSON objects. Those of one user are in order.
    pub(super) events: Vec<Bytes>,
    bytes: usize,
    /// Keys of these changes, each with their number.
    counts: Vec<(QueueKey, usize)>,
    pub(super) is_retry: bool,
}

/// Refusal or other failure of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// Answer or failure as text.
    pub error: Arc<str>,
    /// Time for which the receiver wants no requests at all.
    pub retry_after: Duration,
}

/// Waiting changes of one receiver, and its progress.
#[derive(Debug)]
pub(super) struct RetryQueues {
    policy: RetryPolicy,
    /// Changes with their places in the feed, in flight or waiting.
    changes: KeyedQueue<QueueKey, (FeedPlace, Bytes)>,
    /// Total size of these changes.
    bytes: usize,
    /// First place of each queue. All changes before the lowest of them are completed.
    first_places: BTreeMap<FeedPlace, QueueKey>,
    /// Keys of the queues whose first changes were refused.
    retry_states: HashMap<QueueKey, RetryState, Hashing>,
    /// Keys among them that wait for their next attempt, by its time.
    retry_times: BTreeMap<(Instant, FeedPlace), QueueKey>,
    /// Keys of the queues that gave up changes, each with the number of the last one. Their turn
    /// ends when that is recorded.
    unrecorded: VecDeque<(u64, QueueKey)>,
    /// Dead letters that are not recorded yet. If there are many, only the newest.
    dead_letters: Vec<DeadLetter>,
    in_flight: usize,
    retries_in_flight: usize,
    /// Whether the receiver seems to be down: a change was refused twice in a row, and nothing was
    /// taken since before that.
    is_down: bool,
    /// End of the time for which the receiver wants no requests.
    silent_until: Option<Instant>,
    last_success: Option<Instant>,
    last_error: Arc<str>,
    /// Progress of the receiver. It continues the last recorded report.
    progress: WebhookReport,
}

/// State of changes that were refused and are tried again.
#[derive(Debug)]
struct RetryState {
    since: Instant,
    since_ms: u64,
    attempts: u32,
    last_attempt: Instant,
    /// Attempts in a row before each of which the receiver took other changes.
    refused_while_up: u32,
    /// Number of changes in the first attempt. Retries send the same ones.
    event_count: usize,
    error: Arc<str>,
}

impl RetryQueues {
    /// Continues from the last report.
    pub(super) fn new(policy: RetryPolicy, progress: WebhookReport) -> Self {
        Self {
            policy,
            changes: KeyedQueue::default(),
            bytes: 0,
            first_places: BTreeMap::new(),
            retry_states: HashMap::default(),
            retry_times: BTreeMap::new(),
            unrecorded: VecDeque::new(),
            dead_letters: Vec::new(),
            in_flight: 0,
            retries_in_flight: 0,
            is_down: false,
            silent_until: None,
            last_success: None,
            last_error: "".into(),
            progress,
        }
    }

    /// Whether there is room for more changes.
    pub(super) fn has_room(&self) -> bool {
        self.changes.item_count() < WAITING_EVENTS_MAX && self.bytes < WAITING_BYTES_MAX
    }

    /// Number of waiting changes.
    pub(super) fn waiting(&self) -> usize {
        self.changes.item_count()
    }

    /// Number of changes that were ever delivered or given up.
    pub(super) fn completed(&self) -> u64 {
        self.progress.delivered + self.progress.dead
    }

    /// Place to read from: that of the first change that the receiver lacks.
    pub(super) fn start_place(&self) -> FeedPlace {
        self.progress
            .behind
            .iter()
            .map(|(_, place)| *place)
            .fold(self.progress.next, FeedPlace::min)
    }

    /// Adds the next change, unless the receiver got it from another leader.
    pub(super) fn push(&mut self, key: QueueKey, place: FeedPlace, event: Bytes) {
        let is_missing = |(behind, from): &(QueueKey, FeedPlace)| *behind == key && *from <= place;
        if place >= self.progress.next || self.progress.behind.iter().any(is_missing) {
            self.insert(key, place, event);
        }
    }

    /// Adds a notice for the receiver that changes up to this revision are no longer retained.
    pub(super) fn push_compacted(&mut self, oldest: Revision) {
        let event = format!(r#"{{"type":"compacted","oldest_revision":{oldest}}}"#);
        let place = FeedPlace {
            revision: oldest,
            n: u32::MAX,
        };
        self.insert(None, place, event.into());
    }

    fn insert(&mut self, key: QueueKey, place: FeedPlace, event: Bytes) {
        self.bytes += event.len();
        if self.changes.items(&key).len() == 0 {
            self.first_places.insert(place, key.clone());
        }
        self.changes.push(key, (place, event));
    }

    /// Next request to send now, if any. The caller reports its result with [`Self::complete`] or
    /// [`Self::refuse`].
    pub(super) fn next(&mut self, now: Instant) -> Option<EventBatch> {
        self.next_request(now, true)
    }

    /// Like [`Self::next`], but never a retry.
    pub(super) fn next_new(&mut self, now: Instant) -> Option<EventBatch> {
        self.next_request(now, false)
    }

    fn next_request(&mut self, now: Instant, may_retry: bool) -> Option<EventBatch> {
        if self.in_flight == IN_FLIGHT_MAX || self.silent_until.is_some_and(|until| now < until) {
            return None;
        }

        let mut batch = EventBatch::default();
        if may_retry
            && self.retries_in_flight < RETRIES_IN_FLIGHT_MAX
            && let Some(first) = self.retry_times.first_entry()
            && first.key().0 <= now
        {
            batch.is_retry = true;
            self.retries_in_flight += 1;
            let key = first.remove();
            self.fill(&mut batch, key);
        } else {
            // Users share requests only if there are more of them than free slots for requests.
            let users_per_request = self
                .changes
                .ready_count()
                .div_ceil(IN_FLIGHT_MAX - self.in_flight);
            for _ in 0..users_per_request {
                let Some(key) = self
                    .changes
                    .begin_turn_if(|(_, event)| batch.has_room(event, self.policy.batch_max))
                else {
                    break;
                };
                self.fill(&mut batch, key);
            }
        }

        if batch.counts.is_empty() {
            return None;
        }
        self.in_flight += 1;
        Some(batch)
    }

    /// Adds the first changes of a queue to a request: as many as there is room for, or the same as
    /// in the first attempt.
    fn fill(&self, batch: &mut EventBatch, key: QueueKey) {
        let limit = self
            .retry_states
            .get(&key)
            .map_or(usize::MAX, |state| state.event_count);

        let before = batch.events.len();
        for (_, event) in self.changes.items(&key).take(limit) {
            if !batch.has_room(event, self.policy.batch_max) {
                break;
            }
            batch.bytes += event.len();
            batch.events.push(event.clone());
        }

        batch.counts.push((key, batch.events.len() - before));
    }

    /// Time of the next call of [`Self::next`], unless something else happens before.
    pub(super) fn due(&self) -> Option<Instant> {
        // Only the end of a request makes room for another one.
        if self.in_flight >= IN_FLIGHT_MAX {
            return None;
        }

        let mut retry = None;
        if self.retries_in_flight < RETRIES_IN_FLIGHT_MAX
            && let Some(&(due, _)) = self.retry_times.keys().next()
        {
            retry = Some(self.silent_until.map_or(due, |until| until.max(due)));
        }

        let end_of_silence = if self.changes.ready_count() > 0 {
            self.silent_until
        } else {
            None
        };
        [retry, end_of_silence].into_iter().flatten().min()
    }

    /// Completes a request that the receiver took.
    pub(super) fn complete(&mut self, batch: EventBatch, now: Instant) {
        self.end_request(&batch);
        self.last_success = Some(now);
        if std::mem::take(&mut self.is_down) {
            self.bring_retries_forward(now);
        }

        for (key, count) in batch.counts {
            self.retry_states.remove(&key);
            self.progress.delivered += self.take_first(&key, count).len() as u64;
            self.changes.end_turn(key);
        }
    }

    /// Schedules the retries of a request that the receiver refused, or whose outcome is unknown.
    /// `now_ms` is the wall clock.
    pub(super) fn refuse(
        &mut self,
        batch: EventBatch,
        refusal: &Refusal,
        now: Instant,
        now_ms: u64,
    ) {
        self.end_request(&batch);
        self.last_error = Arc::clone(&refusal.error);
        if !refusal.retry_after.is_zero() {
            self.silent_until = self.silent_until.max(Some(now + refusal.retry_after));
        }

        for (key, event_count) in batch.counts {
            let error = Arc::clone(&refusal.error);
            let state = match self.retry_states.remove(&key) {
                None => RetryState {
                    since: now,
                    since_ms: now_ms,
                    attempts: 1,
                    last_attempt: now,
                    refused_while_up: 0,
                    event_count,
                    error,
                },
                Some(before) => {
                    let was_up = self.last_success >= Some(before.last_attempt);
                    let refused_while_up = if was_up {
                        before.refused_while_up + 1
                    } else {
                        0
                    };
                    RetryState {
                        attempts: before.attempts + 1,
                        last_attempt: now,
                        refused_while_up,
                        error,
                        ..before
                    }
                }
            };

            let attempts = state.attempts;
            let refused_while_up = state.refused_while_up;
            let deadline = state.since + self.policy.dead_after;
            if now >= deadline || (refused_while_up >= BLOCKING_REFUSALS_MAX && !self.has_room()) {
                self.give_up(key, &state, now_ms);
                continue;
            }
            self.is_down |= attempts > 1 && refused_while_up == 0;

            // The last attempt is made at the deadline, not a long pause later.
            let pause = self.policy.pause(attempts, refused_while_up);
            let due = (now + pause).min(deadline).max(now + refusal.retry_after);
            let (place, _) = self
                .changes
                .items(&key)
                .next()
                .expect("refused changes stay in the queue");
            self.retry_times.insert((due, *place), key.clone());
            self.retry_states.insert(key, state);
        }
    }

    /// Brings forward the retries of users who were refused while the receiver was down. They
    /// follow one after the other.
    fn bring_retries_forward(&mut self, now: Instant) {
        let spread_ms = (self.retry_times.len() as u64).saturating_mul(RETRY_INTERVAL_MS);
        for ((due, place), key) in std::mem::take(&mut self.retry_times) {
            let was_down = self.retry_states[&key].refused_while_up == 0;
            let soon = now + Duration::from_millis(random::below(spread_ms.max(1)));
            let due = if was_down { due.min(soon) } else { due };
            self.retry_times.insert((due, place), key);
        }
    }

    /// Gives up changes that keep others from being read while there is no room. Their next attempt
    /// may be an hour away.
    pub(super) fn make_room(&mut self, now: Instant, now_ms: u64) {
        if self.has_room() {
            return;
        }

        let is_blocking =
            |key: &QueueKey| self.retry_states[key].is_blocking(now, self.last_success);
        let blocking: Vec<_> = self
            .retry_times
            .iter()
            .filter(|(_, key)| is_blocking(key))
            .map(|(at, _)| *at)
            .collect();

        for at in blocking {
            if self.waiting() <= WAITING_EVENTS_MAX / 2 && self.bytes <= WAITING_BYTES_MAX / 2 {
                break;
            }

            let key = self.retry_times.remove(&at).expect("it was just seen");
            let state = self
                .retry_states
                .remove(&key)
                .expect("only refused changes are retried");
            self.give_up(key, &state, now_ms);
        }
    }

    fn end_request(&mut self, batch: &EventBatch) {
        self.in_flight -= 1;
        self.retries_in_flight -= usize::from(batch.is_retry);
    }

    /// Turns the refused changes of a user into dead letters. The user's next changes wait until
    /// that is recorded. Otherwise another leader might still deliver the dead ones after them.
    fn give_up(&mut self, key: QueueKey, state: &RetryState, now_ms: u64) {
        for (_, event) in self.take_first(&key, state.event_count) {
            self.progress.dead += 1;
            self.dead_letters.push(DeadLetter {
                number: self.progress.dead,
                at_ms: now_ms,
                attempts: state.attempts,
                error: Arc::clone(&state.error),
                event: String::from_utf8_lossy(&event).into(),
            });
        }

        trim_letters(&mut self.dead_letters);
        self.unrecorded.push_back((self.progress.dead, key));
    }

    /// Takes the first changes of a user, which are completed, out of the queue.
    fn take_first(&mut self, key: &QueueKey, count: usize) -> Vec<(FeedPlace, Bytes)> {
        let completed = self.changes.take_first(key, count);
        self.bytes -= completed
            .iter()
            .map(|(_, event)| event.len())
            .sum::<usize>();

        self.first_places.remove(&completed[0].0);
        if let Some((place, _)) = self.changes.items(key).next() {
            self.first_places.insert(*place, key.clone());
        }
        completed
    }

    /// Progress of the receiver, once everything before `read` was pushed, and the dead letters
    /// whose record is not [confirmed](Self::confirm) yet.
    pub(super) fn report(&mut self, read: FeedPlace) -> (WebhookReport, Vec<DeadLetter>) {
        let mut behind = BTreeMap::new();
        if read < self.progress.next {
            // Some changes of users who were behind are not read yet.
            let unread = self
                .progress
                .behind
                .iter()
                .map(|(key, place)| (key.clone(), read.max(*place)));
            behind.extend(unread);
        }

        let mut next = read.max(self.progress.next);
        // A source may hold back changes that come before some of those in the queues.
        for (place, key) in self.first_places.range(..next) {
            let may_fall_behind =
                behind.len() < NEWLY_BEHIND_MAX && self.retry_states.contains_key(key);
            if *place >= self.progress.next && !may_fall_behind {
                next = *place;
                break;
            }
            behind.insert(key.clone(), *place);
        }

        self.progress.next = next;
        self.progress.behind = behind.into_iter().collect();
        let since_ms = self.retry_states.values().map(|state| state.since_ms).min();
        self.progress.failing = since_ms.map(|since_ms| Failing {
            since_ms,
            error: Arc::clone(&self.last_error),
        });

        (self.progress.clone(), self.dead_letters.clone())
    }

    /// Confirms that a report was recorded.
    pub(super) fn confirm(&mut self, report: &WebhookReport) {
        self.dead_letters
            .retain(|letter| letter.number > report.dead);

        while let Some((_, key)) = self
            .unrecorded
            .pop_front_if(|(dead, _)| *dead <= report.dead)
        {
            self.changes.end_turn(key);
        }
    }
}

impl RetryState {
    /// Whether the refused changes keep others from being read that the receiver would take.
    fn is_blocking(&self, now: Instant, last_success: Option<Instant>) -> bool {
        let was_up = last_success.is_some_and(|success| success >= self.since + PAUSE_MAX_WHILE_UP);
        self.refused_while_up >= BLOCKING_REFUSALS_MAX
            || (was_up && now >= self.since + BLOCKING_TIME_MAX)
    }
}

impl EventBatch {
    /// Whether the change fits. The first one always does, however large it is.
    fn has_room(&self, event: &Bytes, max: BatchLimit) -> bool {
        let count = self.events.len();
        count == 0 || (count < max.events && self.bytes + event.len() <= max.bytes)
    }
}
