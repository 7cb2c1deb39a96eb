//! Work of the store's thread on any node: it keeps the file up to the log.
//!
//! The thread has only this task, so the task may block.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use metrics::{counter, gauge};
use redb::ReadableTable;
use switchboard_deadline::Deadline;
use switchboard_runtime::clock;
use switchboard_wire::store_link::{SingleCopyPage, StoreOperation};
use switchboard_wire::stored::StoreError;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::copy::{Draft, StoreCopy};
use super::engine::{
    ENTRY_BYTES, INBOX_WRITE_BYTES, Job, ROUND_BYTES, SharedState, Step, Task, append_bytes, weight,
};
use super::error::FileError;
use super::file::{NAME, StoreFile, created_ns};
use super::log::Log;
use super::records::is_of_stream;
use super::round::Rounds;
use super::single_copy::SingleCopy;

/// Time for which a follower gathers entries. A commit costs as much as dozens of messages in it.
const GATHER_FOR: Duration = Duration::from_millis(100);

/// Size of the entries that a follower repeats in one commit.
const FOLLOW_BYTES: usize = 512 << 10;

/// Longest wait for a thread that is closing the file.
const UNLOCKED_WITHIN: Duration = Duration::from_secs(5);

/// Owner of the file.
struct Worker {
    shared: Arc<SharedState>,
    file: StoreFile,
    log: Arc<dyn Log>,
    rounds: Rounds,
    /// Id of the cluster, once the log knows it.
    cluster_id: Option<u64>,
    single_copy: SingleCopyState,
    /// Syncs that wait for the end of a rewrite; `None` without one.
    rewrite: Option<Vec<oneshot::Sender<()>>>,
}

/// Knowledge about a file of format 1 in the folder.
enum SingleCopyState {
    Closed,
    Open(SingleCopy),
    Removed,
}

/// Works until the queue ends, or the file fails. `first` was taken from the queue.
pub(super) async fn run(
    shared: Arc<SharedState>,
    log: Arc<dyn Log>,
    mut queue: mpsc::Receiver<Task>,
    mut first: Option<Task>,
) -> Result<(), FileError> {
    let mut worker = Worker::open(shared, log).await?;
    loop {
        *worker.shared.busy_since.lock() = Some(Instant::now());
        let (jobs, steps) = take_tasks(first.take(), &mut queue);
        worker.work(jobs, steps).await?;
        *worker.shared.busy_since.lock() = None;

        if worker.rounds.has_work() {
            tokio::task::yield_now().await;
            continue;
        }
        let gathered = async {
            worker.shared.applied.notified().await;
            sleep(GATHER_FOR).await;
        };
        tokio::select! {
            biased;
            task = queue.recv() => match task {
                Some(task) => first = Some(task),
                None => return Ok(()),
            },
            () = gathered => {}
        }
    }
}

/// Takes the tasks of one round. Requests that arrive during a round share the next.
fn take_tasks(mut first: Option<Task>, queue: &mut mpsc::Receiver<Task>) -> (Vec<Job>, Vec<Step>) {
    let mut jobs = Vec::new();
    let mut steps = Vec::new();
    let mut round_bytes = 0;
    let mut entry_bytes = 0;

    while round_bytes < ROUND_BYTES && entry_bytes < ENTRY_BYTES {
        match first.take().or_else(|| queue.try_recv().ok()) {
            None => break,
            Some(Task::Step(step)) => steps.push(step),
            Some(Task::Request(job)) => {
                round_bytes += weight(&job.operation) as usize;
                entry_bytes += match &job.operation {
                    StoreOperation::Append(appends) => appends.iter().map(append_bytes).sum(),
                    StoreOperation::Import(_) | StoreOperation::Pad { .. } => ENTRY_BYTES,
                    StoreOperation::Confirm(all) => all.len() * INBOX_WRITE_BYTES,
                    StoreOperation::MarkReported(all) => all.len() * INBOX_WRITE_BYTES,
                    _ => 0,
                };
                jobs.push(job);
            }
        }
    }
    (jobs, steps)
}

impl Worker {
    async fn open(shared: Arc<SharedState>, log: Arc<dyn Log>) -> Result<Self, FileError> {
        let dir = &shared.settings.dir;
        let began = Instant::now();
        let unlocked_by = Deadline::after(UNLOCKED_WITHIN);
        let file = loop {
            match StoreFile::open(dir) {
                Err(FileError::Database(redb::Error::DatabaseAlreadyOpen))
                    if !unlocked_by.has_passed() =>
                {
                    sleep(GATHER_FOR).await;
                }
                opened => break opened?,
            }
        };
        tracing::info!(
            dir = %dir.display(),
            bytes = file.state.bytes,
            took_ms = clock::millis(began.elapsed()),
            "the message store is open"
        );

        let mut worker = Self {
            rounds: Rounds::new(Arc::clone(&shared), Arc::clone(&log), file.state.bytes),
            shared,
            log,
            file,
            cluster_id: None,
            single_copy: SingleCopyState::Closed,
            rewrite: None,
        };
        worker.count_eras(0);
        worker.check_for_copy()?;
        Ok(worker)
    }

    /// Begins an era if the file is a copy, and no other node could bring it up to date.
    fn check_for_copy(&mut self) -> Result<(), FileError> {
        let created_ns = created_ns(&self.shared.settings.dir.join(NAME))?;
        let known_ns = std::mem::replace(&mut self.file.state.created_ns, created_ns);
        if known_ns == created_ns {
            return Ok(());
        }

        if known_ns.is_some() && self.log.membership().others.is_empty() {
            self.begin_era("the file is a copy");
        }
        Ok(self.file.sync()?)
    }

    fn begin_era(&mut self, reason: &str) {
        tracing::warn!(
            reason,
            "the message store may have lost messages; clients see a gap in each stream"
        );
        self.file.state.era += 1;
        self.count_eras(1);
    }

    fn count_eras(&self, eras: u64) {
        let process = Arc::clone(&self.shared.settings.process);
        counter!("switchboard_store_eras_total", "process" => process).increment(eras);
    }

    async fn work(&mut self, jobs: Vec<Job>, steps: Vec<Step>) -> Result<(), FileError> {
        self.catch_up().await?;
        let sweeps = steps.iter().any(|step| matches!(step, Step::Sweep));
        self.rounds.serve(&mut self.file, jobs, sweeps).await?;

        for step in steps {
            self.catch_up().await?;
            self.take_step(step).await?;
        }
        self.show_size();
        Ok(())
    }

    fn show_size(&self) {
        let bytes = self.file.state.bytes;
        let former = self.shared.bytes.swap(bytes, Ordering::Relaxed);
        if former == bytes && bytes > 0 {
            return;
        }

        let settings = &self.shared.settings;
        let process = || Arc::clone(&settings.process);
        gauge!("switchboard_store_size_bytes", "process" => process()).set(bytes as f64);
        gauge!("switchboard_store_size_max_bytes", "process" => process())
            .set(settings.size_max as f64);
    }

    /// Repeats the writes of all entries that are applied by now.
    async fn catch_up(&mut self) -> Result<(), FileError> {
        // A leader has applied all entries, so this order never finds its file ahead by mistake.
        let leads = self.log.leads();
        let (progress, floor) = {
            let backlog = self.shared.backlog.lock();
            (backlog.progress, backlog.floor)
        };

        let revision = self.file.state.revision;
        let is_ahead =
            leads && revision > progress.revision && self.log.membership().others.is_empty();
        if revision < floor || is_ahead || self.is_foreign() {
            return self.give_up_entries(leads, progress.revision);
        }
        while self.file.state.revision < progress.revision {
            self.follow().await?;
        }

        if progress.is_replicated && !matches!(self.single_copy, SingleCopyState::Removed) {
            self.single_copy = SingleCopyState::Removed;
            SingleCopy::remove(&self.shared.settings.dir)?;
        }
        Ok(())
    }

    /// Whether the file has the writes of another cluster. A new file takes the id of this one.
    fn is_foreign(&mut self) -> bool {
        let state = &mut self.file.state;
        if self.cluster_id.is_none() {
            self.cluster_id = self.log.membership().cluster_id;
        }
        let Some(cluster_id) = self.cluster_id else {
            return false;
        };

        if state.revision == 0 {
            state.cluster_id = cluster_id;
        }
        state.cluster_id != cluster_id
    }

    /// Deals with a file that the log does not continue. Beside other nodes it would serve wrong
    /// messages. A single node goes on with what it has, as soon as no entry can follow.
    fn give_up_entries(&mut self, leads: bool, revision: u64) -> Result<(), FileError> {
        let membership = self.log.membership();
        if !membership.others.is_empty() {
            return Err(FileError::Behind);
        }
        if !leads {
            return Ok(());
        }

        self.begin_era("the file does not fit the log");
        self.file.state.revision = revision;
        self.file.state.cluster_id = membership.cluster_id.unwrap_or_default();
        self.file.sync()?;
        self.shared.wants_purge.notify_one();
        Ok(())
    }

    /// Repeats the next entries in one commit.
    async fn follow(&mut self) -> Result<(), FileError> {
        let mut revision = self.file.state.revision;
        let mut entries = Vec::new();
        let mut bytes = 0;
        while bytes < FOLLOW_BYTES {
            let Some(next) = self.shared.backlog.lock().after(revision) else {
                break;
            };
            let writes = self.log.read(next).await.map_err(FileError::Log)?;
            revision = next;
            bytes += writes.len();
            entries.push(writes);
        }
        if entries.is_empty() {
            return Err(FileError::Behind);
        }

        self.file.state.revision = revision;
        self.file.ledger.forget_plans();
        self.file.write(bytes, |mut records| {
            entries.iter().try_for_each(|writes| records.repeat(writes))
        })?;
        Ok(())
    }

    /// Takes a step. Its caller may have stopped waiting.
    async fn take_step(&mut self, step: Step) -> Result<(), FileError> {
        match step {
            Step::Sweep => {}
            Step::Disk(to) => {
                let _ = to.send(self.log.disk());
            }
            Step::Sync(done) => match &mut self.rewrite {
                Some(waiting) => waiting.push(done),
                None => self.sync(vec![done])?,
            },
            Step::Export(to) => drop(to.send(StoreCopy::of(&self.file)?)),
            Step::Install(draft, done) => self.install(*draft, done)?,
            Step::BeginRewrite(to) => {
                self.rewrite.get_or_insert_default();
                drop(to.send(StoreCopy::of(&self.file)?));
            }
            Step::EndRewrite(draft, done) => {
                let _ = done.send(self.end_rewrite(draft).await?);
            }
            Step::ReadSingleCopy(after, to) => drop(to.send(self.read_single_copy(&after))),
            Step::LastKey(to) => drop(to.send(self.last_key()?)),
            Step::Replicate(page, done) => {
                drop(done.send(self.rounds.replicate(&mut self.file, &page).await?));
            }
        }
        Ok(())
    }

    fn sync(&mut self, waiting: Vec<oneshot::Sender<()>>) -> Result<(), FileError> {
        if !self.file.is_synced() {
            self.file.sync()?;
        }
        self.shared.backlog.lock().release(self.file.state.revision);

        for done in waiting {
            let _ = done.send(());
        }
        Ok(())
    }

    /// Takes the copy of another node, after which the log loses its entries. So a rewrite could no
    /// longer catch up.
    fn install(&mut self, draft: Draft, done: oneshot::Sender<()>) -> Result<(), FileError> {
        if draft.file.state.revision > self.file.state.revision {
            self.file = draft.install()?;
        }

        let mut waiting = self.rewrite.take().unwrap_or_default();
        waiting.push(done);
        self.sync(waiting)
    }

    async fn end_rewrite(&mut self, draft: Option<Box<Draft>>) -> Result<bool, FileError> {
        let Some(waiting) = self.rewrite.take() else {
            return Ok(false);
        };

        let is_rewritten = draft.is_some();
        if let Some(draft) = draft {
            self.file = draft.install()?;
            self.catch_up().await?;
        }
        self.sync(waiting)?;
        Ok(is_rewritten)
    }

    fn last_key(&self) -> Result<Bytes, redb::Error> {
        for found in self.file.snapshot()?.iter()?.rev() {
            let (key, _) = found?;
            if is_of_stream(key.value()) {
                return Ok(Bytes::copy_from_slice(key.value()));
            }
        }
        Ok(Bytes::new())
    }

    fn read_single_copy(&mut self, after: &[u8]) -> Result<SingleCopyPage, StoreError> {
        let dir = &self.shared.settings.dir;
        let unreadable = |error: FileError| {
            StoreError::Unavailable(format!(
                "its former message store in {} can't be read: {error}",
                dir.display()
            ))
        };

        if matches!(self.single_copy, SingleCopyState::Closed) {
            let found = SingleCopy::find(dir);
            if let Some(path) = found.map_err(|error| unreadable(error.into()))? {
                self.single_copy =
                    SingleCopyState::Open(SingleCopy::open(&path).map_err(unreadable)?);
            }
        }

        match &self.single_copy {
            SingleCopyState::Open(file) => {
                file.page(after).map_err(|error| unreadable(error.into()))
            }
            SingleCopyState::Closed | SingleCopyState::Removed => Ok(SingleCopyPage::END),
        }
    }
}
