//! Definition of a workload.

use futures_util::future::{BoxFuture, LocalBoxFuture};

use crate::check::Checker;
use crate::history::Recorder;
use crate::run::cluster::{Cluster, HarnessError, Plan};
use crate::run::context::Context;

/// One kind of client behaviour.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// Name on the command line.
    pub name: &'static str,
    /// Description for the verb `list`.
    pub about: &'static str,
    /// Invariants that the workload proves, by their numbers in `docs/internals/architecture.md`:
    /// `I1`.
    pub proves: &'static [&'static str],
    /// Function that adds the requirements of the workload to a plan.
    pub plan: fn(&mut Plan),
    /// Activity of the run.
    pub course: Course,
    /// Checkers of the history.
    pub checkers: &'static [Checker],
}

/// Function that runs clients.
pub type Clients = fn(Context) -> BoxFuture<'static, ()>;

/// Activity of a run, between the start of its cluster and the end.
#[derive(Debug, Clone, Copy)]
pub enum Course {
    /// Clients act while the nemesis injects faults.
    UnderFaults {
        /// Runs the clients until they must stop, while faults are active.
        act: Clients,
        /// Reads the final state after all faults are healed.
        settle: Clients,
    },
    /// The workload operates the cluster itself, without a nemesis. The last argument selects the
    /// short form.
    Stages(
        for<'a> fn(
            &'a mut Cluster,
            &'a Recorder,
            bool,
        ) -> LocalBoxFuture<'a, Result<(), HarnessError>>,
    ),
}

impl Workload {
    /// Whether the workload runs under the faults of the nemesis.
    pub fn takes_faults(&self) -> bool {
        matches!(self.course, Course::UnderFaults { .. })
    }
}
