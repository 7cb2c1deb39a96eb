//! History of a run: all events of clients and the nemesis, in recording order.
//!
//! An operation consists of two events: `invoke`, then `ok`, `fail` (it certainly did not happen)
//! or `info` (unknown outcome). A process does one operation at a time. After an `info` the client
//! continues under a new process number, because the old operation may still take effect. Passive
//! observations, such as a received frame or a watch event, are operations without duration.

use std::collections::BTreeMap;
use std::fs::File;
use std::future::Future;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;

/// Originator of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Process {
    /// Client, by number. Numbers are never reused.
    Client(u32),
    /// Nemesis, which injects and heals faults.
    Nemesis(Nemesis),
}

/// Process name of the nemesis, the only one that is not a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Nemesis {
    /// Serialized as `nemesis`.
    Nemesis,
}

/// Type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The operation begins.
    Invoke,
    /// The operation happened; the value is its result.
    Ok,
    /// The operation did not happen and never will.
    Fail,
    /// The outcome is unknown: the operation may have happened, may still happen, or may never
    /// happen.
    Info,
}

/// One line of a history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Position in the history.
    pub index: usize,
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// Originator of the event.
    pub process: Process,
    /// Start of the operation, or its outcome.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// Name of the operation.
    pub f: String,
    /// Object of the operation. Operations on different keys are independent of each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Arguments, or results.
    #[serde(default)]
    pub value: Value,
    /// Reason for a failure or an unknown outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Outcome of an operation.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// The operation happened, with this result.
    Ok(Value),
    /// The operation did not happen, for this reason.
    Fail(String),
    /// The outcome is unknown, for this reason.
    Info(String),
}

/// An operation, as its pair of events.
#[derive(Debug, Clone, Copy)]
pub struct Operation<'a> {
    /// First event.
    pub invoked: &'a Event,
    /// Second event. `None` if the history ended first, which counts as `info`.
    pub ended: Option<&'a Event>,
}

impl<'a> Operation<'a> {
    /// Name of the operation.
    pub fn f(&self) -> &'a str {
        &self.invoked.f
    }

    /// Key of the operation; empty for an operation without one.
    pub fn key(&self) -> &'a str {
        self.invoked.key.as_deref().unwrap_or_default()
    }

    /// `Ok`, `Fail` or `Info`.
    pub fn kind(&self) -> Kind {
        self.ended.map_or(Kind::Info, |ended| ended.kind)
    }

    /// Result of a successful operation.
    pub fn result(&self) -> Option<&'a Value> {
        self.ended
            .filter(|ended| ended.kind == Kind::Ok)
            .map(|ended| &ended.value)
    }

    /// Start of the operation, in nanoseconds since the start of the run.
    pub fn began(&self) -> u64 {
        self.invoked.time
    }

    /// Time of a known outcome; `None` for an unknown one.
    pub fn known(&self) -> Option<u64> {
        self.ended
            .filter(|ended| ended.kind != Kind::Info)
            .map(|ended| ended.time)
    }
}

/// All recorded events.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// Events in the order of their indexes.
    pub events: Vec<Event>,
}

impl History {
    /// Operations of clients, in the order of their starts.
    pub fn operations(&self) -> Vec<Operation<'_>> {
        self.pairs(|process| matches!(process, Process::Client(_)))
    }

    /// Faults of the nemesis, in the order of their starts.
    pub fn faults(&self) -> Vec<Operation<'_>> {
        self.pairs(|process| matches!(process, Process::Nemesis(_)))
    }

    fn pairs(&self, of: impl Fn(Process) -> bool) -> Vec<Operation<'_>> {
        let mut operations: Vec<Operation<'_>> = Vec::new();
        let mut open: BTreeMap<Process, usize> = BTreeMap::new();
        for event in self.events.iter().filter(|event| of(event.process)) {
            if event.kind == Kind::Invoke {
                open.insert(event.process, operations.len());
                operations.push(Operation {
                    invoked: event,
                    ended: None,
                });
            } else if let Some(&nth) = open.get(&event.process)
                // Notes share the process of the nemesis, and end none of its faults.
                && operations[nth].invoked.f == event.f
            {
                open.remove(&event.process);
                operations[nth].ended = Some(event);
            }
        }
        operations
    }

    /// Operations with this name.
    pub fn of(&self, f: &str) -> Vec<Operation<'_>> {
        self.operations()
            .into_iter()
            .filter(|operation| operation.f() == f)
            .collect()
    }

    /// Values that [`Recorder::note`] recorded under this name, except those of another type.
    pub fn notes<T: DeserializeOwned>(&self, f: &str) -> impl Iterator<Item = T> {
        let notes = self
            .events
            .iter()
            .filter(move |event| event.f == f && matches!(event.process, Process::Nemesis(_)));
        notes.filter_map(|event| T::deserialize(&event.value).ok())
    }

    /// Writes one event per line, as JSON.
    pub fn write(&self, file: &Path) -> io::Result<()> {
        let mut out = BufWriter::new(File::create(file)?);
        for event in &self.events {
            serde_json::to_writer(&mut out, event)?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }

    /// Reads a file that [`Self::write`] wrote.
    ///
    /// # Errors
    /// When the file can't be read, or a line is not an event; the error names the line.
    pub fn read(file: &Path) -> io::Result<Self> {
        let mut events = Vec::new();
        for (nth, line) in BufReader::new(File::open(file)?).lines().enumerate() {
            let event = serde_json::from_str(&line?).map_err(|error| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("{}, line {}: {error}", file.display(), nth + 1),
                )
            })?;
            events.push(event);
        }
        Ok(Self { events })
    }
}

/// Recorder of events, on the clock of its runtime. Clones share one history.
#[derive(Debug, Clone)]
pub struct Recorder {
    began: Instant,
    events: Arc<Mutex<Vec<Event>>>,
    processes: Arc<AtomicU32>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            events: Arc::default(),
            processes: Arc::default(),
        }
    }
}

impl Recorder {
    /// Creates a client with its own process number.
    pub fn client(&self) -> Client {
        Client {
            recorder: self.clone(),
            process: self.next_process(),
        }
    }

    fn next_process(&self) -> u32 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Nanoseconds since the start of the run.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Records the start of a fault, or its end with another `kind`.
    pub fn fault(&self, kind: Kind, f: &str, value: Value) {
        self.record(
            Process::Nemesis(Nemesis::Nemesis),
            kind,
            f,
            None,
            value,
            None,
        );
    }

    /// Records a fact about the run, between two faults.
    pub fn note(&self, f: &str, value: &impl Serialize) {
        self.fault(Kind::Info, f, serde_json::json!(value));
    }

    /// Copy of the history so far.
    pub fn history(&self) -> History {
        History {
            events: self.lock().clone(),
        }
    }

    /// Copies of the events from this index on.
    pub fn events_from(&self, index: usize) -> Vec<Event> {
        self.lock()[index..].to_vec()
    }

    fn record(
        &self,
        process: Process,
        kind: Kind,
        f: &str,
        key: Option<&str>,
        value: Value,
        error: Option<String>,
    ) {
        let mut events = self.lock();
        // The time is read under the lock, so that times never decrease along the history.
        let (index, time) = (events.len(), self.now());
        events.push(Event {
            index,
            time,
            process,
            kind,
            f: f.to_owned(),
            key: key.map(str::to_owned),
            value,
            error,
        });
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Event>> {
        self.events.lock().expect("nobody panics while noting")
    }
}

/// Client that records its operations, one at a time.
#[derive(Debug)]
pub struct Client {
    recorder: Recorder,
    process: u32,
}

impl Client {
    /// Runs an operation and records its start and outcome. The outcome is unknown after `within`.
    /// If the caller drops the future, the operation stays open, which counts as unknown.
    pub async fn perform(
        &mut self,
        (f, key): (&str, &str),
        value: Value,
        within: Duration,
        doing: impl Future<Output = Outcome>,
    ) -> Outcome {
        let process = Process::Client(self.process);
        self.recorder
            .record(process, Kind::Invoke, f, Some(key), value.clone(), None);
        let outcome = tokio::time::timeout(within, doing)
            .await
            .unwrap_or_else(|_| Outcome::Info(format!("no answer within {within:?}")));
        let (kind, value, error) = match outcome.clone() {
            Outcome::Ok(result) => (Kind::Ok, result, None),
            Outcome::Fail(why) => (Kind::Fail, value, Some(why)),
            Outcome::Info(why) => (Kind::Info, value, Some(why)),
        };
        self.recorder
            .record(process, kind, f, Some(key), value, error);
        if kind == Kind::Info {
            self.process = self.recorder.next_process();
        }
        outcome
    }

    /// Records an event that the client received without an operation of its own.
    pub fn observe(&self, f: &str, key: &str, value: Value) {
        let process = Process::Client(self.process);
        self.recorder
            .record(process, Kind::Invoke, f, Some(key), Value::Null, None);
        self.recorder
            .record(process, Kind::Ok, f, Some(key), value, None);
    }

    /// Nanoseconds since the start of the run.
    pub fn now(&self) -> u64 {
        self.recorder.now()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outcomes_end_operations_and_unknown_ones_end_processes() {
        let recorder = Recorder::default();
        let mut client = recorder.client();
        let second = Duration::from_secs(1);
        client
            .perform(("read", "a"), json!(1), second, async {
                Outcome::Ok(json!(2))
            })
            .await;
        client
            .perform(("read", "a"), json!(1), second, async {
                Outcome::Fail("refused".into())
            })
            .await;
        client
            .perform(("read", "a"), json!(1), second, std::future::pending())
            .await;
        client.observe("frame", "a", json!("hello"));
        recorder.fault(Kind::Invoke, "kill", json!(["node-1"]));
        let history = recorder.history();
        let operations = history.operations();
        let kinds: Vec<Kind> = operations.iter().map(Operation::kind).collect();
        assert_eq!(kinds, [Kind::Ok, Kind::Fail, Kind::Info, Kind::Ok]);
        assert_eq!(operations[0].result(), Some(&json!(2)));
        assert_eq!(operations[2].known(), None, "nobody knows when it happens");
        assert_ne!(
            operations[2].invoked.process, operations[3].invoked.process,
            "the old one may still be at work"
        );
        assert_eq!(history.faults().len(), 1);
    }

    #[test]
    fn a_history_is_read_as_it_was_written() {
        let recorder = Recorder::default();
        recorder
            .client()
            .observe("event", "7", json!({ "revision": 7 }));
        recorder.fault(Kind::Info, "heal", Value::Null);
        let file = tempfile::NamedTempFile::new().unwrap();
        recorder.history().write(file.path()).unwrap();
        assert_eq!(History::read(file.path()).unwrap(), recorder.history());
        std::fs::write(file.path(), "{}\n").unwrap();
        assert!(
            History::read(file.path())
                .unwrap_err()
                .to_string()
                .contains("line 1")
        );
    }
}
