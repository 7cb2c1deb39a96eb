//! Calls in the simulation (I16), with the clients and the checker of the workload `calls`.

use fastrand::Rng;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::book::Trace;
use crate::calls::{CallClients, Targets};
use crate::check;
use crate::history::{History, Recorder};
use crate::verdict::CheckResult;

const USERS: usize = 2;

/// Number of new events after which the history is judged again. A run thus ends soon after its
/// violation.
const JUDGE_EVERY: usize = 250;

/// History of the calls of a run.
pub(super) struct Calls {
    recorder: Recorder,
    /// Events that are in the trace.
    history: History,
    callers: Vec<JoinHandle<()>>,
    book: Trace,
}

impl Calls {
    /// Starts agents and callers in the runtime of the clients.
    pub(super) fn start(runtime: &Runtime, targets: &Targets, book: Trace, rng: &mut Rng) -> Self {
        let _on_its_clock = runtime.enter();
        let recorder = Recorder::default();
        let CallClients { agents, callers } = CallClients::new(USERS, targets, &recorder, rng);
        for agent in agents {
            runtime.spawn(agent);
        }
        let callers = callers
            .into_iter()
            .map(|caller| runtime.spawn(caller))
            .collect();
        Self {
            recorder,
            history: History::default(),
            callers,
            book,
        }
    }

    /// Ends the callers. The agents go on, so that a late call is seen.
    pub(super) fn stop_callers(&mut self) {
        self.callers.drain(..).for_each(|caller| caller.abort());
    }

    /// Copies new events into the trace.
    pub(super) fn follow(&mut self) {
        for event in self.recorder.events_from(self.history.events.len()) {
            if !event.value.is_null() {
                let (user, why) = (
                    event.key.as_deref().unwrap_or_default(),
                    event.error.as_deref().unwrap_or_default(),
                );
                self.book.note(
                    format!("{user}: {} {:?} {} {why}", event.f, event.kind, event.value)
                        .trim_end(),
                );
            }
            self.history.events.push(event);
            if self.history.events.len().is_multiple_of(JUDGE_EVERY) {
                self.judge();
            }
        }
    }

    /// Judges the whole history, and counts its outcomes.
    pub(super) fn end(&self) {
        let checked = self.judge();
        for what in check::calls::MINIMUMS.map(|(what, _)| what) {
            self.book
                .pages()
                .counts
                .insert(what, checked.figures[what].as_u64().unwrap_or_default());
        }
    }

    fn judge(&self) -> CheckResult {
        let checked = check::calls::check(&self.history);
        if let Some(anomaly) = checked.anomalies.first() {
            self.book
                .violate(&format!("I16 {}", anomaly.name), &anomaly.what);
        }
        checked
    }
}
