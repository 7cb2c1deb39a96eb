//! Power cuts during writes, and checks of the remaining logs.
//!
//! Every writer is a process with a file system of its own. It appends, votes, truncates and purges
//! through the store, and reports what it began and what became durable. The test stops all
//! writers. When every thread stands still, it shuts down their file systems without a flush, kills
//! the processes, and mounts the file systems again. Then each log must open, and hold the result
//! of some number of steps: not fewer than were acknowledged, and not more than were begun.
//!
//! The test must be able to fail, so two more writers skip the sync. Each must be caught.

mod image;
mod plan;
mod writer;

use std::path::PathBuf;
use std::time::Duration;

use super::{opened_with, run};
use crate::LogEngine;
use crate::settings::Limits;
use image::Image;
use plan::{LogContents, Plan, Step};
use writer::{Writer, WriterReport};

/// Set for a process whose engine does not sync.
pub(super) const WITHOUT_SYNC: &str = "RAFT_POWER_CUT_WITHOUT_SYNC";
/// Number of rounds, if not the default.
const ROUNDS: &str = "RAFT_POWER_CUT_ROUNDS";
const ROUNDS_DEFAULT: u64 = 20;
/// Number of rounds within which a writer that does not sync must be caught.
const CAUGHT_WITHIN: u64 = 30;

/// Number of steps for which a writer gets time, in most rounds.
const WRITTEN_AT_LEAST: u64 = 10;

/// Whether this process skips the sync.
pub(in crate::log) fn without_sync() -> bool {
    std::env::var_os(WITHOUT_SYNC).is_some()
}

/// A log that loses its power again and again.
struct Subject {
    name: String,
    engine: LogEngine,
    image: Image,
    /// Whether all rounds use the same directory, with small files, or each round a new one.
    long: bool,
    sync: bool,
    round: u64,
    /// Contents of the log in the current directory.
    held: LogContents,
    created: bool,
    acknowledged: u64,
    entries: usize,
}

impl Subject {
    fn new(engine: LogEngine, long: bool, sync: bool) -> Result<Subject, String> {
        let name = format!(
            "{engine}-{}{}",
            if long { "long" } else { "fresh" },
            if sync { "" } else { "-without-sync" }
        );
        let image = Image::new(&name)?;
        let held = LogContents::default();
        let created = false;
        Ok(Subject {
            name,
            engine,
            image,
            long,
            sync,
            round: 0,
            held,
            created,
            acknowledged: 0,
            entries: 0,
        })
    }

    fn dir(&self) -> PathBuf {
        self.image.place().join(if self.long {
            "data".to_owned()
        } else {
            format!("data-{}", self.round)
        })
    }

    fn limits(&self) -> Limits {
        limits(self.long)
    }

    fn begin(&mut self, round: u64) -> Writer {
        if !self.long {
            let _ = std::fs::remove_dir_all(self.dir());
            self.held = LogContents::default();
            self.created = false;
        }
        self.round = round;
        Writer::start(self, round)
    }

    /// Opens the log that is left. The error says what is wrong with it.
    async fn judge(&mut self, told: &WriterReport) -> Result<(), String> {
        self.created |= told.ready;
        self.acknowledged += told.acknowledged;
        if !self.created && !self.dir().exists() {
            return Ok(());
        }
        let opened = opened_with(&self.dir(), self.engine, !self.created, &self.limits());
        let (mut store, closer) = opened.map_err(|e| format!("it does not open: {e}"))?;
        let found = LogContents::read(&mut store).await;
        closer.close().await;
        self.created = true;
        let before = std::mem::take(&mut self.held);
        self.entries = found.entries.len();
        self.held = found;
        reached(Plan::new(self.round, before), told, &self.held)
    }
}

fn limits(long: bool) -> Limits {
    if long {
        Limits {
            log_chunk_bytes: 256 * 1024,
            log_cache_bytes: 64 * 1024,
            ..Limits::default()
        }
    } else {
        Limits::default()
    }
}

/// Checks that `found` is the result of some number of steps. Entries of one step count singly.
fn reached(mut plan: Plan, told: &WriterReport, found: &LogContents) -> Result<(), String> {
    let mut held = plan.held.clone();
    for nth in 0..=told.begun {
        if nth >= told.acknowledged && held.is(found) {
            return Ok(());
        }
        if nth == told.begun {
            break;
        }
        match plan.next() {
            Step::Append(entries) => {
                for entry in entries {
                    if nth >= told.acknowledged && held.is(found) {
                        return Ok(());
                    }
                    held.push(entry);
                }
            }
            step => held.take(&step),
        }
    }
    Err(format!(
        "of {} steps begun, {} acknowledged, no number makes what was found: vote {:?}, purged {:?}, last {:?}, {} \
         entries; all of them make vote {:?}, purged {:?}, last {:?}, {} entries",
        told.begun,
        told.acknowledged,
        found.vote,
        found.purged,
        found.last,
        found.entries.len(),
        held.vote,
        held.purged,
        held.last,
        held.entries.len()
    ))
}

/// Waits for a fixed time, because there is nothing else to wait for.
fn pass(time: Duration) {
    let (_to, nothing) = std::sync::mpsc::channel::<()>();
    let _ = nothing.recv_timeout(time);
}

/// Cuts the power of all subjects once. Returns the outcome for each.
async fn round(subjects: &mut [Subject], round: u64) -> Vec<(String, Result<(), String>)> {
    let mut writers: Vec<Writer> = subjects
        .iter_mut()
        .map(|subject| subject.begin(round))
        .collect();
    // Every fourth cut may hit the creation of a log. All others come after at least some flushes.
    if !round.is_multiple_of(4) {
        for writer in &writers {
            writer.has_written(WRITTEN_AT_LEAST);
        }
    }
    pass(Duration::from_millis(40 + round * 7919 % 900));
    for writer in &writers {
        writer.stop();
    }
    for writer in &writers {
        writer.stands_still();
    }
    for subject in subjects.iter() {
        subject.image.cut();
    }
    let told: Vec<WriterReport> = writers.drain(..).map(Writer::end).collect();
    let mut outcomes = Vec::new();
    for (subject, told) in subjects.iter_mut().zip(&told) {
        subject.image.restore();
        outcomes.push((subject.name.clone(), subject.judge(told).await));
    }
    outcomes
}

fn subjects() -> Result<(Vec<Subject>, Vec<Subject>), String> {
    let mut subjects = Vec::new();
    let mut controls = Vec::new();
    for engine in LogEngine::ALL {
        subjects.extend([
            Subject::new(engine, false, true)?,
            Subject::new(engine, true, true)?,
        ]);
        controls.push(Subject::new(engine, false, false)?);
    }
    Ok((subjects, controls))
}

#[test]
#[ignore = "needs root and loop mounts"]
fn nothing_acknowledged_is_lost_when_the_power_is_cut() {
    image::sweep();
    let (mut subjects, mut controls) = match subjects() {
        Ok(made) => made,
        Err(why) => {
            println!("\nSKIPPED power-cut: needs root and loop mounts ({why})");
            return;
        }
    };
    let rounds = std::env::var(ROUNDS).map_or(ROUNDS_DEFAULT, |rounds| rounds.parse().unwrap());
    run(async {
        for nth in 0..rounds {
            for (subject, outcome) in round(&mut subjects, nth).await {
                assert_eq!(outcome, Ok(()), "{subject}, round {nth}");
            }
        }
        for nth in 0..CAUGHT_WITHIN {
            for (control, outcome) in round(&mut controls, nth).await {
                if let Err(why) = outcome {
                    println!("{control} is caught in round {nth}: {why}");
                    controls.retain(|other| other.name != control);
                }
            }
            if controls.is_empty() {
                break;
            }
        }
    });
    for subject in &subjects {
        println!(
            "{}: {rounds} cuts, {} steps acknowledged, none lost",
            subject.name, subject.acknowledged
        );
        assert!(
            subject.acknowledged >= rounds / 2 * WRITTEN_AT_LEAST,
            "too few steps of {} to tell anything",
            subject.name
        );
    }
    let missed: Vec<&str> = controls
        .iter()
        .map(|control| control.name.as_str())
        .collect();
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
