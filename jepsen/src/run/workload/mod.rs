//! Workloads: operations of the clients during a run. Each file defines one workload, the
//! invariants that it proves, and its checkers.

mod append;
pub(crate) mod available;
mod cache;
mod last_look;
mod lease;
mod lifetime;
mod membership;
mod ownership;
mod presence;
mod probes;
mod push;
mod pushers;
mod register;
mod resume;
mod topics;
mod upgrade;
mod users;
mod watch;
mod watchers;
mod writers;

use std::sync::Arc;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use switchboard_test_kit::http::Client as HttpClient;
use tokio::sync::watch::Receiver;

use super::cluster::{Addresses, Cluster, HarnessError, Plan};
use crate::age::Past;
use crate::check::Checker;
use crate::history::Recorder;

/// Access of a workload to the cluster and the history.
#[derive(Clone)]
pub struct Context {
    /// Recorder of all operations.
    pub recorder: Recorder,
    /// Addresses of all processes.
    pub addresses: Addresses,
    /// HTTP client with one connection pool for all services.
    pub http: Arc<HttpClient>,
    /// Seed of the run, from which all random choices derive.
    pub seed: u64,
    /// Numbers that the cluster has used before the run; `None` for a new one.
    pub past: Option<Past>,
    /// Set when clients must stop.
    pub stop: Receiver<bool>,
}

/// One kind of client behaviour.
#[derive(Debug, Clone, Copy)]
pub struct Workload {
    /// Name on the command line.
    pub name: &'static str,
    /// Description for the verb `list`.
    pub about: &'static str,
    /// Invariants that the workload proves, by their numbers in `docs/ARCHITECTURE.md`: `I1`.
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
    Stages(for<'a> fn(&'a mut Cluster, &'a Recorder, bool) -> LocalBoxFuture<'a, Result<(), HarnessError>>),
}

impl Workload {
    /// Whether the workload runs under the faults of the nemesis.
    pub fn takes_faults(&self) -> bool {
        matches!(self.course, Course::UnderFaults { .. })
    }
}

/// All workloads.
pub const WORKLOADS: &[Workload] = &[
    register::REGISTER,
    ownership::NEWEST,
    ownership::OLDEST,
    lease::LEASE,
    append::APPEND,
    watch::WATCH,
    cache::CACHE,
    push::PUSH,
    resume::RESUME,
    topics::TOPICS,
    presence::PRESENCE,
    membership::MEMBERSHIP,
    upgrade::UPGRADE,
    available::AVAILABLE,
    lifetime::LIFETIME,
];
