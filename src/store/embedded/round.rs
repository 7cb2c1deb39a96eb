//! Requests at the leader. Those of a round share one transaction and one entry of the log, or
//! else one confirmation that the file is current.
//!
//! No answer leaves before that. An entry counts only on the revision that its transaction began
//! at, so a deposed leader can neither write nor answer from an old file.

use std::sync::Arc;
use std::time::Duration;

use redb::Error;
use switchboard_directory::{Revision, StoreWrite};
use switchboard_runtime::clock;
use switchboard_wire::store_link::{SingleCopyPage, StoreOperation, StoreOutcome};
use switchboard_wire::stored::StoreError;
use tokio::time::Instant;

use super::engine::{ENTRY_BYTES, Job, SharedState};
use super::error::FileError;
use super::file::{Prepared, StoreFile};
use super::inboxes;
use super::log::Log;
use super::room::Room;
use super::streams::{self, StreamWriter};
use super::survey::survey;
use super::usage::Refusals;
use super::writes::Write;

/// Shortest interval between two looks for expired records.
const SWEEP_EVERY: Duration = Duration::from_millis(900);

/// Records that one entry sweeps: a few milliseconds of work.
const SWEEP_RECORDS: u64 = 1000;

/// Reason why no node serves a store that the log does not have yet.
pub(super) const NOT_REPLICATED: &str = "the directory nodes are setting up their copies of the message store; if this lasts, start \
     and upgrade all of them, and look at the log of the leader";

/// State of the leader between its rounds.
pub(super) struct Rounds {
    shared: Arc<SharedState>,
    log: Arc<dyn Log>,
    next_sweep: Instant,
    is_sweep_unfinished: bool,
    sizes: SizeSamples,
    refusals: Refusals,
}

/// Size of the records at the last two ticks, in bytes.
struct SizeSamples {
    earlier: u64,
    later: u64,
    /// Time of the later sample.
    at: Instant,
}

impl Rounds {
    pub(super) fn new(shared: Arc<SharedState>, log: Arc<dyn Log>, bytes: u64) -> Self {
        Self {
            shared,
            log,
            next_sweep: Instant::now(),
            is_sweep_unfinished: false,
            sizes: SizeSamples {
                earlier: bytes,
                later: bytes,
                at: Instant::now(),
            },
            refusals: Refusals::default(),
        }
    }

    /// Whether a round is needed even without requests.
    pub(super) fn has_work(&self) -> bool {
        self.is_sweep_unfinished
    }

    /// Answers all jobs with at most one entry, and sweeps if that is due.
    pub(super) async fn serve(
        &mut self,
        file: &mut StoreFile,
        mut jobs: Vec<Job>,
        is_tick: bool,
    ) -> Result<(), FileError> {
        jobs.retain(|job| !job.answer.is_closed());
        let erases = jobs
            .iter()
            .any(|job| matches!(job.operation, StoreOperation::Pad { .. }));
        let is_due = (is_tick || !jobs.is_empty()) && self.next_sweep <= Instant::now();
        let sweeps = std::mem::take(&mut self.is_sweep_unfinished) || is_due || erases;
        if jobs.is_empty() && !sweeps {
            return Ok(());
        }

        let outcomes = match self.check_service() {
            Ok(()) => self.decide(file, &jobs, sweeps).await?,
            Err(refusal) => Err(refusal),
        };

        // A caller may have stopped waiting.
        match outcomes {
            Ok(outcomes) => {
                for (job, outcome) in jobs.into_iter().zip(outcomes) {
                    self.refusals.note(&job.operation, &outcome);
                    let _ = job.answer.send(Ok(outcome));
                }
            }
            Err(error) => {
                self.is_sweep_unfinished = false;
                for job in jobs {
                    let _ = job.answer.send(Err(error.clone()));
                }
            }
        }
        Ok(())
    }

    fn check_service(&self) -> Result<(), StoreError> {
        if !self.shared.backlog.lock().progress.is_replicated {
            return Err(StoreError::NotServing(NOT_REPLICATED.to_owned()));
        }
        if !self.log.leads() {
            return Err(self.deposed());
        }
        Ok(())
    }

    fn deposed(&self) -> StoreError {
        StoreError::no_leader(self.shared.settings.node)
    }

    /// Outcomes of all jobs, once they are final.
    async fn decide(
        &mut self,
        file: &mut StoreFile,
        jobs: &[Job],
        mut sweeps: bool,
    ) -> Result<Result<Vec<StoreOutcome>, StoreError>, FileError> {
        let now_ms = clock::wall_ms();
        file.ledger.follow(self.log.rules());
        let room = self.room(file.state.bytes);
        if !jobs.is_empty() {
            self.shared.wants_disks.notify_one();
        }
        if sweeps {
            self.next_sweep = Instant::now() + SWEEP_EVERY;
            file.ledger
                .evictions
                .export_metrics(&self.shared.settings.process);
            sweeps = streams::is_sweep_due(&file.snapshot()?, &file.ledger, now_ms)?;
        }

        let mut outcomes = self.read(file, jobs, &room, now_ms)?;
        let confirmed = if sweeps || outcomes.iter().any(Option::is_none) {
            let prepared = file.prepare(|records| {
                let mut writer = StreamWriter {
                    records,
                    room,
                    now_ms,
                };
                // The sweep comes first, so the jobs can use the room that it frees.
                self.is_sweep_unfinished = sweeps && writer.sweep(SWEEP_RECORDS)?;

                for (job, outcome) in jobs.iter().zip(&mut outcomes) {
                    if outcome.is_none() {
                        *outcome = Some(write(
                            &mut writer,
                            &job.operation,
                            self.is_sweep_unfinished,
                        )?);
                    }
                }
                Ok(())
            })?;

            if prepared.writes.is_empty() {
                file.abort(prepared)?;
                None
            } else {
                Some(self.commit(file, prepared, true).await?)
            }
        } else {
            None
        };

        let confirmed = match confirmed {
            Some(by_entry) => by_entry,
            None if jobs.is_empty() => Ok(()),
            None => self.confirm(file.state.revision).await,
        };
        Ok(confirmed.map(|()| outcomes.into_iter().flatten().collect()))
    }

    /// Outcomes of the jobs that need no write.
    fn read(
        &mut self,
        file: &StoreFile,
        jobs: &[Job],
        room: &Room,
        now_ms: u64,
    ) -> Result<Vec<Option<StoreOutcome>>, Error> {
        let table = file.snapshot()?;
        let outcome = |job: &Job| {
            Ok(match &job.operation {
                StoreOperation::Check => Some(StoreOutcome::Checked),
                StoreOperation::Usage => Some(StoreOutcome::Usage(self.refusals.usage(
                    &file.state,
                    &file.ledger,
                    room,
                ))),
                StoreOperation::Survey(query) => {
                    Some(StoreOutcome::Surveyed(survey(&table, query)?))
                }
                StoreOperation::Overdue { count_max } => Some(StoreOutcome::Overdue(
                    inboxes::overdue(&table, *count_max, now_ms)?,
                )),
                StoreOperation::Read(read) => {
                    streams::read_only(&table, read, file.state.era, now_ms)?
                        .map(|page| StoreOutcome::Read(Ok(page)))
                }
                _ => None,
            })
        };
        jobs.iter().map(outcome).collect()
    }

    /// Checks that the file had the latest writes at some time during this call.
    async fn confirm(&self, revision: Revision) -> Result<(), StoreError> {
        self.log.confirm().await?;
        if self.shared.backlog.lock().progress.revision != revision {
            return Err(self.deposed());
        }
        Ok(())
    }

    /// Proposes a page of the single copy, unless the store is replicated already.
    pub(super) async fn replicate(
        &self,
        file: &mut StoreFile,
        page: &SingleCopyPage,
    ) -> Result<Result<(), StoreError>, FileError> {
        if self.shared.backlog.lock().progress.is_replicated {
            return Ok(Err(self.deposed()));
        }

        let prepared = file.prepare(|mut records| records.repeat(&page.writes))?;
        self.commit(file, prepared, page.is_last).await
    }

    /// Proposes the writes of a transaction, and ends the transaction accordingly.
    async fn commit(
        &self,
        file: &mut StoreFile,
        prepared: Prepared,
        is_replicated: bool,
    ) -> Result<Result<(), StoreError>, FileError> {
        let write = StoreWrite {
            after: file.state.revision,
            is_replicated,
        };
        let revision = match self.log.propose(write, &prepared.writes).await {
            Ok(Some(revision)) => Ok(revision),
            Ok(None) => self.find(write.after, &prepared.writes).await?,
            Err(error) => Err(error),
        };

        match revision {
            Ok(revision) => file.commit(prepared, revision)?,
            Err(_) => file.abort(prepared)?,
        }
        Ok(revision.map(drop))
    }

    /// Revision of decided writes, if they are the ones that follow `after`.
    async fn find(
        &self,
        after: Revision,
        writes: &[u8],
    ) -> Result<Result<Revision, StoreError>, FileError> {
        let Some(next) = self.shared.backlog.lock().after(after) else {
            return Ok(Err(self.deposed()));
        };

        let is_own = self.log.read(next).await.map_err(FileError::Log)? == writes;
        Ok(if is_own {
            Ok(next)
        } else {
            Err(self.deposed())
        })
    }

    fn room(&mut self, bytes: u64) -> Room {
        let sizes = &mut self.sizes;
        if sizes.at.elapsed() >= SWEEP_EVERY {
            // After a time as a follower, the older sample says nothing about the last seconds.
            let is_recent = sizes.at.elapsed() < 3 * SWEEP_EVERY;
            sizes.earlier = if is_recent { sizes.later } else { bytes };
            sizes.later = bytes;
            sizes.at = Instant::now();
        }

        let own = self.log.disk();
        let other = *self.shared.fullest_disk.lock();
        Room {
            size_max: self.shared.settings.size_max,
            disk: other
                .filter(|other| other.spare() < own.spare())
                .unwrap_or(own),
            bytes_before: sizes.earlier.min(sizes.later),
        }
    }
}

fn write(
    writer: &mut StreamWriter<'_>,
    operation: &StoreOperation,
    is_sweeping: bool,
) -> Result<StoreOutcome, Error> {
    Ok(match operation {
        StoreOperation::Append(appends) => StoreOutcome::Appended(
            appends
                .iter()
                .map(|append| writer.append(append))
                .collect::<Result<_, _>>()?,
        ),
        StoreOperation::Read(read) => StoreOutcome::Read(writer.read(read)?),
        StoreOperation::Delete(stream) => StoreOutcome::Deleted(writer.delete(stream, None)?),
        StoreOperation::DeleteMessage(stream, position) => {
            StoreOutcome::Deleted(writer.delete(stream, Some(*position))?)
        }
        StoreOperation::Confirm(confirmations) => {
            let states = confirmations.iter().map(|one| writer.confirm(one));
            StoreOutcome::Confirmed(states.collect::<Result<_, _>>()?)
        }
        StoreOperation::MarkReported(inboxes) => {
            for inbox in inboxes {
                writer.mark_reported(inbox)?;
            }
            StoreOutcome::Marked
        }
        StoreOperation::Import(imports) => StoreOutcome::Imported(writer.import(imports)?),
        StoreOperation::Pad { age_ms } => {
            let began = Instant::now().checked_sub(Duration::from_millis(*age_ms));
            let is_behind =
                began.is_some_and(|began| writer.records.ledger.review.is_behind(began));
            let is_swept = !is_sweeping && !is_behind;
            if is_swept {
                writer.records.note(Write::Padding { bytes: ENTRY_BYTES });
            }
            StoreOutcome::Padded(is_swept)
        }
        other => unreachable!("{other:?} writes nothing"),
    })
}
