//! Servers with one router, their clients, and the processes behind that router.

use std::any::Any;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use switchboard_test_kit::installed_as;
use tokio::time::Instant;

use super::commands::{Load, command, users_at};
use crate::crowd::PATIENCE;
use crate::floors::{Program, connect_within};
use crate::peers::callers::Protocol;
use crate::peers::clients::{Clients, Dialect};
use crate::peers::{System, servers};
use crate::processes::{Cluster, Process};

/// Way from a user's name to the server with that user's socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Router {
    Switchboard,
    Registry,
    PubSub,
}

/// Processes behind a router.
struct Backend {
    /// Addresses, which the servers take in turn.
    addresses: Vec<String>,
    pids: Vec<u32>,
    _processes: Box<dyn Any>,
}

impl Backend {
    /// Two carriers. The directory nodes count, too.
    async fn switchboard(cluster: &Cluster) -> Self {
        let carriers = [cluster.gateway(1, "3s").await, cluster.gateway(2, "3s").await];
        Self {
            addresses: carriers.iter().map(|carrier| carrier.api.clone()).collect(),
            pids: carriers.iter().chain(&cluster.nodes).map(Process::pid).collect(),
            _processes: Box::new(carriers),
        }
    }

    async fn redis(cluster: &Cluster, host: usize) -> Option<Self> {
        let (redis, address) = servers::redis(cluster, host).await?;
        Some(Self { addresses: vec![address], pids: redis.ids(), _processes: Box::new(redis) })
    }
}

pub(super) struct Fleet {
    pub(super) router: Router,
    /// Addresses of the servers.
    pub(super) addresses: Vec<String>,
    /// Its first process ids are those of the servers, in the same order.
    pub(super) system: Rc<System>,
}

impl Fleet {
    /// Starts the servers, and spreads the clients over them. `None` without Node or Redis.
    pub(super) async fn start(
        cluster: &Cluster,
        script: &Path,
        router: Router,
        count: usize,
        ttl: Duration,
    ) -> Option<Self> {
        let node = installed_as(&["node"])?;
        let (name, argument, first_host, backend) = match router {
            Router::Switchboard => ("Switchboard", "switchboard", 20, Backend::switchboard(cluster).await),
            Router::Registry => ("Redis registry", "registry", 40, Backend::redis(cluster, 39).await?),
            Router::PubSub => ("Redis pub-sub to all", "pub-sub", 60, Backend::redis(cluster, 59).await?),
        };
        let (mut programs, mut addresses, ttl_ms) = (Vec::new(), Vec::new(), ttl.as_millis().to_string());
        for (n, target) in (0..count).zip(backend.addresses.iter().cycle()) {
            let host = cluster.host(first_host + n);
            programs
                .push(Program::run(Command::new(&node).arg(script).args([&host, "8000", argument, target, &ttl_ms])));
            addresses.push(format!("{host}:8000"));
        }
        for address in &addresses {
            drop(connect_within(address, PATIENCE).await);
        }
        let system = System {
            name,
            pids: programs.iter().map(Program::id).chain(backend.pids.iter().copied()).collect(),
            entrance: addresses[0].clone(),
            exit_pid: programs[count - 1].id(),
            protocol: Protocol::Http,
            clients: Clients::spread(&addresses, Dialect::OwnServer).await,
            _processes: Box::new((programs, backend)),
        };
        Some(Self { router, addresses, system: Rc::new(system) })
    }

    /// Lets the first server push to the users of the first half of the servers. Returns the bytes
    /// that one of the other half reads for each push.
    pub(super) async fn uninvolved_bytes(&self, time: Duration) -> f64 {
        let count = self.addresses.len();
        let uninvolved = &self.system.pids[count / 2..count];
        let read = || uninvolved.iter().copied().map(bytes_read).sum::<u64>();
        let (load, before) = (Load::of_one(&self.addresses[0], &users_at(count, |n| n < count / 2)), read());
        let pushes = load.run(time).await;
        self.system.clients.settled().await;
        (read() - before) as f64 / pushes as f64 / uninvolved.len() as f64
    }

    /// Kills a server. Returns the time until the first server finds none of its users online.
    pub(super) async fn ms_until_offline(&self, victim: usize) -> f64 {
        let users = json!({ "users": users_at(self.addresses.len(), |n| n == victim) });
        assert_eq!(command(&self.addresses[0], "online", &users).await, 1, "{}: nobody is online", self.system.name);
        let pid = Pid::from_raw(self.system.pids[victim].cast_signed()).expect("a process has an id");
        let killed = Instant::now();
        kill_process(pid, Signal::KILL).expect("the server runs");
        command(&self.addresses[0], "offline", &users).await;
        killed.elapsed().as_secs_f64() * 1e3
    }
}

/// Bytes that a process has read so far, from sockets and anything else.
fn bytes_read(pid: u32) -> u64 {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).expect("the process runs");
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).expect("the kernel counts reads")
}
