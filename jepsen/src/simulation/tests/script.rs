//! Vocabulary of scenarios: processes, faults and simulated time.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use fastrand::Rng;
use futures_util::FutureExt;
use switchboard_directory::{Handover, Per, Policy};
use switchboard_gateway::Settings;
use switchboard_test_support::effort;
use tokio::task::JoinHandle;

use self::Process::{Gateway, Node};
use crate::age::Age;
use crate::limits::Limits;
use crate::simulation::cluster::{LEASE, Shape};
use crate::simulation::course::{Plan, SimulationRun};
use crate::simulation::faults::thaw;
use crate::simulation::network::{Host, LinkDelays};
use crate::simulation::planted::PlantedBug;
use crate::simulation::runs::LAST_LINES;

/// Variable with the seed of a scenario that runs in this process.
const SEED: &str = "SWITCHBOARD_SCENARIO_SEED";

/// Time within which a silent gateway leaves the directory, as `guarantees.md` promises.
pub(super) const CLEAN_UP: Duration = LEASE.saturating_add(Duration::from_millis(500));

/// Time for a change of leader: two elections.
pub(super) const FAILOVER: Duration = Duration::from_millis(1200);

/// Time for an event that waits for no timer.
pub(super) const SOON: Duration = Duration::from_millis(500);

/// Time for the start of a process, or for an answer that waits for a timer.
pub(super) const PATIENCE: Duration = Duration::from_secs(15);

pub(super) const SHARED: Policy = Policy::Multi {
    max: 16,
    per: Per::User,
};
pub(super) const NEWEST_WINS: Policy = Policy::NewestWins {
    per: Per::User,
    handover: Handover::Wait,
};
pub(super) const OLDEST_WINS: Policy = Policy::OldestWins { per: Per::User };

/// Process of the cluster, with its number from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Process {
    Node(usize),
    Gateway(usize),
}

/// Runs a scenario in a cluster that has a leader, and machines for two gateways with these
/// policies. Each seed runs in a new process of the calling test.
pub(super) fn simulate(
    nodes: usize,
    policies: [Policy; 2],
    steps: impl FnOnce(&mut Script) + Send,
) {
    let Ok(seed) = env::var(SEED) else {
        for seed in 1..=effort(1, 10) {
            run_in_new_process(seed);
        }
        return;
    };

    switchboard_api::telemetry::install_metrics();

    // A separate thread, because this one may have drawn random numbers already.
    let seed = seed.parse().expect("the seed is a number");
    thread::scope(|scope| {
        scope.spawn(|| Script::new(seed, nodes, policies).run(steps));
    });
}

fn run_in_new_process(seed: u64) {
    let test = thread::current();
    let name = test.name().expect("the thread of a test has its name");
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", name])
        .env(SEED, seed.to_string())
        .output()
        .unwrap();

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains(" 1 passed"),
        "{SEED}={seed}: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Simulated cluster under the control of a scenario. Time passes only within its methods.
pub(super) struct Script {
    pub(super) run: SimulationRun,
}

impl Script {
    fn new(seed: u64, nodes: usize, policies: [Policy; 2]) -> Self {
        let plan = Plan {
            seed,
            age: Age::New,
            limits: Limits::default(),
            faults: Duration::ZERO,
            planted: PlantedBug::Nothing,
            partial: false,
            strands_leader: false,
            slow_loads: false,
            servers: 0,
            rooms: false,
            messages: false,
        };
        let quick = (Duration::from_micros(100), Duration::from_millis(2));
        let mut rng = Rng::with_seed(seed);
        let shape = Shape {
            nodes,
            gateways: policies.len(),
            policies: policies.to_vec(),
            flush: quick,
            weather: LinkDelays {
                delay: quick,
                late_one_in: 0,
                late_by: Duration::ZERO,
            },
            ..Shape::draw(&mut rng, Limits::default(), 0)
        };
        Self {
            run: SimulationRun::new(&plan, shape, &mut rng),
        }
    }

    fn run(mut self, steps: impl FnOnce(&mut Self)) {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.run.cluster.network.start(self.run.clients.host);
            self.run.clients.start(Duration::ZERO, |_| {});
            for at in 0..self.run.cluster.nodes.len() {
                self.run.cluster.start_node(at, Duration::ZERO);
            }
            self.until(PATIENCE, "a node leads", |script| script.leader());
            steps(&mut self);
        }));

        let lines = self.run.book.lines();
        self.run.end();
        if let Err(panic) = outcome {
            println!(
                "{}",
                lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
            );
            resume_unwind(panic);
        }
    }

    /// Starts both gateways, and waits for their leases.
    pub(super) fn start_gateways(&mut self) {
        self.start_gateways_with(|_| {});
    }

    /// Starts both gateways with changed settings, and waits for their leases.
    pub(super) fn start_gateways_with(&mut self, change: fn(&mut Settings)) {
        for gateway in [Gateway(1), Gateway(2)] {
            self.start(gateway, change);
        }
        for gateway in [Gateway(1), Gateway(2)] {
            self.until_ready(PATIENCE, gateway);
        }
    }

    /// Starts a gateway with changed settings.
    pub(super) fn start(&mut self, gateway: Process, change: fn(&mut Settings)) {
        self.run
            .cluster
            .start_gateway_with(gateway.index(), self.run.now, change);
    }

    pub(super) fn kill(&mut self, process: Process) {
        let now = self.run.now;
        match process {
            Node(_) => {
                self.run.cluster.crash_node(process.index(), now, true);
                self.run.checks.disturbed = now;
            }
            Gateway(_) => self.run.cluster.crash_gateway(process.index(), now, true),
        }
    }

    /// Kills a node if it runs, and starts it with a load of this duration.
    pub(super) fn restart(&mut self, node: Process, load: Duration) {
        self.kill(node);
        self.set_load_time(load);
        self.run.cluster.start_node(node.index(), self.run.now);
        self.until(SOON, "the node starts", |script| {
            let status = script.run.cluster.status(node.index())?;
            (script.is_loading(node) || status.applied > 0).then_some(())
        });
    }

    /// Sets the duration of the loads that begin from now on.
    pub(super) fn set_load_time(&self, load: Duration) {
        let ms = u64::try_from(load.as_millis()).unwrap();
        self.run.cluster.loads.set_durations(ms..=ms);
    }

    pub(super) fn is_loading(&self, node: Process) -> bool {
        self.run.cluster.loads.is_loading(node.index())
    }

    pub(super) fn freeze(&mut self, process: Process) {
        let machine = match process {
            Node(_) => &mut self.run.cluster.nodes[process.index()].machine,
            Gateway(_) => {
                let gateway = &mut self.run.cluster.gateways[process.index()];
                gateway.silent_since = Some(self.run.now);
                &mut gateway.machine
            }
        };
        machine.frozen = true;
        self.run.book.note(format!("{} is frozen", machine.name));
    }

    /// Makes each further flush of a node take this time.
    pub(super) fn set_flush(&mut self, node: Process, time: Duration) {
        self.run.cluster.set_flush(node.index(), (time, time));
    }

    pub(super) fn thaw(&mut self, process: Process) {
        let SimulationRun {
            cluster, book, now, ..
        } = &mut self.run;
        match process {
            Node(_) => thaw(&mut cluster.nodes[process.index()], book, *now),
            Gateway(_) => thaw(&mut cluster.gateways[process.index()], book, *now),
        }
    }

    /// Breaks or restores all links between two groups of processes.
    pub(super) fn set_cut(&self, ones: &[Process], others: &[Process], is_cut: bool) {
        let network = &self.run.cluster.network;
        for one in ones {
            for other in others {
                network.set_cut(self.host(*one), self.host(*other), is_cut);
                network.set_cut(self.host(*other), self.host(*one), is_cut);
            }
        }
    }

    /// Resets all streams between two processes.
    pub(super) fn reset_streams(&self, one: Process, other: Process) {
        self.run
            .cluster
            .network
            .reset(self.host(one), self.host(other));
    }

    pub(super) fn now(&self) -> Duration {
        self.run.now
    }

    fn step(&mut self) {
        // Frozen nodes can't end a session in time.
        if self
            .run
            .cluster
            .nodes
            .iter()
            .any(|node| node.machine.frozen)
        {
            self.run.checks.disturbed = self.run.now;
        }

        self.run.step();
        if let Some(violation) = self.run.book.violation() {
            panic!("violation of {violation}");
        }
    }

    pub(super) fn wait(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.step();
        }
    }

    /// Calls `look` after each step until it returns a value, which must happen `within` that time.
    #[track_caller]
    pub(super) fn until<T>(
        &mut self,
        within: Duration,
        what: &str,
        mut look: impl FnMut(&mut Self) -> Option<T>,
    ) -> T {
        let end = self.now() + within;
        loop {
            let found = look(self);
            assert!(self.now() <= end, "not within {within:?}: {what}");
            if let Some(found) = found {
                return found;
            }
            self.step();
        }
    }

    /// Polls work once, on the machine of the clients.
    pub(super) fn poll<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.run.clients.look(|| work.now_or_never()).flatten()
    }

    /// Completes work on the machine of the clients.
    #[track_caller]
    pub(super) fn finish<T>(&mut self, what: &str, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        self.until(PATIENCE, what, |script| script.poll(&mut work))
    }

    /// Starts work on the machine of the clients, which goes on beside the next steps.
    pub(super) fn begin<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.run
            .clients
            .begin(|runtime| runtime.spawn(work))
            .expect("the clients run")
    }

    pub(super) fn nodes(&self) -> Vec<Process> {
        (1..=self.run.cluster.nodes.len()).map(Node).collect()
    }

    pub(super) fn leader(&self) -> Option<Process> {
        self.run.cluster.leader().map(|(at, _)| Node(at + 1))
    }

    pub(super) fn follower(&self) -> Process {
        let leader = self.leader().expect("a node leads");
        self.nodes()
            .into_iter()
            .find(|node| *node != leader)
            .expect("there are several nodes")
    }

    /// Whether a gateway has a lease by its own clock.
    pub(super) fn has_lease(&self, gateway: Process) -> bool {
        let gateway = &self.run.cluster.gateways[gateway.index()];
        gateway
            .probe()
            .is_some_and(|probe| gateway.machine.look(|| probe.is_held()) == Some(true))
    }

    /// Waits until a gateway has a lease and takes clients.
    #[track_caller]
    pub(super) fn until_ready(&mut self, within: Duration, gateway: Process) {
        self.until(within, "the gateway is ready", |script| {
            (script.has_lease(gateway) && script.get(gateway, "/readyz").status == 200)
                .then_some(())
        });
    }

    /// Waits until the log has no connection of a user.
    #[track_caller]
    pub(super) fn until_offline(&mut self, within: Duration, user: &str) {
        self.until(within, "the user is offline", |script| {
            let trace = script.run.book.pages();
            trace
                .newest()?
                .connections_of(user)
                .is_empty()
                .then_some(())
        });
    }

    /// Waits until a gateway ends by itself, and returns the line of the trace with its result.
    #[track_caller]
    pub(super) fn until_ended(&mut self, within: Duration, gateway: Process) -> String {
        let at = gateway.index();
        self.until(within, "the gateway ends", |script| {
            (!script.run.cluster.gateways[at].machine.runs()).then_some(())
        });

        let start = format!("{} has ended", self.run.cluster.gateways[at].machine.name);
        let mut lines = self.run.book.lines().into_iter();
        lines
            .rfind(|line| line.contains(&start))
            .expect("the trace has every end")
    }

    fn host(&self, process: Process) -> Host {
        match process {
            Node(_) => process.index(),
            Gateway(_) => self.run.cluster.nodes.len() + process.index(),
        }
    }

    pub(super) fn api_address(&self, process: Process) -> String {
        self.run
            .cluster
            .api_addresses()
            .swap_remove(self.host(process))
    }

    pub(super) fn client_address(&self, gateway: Process) -> String {
        self.run
            .cluster
            .gateway_addresses()
            .swap_remove(gateway.index())
    }
}

impl Process {
    /// Index among the nodes, or among the gateways.
    pub(super) fn index(self) -> usize {
        let (Node(number) | Gateway(number)) = self;
        number - 1
    }
}
