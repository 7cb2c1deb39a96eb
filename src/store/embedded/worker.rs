//! Work of the store's thread: opens the file, answers reads, and commits writes in groups.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use metrics::{counter, gauge};
use redb::{Database, Error};
use switchboard_runtime::clock;
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::store_link::{Checkpoint, StoreOperation, StoreOutcome};
use switchboard_wire::stored::{StoreError, Usage};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::copy::IncomingCopy;
use super::error::{EngineError, FileError};
use super::export;
use super::file::{StoreFile, catch_panic};
use super::folder::NAME;
use super::room::Room;
use super::settings::EngineSettings;
use super::streams::{self, StreamWriter};
use super::survey::survey;
use super::usage::Refusals;

/// Interval between two looks for expired records.
pub(super) const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Records that one commit sweeps: a few milliseconds of work.
const SWEEP_RECORDS: u64 = 1000;

/// Pause after a failure of the file, before the next attempt to open it.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// Outcome of a request, with a checkpoint that includes it.
pub(super) type Answer = Result<(StoreOutcome, Checkpoint), StoreError>;

/// Request in the queue.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) seen: Option<Checkpoint>,
    pub(super) operation: StoreOperation,
    pub(super) answer: oneshot::Sender<Answer>,
    /// Share of the queue's bytes.
    pub(super) _weight: OwnedSemaphorePermit,
}

impl Job {
    fn finish(self, answer: Answer) {
        // The caller may have stopped waiting.
        let _ = self.answer.send(answer);
    }
}

fn fail_all(jobs: Vec<Job>, error: &StoreError) {
    for job in jobs {
        job.finish(Err(error.clone()));
    }
}

/// Progress of a move or a compaction on the store's thread.
#[derive(Default)]
pub(super) struct MoveState {
    /// Whether the thread may open the file and answer requests.
    pub(super) serves: bool,
    pub(super) incoming: Option<IncomingCopy>,
    /// Complete copy, which needs no check while it stays open.
    pub(super) arrived: Option<Database>,
}

/// Latest failure of the file.
pub(super) struct FileFailure {
    at: Instant,
    cause: Arc<FileError>,
}

impl FileFailure {
    pub(super) fn error(&self) -> EngineError {
        EngineError::File(Arc::clone(&self.cause))
    }
}

/// Size of the records at the last two ticks, in bytes.
struct SizeSamples {
    earlier: u64,
    later: u64,
    /// Time of the later sample.
    at: Instant,
}

impl SizeSamples {
    fn new(bytes: u64) -> Self {
        Self {
            earlier: bytes,
            later: bytes,
            at: Instant::now(),
        }
    }
}

/// Owner of the file. All its methods block.
pub(super) struct FileWorker {
    pub(super) file: Option<StoreFile>,
    pub(super) move_state: MoveState,
    pub(super) settings: Arc<EngineSettings>,
    pub(super) failure: Option<FileFailure>,
    failures: LogThrottle,
    next_sweep: Instant,
    sizes: SizeSamples,
    refusals: Refusals,
}

impl FileWorker {
    pub(super) fn new(settings: Arc<EngineSettings>) -> Self {
        Self {
            settings,
            move_state: MoveState::default(),
            file: None,
            failure: None,
            failures: LogThrottle::default(),
            next_sweep: Instant::now(),
            sizes: SizeSamples::new(0),
            refusals: Refusals::default(),
        }
    }

    /// Time at which a round is needed even without jobs.
    pub(super) fn next_sweep(&self) -> Instant {
        self.next_sweep
    }

    /// Answers all jobs, with at most one commit, and sweeps if that is due.
    pub(super) fn round(&mut self, mut jobs: Vec<Job>) {
        let sweeps = self.next_sweep <= Instant::now();
        if sweeps {
            self.next_sweep = Instant::now() + SWEEP_EVERY;
        }

        if !self.move_state.serves {
            let pause = StoreError::Paused(String::from(
                "the message store finishes a move or a compaction",
            ));
            return fail_all(jobs, &pause);
        }
        let mut file = match self.file.take().map_or_else(|| self.open(), Ok) {
            Ok(file) => file,
            Err(error) => return fail_all(jobs, &error.into()),
        };

        jobs.retain(|job| !job.answer.is_closed());
        file.ledger.follow((self.settings.rules)());
        let room = self.room(file.state.bytes);

        match catch_panic(|| serve(&mut file, &mut jobs, room, sweeps, &mut self.refusals)) {
            Ok(is_sweep_unfinished) => {
                if is_sweep_unfinished {
                    self.next_sweep = Instant::now();
                }
                if sweeps || file.new_eras > 0 {
                    self.export_metrics(&mut file);
                    file.first_appends.expire();
                }
                self.file = Some(file);
            }
            Err(error) => {
                let error = self.note_failure(error.into());
                // A commit that has failed may still have reached the disk.
                fail_all(jobs, &StoreError::Unknown(error.to_string()));
                // Closing a damaged file may panic again.
                let _ = catch_unwind(AssertUnwindSafe(|| drop(file)));
            }
        }
    }

    /// Does a part of all removals that are due, and returns whether more are.
    pub(super) fn sweep_now(&mut self) -> bool {
        self.next_sweep = Instant::now();
        self.round(Vec::new());
        self.next_sweep <= Instant::now()
    }

    /// Whether the removals that the rules at this time call for are not planned yet.
    pub(super) fn awaits_rules(&mut self, time: Instant) -> bool {
        self.round(Vec::new());
        self.file
            .as_ref()
            .is_some_and(|file| file.ledger.review.is_behind(time))
    }

    /// Closes the file of a store that has left this node.
    pub(super) fn close(&mut self) {
        self.move_state.serves = false;
        if self.file.take().is_some() {
            gauge!("switchboard_store_size_bytes", "process" => Arc::clone(&self.settings.process))
                .set(0);
        }
    }

    fn open(&mut self) -> Result<StoreFile, EngineError> {
        if let Some(failure) = &self.failure
            && failure.at.elapsed() < REOPEN_PAUSE
        {
            return Err(failure.error());
        }

        let began = Instant::now();
        let opened = match self.move_state.arrived.take() {
            Some(database) => catch_panic(|| StoreFile::of(database, &self.settings.dir)),
            None => StoreFile::open(&self.settings.dir),
        };
        let file = opened.map_err(|error| self.note_failure(error))?;

        let dir = self.settings.dir.display();
        let bytes = file.state.bytes;
        tracing::info!(
            %dir,
            bytes,
            took_ms = clock::millis(began.elapsed()),
            "the message store is open"
        );
        self.sizes = SizeSamples::new(bytes);
        Ok(file)
    }

    fn note_failure(&mut self, error: FileError) -> EngineError {
        if self.failures.is_due() {
            let file = self.settings.dir.join(NAME);
            tracing::error!(
                %error,
                file = %file.display(),
                "the message store can't use its file, and keeps trying"
            );
        }

        let failure = FileFailure {
            at: Instant::now(),
            cause: Arc::new(error),
        };
        self.failure.insert(failure).error()
    }

    fn room(&mut self, bytes: u64) -> Room {
        let sizes = &mut self.sizes;
        if sizes.at.elapsed() >= SWEEP_EVERY {
            sizes.earlier = sizes.later;
            sizes.later = bytes;
            sizes.at = Instant::now();
        }

        Room {
            size_max: self.settings.size_max,
            disk: (self.settings.disk)(),
            bytes_before: sizes.earlier.min(sizes.later),
        }
    }

    fn export_metrics(&self, file: &mut StoreFile) {
        let process = || Arc::clone(&self.settings.process);
        gauge!("switchboard_store_size_bytes", "process" => process()).set(file.state.bytes as f64);
        gauge!("switchboard_store_size_max_bytes", "process" => process())
            .set(self.settings.size_max as f64);
        counter!("switchboard_store_eras_total", "process" => process())
            .increment(std::mem::take(&mut file.new_eras));
        file.ledger.evictions.export_metrics(&self.settings.process);
    }
}

/// Answers the jobs, and returns whether the sweep has more to do. After an error, `jobs` holds
/// those without an answer.
fn serve(
    file: &mut StoreFile,
    jobs: &mut Vec<Job>,
    room: Room,
    sweeps: bool,
    refusals: &mut Refusals,
) -> Result<bool, Error> {
    let now_ms = clock::wall_ms();
    let mut has_changed = false;
    for seen in jobs.iter().filter_map(|job| job.seen) {
        has_changed |= file.compare(seen);
    }

    // A caller forgets its checkpoint with the answer, so its consequences are synced first.
    if !has_changed {
        answer_reads(file, jobs, now_ms, || {
            refusals.usage(&file.state, &file.ledger, &room)
        })?;
    }

    let mut sweeps = sweeps && streams::is_sweep_due(&file.snapshot()?, &file.ledger, now_ms)?;
    if jobs.is_empty() && !sweeps {
        return Ok(false);
    }

    let mut outcomes = Vec::with_capacity(jobs.len());
    file.write(|records| {
        let mut writer = StreamWriter {
            records,
            room,
            now_ms,
        };
        // The sweep comes first, so the jobs can use the room that it frees.
        if sweeps {
            sweeps = writer.sweep(SWEEP_RECORDS)?;
        }
        for job in jobs.iter() {
            outcomes.push(apply(&mut writer, &job.operation, refusals)?);
        }
        Ok(())
    })?;

    for (job, outcome) in jobs.drain(..).zip(outcomes) {
        refusals.note(&job.operation, &outcome);
        file.first_appends.note(&job.operation, &outcome);
        job.finish(Ok((outcome, file.checkpoint())));
    }
    Ok(sweeps)
}

/// Answers and removes the jobs that need no write.
fn answer_reads(
    file: &StoreFile,
    jobs: &mut Vec<Job>,
    now_ms: u64,
    mut usage: impl FnMut() -> Usage,
) -> Result<(), Error> {
    let table = file.snapshot()?;
    let outcome = |job: &Job| match &job.operation {
        StoreOperation::Check => Ok(Some(StoreOutcome::Checked)),
        StoreOperation::Usage => Ok(Some(StoreOutcome::Usage(usage()))),
        StoreOperation::Read(read) => Ok(streams::read_only(&table, read, file.state.era, now_ms)?
            .map(|page| StoreOutcome::Read(Ok(page)))),
        StoreOperation::Export(wanted) => {
            Ok(Some(StoreOutcome::Exported(export::page(&table, wanted)?)))
        }
        StoreOperation::Survey(query) => Ok(Some(StoreOutcome::Surveyed(survey(&table, query)?))),
        _ => Ok(None),
    };
    // All reads precede the first answer, so that an error leaves every job in `jobs`.
    let outcomes = jobs
        .iter()
        .map(outcome)
        .collect::<Result<Vec<_>, Error>>()?;

    for (job, outcome) in std::mem::take(jobs).into_iter().zip(outcomes) {
        match outcome {
            Some(outcome) => job.finish(Ok((outcome, file.checkpoint()))),
            None => jobs.push(job),
        }
    }
    Ok(())
}

fn apply(
    writer: &mut StreamWriter<'_>,
    operation: &StoreOperation,
    refusals: &mut Refusals,
) -> Result<StoreOutcome, Error> {
    Ok(match operation {
        StoreOperation::Reserved1(none) => match *none {},
        StoreOperation::Check => StoreOutcome::Checked,
        StoreOperation::Usage => StoreOutcome::Usage(refusals.usage(
            writer.records.state,
            writer.records.ledger,
            &writer.room,
        )),
        StoreOperation::Append(appends) => StoreOutcome::Appended(
            appends
                .iter()
                .map(|append| writer.append(append))
                .collect::<Result<_, _>>()?,
        ),
        StoreOperation::Read(read) => StoreOutcome::Read(writer.read(read)?),
        StoreOperation::Delete(stream) => StoreOutcome::Deleted(writer.delete(stream)?),
        StoreOperation::Survey(query) => {
            StoreOutcome::Surveyed(survey(&writer.records.table, query)?)
        }
        StoreOperation::Export(wanted) => {
            StoreOutcome::Exported(export::page(&writer.records.table, wanted)?)
        }
        StoreOperation::Import(imports) => StoreOutcome::Imported(writer.import(imports)?),
        StoreOperation::Copy(_) | StoreOperation::FirstAppend { .. } => {
            unreachable!("the host answers these")
        }
    })
}
