//! One simulated run, from the seed to the verdict.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tracing::subscriber::DefaultGuard;

use super::availability::Availability;
use super::book::Trace;
use super::calls::Calls;
use super::checks::Checks;
use super::clients::{Reader, User, welcome};
use super::cluster::{CLUSTER, Cluster, Shape, address};
use super::faults::Faults;
use super::loads::Loads;
use super::machine::Machine;
use super::network::Network;
use super::planted::PlantedBug;
use super::prober::Prober;
use super::residents::Residents;
use super::resumers::Resumer;
use super::rooms::Rooms;
use super::world::SimulatedSystem;
use super::{messages, randomness, warnings};
use crate::age::Age;
use crate::calls::Targets;
use crate::limits::Limits;
use crate::sockets::open;

/// Length of a step in simulated time.
const STEP: Duration = Duration::from_millis(1);

/// Time from the last fault until the cluster must have recovered. Broken streams must be noticed,
/// and delayed data must arrive.
const RECOVERY: Duration = Duration::from_secs(24);

/// Part of the recovery in which calls go on. Calls without faults cost time, and show little.
const LAST_CALLS: Duration = Duration::from_secs(4);

/// Maximum time after the recovery for a client at each gateway and a read at each node.
const SERVICE: Duration = Duration::from_secs(15);

/// Users whose clients resume.
const RESUMERS: usize = 3;

/// Entries between two snapshots in a run with slow loads. An absent node soon needs a snapshot.
const SHORT_LOG: u64 = 40;

/// Settings of a run.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) age: Age,
    pub(super) limits: Limits,
    /// Duration of the faults.
    pub(super) faults: Duration,
    pub(super) planted: PlantedBug,
    /// Whether single links break, too, and availability is checked.
    pub(super) partial: bool,
    /// Whether the first fault leaves the leader alone with a gateway.
    pub(super) strands_leader: bool,
    /// Whether loads take long, and most faults aim at them.
    pub(super) slow_loads: bool,
    /// Number of servers with session streams.
    pub(super) servers: usize,
    /// Whether clients also use topics with member rules.
    pub(super) rooms: bool,
    /// Whether services also store messages.
    pub(super) messages: bool,
}

/// Result of a run.
#[derive(Debug)]
pub(super) struct Verdict {
    pub(super) violation: Option<String>,
    pub(super) book: Trace,
    /// Simulated time.
    pub(super) time: Duration,
}

/// State of a run.
pub(super) struct SimulationRun {
    pub(super) cluster: Cluster,
    pub(super) clients: Machine,
    faults: Faults,
    pub(super) checks: Checks,
    /// `None` until the clients have started.
    calls: Option<Calls>,
    /// `None` until the clients have started, and without servers.
    residents: Option<Residents>,
    pub(super) book: Trace,
    pub(super) now: Duration,
    _warnings: DefaultGuard,
    _dir: tempfile::TempDir,
}

/// Executes a run; it needs its own thread.
pub(super) fn run(plan: &Plan) -> Verdict {
    let mut rng = Rng::with_seed(plan.seed);
    let mut shape = Shape::draw(&mut rng, plan.limits.clone(), plan.servers);
    if plan.slow_loads {
        shape.snapshot_every = SHORT_LOG;
    }
    let mut course = SimulationRun::new(plan, shape, &mut rng);

    course.start(&mut rng);
    let rooms = plan.rooms.then(|| Rooms::start(&mut course));
    if plan.messages {
        messages::start(&mut course);
    }
    course.go_wrong(plan.faults);
    course.recover();
    if let Some(rooms) = rooms {
        rooms.end(&mut course);
    }
    course.serve();
    course.end()
}

/// Temporary folder in memory, if possible: its files are small and synced often.
fn scratch() -> tempfile::TempDir {
    let builder = || {
        tempfile::Builder::new()
            .prefix("switchboard-simulation-")
            .to_owned()
    };
    let memory = builder().tempdir_in("/dev/shm");
    memory
        .or_else(|_| builder().tempdir())
        .expect("a temporary folder can be made")
}

impl SimulationRun {
    /// Makes this thread part of a simulated world, in which no process runs yet.
    pub(super) fn new(plan: &Plan, shape: Shape, rng: &mut Rng) -> Self {
        randomness::seed(plan.seed);
        let book = Trace::default();
        let warnings = warnings::listen(book.clone());
        let past = plan.age.past(plan.seed);
        book.pages().past = past;
        switchboard_runtime::simulation::shrink(&plan.limits.variable());

        let addresses: Vec<_> = (0..shape.machines()).map(|host| address(host, 0)).collect();
        let network = Network::new(rng.u64(..), &addresses, shape.weather.clone());
        let loads = Loads::new(plan.seed, book.clone());
        switchboard_runtime::simulation::enter(Arc::new(SimulatedSystem {
            network: network.clone(),
            book: book.clone(),
            loads: loads.clone(),
            used_serials: past.map_or(0, |past| past.serial),
        }));
        switchboard_node::probe::enter();
        book.note(format!("seed {}: {shape:?} after {past:?}", plan.seed));

        let dir = scratch();
        let mut cluster = Cluster::new(
            shape,
            dir.path().to_owned(),
            (network, book.clone()),
            loads,
            rng.fork(),
            plan.planted,
        );
        if let Some(past) = past {
            cluster.write_past(past);
        }
        let host = cluster.shape.machines() - 1;
        let clients = Machine::new(host, String::from("the clients"), rng);
        let seats = cluster
            .nodes
            .iter()
            .map(|seat| &seat.machine)
            .chain(cluster.gateways.iter().map(|seat| &seat.machine));
        let seats = seats.chain(cluster.servers.iter().map(|seat| &seat.machine));
        book.pages().names = seats.map(|machine| machine.name.clone()).collect();

        let faults = Faults::new(rng.fork(), plan);
        let mut checks = Checks::default();
        checks.availability = plan.partial.then(Availability::default);
        Self {
            cluster,
            clients,
            faults,
            checks,
            calls: None,
            residents: None,
            book,
            now: Duration::ZERO,
            _warnings: warnings,
            _dir: dir,
        }
    }

    fn start(&mut self, rng: &mut Rng) {
        for at in 0..self.cluster.nodes.len() {
            self.cluster.start_node(at, self.now);
        }
        for at in 0..self.cluster.gateways.len() {
            self.cluster.start_gateway(at, self.now);
        }
        for at in 0..self.cluster.servers.len() {
            self.cluster.start_server(at, self.now);
        }
        self.cluster.network.start(self.clients.host);
        let gateways = self.cluster.client_addresses();
        let names: Vec<String> = (0..self.cluster.shape.users)
            .map(|at| format!("user-{at}"))
            .collect();
        let mut users = Vec::new();
        for name in &names {
            for device in ["phone", "desk"] {
                let (gateways, book) = (gateways.clone(), self.book.clone());
                users.push(User {
                    name: name.clone(),
                    device: device.to_owned(),
                    gateways,
                    book,
                    rng: rng.fork(),
                });
            }
        }
        let readers = [rng.fork(), rng.fork()].map(|rng| self.reader(&names, rng));
        let (apis, book) = (self.cluster.api_addresses(), &self.book);
        let prober = Prober {
            gateways: gateways.clone(),
            apis: apis.clone(),
            book: book.clone(),
            rng: rng.fork(),
        };
        self.clients.start(self.now, |runtime| {
            for resumer in
                (0..RESUMERS).map(|at| Resumer::new(format!("resumer-{at}"), book.clone()))
            {
                runtime.spawn(
                    resumer
                        .clone()
                        .come_and_go(self.cluster.gateway_addresses(), rng.fork()),
                );
                runtime.spawn(resumer.push(apis.clone(), rng.fork()));
            }
            runtime.spawn(prober.run());
            for user in users {
                runtime.spawn(user.run());
            }
            for reader in readers {
                runtime.spawn(reader.run());
            }
            self.calls = Some(Calls::start(
                runtime,
                &Targets { gateways, apis },
                book.clone(),
                rng,
            ));
            self.residents = (!self.cluster.servers.is_empty())
                .then(|| Residents::start(runtime, &self.cluster, rng));
        });
    }

    fn reader(&self, users: &[String], rng: Rng) -> Reader {
        let named = self.cluster.peer_addresses().into_iter().zip(1..);
        let nodes: Vec<_> = named
            .map(|(address, id): (String, u64)| (format!("node {id}"), address))
            .collect();
        Reader::new(CLUSTER, &nodes, users, self.book.clone(), rng)
    }

    /// Advances all machines by one step, and checks the invariants.
    pub(super) fn step(&mut self) {
        self.now += STEP;
        self.book.set_now(self.now);
        self.cluster.network.tick(self.now);
        self.cluster.step(self.now);
        self.clients.step(self.now);
        for (host, how) in self.cluster.ended(self.now) {
            self.ended(host, how);
        }
        self.checks.look(&self.cluster, self.now);
        self.calls.iter_mut().for_each(Calls::follow);
        if let Some(residents) = &mut self.residents {
            residents.follow(&self.cluster, &self.clients);
        }
    }

    /// Handles a process that ended by itself. A gateway may have to end; a node may end only if
    /// its disk failed or it was asked to stop.
    fn ended(&mut self, host: usize, how: Result<(), String>) {
        let name = self.book.pages().names[host].clone();
        self.book.note(format!("{name} has ended: {how:?}"));
        if let Err(why) = how
            && host < self.cluster.nodes.len()
            && !why.contains("the simulated disk fails")
        {
            self.book
                .violate("nodes go on", format!("{name} has ended: {why}"));
        }
        self.checks.disturbed = self.now;
        self.faults.start_later(host, &self.cluster, self.now);
    }

    pub(super) fn is_over(&self) -> bool {
        self.book.violation().is_some()
    }

    fn go_wrong(&mut self, time: Duration) {
        while self.now < time && !self.is_over() {
            self.step();
            self.faults
                .step(&mut self.cluster, &mut self.checks, self.now);
        }
    }

    /// Heals all faults, and checks that the cluster recovers.
    fn recover(&mut self) {
        let until = self.now + RECOVERY;
        self.faults
            .heal(&mut self.cluster, &mut self.checks, self.now);
        self.cluster.set_weather(None);
        for at in 0..self.cluster.nodes.len() {
            self.cluster.disk(at).set_failing(false);
            let flush = self.cluster.shape.flush;
            self.cluster.set_flush(at, flush);
        }
        while self.now < until && !self.is_over() {
            self.step();
            self.faults
                .undo_due(&mut self.cluster, &mut self.checks, self.now);
            self.checks.calm = self.now + RECOVERY / 3 > until;
            if self.now + RECOVERY > until + LAST_CALLS {
                self.calls.iter_mut().for_each(Calls::stop_callers);
                self.residents.iter().for_each(Residents::stop_pushes);
            }
        }
        if self.is_over() {
            return;
        }
        if self.cluster.leader().is_none() {
            self.book.violate("the cluster recovers", "nobody leads");
        }
        for seat in &self.cluster.gateways {
            let held = seat
                .probe()
                .and_then(|probe| seat.machine.look(|| probe.is_held()));
            if held != Some(true) {
                self.book.violate(
                    "the cluster recovers",
                    format!("{} has no lease", seat.machine.name),
                );
            }
        }
    }

    /// Checks that every gateway and server accepts a new client, and every node answers a read.
    fn serve(&mut self) {
        if self.is_over() {
            return;
        }
        let reader = self.reader(&[], Rng::with_seed(0));
        let gateways = self.cluster.client_addresses();
        let book = self.book.clone();
        let asked = self.clients.begin(|runtime| {
            runtime.spawn(async move {
                for (at, gateway) in gateways.iter().enumerate() {
                    let socket = open(gateway, &format!("user=newcomer-{at}&device=phone")).await;
                    let is_welcome = match socket {
                        Some(mut socket) => welcome(&mut socket, Duration::from_secs(3)).await,
                        None => false,
                    };
                    if !is_welcome {
                        book.violate(
                            "the cluster serves",
                            format!("a newcomer is not welcome at {gateway}"),
                        );
                    }
                }
                for node in 0..reader.nodes() {
                    // The first read may use a stream that broke long ago, so one retry is allowed.
                    if !reader.read(node, "newcomer-0").await
                        && !reader.read(node, "newcomer-0").await
                    {
                        book.violate(
                            "the cluster serves",
                            format!("node {} answers no read", node + 1),
                        );
                    }
                }
            })
        });
        let asked = asked.expect("the clients run");
        let until = self.now + SERVICE;
        while !asked.is_finished() && self.now < until && !self.is_over() {
            self.step();
        }
        if !asked.is_finished() && !self.is_over() {
            self.book
                .violate("the cluster serves", format!("not within {SERVICE:?}"));
        }
        self.converge();
    }

    /// Checks that every node has applied all acknowledged revisions.
    fn converge(&mut self) {
        let until = self.now + Duration::from_secs(2);
        while self.now < until && !self.is_over() {
            self.step();
        }
        let acknowledged = self.book.pages().acknowledged;
        for seat in &self.cluster.nodes {
            let applied = seat.probe().map_or(0, |probe| probe.directory().revision());
            if applied < acknowledged && !self.is_over() {
                let what = format!(
                    "{} is at {applied}; {acknowledged} was acknowledged",
                    seat.machine.name
                );
                self.book.violate("the cluster converges", what);
            }
        }
    }

    pub(super) fn end(mut self) -> Verdict {
        self.calls.iter().for_each(Calls::end);
        self.residents.iter().for_each(Residents::end);
        self.clients.crash();
        for at in 0..self.cluster.servers.len() {
            self.cluster.crash_server(at, self.now, false);
        }
        for at in 0..self.cluster.gateways.len() {
            self.cluster.crash_gateway(at, self.now, false);
        }
        for at in 0..self.cluster.nodes.len() {
            self.cluster.crash_node(at, self.now, false);
        }
        Verdict {
            violation: self.book.violation(),
            book: self.book,
            time: self.now,
        }
    }
}
