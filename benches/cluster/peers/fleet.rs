//! Application servers of one kind, their clients, and the processes that connect these servers.

use std::any::Any;
use std::ops::Range;
use std::process::Command;
use std::rc::Rc;

use super::callers::Protocol;
use super::clients::{Clients, Dialect};
use super::commands::{Load, users_at};
use super::{System, has_flag, servers};
use crate::crowd::PATIENCE;
use crate::floors::{Program, connect_within};
use crate::processes::{Cluster, Process};

/// Port of each server, for clients and commands.
const PORT: &str = "8000";

/// Flag that keeps V8 from dropping the compiled code of a server that waits for its turn.
const NO_MEMORY_REDUCER: &str = "--no-memory-reducer";

/// Flags of every server in Node. By default there are none, as in the servers of users.
pub(super) fn node_flags() -> &'static [&'static str] {
    if has_flag(NO_MEMORY_REDUCER) {
        &[NO_MEMORY_REDUCER]
    } else {
        &[]
    }
}

/// Processes that connect the servers.
pub(super) struct Backend {
    /// Addresses, which the servers take in turn.
    addresses: Vec<String>,
    pids: Vec<u32>,
    _processes: Box<dyn Any>,
}

impl Backend {
    /// Two carriers. The directory nodes count, too.
    pub(super) async fn switchboard(cluster: &Cluster) -> Self {
        let carriers = [
            cluster.gateway(1, "3s").await,
            cluster.gateway(2, "3s").await,
        ];
        Self {
            addresses: carriers.iter().map(|carrier| carrier.api.clone()).collect(),
            pids: carriers
                .iter()
                .chain(&cluster.nodes)
                .map(Process::pid)
                .collect(),
            _processes: Box::new(carriers),
        }
    }

    pub(super) async fn redis(cluster: &Cluster, host: usize) -> Option<Self> {
        let (redis, address) = servers::redis(cluster, host).await?;
        Some(Self {
            addresses: vec![address],
            pids: redis.ids(),
            _processes: Box::new(redis),
        })
    }
}

pub(super) struct Fleet {
    /// Addresses of the servers.
    pub(super) addresses: Vec<String>,
    /// Its first process ids are those of the servers, in the same order.
    pub(super) system: Rc<System>,
}

impl Fleet {
    /// Starts a server on each host, and spreads the clients over them. `server` gets the host, the
    /// port and an address of the backend.
    pub(super) async fn start(
        name: &'static str,
        backend: Backend,
        hosts: Vec<String>,
        dialect: Dialect,
        server: impl Fn([&str; 3]) -> Command,
    ) -> Self {
        let (mut programs, mut addresses) = (Vec::new(), Vec::new());
        for (host, target) in hosts.into_iter().zip(backend.addresses.iter().cycle()) {
            programs.push(Program::run_with_errors(&mut server([&host, PORT, target])));
            addresses.push(format!("{host}:{PORT}"));
        }
        for address in &addresses {
            drop(connect_within(address, PATIENCE).await);
        }
        let system = System {
            name,
            pids: programs
                .iter()
                .map(Program::id)
                .chain(backend.pids.iter().copied())
                .collect(),
            entrance: addresses[0].clone(),
            exit_pid: programs[programs.len() - 1].id(),
            protocol: Protocol::Http,
            clients: Clients::spread(&addresses, dialect).await,
            _processes: Box::new((programs, backend)),
        };
        Self {
            addresses,
            system: Rc::new(system),
        }
    }

    /// Pushes of the first server to the users of the first half of the servers, and the positions
    /// of the other half.
    pub(super) fn to_first_half(&self, rate: f64) -> (Load, Range<usize>) {
        let count = self.addresses.len();
        (
            Load::of_one(
                &self.addresses[0],
                &users_at(count, |n| n < count / 2),
                rate,
            ),
            count / 2..count,
        )
    }
}
