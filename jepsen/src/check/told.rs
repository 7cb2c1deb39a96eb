//! Builder of histories for tests of checkers, with explicit times and in any order.

use serde_json::Value;

use crate::history::{Event, History, Kind, Process};

/// History under construction.
#[derive(Debug, Clone, Default)]
pub(super) struct TimedHistory {
    events: Vec<Event>,
    processes: u32,
}

impl TimedHistory {
    /// Adds an operation with its start and end in ms. Each operation has its own client.
    pub(super) fn operation(
        mut self,
        at_ms: (u64, u64),
        (f, key): (&str, &str),
        asked: Value,
        end: (Kind, Value),
    ) -> Self {
        self.processes += 1;
        for (ms, kind, value) in [(at_ms.0, Kind::Invoke, asked), (at_ms.1, end.0, end.1)] {
            self.events.push(Event {
                index: 0,
                time: ms * 1_000_000,
                process: Process::Client(self.processes),
                kind,
                f: f.to_owned(),
                key: Some(key.to_owned()),
                value,
                error: None,
            });
        }
        self
    }

    /// Adds a successful operation.
    pub(super) fn ok(
        self,
        at_ms: (u64, u64),
        what: (&str, &str),
        asked: Value,
        result: Value,
    ) -> Self {
        self.operation(at_ms, what, asked, (Kind::Ok, result))
    }

    /// Finishes the history, sorted by time.
    pub(super) fn history(mut self) -> History {
        self.events.sort_by_key(|event| event.time);
        for (index, event) in self.events.iter_mut().enumerate() {
            event.index = index;
        }
        History {
            events: self.events,
        }
    }
}
