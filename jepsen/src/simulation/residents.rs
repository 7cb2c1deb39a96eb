//! Clients that stay at the simulated servers, with the checkers of the workload `streams`.

use fastrand::Rng;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::book::Trace;
use super::cluster::Cluster;
use super::faults::servers::FIRST;
use super::machine::Machine;
use crate::check::ledger;
use crate::check::residents::{FIGURES, check};
use crate::correspondents::Correspondent;
use crate::history::{History, Kind, Recorder};
use crate::residents::Resident;
use crate::run::nemesis::REACH;
use crate::verdict::CheckResult;

/// History of the residents of a run, one at each server.
pub(super) struct Residents {
    recorder: Recorder,
    /// Events of the correspondents, which are too many for the trace.
    letters: Recorder,
    /// Events that are in the trace.
    history: History,
    stop: watch::Sender<bool>,
    /// Whether each node and gateway ran at the last step.
    were_running: Vec<bool>,
    book: Trace,
}

impl Residents {
    /// Starts the residents in the runtime of the clients.
    pub(super) fn start(runtime: &Runtime, cluster: &Cluster, rng: &mut Rng) -> Self {
        let _on_its_clock = runtime.enter();
        let (recorder, stop) = (Recorder::default(), watch::Sender::new(false));
        let senders: Vec<_> = senders(cluster)
            .map(|sender| sender.name.clone())
            .zip(cluster.api_addresses())
            .collect();
        for (at, server) in cluster.server_addresses().iter().enumerate() {
            let resident = Resident::new(
                format!("resident-{}", at + 1),
                server,
                &senders,
                &recorder,
                rng.fork(),
            );
            runtime.spawn(resident.run(stop.subscribe()));
        }

        let letters = Recorder::default();
        let servers = cluster.server_addresses();
        for one in Correspondent::at_each(&servers, &cluster.gateway_addresses(), &letters, rng) {
            runtime.spawn(one.run(stop.subscribe()));
        }
        let announcer = letters.clone();
        runtime.spawn(async move {
            tokio::time::sleep(FIRST).await;
            announcer.fault(Kind::Invoke, "faults", json!({}));
        });

        let were_running = vec![true; senders.len()];
        Self {
            recorder,
            letters,
            history: History::default(),
            stop,
            were_running,
            book: cluster.book.clone(),
        }
    }

    /// Ends the pushes. The residents go on waiting for notices.
    pub(super) fn stop_pushes(&self) {
        self.stop.send_replace(true);
    }

    /// Records the ends of senders, and copies new events into the trace.
    pub(super) fn follow(&mut self, cluster: &Cluster, clients: &Machine) {
        for (sender, was_running) in senders(cluster).zip(&mut self.were_running) {
            if std::mem::replace(was_running, sender.runs()) && !sender.runs() {
                clients.look(|| {
                    self.recorder
                        .note(REACH, &json!({ "harmed": [sender.name] }))
                });
            }
        }
        for event in self.recorder.events_from(self.history.events.len()) {
            if let Some(user) = event.key.as_deref().filter(|_| !event.value.is_null()) {
                self.book.note(format!(
                    "{user}: {} {:?} {}",
                    event.f, event.kind, event.value
                ));
            }
            let is_proof = event.f == "lasted" && event.kind == Kind::Ok;
            self.history.events.push(event);
            if is_proof {
                self.judge();
            }
        }
    }

    /// Judges the whole history, and counts its outcomes.
    pub(super) fn end(&self) {
        let checked = self.judge();
        for what in FIGURES {
            self.book
                .pages()
                .counts
                .insert(what, checked.figures[what].as_u64().unwrap_or_default());
        }

        let checked = ledger::check(&self.letters.history());
        let arrived = checked.figures[ledger::ARRIVED].as_u64();
        self.book
            .pages()
            .counts
            .insert(ledger::ARRIVED, arrived.unwrap_or_default());
        if let Some(anomaly) = checked.anomalies.first() {
            let promise = format!("pushes of servers, {}", anomaly.name);
            self.book.violate(&promise, &anomaly.what);
        }
    }

    fn judge(&self) -> CheckResult {
        let checked = check(&self.history);
        if let Some(anomaly) = checked.anomalies.first() {
            self.book.violate(
                &format!("pushes to servers, {}", anomaly.name),
                &anomaly.what,
            );
        }
        checked
    }
}

/// Machines with an HTTP API, in the order of their addresses.
fn senders(cluster: &Cluster) -> impl Iterator<Item = &Machine> {
    cluster
        .nodes
        .iter()
        .map(|seat| &seat.machine)
        .chain(cluster.gateways.iter().map(|seat| &seat.machine))
}
