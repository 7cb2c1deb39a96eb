//! Faults of a simulation, drawn from the seed and undone after a while.

mod loads;
pub(super) mod servers;

use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;

use super::book::Trace;
use super::checks::Checks;
use super::cluster::{Cluster, SimulatedProcess};
use super::course::Plan;
use super::loads::INSTANT_MS;
use super::network::LinkDelays;
use servers::Opening;

/// Duration of broken links, in ms.
const CUT_MS: (u64, u64) = (200, 9000);

/// Time for which a single broken link is the only fault. It is longer than a failover.
const ALONE: Duration = Duration::from_secs(7);

/// Durations of loads under faults, in ms.
const LOAD_MS: RangeInclusive<u64> = 0..=1500;

/// The same durations in a run with slow loads.
const SLOW_LOAD_MS: RangeInclusive<u64> = 500..=10_000;

/// Action that undoes a fault.
#[derive(Debug, Clone)]
enum Undo {
    StartNode(usize),
    StartGateway(usize),
    StartServer(usize),
    ThawNode(usize),
    ThawGateway(usize),
    ThawServer(usize),
    /// Links to restore.
    Mend(Vec<(usize, usize)>),
    Disk(usize),
    Weather,
}

/// Faults of one run.
#[derive(Debug)]
pub(super) struct Faults {
    rng: Rng,
    next: Duration,
    /// Pending actions, each with its time.
    undoing: Vec<(Duration, Undo)>,
    /// Shortest and longest pause between two faults, in ms.
    pause: (u64, u64),
    /// Whether the next fault leaves the leader alone with a gateway.
    strands_leader: bool,
    /// Whether loads take long, and most faults aim at them.
    slow_loads: bool,
    /// Next fault, at the start of a run with servers.
    opening: Option<Opening>,
}

impl Faults {
    pub(super) fn new(mut rng: Rng, plan: &Plan) -> Self {
        let slow = rng.bool();
        let pause = if slow { (800, 5000) } else { (100, 2000) };
        let opening = (plan.servers > 0 && !plan.strands_leader).then_some(Opening::KilledServer);
        let next = if opening.is_some() {
            servers::FIRST
        } else {
            Duration::from_secs(4)
        };
        Self {
            rng,
            next,
            undoing: Vec::new(),
            pause,
            strands_leader: plan.strands_leader,
            slow_loads: plan.slow_loads,
            opening,
        }
    }

    fn soon(&mut self, (least, most): (u64, u64)) -> Duration {
        Duration::from_millis(self.rng.u64(least..most))
    }

    /// Undoes due faults, and injects the next one if its time has come.
    pub(super) fn step(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        self.undo_due(cluster, checks, now);
        if now < self.next {
            return;
        }
        if let Some(opening) = self.opening.take() {
            self.open(opening, cluster, now);
        } else if !self.strands_leader {
            self.next = now + self.soon(self.pause);
            self.strike(cluster, checks, now);
        } else if let Some((leader, _)) = cluster.leader() {
            self.strands_leader = false;
            self.strand(cluster, checks, leader, now);
        }
    }

    /// Undoes due faults.
    pub(super) fn undo_due(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let (due, later) = std::mem::take(&mut self.undoing)
            .into_iter()
            .partition(|(at, _)| *at <= now);
        self.undoing = later;
        for (_, undo) in due {
            undo_one(cluster, checks, &undo, now);
        }
    }

    /// Undoes all faults.
    pub(super) fn heal(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        for (_, undo) in std::mem::take(&mut self.undoing) {
            undo_one(cluster, checks, &undo, now);
        }
        cluster.network.heal();
        cluster.loads.set_durations(INSTANT_MS);
        cluster.book.note("everything is whole again");
    }

    /// Schedules the restart of a process that ended by itself.
    pub(super) fn start_later(&mut self, host: usize, cluster: &Cluster, now: Duration) {
        let at = now + self.soon((100, 2000));
        let undo = match host.checked_sub(cluster.nodes.len()) {
            None => Undo::StartNode(host),
            Some(at) => Undo::StartGateway(at),
        };
        self.undoing.push((at, undo));
    }

    fn strike(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let durations_ms = if self.slow_loads {
            SLOW_LOAD_MS
        } else {
            LOAD_MS
        };
        cluster.loads.set_durations(durations_ms);

        if self.slow_loads && self.rng.u32(0..3) > 0 {
            return self.strike_load(cluster, checks, now);
        }
        if !cluster.servers.is_empty() && self.rng.bool() {
            return self.strike_server(cluster, checks, now);
        }
        let node = self.rng.usize(0..cluster.nodes.len());
        let gateway = self.rng.usize(0..cluster.gateways.len());
        // The leader is hit more often, because its failure has the largest effect.
        let node = match cluster.leader() {
            Some((leader, _)) if self.rng.u32(0..3) == 0 => leader,
            _ => node,
        };
        // Without partial failures, the range stays the same, so that old seeds give the same runs.
        let kinds = if checks.availability.is_some() {
            36
        } else {
            24
        };
        match self.rng.u32(0..kinds) {
            0..=2 => self.crash_node(cluster, checks, node, now),
            3 => self.cut_all_power(cluster, checks, now),
            4..=5 => self.freeze_node(cluster, checks, node, now),
            6..=7 => self.freeze_gateway(cluster, gateway, now),
            8..=10 => self.partition(cluster, checks, now),
            11..=12 => self.cut_off_gateway(cluster, gateway, now),
            13..=14 => self.slow_disk(cluster, checks, node, now),
            15 => self.fail_disk(cluster, checks, node, now),
            16..=17 => self.crash_gateway(cluster, gateway, now),
            18 => self.stop_in_order(cluster, checks, node, gateway, now),
            19 => self.hand_over(cluster, checks, now),
            20..=21 => self.reset_streams(cluster, checks, now),
            22 => self.storm(cluster, checks, now),
            23 => self.jump(cluster, node, gateway),
            _ => self.cut_pair(cluster, checks, (node, gateway), now),
        }
    }

    fn crash_node(&mut self, cluster: &mut Cluster, checks: &mut Checks, at: usize, now: Duration) {
        if !cluster.nodes[at].machine.runs() {
            return;
        }
        let powered = self.rng.bool();
        cluster.crash_node(at, now, powered);
        cluster.book.count("nodes crashed");
        checks.disturbed = now;
        let until = now + self.soon((50, 6000));
        self.undoing.push((until, Undo::StartNode(at)));
    }

    fn cut_all_power(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        cluster.book.count("power cuts of all");
        for at in 0..cluster.nodes.len() {
            if cluster.nodes[at].machine.runs() {
                cluster.crash_node(at, now, false);
                let until = now + self.soon((100, 3000));
                self.undoing.push((until, Undo::StartNode(at)));
            }
        }
        checks.disturbed = now;
    }

    fn freeze_node(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        at: usize,
        now: Duration,
    ) {
        let seat = &mut cluster.nodes[at];
        if !seat.machine.runs() || seat.machine.frozen {
            return;
        }
        seat.machine.frozen = true;
        checks.disturbed = now;
        cluster.book.note(format!("node {} is frozen", at + 1));
        cluster.book.count("nodes frozen");
        let until = now + self.soon((100, 8000));
        self.undoing.push((until, Undo::ThawNode(at)));
    }

    fn freeze_gateway(&mut self, cluster: &mut Cluster, at: usize, now: Duration) {
        let seat = &mut cluster.gateways[at];
        if !seat.machine.runs() || seat.machine.frozen {
            return;
        }
        seat.machine.frozen = true;
        seat.silent_since = Some(now);
        cluster
            .book
            .note(format!("gateway gw-{} is frozen", at + 1));
        cluster.book.count("gateways frozen");
        let until = now + self.soon((200, 8000));
        self.undoing.push((until, Undo::ThawGateway(at)));
    }

    /// Splits the nodes into two sides, half of the time with the gateways and servers, or breaks
    /// all links from one node.
    fn partition(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let nodes = cluster.nodes.len();
        let mut links = Vec::new();
        let one_way = self.rng.u32(0..3) == 0;
        if one_way {
            let from = self.rng.usize(0..nodes);
            links.extend((0..nodes).filter(|to| *to != from).map(|to| (from, to)));
        } else {
            let gateways = if self.rng.bool() {
                cluster.gateways.len() + cluster.servers.len()
            } else {
                0
            };
            let side: Vec<bool> = (0..nodes + gateways).map(|_| self.rng.bool()).collect();
            for from in 0..side.len() {
                links.extend(
                    (0..side.len())
                        .filter(|to| side[from] != side[*to])
                        .map(|to| (from, to)),
                );
            }
        }
        checks.disturbed = now;
        cluster.book.count("partitions");
        self.cut(cluster, links, CUT_MS, now);
    }

    /// Separates the leader and one gateway from all others, for longer than an election and a
    /// lease. Random partitions are rarely this one, which only confirmed renewals survive.
    fn strand(&mut self, cluster: &mut Cluster, checks: &mut Checks, leader: usize, now: Duration) {
        let (nodes, gateways) = (cluster.nodes.len(), cluster.gateways.len());
        let stranded = [leader, nodes + self.rng.usize(0..gateways)];
        let others = (0..nodes + gateways).filter(|host| !stranded.contains(host));
        let links = others
            .flat_map(|other| stranded.map(|host| [(host, other), (other, host)]))
            .flatten()
            .collect();
        checks.disturbed = now;
        cluster.book.count("partitions");
        self.next = now + ALONE;
        self.cut(cluster, links, (CUT_MS.1 - 1000, CUT_MS.1), now);
    }

    fn cut_off_gateway(&mut self, cluster: &mut Cluster, at: usize, now: Duration) {
        let host = cluster.nodes.len() + at;
        let (from, to) = (self.rng.u32(0..3) != 0, self.rng.u32(0..3) != 0);
        let mut links = Vec::new();
        for node in 0..cluster.nodes.len() {
            links.extend(
                [(from, (host, node)), (to, (node, host))]
                    .iter()
                    .filter(|(cut, _)| *cut)
                    .map(|(_, l)| *l),
            );
        }
        cluster.book.count("gateways cut off");
        self.cut(cluster, links, CUT_MS, now);
    }

    /// Breaks the link between the leader and one gateway, or between two nodes, in one or both
    /// directions. Both processes still reach all others.
    fn cut_pair(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        (node, gateway): (usize, usize),
        now: Duration,
    ) {
        let nodes = cluster.nodes.len();
        let leader = cluster.leader().map_or(node, |(leader, _)| leader);
        let (node, other) = if self.rng.bool() {
            (leader, nodes + gateway)
        } else {
            (node, (node + self.rng.usize(1..nodes)) % nodes)
        };
        if other < nodes {
            checks.disturbed = now;
        }
        let links = match self.rng.u32(0..4) {
            0 => vec![(node, other)],
            1 => vec![(other, node)],
            _ => vec![(node, other), (other, node)],
        };
        cluster.book.count("pairs cut");
        // No other fault follows for a while, so that the checks show whether the cluster overcomes
        // this one.
        self.next = now + ALONE;
        let alone_ms = u64::try_from(ALONE.as_millis()).unwrap_or(0);
        self.cut(cluster, links, (alone_ms, alone_ms + 2_000), now);
    }

    fn cut(
        &mut self,
        cluster: &mut Cluster,
        links: Vec<(usize, usize)>,
        lasts_ms: (u64, u64),
        now: Duration,
    ) {
        for (from, to) in &links {
            cluster.network.set_cut(*from, *to, true);
        }
        cluster.book.note(format!("links are cut: {links:?}"));
        let until = now + self.soon(lasts_ms);
        self.undoing.push((until, Undo::Mend(links)));
    }

    fn slow_disk(&mut self, cluster: &mut Cluster, checks: &mut Checks, at: usize, now: Duration) {
        let pace = if self.rng.bool() {
            (Duration::from_millis(20), Duration::from_millis(400))
        } else {
            (Duration::from_secs(2), Duration::from_secs(6))
        };
        cluster.set_flush(at, pace);
        checks.disturbed = now;
        cluster
            .book
            .note(format!("the disk of node {} takes {pace:?}", at + 1));
        cluster.book.count("slow disks");
        let until = now + self.soon((500, 6000));
        self.undoing.push((until, Undo::Disk(at)));
    }

    fn fail_disk(&mut self, cluster: &mut Cluster, checks: &mut Checks, at: usize, now: Duration) {
        if !cluster.nodes[at].machine.runs() {
            return;
        }
        cluster.disk(at).set_failing(true);
        cluster.unwell.insert(at);
        checks.disturbed = now;
        cluster
            .book
            .note(format!("the disk of node {} fails", at + 1));
        cluster.book.count("failed disks");
    }

    fn crash_gateway(&mut self, cluster: &mut Cluster, at: usize, now: Duration) {
        if !cluster.gateways[at].machine.runs() {
            return;
        }
        let powered = self.rng.bool();
        cluster.crash_gateway(at, now, powered);
        cluster.book.count("gateways crashed");
        let until = now + self.soon((50, 8000));
        self.undoing.push((until, Undo::StartGateway(at)));
    }

    fn stop_in_order(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        node: usize,
        gateway: usize,
        now: Duration,
    ) {
        if self.rng.bool() {
            cluster.nodes[node].ask_to_stop();
            checks.disturbed = now;
            cluster
                .book
                .note(format!("node {} is asked to stop", node + 1));
        } else {
            cluster.gateways[gateway].ask_to_stop();
            cluster
                .book
                .note(format!("gateway gw-{} is asked to stop", gateway + 1));
        }
        cluster.book.count("stops in order");
    }

    fn hand_over(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let Some((at, _)) = cluster.leader() else {
            return;
        };
        let seat = &cluster.nodes[at];
        if seat.machine.frozen {
            return;
        }
        let Some(probe) = seat.probe() else { return };
        checks.disturbed = now;
        cluster
            .book
            .note(format!("node {} is asked to hand over", at + 1));
        cluster.book.count("hand-overs");
        seat.machine.begin(|runtime| {
            runtime.spawn(async move { probe.hand_over(Duration::from_secs(1)).await });
        });
    }

    fn reset_streams(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let all = cluster.shape.machines();
        let (one, other) = (self.rng.usize(0..all), self.rng.usize(0..all));
        cluster.network.reset(one, other);
        checks.disturbed = now;
        cluster.book.note(format!(
            "streams between machines {one} and {other} are reset"
        ));
        cluster.book.count("resets");
    }

    fn storm(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let worst = self.rng.u64(20..250);
        let delay = (Duration::from_millis(1), Duration::from_millis(worst));
        let weather = LinkDelays {
            delay,
            late_one_in: 20,
            late_by: Duration::from_millis(400),
        };
        cluster.set_weather(Some(weather));
        checks.disturbed = now;
        cluster
            .book
            .note(format!("everything takes up to {worst} ms on its way"));
        cluster.book.count("storms");
        let until = now + self.soon((500, 5000));
        self.undoing.push((until, Undo::Weather));
    }

    /// Sets the wall clock of a machine.
    fn jump(&mut self, cluster: &mut Cluster, node: usize, gateway: usize) {
        let ahead_ms = self.rng.i64(-7_200_000..7_200_000);
        let machine = if self.rng.bool() {
            &mut cluster.nodes[node].machine
        } else {
            &mut cluster.gateways[gateway].machine
        };
        machine.wall_ahead_ms = ahead_ms;
        let name = machine.name.clone();
        cluster
            .book
            .note(format!("the wall clock of {name} is set to {ahead_ms} ms"));
        cluster.book.count("clock jumps");
    }
}

/// Thaws a process, if it is frozen.
pub(super) fn thaw<P>(seat: &mut SimulatedProcess<P>, book: &Trace, now: Duration) {
    if seat.machine.frozen {
        book.note(format!("{} goes on", seat.machine.name));
        seat.silent_since = None;
        seat.machine.thaw(now);
    }
}

fn undo_one(cluster: &mut Cluster, checks: &mut Checks, undo: &Undo, now: Duration) {
    match undo {
        Undo::StartNode(at) if !cluster.nodes[*at].machine.runs() => {
            cluster.start_node(*at, now);
            checks.disturbed = now;
        }
        Undo::StartGateway(at) if !cluster.gateways[*at].machine.runs() => {
            cluster.start_gateway(*at, now)
        }
        Undo::StartNode(_) | Undo::StartGateway(_) => {}
        Undo::StartServer(at) => cluster.start_server(*at, now),
        Undo::ThawNode(at) => {
            let seat = &mut cluster.nodes[*at];
            if seat.machine.frozen {
                cluster.book.note(format!("node {} goes on", at + 1));
                seat.machine.thaw(now);
                checks.disturbed = now;
            }
        }
        Undo::ThawGateway(at) => thaw(&mut cluster.gateways[*at], &cluster.book, now),
        Undo::ThawServer(at) => thaw(&mut cluster.servers[*at], &cluster.book, now),
        Undo::Mend(links) => {
            for (from, to) in links {
                cluster.network.set_cut(*from, *to, false);
            }
            cluster.book.note(format!("links are whole: {links:?}"));
            checks.disturbed = now;
        }
        Undo::Disk(at) => {
            cluster.set_flush(*at, cluster.shape.flush);
            checks.disturbed = now;
        }
        Undo::Weather => {
            cluster.set_weather(None);
            checks.disturbed = now;
        }
    }
}
