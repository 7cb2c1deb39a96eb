//! Reads of the store. The clients of a topic share them, so their number grows with time and with
//! the length of the stream, and not with the clients.
//!
//! Each read runs in a task of its own, because the task of a socket polls nothing else while its
//! client takes no data.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Shared;
use switchboard_directory::Stream;
use switchboard_push::storage::store::MessageStore;
use switchboard_runtime::expiring_map::ExpiringMap;
use switchboard_runtime::limit::Limit;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random::Hashing;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::stored::{Page, Position, Read, ReadFrom};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::segment::Segment;
use crate::metrics::GatewayMetrics;

/// Messages in a page. An outbox takes eight times as many.
const PAGE_COUNT_MAX: Limit = Limit::new("page_messages", 128);

/// Size of a page, in bytes.
const PAGE_BYTES_MAX: u32 = 128 << 10;

/// Reads that wait for the store at the same time.
const READS_MAX: usize = 512;

/// Least interval between two reads of the bounds of one stream.
const BOUNDS_EVERY: Duration = Duration::from_millis(20);

/// Time for which the head of a topic serves the heartbeats of its clients.
const HEAD_LIFETIME: Duration = Duration::from_secs(1);

/// Time for which a page of a topic stays in memory.
const SEGMENT_LIFETIME: Duration = Duration::from_secs(3);

/// Size of all pages in memory, in bytes. Beyond it, only clients that wait for a read share it.
const SEGMENTS_BYTES_MAX: Limit = Limit::new("page_cache_bytes", 64 << 20);

/// Failure of a read. The store has counted and logged its cause.
#[derive(Debug, Clone, Copy)]
pub(super) struct NoAnswer;

/// Bounds of a stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) oldest: Position,
    /// Position before the newest messages that were asked for.
    pub(super) start: Position,
    pub(super) head: Position,
    pub(super) confirmed: Position,
}

/// Result of a read for several clients. A failed read drops its sender.
type SharedRead<T> = Shared<oneshot::Receiver<T>>;

/// Stream, and a number of its newest messages.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct BoundsKey {
    stream: Arc<str>,
    last: u32,
}

/// Latest read of the bounds of a stream.
#[derive(Debug, Clone, Copy)]
struct RecentRead {
    began: Instant,
    /// `None` until the store has answered.
    head: Option<Position>,
}

/// Reads of one gateway.
#[derive(Debug)]
pub(super) struct Reads {
    shared: Arc<SharedState>,
    tasks: TaskSet,
}

#[derive(Debug)]
struct SharedState {
    store: Arc<dyn MessageStore>,
    metrics: GatewayMetrics,
    permits: Semaphore,
    bounds: Lock<BoundsReads>,
    segments: Lock<Segments>,
}

#[derive(Debug, Default)]
struct BoundsReads {
    /// Reads that have not begun. Only these are fresh for a new caller.
    waiting: HashMap<BoundsKey, SharedRead<Bounds>, Hashing>,
    recent: ExpiringMap<BoundsKey, RecentRead, Instant>,
}

#[derive(Debug, Default)]
struct Segments {
    reading: HashMap<Arc<str>, SegmentRead, Hashing>,
    by_stream: HashMap<Arc<str>, Vec<Arc<Segment>>, Hashing>,
    bytes: usize,
}

#[derive(Debug)]
struct SegmentRead {
    result: SharedRead<Arc<Segment>>,
    /// [`Page::deletions`] of bounds that have arrived during the read.
    deletions: Option<u32>,
}

impl Reads {
    pub(super) fn new(store: Arc<dyn MessageStore>, metrics: GatewayMetrics) -> Self {
        let shared = Arc::new(SharedState {
            store,
            metrics,
            permits: Semaphore::new(READS_MAX),
            bounds: Lock::default(),
            segments: Lock::default(),
        });
        Self {
            shared,
            tasks: TaskSet::new("reads of stored messages"),
        }
    }

    /// Head of a stream, if it was read a moment ago.
    pub(super) fn recent_head(&self, stream: &Stream) -> Option<Position> {
        let key = BoundsKey {
            stream: Arc::clone(&stream.key),
            last: 0,
        };
        self.shared.bounds.lock().latest(&key)?.head
    }

    /// Bounds from a read that begins after this call, with the start of the `last` messages.
    pub(super) async fn bounds(&self, stream: &Stream, last: u32) -> Result<Bounds, NoAnswer> {
        let key = BoundsKey {
            stream: Arc::clone(&stream.key),
            last: last.min(stream.retention.count),
        };
        let begin = || {
            let (answer, answered) = oneshot::channel();
            self.tasks.run(Arc::clone(&self.shared).read_bounds(
                stream.clone(),
                key.clone(),
                answer,
            ));
            answered.shared()
        };

        let read = self
            .shared
            .bounds
            .lock()
            .waiting
            .entry(key.clone())
            .or_insert_with(begin)
            .clone();
        read.await.map_err(|_| NoAnswer)
    }

    /// Reads the messages of an inbox after an offset.
    pub(super) async fn own_segment(
        &self,
        stream: Stream,
        after: u64,
    ) -> Result<Arc<Segment>, NoAnswer> {
        let shared = Arc::clone(&self.shared);
        let (mut answer, answered) = oneshot::channel();
        self.tasks.run(async move {
            if let Some(page) = shared.read(page_after(stream, after), &mut answer).await {
                // The client may have left.
                let _ = answer.send(Arc::new(Segment::new(after, &page, None)));
            }
        });

        answered.await.map_err(|_| NoAnswer)
    }

    /// Messages of a topic after an offset. A topic has one read at a time, which may serve the
    /// others that wait.
    pub(super) async fn shared_segment(
        &self,
        stream: &Stream,
        topic: &Arc<str>,
        after: u64,
    ) -> Result<Arc<Segment>, NoAnswer> {
        loop {
            let mut is_own = false;
            let read = {
                let mut segments = self.shared.segments.lock();
                let mut held = segments.by_stream.get(&stream.key).into_iter().flatten();
                if let Some(segment) = held.rfind(|segment| segment.covers(after)) {
                    return Ok(Arc::clone(segment));
                }

                let begin = || {
                    let (answer, answered) = oneshot::channel();
                    self.tasks.run(Arc::clone(&self.shared).read_segment(
                        stream.clone(),
                        topic.clone(),
                        after,
                        answer,
                    ));
                    is_own = true;
                    SegmentRead {
                        result: answered.shared(),
                        deletions: None,
                    }
                };
                segments
                    .reading
                    .entry(Arc::clone(&stream.key))
                    .or_insert_with(begin)
                    .result
                    .clone()
            };

            let segment = read.await.map_err(|_| NoAnswer)?;
            if is_own || segment.covers(after) {
                return Ok(segment);
            }
        }
    }
}

impl SharedState {
    /// Reads from the store, unless nobody waits for the answer when its turn has come.
    async fn read<T>(&self, read: Read, answer: &mut oneshot::Sender<T>) -> Option<Page> {
        let _permit = tokio::select! {
            biased;
            () = answer.closed() => return None,
            permit = self.permits.acquire() => permit.ok()?,
        };

        self.metrics.stream_read(read.bytes_max > 0);
        self.store.read(read).await.ok()
    }

    async fn read_bounds(
        self: Arc<Self>,
        stream: Stream,
        key: BoundsKey,
        mut answer: oneshot::Sender<Bounds>,
    ) {
        let latest = self.bounds.lock().latest(&key);
        if let Some(latest) = latest
            && latest.began.elapsed() < BOUNDS_EVERY
        {
            sleep_until(latest.began + BOUNDS_EVERY).await;
        }

        let began = Instant::now();
        {
            let mut bounds = self.bounds.lock();
            bounds.waiting.remove(&key);
            bounds.recent.insert(
                key.clone(),
                RecentRead { began, head: None },
                began + HEAD_LIFETIME,
            );
        }

        let read = Read {
            stream,
            from: ReadFrom::Last(key.last),
            count_max: key.last.min(1),
            bytes_max: 0,
        };
        let Some(page) = self.read(read, &mut answer).await else {
            return;
        };
        let Page { oldest, head, .. } = page;
        self.segments
            .lock()
            .note_deletions(&key.stream, page.deletions);

        if let Some(latest) = self.bounds.lock().recent.get_mut(&key)
            && latest.began == began
        {
            latest.head = Some(head);
        }

        let start = page
            .entries
            .first()
            .map_or(head, |entry| entry.link.previous());
        // All clients may have left.
        let _ = answer.send(Bounds {
            oldest,
            start,
            head,
            confirmed: page.confirmed().position,
        });
    }

    async fn read_segment(
        self: Arc<Self>,
        stream: Stream,
        topic: Arc<str>,
        after: u64,
        mut answer: oneshot::Sender<Arc<Segment>>,
    ) {
        let key = Arc::clone(&stream.key);
        let (segment, is_held) = loop {
            let page = self
                .read(page_after(stream.clone(), after), &mut answer)
                .await;
            let segment = page.map(|page| Arc::new(Segment::new(after, &page, Some(&topic))));

            let mut segments = self.segments.lock();
            if !segments.may_be_outdated(&key, segment.as_deref()) {
                let is_held = segments.finish(&key, segment.as_ref());
                break (segment, is_held);
            }
        };

        let Some(segment) = segment else { return };
        // All clients may have left.
        let _ = answer.send(Arc::clone(&segment));

        if is_held {
            sleep(SEGMENT_LIFETIME).await;
            self.segments.lock().remove(&key, &segment);
        }
    }
}

impl BoundsReads {
    fn latest(&mut self, key: &BoundsKey) -> Option<RecentRead> {
        let now = Instant::now();
        while self.recent.pop_expired(now).is_some() {}
        self.recent.get(key).copied()
    }
}

impl Segments {
    /// Drops the segments that may have a deleted message.
    fn note_deletions(&mut self, key: &str, deletions: u32) {
        if let Some(held) = self.by_stream.get_mut(key) {
            held.retain(|segment| segment.deletions == deletions);
        }
        if let Some(read) = self.reading.get_mut(key) {
            read.deletions = Some(deletions);
        }
    }

    /// Whether a message was deleted during the read of a segment.
    fn may_be_outdated(&mut self, key: &str, segment: Option<&Segment>) -> bool {
        let seen = self
            .reading
            .get_mut(key)
            .and_then(|read| read.deletions.take());
        seen.zip(segment)
            .is_some_and(|(seen, segment)| seen != segment.deletions)
    }

    /// Ends the read of a stream. Returns whether its result stays in memory.
    fn finish(&mut self, key: &Arc<str>, segment: Option<&Arc<Segment>>) -> bool {
        self.reading.remove(key);
        let Some(segment) =
            segment.filter(|segment| self.bytes + segment.bytes() <= SEGMENTS_BYTES_MAX.get())
        else {
            return false;
        };

        self.bytes += segment.bytes();
        self.by_stream
            .entry(Arc::clone(key))
            .or_default()
            .push(Arc::clone(segment));
        true
    }

    fn remove(&mut self, key: &Arc<str>, segment: &Arc<Segment>) {
        self.bytes -= segment.bytes();
        let Some(held) = self.by_stream.get_mut(key) else {
            return;
        };
        held.retain(|other| !Arc::ptr_eq(other, segment));
        if held.is_empty() {
            self.by_stream.remove(key);
        }
    }
}

fn page_after(stream: Stream, offset: u64) -> Read {
    Read {
        stream,
        from: ReadFrom::After(offset),
        count_max: PAGE_COUNT_MAX.get() as u32,
        bytes_max: PAGE_BYTES_MAX,
    }
}
