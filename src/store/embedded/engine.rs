//! Queue of the embedded store, and the thread that works on it. Both begin with the first request.
//!
//! The thread shares no lock with the log, so a stalled or failing file delays only this queue.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::threads::Threads;
use switchboard_wire::store_link::{Checkpoint, StoreOperation};
use switchboard_wire::stored::{Append, StoreError};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::review::ConfirmedRules;
use super::room::DiskSpace;
use super::streams::{ENTRY_OVERHEAD, PAGE_BYTES_MAX};
use super::worker::{Answer, Job, Worker};

/// Maximum weight of all waiting requests. Further callers wait for their turn.
const QUEUE_BYTES: usize = 64 << 20;

/// Maximum weight of the requests of one commit.
const ROUND_BYTES: usize = 8 << 20;

/// Weight of a request or a message without any bytes. It limits the number of them in a commit.
const ITEM_BYTES: usize = 2 << 10;

/// Longest time from the arrival of a request to its answer. The rest of the caller's time limit is
/// for the network.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_millis(2500);

const ENDED: &str = "the message store has ended";

/// Settings of the embedded store on a node.
pub struct EngineSettings {
    /// Folder of the file.
    pub dir: PathBuf,
    /// Place for that folder if a store arrives while it has one that was never handed over.
    pub former_dir: PathBuf,
    /// Maximum size of all records, in bytes.
    pub size_max: u64,
    /// Source of the free space. It must not block.
    pub disk: Box<dyn Fn() -> DiskSpace + Send + Sync>,
    /// Source of the rules, while the directory has chosen this node. It must not block.
    pub rules: Box<dyn Fn() -> Option<ConfirmedRules> + Send + Sync>,
    /// Label of metrics.
    pub process: Arc<str>,
}

impl fmt::Debug for EngineSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineSettings")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

/// Embedded store of a node. Dropping it ends the thread, which then closes the file.
#[derive(Debug)]
pub struct Engine {
    settings: Arc<EngineSettings>,
    weight: Arc<Semaphore>,
    /// Start of the round that the thread is in.
    busy_since: Arc<Lock<Option<Instant>>>,
    thread: OnceLock<Result<StoreThread, String>>,
}

#[derive(Debug)]
struct StoreThread {
    queue: mpsc::Sender<Task>,
    _task: AbortOnDropHandle<()>,
    _threads: Threads,
}

/// Work for the thread.
enum Task {
    Request(Job),
    /// Work that runs alone, between two commits.
    Step(Box<dyn FnOnce(&mut Worker) + Send>),
}

/// Memory and work that a request or its answer takes, in bytes.
pub(super) fn weight(operation: &StoreOperation) -> u32 {
    let bytes = match operation {
        StoreOperation::Append(appends) => appends.iter().map(append_weight).sum(),
        StoreOperation::Read(read) if read.count_max > 0 => {
            (read.bytes_max as usize + read.count_max as usize * ENTRY_OVERHEAD).min(PAGE_BYTES_MAX)
        }
        StoreOperation::Survey(_) => PAGE_BYTES_MAX,
        StoreOperation::Export(_) => super::export::PAGE_WEIGHT,
        StoreOperation::Import(imports) => super::import::weight(imports),
        _ => 0,
    };
    bytes.clamp(ITEM_BYTES, ROUND_BYTES) as u32
}

/// Weight of one message, which is more than its encoded size.
pub(super) fn append_weight(append: &Append) -> usize {
    append.body.len() + append.stream.key.len() + ITEM_BYTES
}

fn unavailable(why: &str) -> StoreError {
    StoreError::Unavailable(why.to_owned())
}

impl Engine {
    /// Creates the engine, without a thread or a file.
    pub fn new(settings: EngineSettings) -> Self {
        let (settings, weight) = (Arc::new(settings), Arc::new(Semaphore::new(QUEUE_BYTES)));
        Self {
            settings,
            weight,
            busy_since: Arc::default(),
            thread: OnceLock::new(),
        }
    }

    /// Queues a request, and returns the wait for its answer. Requests take effect in this order.
    pub(super) async fn submit(
        &self,
        seen: Option<Checkpoint>,
        operation: StoreOperation,
    ) -> impl Future<Output = Answer> + use<> {
        let deadline = Deadline::after(ANSWER_WITHIN);
        let queued = deadline.limit(self.enqueue(seen, operation)).await;
        async move {
            let answer =
                queued.unwrap_or_else(|_| Err(unavailable("the message store is overloaded")))?;
            let late = || {
                Err(StoreError::Unknown(String::from(
                    "the disk of the message store did not answer in time",
                )))
            };
            deadline
                .limit(answer)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or_else(late)
        }
    }

    /// Runs a step on the thread, without a time limit. Steps run in the order of these calls.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Worker) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let thread = self.thread.get_or_init(|| self.start()).as_ref()?;
        let (answer, answered) = oneshot::channel();
        let step = Task::Step(Box::new(move |worker| drop(answer.send(step(worker)))));
        thread.queue.send(step).await.map_err(|_| ENDED)?;
        answered.await.map_err(|_| ENDED)?
    }

    pub(super) fn dir(&self) -> &Path {
        &self.settings.dir
    }

    async fn enqueue(
        &self,
        seen: Option<Checkpoint>,
        operation: StoreOperation,
    ) -> Result<oneshot::Receiver<Answer>, StoreError> {
        let thread = self
            .thread
            .get_or_init(|| self.start())
            .as_ref()
            .map_err(|why| unavailable(why))?;
        if self
            .busy_since
            .lock()
            .is_some_and(|since| since.elapsed() > ANSWER_WITHIN)
        {
            return Err(unavailable(
                "the message store checks its file after a failure, or waits for its disk",
            ));
        }
        let permit = Arc::clone(&self.weight)
            .acquire_many_owned(weight(&operation))
            .await;
        let (answer, receiver) = oneshot::channel();
        let job = Job {
            seen,
            operation,
            answer,
            _weight: permit.expect("the semaphore stays open"),
        };
        thread
            .queue
            .send(Task::Request(job))
            .await
            .map_err(|_| unavailable(ENDED))?;
        Ok(receiver)
    }

    fn start(&self) -> Result<StoreThread, String> {
        let threads = Threads::start(1, "store")
            .map_err(|error| format!("the message store has no thread: {error}"))?;
        let (queue, jobs) = mpsc::channel(QUEUE_BYTES / ITEM_BYTES);
        let task = threads.handle().spawn(work(
            Arc::clone(&self.settings),
            jobs,
            Arc::clone(&self.busy_since),
        ));
        Ok(StoreThread {
            queue,
            _task: AbortOnDropHandle::new(task),
            _threads: threads,
        })
    }
}

/// Only task of the thread, so it may block. Requests that arrive during a commit share the next.
async fn work(
    settings: Arc<EngineSettings>,
    mut queue: mpsc::Receiver<Task>,
    busy_since: Arc<Lock<Option<Instant>>>,
) {
    let mut worker = Worker::new(settings);
    loop {
        let mut next = match Deadline::since(worker.next_sweep(), Duration::ZERO)
            .limit(queue.recv())
            .await
        {
            Ok(None) => return,
            Ok(job) => job,
            Err(_) => None,
        };
        let (mut jobs, mut steps, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(task) = next {
            match task {
                Task::Request(job) => {
                    bytes += weight(&job.operation) as usize;
                    jobs.push(job);
                }
                Task::Step(step) => {
                    bytes += ITEM_BYTES;
                    steps.push(step);
                }
            }
            next = if bytes < ROUND_BYTES {
                queue.try_recv().ok()
            } else {
                None
            };
        }
        *busy_since.lock() = Some(Instant::now());
        worker.round(jobs);
        steps.into_iter().for_each(|step| step(&mut worker));
        *busy_since.lock() = None;
    }
}
