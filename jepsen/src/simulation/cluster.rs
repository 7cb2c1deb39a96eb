//! Simulated cluster: directory nodes and gateways, each with the product's own code on a simulated
//! machine.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use switchboard_directory::{Handover, Per, Policy};
use switchboard_gateway::{self as gateway, Gateway};
use switchboard_node::probe::{Disk, Status};
use switchboard_node::{self as node, LogEngine, Node};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::book::Trace;
use super::loads::Loads;
use super::machine::Machine;
use super::network::{Host, LinkDelays, Network};
use super::planted::PlantedBug;
use super::servers::DeadServer;
use crate::age::Past;
use crate::limits::Limits;
use crate::server::Server;

/// Name of the simulated cluster.
pub(super) const CLUSTER: &str = "simulated";

/// Lease of the gateways and servers.
pub(super) const LEASE: Duration = Duration::from_secs(3);

/// Random settings of a run.
#[derive(Debug, Clone)]
pub(super) struct Shape {
    pub(super) nodes: usize,
    pub(super) gateways: usize,
    pub(super) servers: usize,
    pub(super) users: usize,
    pub(super) policies: Vec<Policy>,
    pub(super) snapshot_every: u64,
    pub(super) retain_events: usize,
    pub(super) flush: (Duration, Duration),
    pub(super) weather: LinkDelays,
    pub(super) limits: Limits,
}

impl Shape {
    pub(super) fn draw(rng: &mut Rng, limits: Limits, servers: usize) -> Self {
        let per = if rng.bool() { Per::User } else { Per::Device };
        let wait = |per| Policy::NewestWins {
            per,
            handover: Handover::Wait,
        };
        let gateways = rng.usize(2..=4);
        let policies = match rng.u32(0..6) {
            0 => vec![
                Policy::Multi {
                    max: rng.u32(1..4),
                    per
                };
                gateways
            ],
            1 => vec![Policy::OldestWins { per }; gateways],
            2 => vec![
                Policy::multi(3),
                Policy::OldestWins { per },
                wait(Per::User),
                wait(Per::Device),
            ],
            _ => vec![wait(per); gateways],
        };
        Self {
            nodes: if rng.u32(0..4) == 0 { 5 } else { 3 },
            gateways,
            servers,
            users: rng.usize(3..=8),
            policies,
            snapshot_every: rng.u64(40..400),
            retain_events: rng.usize(50..1000),
            flush: (
                Duration::from_micros(200),
                Duration::from_millis(rng.u64(1..8)),
            ),
            weather: LinkDelays {
                delay: (
                    Duration::from_micros(100),
                    Duration::from_millis(rng.u64(1..6)),
                ),
                late_one_in: rng.u32(50..500),
                late_by: Duration::from_millis(rng.u64(5..80)),
            },
            limits,
        }
    }

    pub(super) fn machines(&self) -> usize {
        self.nodes + self.gateways + self.servers + 1
    }

    /// Policy of a gateway.
    pub(super) fn policy(&self, at: usize) -> Policy {
        self.policies[at % self.policies.len()]
    }
}

/// Applies the shrunken limits that are settings. The first gateway keeps its full replica.
fn shrink(settings: &mut gateway::Settings, limits: &Limits, at: usize) {
    let clients = &mut settings.clients;
    for (flag, setting) in [
        ("--resume-messages-max", &mut clients.resume_messages_max),
        ("--resume-bytes-max", &mut clients.resume_bytes_max),
        (
            "--resume-bytes-in-all-max",
            &mut clients.resume_bytes_in_all_max,
        ),
        ("--outbox-messages-max", &mut clients.outbox_messages_max),
    ] {
        *setting = limits.get(flag).unwrap_or(*setting);
    }
    if let Some(ms) = limits.get("--resume-window") {
        clients.resume_window = Duration::from_millis(ms as u64);
    }
    if let Some(users) = limits.get("--replica").filter(|_| at > 0) {
        settings.replica = gateway::ReplicaMode::Lru(users);
    }
}

/// Address of a machine.
pub(super) fn address(host: Host, port: u16) -> SocketAddr {
    let last = u8::try_from(host + 1).expect("a simulation has few machines");
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)), port)
}

/// Port of directory nodes for peers.
const PEER: u16 = 7001;
/// Port of directory nodes for the HTTP API.
const API: u16 = 7000;
/// Port of gateways and servers for clients.
pub(super) const CLIENTS: u16 = 8001;
/// Port of gateways for the HTTP API.
const GATEWAY_API: u16 = 8101;

/// Probe of a running process.
pub(super) type Slot<P> = Arc<Mutex<Option<P>>>;

/// A process of the cluster, and its machine.
pub(super) struct SimulatedProcess<P> {
    pub(super) machine: Machine,
    probe: Slot<P>,
    task: Option<JoinHandle<Result<(), String>>>,
    stop: CancellationToken,
    /// Time since which the process has been down, frozen or cut off.
    pub(super) silent_since: Option<Duration>,
}

impl<P: Clone> SimulatedProcess<P> {
    fn new(machine: Machine) -> Self {
        Self {
            machine,
            probe: Slot::default(),
            task: None,
            stop: CancellationToken::new(),
            silent_since: None,
        }
    }

    /// Probe of the process; `None` until it has started.
    pub(super) fn probe(&self) -> Option<P> {
        self.probe
            .lock()
            .expect("nothing panics while it holds a probe")
            .clone()
    }

    /// Starts the process. `run` gets the place for its probe, and its signal to shut down.
    pub(super) fn start<F>(
        &mut self,
        now: Duration,
        run: impl FnOnce(Slot<P>, CancellationToken) -> F,
    ) where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        (self.silent_since, self.stop) = (None, CancellationToken::new());
        let running = run(Arc::clone(&self.probe), self.stop.clone());
        self.task = Some(self.machine.start(now, |runtime| runtime.spawn(running)));
    }

    /// Result of the process, if it has ended.
    fn ended(&mut self) -> Option<Result<(), String>> {
        if !self.task.as_ref()?.is_finished() {
            return None;
        }
        let task = self.task.take()?;
        let ended = self.machine.begin(|runtime| runtime.block_on(task))?;
        Some(ended.unwrap_or_else(|error| Err(format!("it panicked: {error}"))))
    }

    pub(super) fn forget(&mut self) {
        self.probe
            .lock()
            .expect("nothing panics while it holds a probe")
            .take();
        self.task = None;
        self.machine.crash();
    }

    /// Asks the process to shut down.
    pub(super) fn ask_to_stop(&self) {
        self.stop.cancel();
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }
}

/// Simulated cluster.
pub(super) struct Cluster {
    pub(super) shape: Shape,
    pub(super) nodes: Vec<SimulatedProcess<node::probe::Probe>>,
    pub(super) gateways: Vec<SimulatedProcess<gateway::probe::Probe>>,
    pub(super) servers: Vec<SimulatedProcess<Arc<Server>>>,
    pub(super) dead_servers: Vec<DeadServer>,
    pub(super) network: Network,
    pub(super) book: Trace,
    pub(super) loads: Loads,
    dir: PathBuf,
    pub(super) rng: Rng,
    planted: PlantedBug,
    /// Nodes with a slow or failing disk.
    pub(super) unwell: BTreeSet<Host>,
    /// Whether all links are slow.
    pub(super) is_stormy: bool,
}

impl Cluster {
    pub(super) fn new(
        shape: Shape,
        dir: PathBuf,
        (network, book): (Network, Trace),
        loads: Loads,
        mut rng: Rng,
        planted: PlantedBug,
    ) -> Self {
        let nodes = (0..shape.nodes).map(|at| {
            SimulatedProcess::new(Machine::new(at, format!("node {}", at + 1), &mut rng))
        });
        let nodes = nodes.collect();
        let gateways = (0..shape.gateways).map(|at| {
            SimulatedProcess::new(Machine::new(
                shape.nodes + at,
                format!("gateway gw-{}", at + 1),
                &mut rng,
            ))
        });
        let mut gateways: Vec<SimulatedProcess<_>> = gateways.collect();
        if let Some(drift_ppm) = planted.drift_ppm() {
            for seat in gateways.iter_mut() {
                seat.machine.drift_ppm = drift_ppm;
            }
        }
        let servers = (0..shape.servers).map(|at| {
            let host = shape.nodes + shape.gateways + at;
            SimulatedProcess::new(Machine::new(
                host,
                format!("server srv-{}", at + 1),
                &mut rng,
            ))
        });
        let (servers, dead_servers) = (servers.collect(), Vec::new());
        let (unwell, is_stormy) = (BTreeSet::new(), false);
        Self {
            shape,
            nodes,
            gateways,
            servers,
            dead_servers,
            network,
            book,
            loads,
            dir,
            rng,
            planted,
            unwell,
            is_stormy,
        }
    }

    fn data_dir(&self, at: usize) -> PathBuf {
        self.dir.join(format!("node-{}", at + 1))
    }

    /// Disk of a node.
    pub(super) fn disk(&self, at: usize) -> Disk {
        Disk::of(&self.data_dir(at))
    }

    pub(super) fn peer_addresses(&self) -> Vec<String> {
        (0..self.shape.nodes)
            .map(|at| address(at, PEER).to_string())
            .collect()
    }

    /// Addresses of the gateways and servers for clients.
    pub(super) fn client_addresses(&self) -> Vec<String> {
        [self.gateway_addresses(), self.server_addresses()].concat()
    }

    /// Addresses of the gateways for clients.
    pub(super) fn gateway_addresses(&self) -> Vec<String> {
        (0..self.shape.gateways)
            .map(|at| address(self.shape.nodes + at, CLIENTS).to_string())
            .collect()
    }

    pub(super) fn api_addresses(&self) -> Vec<String> {
        let port = |host| {
            if host < self.shape.nodes {
                API
            } else {
                GATEWAY_API
            }
        };
        (0..self.shape.nodes + self.shape.gateways)
            .map(|host| address(host, port(host)).to_string())
            .collect()
    }

    /// Sets the shortest and longest duration of a flush on a node.
    pub(super) fn set_flush(&mut self, at: usize, (least, most): (Duration, Duration)) {
        if (least, most) == self.shape.flush {
            self.unwell.remove(&at);
        } else {
            self.unwell.insert(at);
        }
        let mut rng = self.rng.fork();
        self.disk(at)
            .set_pace(move || least + (most - least).mul_f64(rng.f64()));
    }

    /// Changes the delays of all links, or restores the usual ones.
    pub(super) fn set_weather(&mut self, storm: Option<LinkDelays>) {
        self.is_stormy = storm.is_some();
        self.network
            .set_weather(storm.unwrap_or_else(|| self.shape.weather.clone()));
    }

    fn node_settings(&self, at: usize) -> node::Settings {
        let peers = (0..self.shape.nodes)
            .map(|at| (at as u64 + 1, address(at, PEER).to_string()))
            .collect();
        node::Settings {
            id: at as u64 + 1,
            cluster: CLUSTER.to_owned(),
            data_dir: self.data_dir(at),
            listen_api: address(at, API).to_string(),
            listen_peer: address(at, PEER).to_string(),
            peers,
            snapshot_every: self.shape.snapshot_every,
            disk_reserve: 0,
            retention: node::RetentionSettings {
                retain_events: Some(self.shape.retain_events),
                retain_bytes: Some(64 << 20),
                ..node::RetentionSettings::default()
            },
            log_engine: LogEngine::Memory,
            ..node::Settings::default()
        }
    }

    /// Creates the data directories of all nodes, as those of a cluster with this past.
    pub(super) fn write_past(&mut self, past: Past) {
        let nodes: Vec<_> = (0..self.shape.nodes)
            .map(|at| self.node_settings(at))
            .collect();
        let machine = &mut self.nodes[0].machine;
        let writing = node::probe::write_aged(&nodes, past.term, past.revision);
        machine
            .start(Duration::ZERO, |runtime| runtime.block_on(writing))
            .expect("new disks can be written");
        machine.crash();
    }

    pub(super) fn start_node(&mut self, at: usize, now: Duration) {
        self.set_flush(at, self.shape.flush);
        let disk = self.disk(at);
        disk.set_failing(false);
        disk.set_flaw(self.planted.flaw());
        let settings = self.node_settings(at);
        self.book.note(format!("node {} starts", at + 1));
        self.network.start(at);
        self.nodes[at].start(now, |slot, stop| async move {
            let node = Node::start(settings, stop)
                .await
                .map_err(|error| format!("it could not start: {error}"))?;
            *slot.lock().expect("nothing panics while it holds a probe") = Some(node.probe.clone());
            node.wait().await.map_err(|fatal| fatal.to_string())
        });
    }

    pub(super) fn start_gateway(&mut self, at: usize, now: Duration) {
        self.start_gateway_with(at, now, |_| {});
    }

    /// Starts a gateway after `change` has edited its settings.
    pub(super) fn start_gateway_with(
        &mut self,
        at: usize,
        now: Duration,
        change: impl FnOnce(&mut gateway::Settings),
    ) {
        let host = self.shape.nodes + at;
        let mut settings = gateway::Settings {
            id: format!("gw-{}", at + 1),
            cluster: CLUSTER.to_owned(),
            directory: self.peer_addresses(),
            listen_clients: address(host, CLIENTS).to_string(),
            anonymous_clients: true,
            listen_api: address(host, GATEWAY_API).to_string(),
            listen_peer: address(host, 8201).to_string(),
            policy: self.shape.policy(at),
            lease: LEASE,
            ..gateway::Settings::default()
        };
        shrink(&mut settings, &self.shape.limits, at);
        change(&mut settings);

        self.book.note(format!("gateway gw-{} starts", at + 1));
        self.network.start(host);
        self.gateways[at].start(now, |slot, stop| async move {
            let started = Gateway::start(settings, stop, CancellationToken::new()).await;
            let running = started.map_err(|error| format!("it could not start: {error}"))?;
            *slot.lock().expect("nothing panics while it holds a probe") =
                Some(running.probe.clone());
            running.wait().await.map_err(|error| error.to_string())
        });
    }

    /// Ends the process of a node. Without power, some of its unsynced writes are lost, too.
    pub(super) fn crash_node(&mut self, at: usize, now: Duration, powered: bool) {
        self.network.stop(at, powered);
        self.loads.interrupt(at);
        let seat = &mut self.nodes[at];
        seat.silent_since.get_or_insert(now);
        seat.forget();
        let disk = self.disk(at);
        let unsynced = disk.unsynced();
        // Written data survives the end of the process alone.
        let kept = if powered {
            unsynced
        } else {
            self.rng.usize(0..=unsynced)
        };
        disk.crash(kept);
        let how = if powered {
            "is killed"
        } else {
            "loses its power"
        };
        self.book.note(format!(
            "node {} {how}; {kept} of {unsynced} unsynced writes are kept",
            at + 1
        ));
    }

    pub(super) fn crash_gateway(&mut self, at: usize, now: Duration, powered: bool) {
        self.network.stop(self.shape.nodes + at, powered);
        let seat = &mut self.gateways[at];
        seat.silent_since.get_or_insert(now);
        seat.forget();
        let how = if powered {
            "is killed"
        } else {
            "loses its power"
        };
        self.book.note(format!("gateway gw-{} {how}", at + 1));
    }

    /// Lets every process run until `now`, in a different order at each step.
    pub(super) fn step(&mut self, now: Duration) {
        let all = self.nodes.len() + self.gateways.len();
        let first = self.rng.usize(0..all);
        for at in (first..all).chain(0..first) {
            match at.checked_sub(self.nodes.len()) {
                None => self.nodes[at].machine.step(now),
                Some(at) => self.gateways[at].machine.step(now),
            }
        }
        self.servers
            .iter_mut()
            .for_each(|seat| seat.machine.step(now));
    }

    /// Processes that have ended by themselves, with their results.
    pub(super) fn ended(&mut self, now: Duration) -> Vec<(Host, Result<(), String>)> {
        let mut ended = Vec::new();
        for at in 0..self.nodes.len() {
            if let Some(how) = self.nodes[at].ended() {
                // The folder has a different name in each run, and the trace must not.
                let dir = self.dir.display().to_string();
                ended.push((at, how.map_err(|why| why.replace(&dir, "its folder"))));
                self.crash_node(at, now, true);
            }
        }
        for at in 0..self.gateways.len() {
            if let Some(how) = self.gateways[at].ended() {
                ended.push((self.nodes.len() + at, how));
                self.crash_gateway(at, now, true);
            }
        }
        if let Some(how) = self.servers.iter_mut().find_map(SimulatedProcess::ended) {
            panic!("a server of the test has ended: {how:?}");
        }
        ended
    }

    /// Status of a node; `None` until it has started.
    pub(super) fn status(&self, at: usize) -> Option<Status> {
        let seat = &self.nodes[at];
        let probe = seat.probe()?;
        seat.machine.look(|| probe.status())
    }

    /// Nodes that load their state.
    pub(super) fn loading_nodes(&self) -> Vec<Host> {
        (0..self.nodes.len())
            .filter(|at| self.loads.is_loading(*at))
            .collect()
    }

    /// Leader of the latest term, according to the nodes.
    pub(super) fn leader(&self) -> Option<(usize, u64)> {
        let leaders = self
            .nodes
            .iter()
            .enumerate()
            .filter_map(|(at, seat)| Some((at, seat.probe()?.leads()?)));
        leaders.max_by_key(|(_, term)| *term)
    }
}
