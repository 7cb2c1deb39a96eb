//! Clients of calls (I16), for real and simulated runs. [`check::calls`](crate::check::calls)
//! describes and judges their operations.
//!
//! An *agent* is a device that takes calls, and hops between gateways. A *caller* is a service that
//! calls one user through any process. The payload of a call tells the agent how to answer.

mod agent;
mod caller;

use std::sync::{Arc, Mutex, MutexGuard};

use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::history::Recorder;
use agent::Agent;
use caller::{Caller, Pace};

/// Devices of the first user. The other users have only the first one.
const DEVICES: [&str; 2] = ["phone", "desk"];

/// Callers of each user. The longest timeout outlasts most faults, and the looks after them.
const CALLERS: [Pace; 5] = [
    Pace::Quick,
    Pace::Quick,
    Pace::Quick,
    Pace::Patient(5_000),
    Pace::Patient(16_000),
];

/// Addresses of a cluster, each as `host:port`.
#[derive(Debug, Clone)]
pub(crate) struct Targets {
    /// Listeners for WebSockets.
    pub(crate) gateways: Vec<String>,
    /// HTTP APIs of all processes.
    pub(crate) apis: Vec<String>,
}

/// Clients of a run. None of them ends by itself.
#[derive(Default)]
pub(crate) struct CallClients {
    pub(crate) agents: Vec<BoxFuture<'static, ()>>,
    pub(crate) callers: Vec<BoxFuture<'static, ()>>,
}

/// User, as its agents and its callers share it.
#[derive(Debug)]
struct User {
    name: String,
    devices: &'static [&'static str],
    /// Ids that its agents were told, the latest one last.
    connections: Mutex<Vec<String>>,
    targets: Targets,
    recorder: Recorder,
}

impl User {
    fn connections(&self) -> MutexGuard<'_, Vec<String>> {
        self.connections
            .lock()
            .expect("nothing panics while it holds the ids")
    }
}

impl CallClients {
    /// Creates the agents and callers of this many users.
    pub(crate) fn new(users: usize, targets: &Targets, recorder: &Recorder, rng: &mut Rng) -> Self {
        let mut clients = Self::default();
        for nth in 0..users {
            let user = Arc::new(User {
                name: format!("agent-{nth}"),
                devices: if nth == 0 { &DEVICES } else { &DEVICES[..1] },
                connections: Mutex::default(),
                targets: targets.clone(),
                recorder: recorder.clone(),
            });
            for device in user.devices {
                clients.agents.push(
                    Agent::new(Arc::clone(&user), device, rng.fork())
                        .hop()
                        .boxed(),
                );
            }
            for (lane, pace) in CALLERS.into_iter().enumerate() {
                let name = format!("{nth}.{lane}");
                clients.callers.push(
                    Caller::new(Arc::clone(&user), pace, rng.fork())
                        .keep_calling(name)
                        .boxed(),
                );
            }
            clients
                .callers
                .push(caller::keep_pushing(user, rng.fork()).boxed());
        }
        clients
    }
}
