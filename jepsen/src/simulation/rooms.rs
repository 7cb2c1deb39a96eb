//! Members of topics in the simulation (I18), with the clients and the checker of the workload
//! `rooms`.

use std::time::Duration;

use fastrand::Rng;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::course::SimulationRun;
use crate::calls::Targets;
use crate::history::Recorder;
use crate::verdict::{CheckResult, Verdict};
use crate::{check, rooms};

/// Maximum number of seconds for which a run goes on while too little has happened.
const EXTENSIONS_MAX: usize = 60;

/// Clients of the rooms, and their history.
pub(super) struct Rooms {
    recorder: Recorder,
    quiet: CancellationToken,
    clients: JoinHandle<()>,
}

impl Rooms {
    pub(super) fn start(run: &mut SimulationRun) -> Self {
        let targets = Targets {
            gateways: run.cluster.gateway_addresses(),
            apis: run.cluster.api_addresses(),
        };
        let rng = run.cluster.rng.fork();

        run.clients
            .begin(|runtime| Self::spawn(runtime, targets, rng))
            .expect("the clients run")
    }

    fn spawn(runtime: &Runtime, targets: Targets, rng: Rng) -> Self {
        let _on_its_clock = runtime.enter();
        let recorder = Recorder::default();
        let quiet = CancellationToken::new();
        let clients = runtime.spawn(rooms::run(targets, recorder.clone(), rng, quiet.clone()));
        Self {
            recorder,
            quiet,
            clients,
        }
    }

    /// Judges the history so far.
    fn judge(&self) -> CheckResult {
        check::rooms::check(&self.recorder.history())
    }

    fn go_on_until_enough(&self, run: &mut SimulationRun) {
        for _ in 0..EXTENSIONS_MAX {
            let checked = self.judge();
            if !checked.lacks_operations || checked.verdict == Verdict::Invalid {
                return;
            }

            let until = run.now + Duration::from_secs(1);
            while run.now < until && !run.is_over() {
                run.step();
            }
        }
    }

    /// Lets the rooms become quiet, and writes the verdict into the trace.
    pub(super) fn end(self, run: &mut SimulationRun) {
        self.go_on_until_enough(run);
        self.quiet.cancel();
        while !self.clients.is_finished() && !run.is_over() {
            run.step();
        }

        let checked = self.judge();
        for (what, _) in check::rooms::MINIMUMS {
            let count = checked.figures[what].as_u64().unwrap_or_default();
            run.book.pages().counts.insert(what, count);
        }

        if let Some(anomaly) = checked.anomalies.first() {
            let invariant = format!("I18 {}", anomaly.name);
            run.book.violate(&invariant, &anomaly.what);
        } else if checked.verdict != Verdict::Valid {
            run.book.violate("I18 sees enough", &checked.summary);
        }
    }
}
