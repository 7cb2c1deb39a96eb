//! Queue of the embedded store, and the thread that works on it. Both begin with the first request.
//!
//! The thread shares no lock with the log, so a stalled or failing file delays only this queue.

use std::io;
use std::path::Path;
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

use super::error::EngineError;
use super::settings::EngineSettings;
use super::streams::{ENTRY_OVERHEAD, PAGE_BYTES_MAX};
use super::worker::{Answer, FileWorker, Job};

/// Maximum weight of all waiting requests. Further callers wait for their turn.
const QUEUE_BYTES: usize = 64 << 20;

/// Maximum weight of the requests of one commit.
const ROUND_BYTES: usize = 8 << 20;

/// Weight of a request or a message without any bytes. It limits the number of them in a commit.
const ITEM_BYTES: usize = 2 << 10;

/// Longest time from the arrival of a request to its answer. The rest of the caller's time limit is
/// for the network.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_millis(2500);

/// Embedded store of a node. Dropping it ends the thread, which then closes the file.
#[derive(Debug)]
pub struct Engine {
    settings: Arc<EngineSettings>,
    weight: Arc<Semaphore>,
    /// Start of the round that the thread is in.
    busy_since: Arc<Lock<Option<Instant>>>,
    thread: OnceLock<Result<StoreThread, Arc<io::Error>>>,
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
    Step(Box<dyn FnOnce(&mut FileWorker) + Send>),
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
        Self {
            settings: Arc::new(settings),
            weight: Arc::new(Semaphore::new(QUEUE_BYTES)),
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
            match deadline.limit(answer).await {
                Ok(Ok(answer)) => answer,
                _ => Err(StoreError::Unknown(String::from(
                    "the disk of the message store did not answer in time",
                ))),
            }
        }
    }

    /// Runs a step on the thread, without a time limit. Steps run in the order of these calls.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut FileWorker) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let thread = self.thread()?;
        let (answer, answered) = oneshot::channel();
        let step = Task::Step(Box::new(move |worker| drop(answer.send(step(worker)))));

        thread
            .queue
            .send(step)
            .await
            .map_err(|_| EngineError::Ended)?;
        answered.await.map_err(|_| EngineError::Ended)?
    }

    pub(super) fn dir(&self) -> &Path {
        &self.settings.dir
    }

    async fn enqueue(
        &self,
        seen: Option<Checkpoint>,
        operation: StoreOperation,
    ) -> Result<oneshot::Receiver<Answer>, StoreError> {
        let thread = self.thread()?;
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
            .map_err(|_| EngineError::Ended)?;
        Ok(receiver)
    }

    /// Thread of the store, which the first call starts.
    fn thread(&self) -> Result<&StoreThread, EngineError> {
        let started = self.thread.get_or_init(|| self.start().map_err(Arc::new));
        started
            .as_ref()
            .map_err(|error| EngineError::NoThread(Arc::clone(error)))
    }

    fn start(&self) -> io::Result<StoreThread> {
        let threads = Threads::start(1, "store")?;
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
    let mut worker = FileWorker::new(settings);
    loop {
        let sweep_due = Deadline::since(worker.next_sweep(), Duration::ZERO);
        let mut next = match sweep_due.limit(queue.recv()).await {
            Ok(None) => return,
            Ok(job) => job,
            Err(_) => None,
        };

        let mut jobs = Vec::new();
        let mut steps = Vec::new();
        let mut bytes = 0;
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
        for step in steps {
            step(&mut worker);
        }
        *busy_since.lock() = None;
    }
}
