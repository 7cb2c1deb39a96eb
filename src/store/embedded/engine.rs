//! Handle of the embedded store on a node: the queue of its thread, and the state that both share.
//!
//! The thread shares no lock with the log for longer than a moment, so a stalled file delays only
//! this queue and the snapshots.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use switchboard_deadline::Deadline;
use switchboard_directory::StoreProgress;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::threads::run_blocking;
use switchboard_wire::store_link::{DiskSpace, SingleCopyPage, StoreOperation, StoreOutcome};
use switchboard_wire::stored::{Append, StoreError};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use super::backlog::Backlog;
use super::copy::{Draft, IncomingCopy, StoreCopy};
use super::error::FileError;
use super::settings::EngineSettings;
use super::streams::{ENTRY_OVERHEAD, PAGE_BYTES_MAX};

/// Maximum weight of all waiting requests. Further callers wait for their turn.
const QUEUE_BYTES: usize = 64 << 20;

/// Maximum weight of the requests of one round.
pub(super) const ROUND_BYTES: usize = 8 << 20;

/// Size of the messages at which an entry takes no further request. One entry is in flight, so this
/// bounds the time for which a registration waits behind messages.
pub(super) const ENTRY_BYTES: usize = 256 << 10;

/// Limit of an entry of the log: `ENTRY_BYTES`, the largest request, and a sweep.
pub const ENTRY_BYTES_MAX: usize = 6 << 20;

/// Weight of a request or a message without any bytes. It limits the number of them in a round.
pub(super) const ITEM_BYTES: usize = 2 << 10;

/// Longest time from the arrival of a request to its answer. The rest of the caller's time limit is
/// for the network.
const ANSWER_WITHIN: Duration = Duration::from_millis(2500);

/// Outcome of a request.
pub(super) type Answer = Result<StoreOutcome, StoreError>;

/// Request in the queue.
pub(super) struct Job {
    pub(super) operation: StoreOperation,
    pub(super) answer: oneshot::Sender<Answer>,
    /// Share of the queue's bytes.
    _weight: OwnedSemaphorePermit,
}

/// Work for the thread.
pub(super) enum Task {
    Request(Job),
    Step(Step),
}

/// Work that runs alone, between two rounds, on a file that has all applied entries.
pub(super) enum Step {
    /// Lets the leader sweep.
    Sweep,
    Sync(oneshot::Sender<()>),
    Disk(oneshot::Sender<DiskSpace>),
    Export(oneshot::Sender<StoreCopy>),
    /// Replaces the file by the copy of another node.
    Install(Box<Draft>, oneshot::Sender<()>),
    /// Like `Export`, and keeps all later entries in the log until `EndRewrite`.
    BeginRewrite(oneshot::Sender<StoreCopy>),
    /// Replaces the file by its own copy, if there is one. Answers whether it has.
    EndRewrite(Option<Box<Draft>>, oneshot::Sender<bool>),
    /// Reads the records of the single copy that follow a key.
    ReadSingleCopy(Bytes, oneshot::Sender<Result<SingleCopyPage, StoreError>>),
    /// Reads the last key that the file has.
    LastKey(oneshot::Sender<Bytes>),
    /// Proposes a page of the single copy.
    Replicate(SingleCopyPage, oneshot::Sender<Result<(), StoreError>>),
}

/// State of a store that its thread shares with the node.
#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) settings: EngineSettings,
    pub(super) backlog: Lock<Backlog>,
    /// Signal of a new entry in the backlog.
    pub(super) applied: Notify,
    /// Size of all records.
    pub(super) bytes: AtomicU64,
    /// Start of the round that the thread is in.
    pub(super) busy_since: Lock<Option<Instant>>,
    /// Disk of another node with the least room.
    pub(super) fullest_disk: Lock<Option<DiskSpace>>,
    /// Signal that the leader has used `fullest_disk`.
    pub(super) wants_disks: Notify,
    /// Signal that the entries in the log no longer lead to the file.
    pub(super) wants_purge: Notify,
}

/// Embedded store of a node. Clones are handles of the same store.
#[derive(Debug, Clone)]
pub struct Engine {
    pub(super) shared: Arc<SharedState>,
    weight: Arc<Semaphore>,
    queue: mpsc::Sender<Task>,
}

/// Other end of an [`Engine`], for [`Host::run`](super::Host::run).
#[derive(Debug)]
pub struct TaskQueue(pub(super) mpsc::Receiver<Task>);

/// Memory and work that a request or its answer takes, in bytes.
pub(super) fn weight(operation: &StoreOperation) -> u32 {
    let bytes = match operation {
        StoreOperation::Append(appends) => appends.iter().map(append_weight).sum(),
        StoreOperation::Read(read) if read.count_max > 0 => {
            (read.bytes_max as usize + read.count_max as usize * ENTRY_OVERHEAD).min(PAGE_BYTES_MAX)
        }
        StoreOperation::Survey(_) | StoreOperation::Overdue { .. } => PAGE_BYTES_MAX,
        StoreOperation::Confirm(confirmations) => confirmations.len() * ITEM_BYTES,
        StoreOperation::MarkReported(inboxes) => inboxes.len() * ITEM_BYTES,
        StoreOperation::Import(imports) => super::import::weight(imports),
        _ => 0,
    };
    bytes.clamp(ITEM_BYTES, ROUND_BYTES) as u32
}

/// Weight of one message, which is more than its encoded size.
pub(super) fn append_weight(append: &Append) -> usize {
    append.body.len() + append.stream.key.len() + ITEM_BYTES
}

/// Usual size of the writes of one message.
pub(super) fn append_bytes(append: &Append) -> usize {
    const NUMBERS: usize = 150;
    append.body.len() + append.stream.key.len() + NUMBERS
}

/// Usual size of the writes of one confirmation or report.
pub(super) const INBOX_WRITE_BYTES: usize = 250;

fn has_ended() -> io::Error {
    io::Error::other("the message store has ended")
}

impl Engine {
    /// Creates the store without a thread or a file. Both begin with the first entry or request.
    pub fn new(settings: EngineSettings) -> (Self, TaskQueue) {
        let (queue, tasks) = mpsc::channel(QUEUE_BYTES / ITEM_BYTES);
        let shared = SharedState {
            settings,
            backlog: Lock::default(),
            applied: Notify::new(),
            bytes: AtomicU64::new(0),
            busy_since: Lock::default(),
            fullest_disk: Lock::default(),
            wants_disks: Notify::new(),
            wants_purge: Notify::new(),
        };

        let engine = Self {
            shared: Arc::new(shared),
            weight: Arc::new(Semaphore::new(QUEUE_BYTES)),
            queue,
        };
        (engine, TaskQueue(tasks))
    }

    /// Notes an applied entry whose writes count.
    pub fn note(&self, progress: StoreProgress) {
        self.shared.backlog.lock().push(progress);
        self.shared.applied.notify_one();
    }

    /// Notes a snapshot that has replaced the state.
    pub fn note_snapshot(&self, progress: StoreProgress) {
        *self.shared.backlog.lock() = Backlog::at(progress);
    }

    /// Size of all records, in bytes.
    pub fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Whether the log has ever had writes.
    pub(super) fn is_used(&self) -> bool {
        self.shared.backlog.lock().progress.revision > 0
    }

    /// Waits until all applied entries are durable in the file.
    ///
    /// # Errors
    /// If the store has ended.
    pub async fn sync(&self) -> io::Result<()> {
        if self.is_used() {
            self.run(Step::Sync).await?;
        }
        Ok(())
    }

    /// Begins a copy with all applied entries; `None` if the log has never had writes.
    ///
    /// # Errors
    /// If the store has ended.
    pub async fn export(&self) -> io::Result<Option<StoreCopy>> {
        if !self.is_used() {
            return Ok(None);
        }
        self.run(Step::Export).await.map(Some)
    }

    /// Takes the parts of another node's copy in place of the file, unless the file is newer.
    ///
    /// # Errors
    /// If the copy is damaged, or would leave the log less than its reserve.
    pub async fn import(&self, parts: BoxStream<'_, io::Result<Bytes>>) -> io::Result<()> {
        let draft = self.receive(parts).await.map_err(io::Error::other)?;
        self.run(|done| Step::Install(Box::new(draft), done)).await
    }

    /// Writes the parts of a copy into a new file.
    pub(super) async fn receive(
        &self,
        mut parts: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<Draft, FileError> {
        let mut incoming = None::<IncomingCopy>;
        while let Some(part) = parts.try_next().await.map_err(FileError::Copy)? {
            let dir = self.shared.settings.dir.clone();
            let write = move || {
                let from = &mut &part[..];
                let mut incoming = incoming.map_or_else(|| IncomingCopy::begin(&dir, from), Ok)?;
                incoming.write(from)?;
                Ok::<_, FileError>(incoming)
            };
            let written = run_blocking(write).await.map_err(io::Error::from)??;

            let DiskSpace { free, reserve } = self.run(Step::Disk).await?;
            let needed = written.bytes_left() + reserve + reserve / 2;
            if free < needed {
                return Err(FileError::NoRoomForCopy { free, needed });
            }
            incoming = Some(written);
        }

        let empty = || FileError::Copy(io::ErrorKind::UnexpectedEof.into());
        incoming.ok_or_else(empty)?.finish()
    }

    /// Runs a step on the thread, without a time limit.
    pub(super) async fn run<T>(
        &self,
        step: impl FnOnce(oneshot::Sender<T>) -> Step,
    ) -> io::Result<T> {
        let (answer, answered) = oneshot::channel();
        let sent = self.queue.send(Task::Step(step(answer))).await;
        sent.map_err(|_| has_ended())?;
        answered.await.map_err(|_| has_ended())
    }

    /// Lets the leader remove what is due.
    pub fn sweep(&self) {
        if self.is_used() {
            // A full queue has rounds anyway.
            let _ = self.queue.try_send(Task::Step(Step::Sweep));
        }
    }

    /// Queues a request, and returns the wait for its answer. Requests take effect in this order.
    pub(super) async fn submit(
        &self,
        operation: StoreOperation,
    ) -> impl Future<Output = Answer> + use<> {
        let deadline = Deadline::after(ANSWER_WITHIN);
        let queued = deadline.limit(self.enqueue(operation)).await;

        async move {
            let overloaded =
                || StoreError::Unavailable(String::from("the message store is overloaded"));
            let answer = queued.unwrap_or_else(|_| Err(overloaded()))?;
            match deadline.limit(answer).await {
                Ok(Ok(answer)) => answer,
                _ => Err(StoreError::Unknown(String::from(
                    "no majority of the directory nodes has answered the message store in time",
                ))),
            }
        }
    }

    async fn enqueue(
        &self,
        operation: StoreOperation,
    ) -> Result<oneshot::Receiver<Answer>, StoreError> {
        let busy_since = *self.shared.busy_since.lock();
        if busy_since.is_some_and(|since| since.elapsed() > ANSWER_WITHIN) {
            return Err(StoreError::NotServing(String::from(
                "the message store waits for its disk, or for a majority of the directory nodes",
            )));
        }

        let permit = Arc::clone(&self.weight)
            .acquire_many_owned(weight(&operation))
            .await;
        let (answer, receiver) = oneshot::channel();
        let job = Job {
            operation,
            answer,
            _weight: permit.expect("the semaphore stays open"),
        };

        let sent = self.queue.send(Task::Request(job)).await;
        sent.map_err(|_| StoreError::NotServing(has_ended().to_string()))?;
        Ok(receiver)
    }
}
