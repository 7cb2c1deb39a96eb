//! Simulated machine with its own clock and one process.
//!
//! The process is an async runtime that advances in steps. A frozen process does not advance, and
//! its clock jumps when it thaws. A crashed process is dropped immediately.

use std::borrow::Borrow;
use std::cell::RefCell;
use std::time::Duration;

use fastrand::Rng;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance, sleep_until};

use super::network::Host;

/// Time since boot at the start of the simulation.
const BOOTED: Duration = Duration::from_secs(10_000);

/// Wall clock at the start of the simulation, in ms since 1970.
const WALL_MS: u64 = 1_790_000_000_000;

/// Machine and clock of the running process.
#[derive(Clone, Copy)]
pub(super) struct CurrentProcess {
    pub(super) host: Host,
    began: Instant,
    booted: Duration,
    wall_ahead_ms: i64,
}

thread_local! {
    static CURRENT: RefCell<Option<CurrentProcess>> = const { RefCell::new(None) };
}

/// The running process; `None` outside a step.
pub(super) fn current() -> Option<CurrentProcess> {
    CURRENT.with_borrow(|current| *current)
}

impl CurrentProcess {
    pub(super) fn boottime(&self) -> Duration {
        self.booted + self.began.elapsed()
    }

    pub(super) fn wall_ms(&self) -> u64 {
        let now = WALL_MS + u64::try_from(self.boottime().as_millis()).unwrap_or(u64::MAX);
        now.saturating_add_signed(self.wall_ahead_ms)
    }
}

/// Simulated machine.
pub(super) struct Machine {
    pub(super) host: Host,
    pub(super) name: String,
    process: Option<Process>,
    /// Drift of the clock in parts per million, negative for a slow clock.
    pub(super) drift_ppm: i64,
    pub(super) wall_ahead_ms: i64,
    pub(super) frozen: bool,
}

struct Process {
    runtime: Runtime,
    began: Instant,
    /// Time since boot at the start of the process, on the clock of the machine.
    booted: Duration,
}

impl Machine {
    pub(super) fn new(host: Host, name: String, rng: &mut Rng) -> Self {
        let (drift_ppm, wall_ahead_ms) = (rng.i64(-200..=200), rng.i64(-3_600_000..=3_600_000));
        Self {
            host,
            name,
            process: None,
            drift_ppm,
            wall_ahead_ms,
            frozen: false,
        }
    }

    /// Time since boot on this machine at a moment of the simulation.
    fn clock(&self, now: Duration) -> Duration {
        let nanos = i128::try_from(now.as_nanos()).unwrap_or(i128::MAX);
        let ahead = nanos * i128::from(self.drift_ppm) / 1_000_000;
        BOOTED + Duration::from_nanos(u64::try_from(nanos + ahead).unwrap_or(0))
    }

    /// Starts a process, and calls `begin` with its runtime.
    pub(super) fn start<T>(&mut self, now: Duration, begin: impl FnOnce(&Runtime) -> T) -> T {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        let runtime =
            runtime.expect("a runtime without threads and sockets takes nothing from the system");
        let began = runtime.block_on(async { Instant::now() });
        self.frozen = false;
        self.process = Some(Process {
            runtime,
            began,
            booted: self.clock(now),
        });
        self.within(|process| begin(&process.runtime))
            .expect("it was just started")
    }

    /// Whether a process exists, frozen or not.
    pub(super) fn runs(&self) -> bool {
        self.process.is_some()
    }

    fn within<T>(&self, run: impl FnOnce(&Process) -> T) -> Option<T> {
        Some(self.as_current(self.process.as_ref()?, run))
    }

    /// Calls `run` with the process, which the simulated system then treats as the running one.
    fn as_current<P: Borrow<Process>, T>(&self, process: P, run: impl FnOnce(P) -> T) -> T {
        let Process { began, booted, .. } = *process.borrow();
        CURRENT.set(Some(CurrentProcess {
            host: self.host,
            began,
            booted,
            wall_ahead_ms: self.wall_ahead_ms,
        }));
        let result = run(process);
        CURRENT.set(None);
        result
    }

    /// Reads state of the process from outside, on its clock.
    pub(super) fn look<T>(&self, look: impl FnOnce() -> T) -> Option<T> {
        self.within(|process| {
            let _on_its_clock = process.runtime.enter();
            look()
        })
    }

    /// Calls `begin` with the runtime of the process.
    pub(super) fn begin<T>(&self, begin: impl FnOnce(&Runtime) -> T) -> Option<T> {
        self.within(|process| begin(&process.runtime))
    }

    /// Lets the process run until a moment of the simulation.
    pub(super) fn step(&mut self, now: Duration) {
        if self.frozen {
            return;
        }
        let clock = self.clock(now);
        self.within(|process| {
            let until = process.began + clock.saturating_sub(process.booted);
            process.runtime.block_on(async { sleep_until(until).await });
        });
    }

    /// Thaws the process: its clock jumps, and all due timers fire.
    pub(super) fn thaw(&mut self, now: Duration) {
        self.frozen = false;
        let clock = self.clock(now);
        self.within(|process| {
            process.runtime.block_on(async {
                let until = process.began + clock.saturating_sub(process.booted);
                advance(until.saturating_duration_since(Instant::now())).await;
            });
        });
    }

    /// Ends the process immediately.
    pub(super) fn crash(&mut self) {
        self.frozen = false;
        if let Some(process) = self.process.take() {
            self.as_current(process, drop);
        }
    }
}
