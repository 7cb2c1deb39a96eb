//! Checks after every step: nodes, gateways and replicas are compared with the log.

use std::time::Duration;

use switchboard_directory::{ConnectionId, Policy, Reason, Topic};
use switchboard_gateway::probe::ServedConnection;
use switchboard_node::probe::Probe;
use switchboard_push::view::View;

use super::availability::Availability;
use super::book::TraceState;
use super::cluster::{Cluster, LEASE};
use super::load_checks::LoadChecks;
use super::stream_checks::StreamChecks;

/// Number of steps between two checks of the gateways, if no entry was applied.
const LOOK_EVERY_MS: u64 = 10;

/// Number of steps between two comparisons of a whole state, each with one node and one replica.
const COMPARE_EVERY_MS: u64 = 40;

/// Maximum life of a silent session: the lease and 0.5 s, and 1.5 s more, because a proposal takes
/// time on slow disks.
pub(super) const GONE_WITHIN: Duration =
    Duration::from_millis(LEASE.as_millis() as u64 + 500 + 1500);

/// State of the checks.
#[derive(Debug, Default)]
pub(super) struct Checks {
    steps: u64,
    revision: u64,
    /// Current leader, its term, and the start of its uninterrupted leadership.
    leader: Option<(usize, u64, Duration)>,
    /// Time of the last fault of a node, or of a link between nodes.
    pub(super) disturbed: Duration,
    /// Set when no fault is active any more, so that no session may end.
    pub(super) calm: bool,
    /// Check of availability, in runs that break single links.
    pub(super) availability: Option<Availability>,
    loads: LoadChecks,
    streams: StreamChecks,
}

impl Checks {
    /// Runs all checks after a step.
    pub(super) fn look(&mut self, cluster: &Cluster, now: Duration) {
        self.steps += 1;
        self.look_at_leaders(cluster, now);
        if !cluster.servers.is_empty() && self.steps.is_multiple_of(LOOK_EVERY_MS) {
            let promoted = self.leader.map_or(now, |(_, _, promoted)| promoted);
            self.streams
                .look(cluster, self.disturbed.max(promoted), now);
        }
        if self.steps.is_multiple_of(LOOK_EVERY_MS) {
            self.loads.look(cluster, self.disturbed, now);
        }
        self.look_at_endings(cluster, now);
        let revision = cluster
            .book
            .pages()
            .newest()
            .map_or(0, switchboard_directory::Directory::revision);
        if revision != self.revision || self.steps.is_multiple_of(LOOK_EVERY_MS) {
            self.revision = revision;
            look_at_owners(cluster, now);
        }
        if self.steps.is_multiple_of(LOOK_EVERY_MS)
            && let Some(availability) = &mut self.availability
        {
            availability.look(cluster, self.disturbed, now);
        }
        if self.steps.is_multiple_of(COMPARE_EVERY_MS) {
            let turn = usize::try_from(self.steps / COMPARE_EVERY_MS).unwrap_or(0);
            compare_node(cluster, turn % cluster.nodes.len());
            compare_replica(cluster, turn % cluster.gateways.len());
            self.look_for_ghosts(cluster, now);
        }
    }

    fn look_at_leaders(&mut self, cluster: &Cluster, now: Duration) {
        for (at, seat) in cluster.nodes.iter().enumerate() {
            if let Some(term) = seat.probe().and_then(|probe| probe.leads()) {
                cluster.book.leads(at, term);
            }
        }
        let leader = cluster.leader();
        let known = self.leader.map(|(at, term, _)| (at, term));
        if leader != known {
            if leader.is_some() && !cluster.loading_nodes().is_empty() {
                cluster.book.count("elections during a load");
            }
            self.leader = leader.map(|(at, term)| (at, term, now));
        }
    }

    /// I3 and I5: a session does not expire while its gateway would still serve it.
    fn look_at_endings(&self, cluster: &Cluster, now: Duration) {
        let ended = std::mem::take(&mut cluster.book.pages().ended);
        for ended in ended {
            self.streams.look_at_ending(cluster, &ended, now);
            if let Some(availability) = &self.availability
                && matches!(ended.reason, Reason::Expired | Reason::Died)
            {
                availability.look_at_ending(cluster, &ended, now);
            }
            if self.calm && matches!(ended.reason, Reason::Expired | Reason::Died) {
                let what = format!(
                    "s-{} ended as {:?} although nothing was wrong",
                    ended.epoch, ended.reason
                );
                cluster
                    .book
                    .violate("I3 a session that is renewed does not end", what);
            }
            if ended.reason != Reason::Expired {
                continue;
            }
            for seat in cluster.gateways.iter().filter(|seat| !seat.machine.frozen) {
                let Some(probe) = seat.probe() else { continue };
                let holds = seat
                    .machine
                    .look(|| probe.is_held() && probe.epoch() == Some(ended.epoch));
                if holds == Some(true) {
                    let what = format!(
                        "s-{} expired while {} still served under it",
                        ended.epoch, seat.machine.name
                    );
                    cluster.book.violate("I5 a gateway gives up first", what);
                }
            }
        }
    }

    /// I4: the session of a silent gateway disappears in time.
    fn look_for_ghosts(&self, cluster: &Cluster, now: Duration) {
        let Some((_, _, promoted)) = self.leader else {
            return;
        };
        let pages = cluster.book.pages();
        let Some(state) = pages.newest() else { return };
        let mut found = None;
        for seat in &cluster.gateways {
            let Some(silent) = seat.silent_since else {
                continue;
            };
            let since = silent.max(promoted).max(self.disturbed);
            let name = seat.machine.name.trim_start_matches("gateway ");
            if let Some(live) = state.session_of(name)
                && now > since + GONE_WITHIN
            {
                found = Some(format!(
                    "s-{} of {name} lives {:?} after its gateway fell silent",
                    live.epoch,
                    now - silent
                ));
            }
        }
        drop(pages);
        if let Some(what) = found {
            cluster
                .book
                .violate("I4 what a silent gateway held is gone in time", what);
        }
    }
}

/// I2 and I5: if a gateway or a server serves an exclusive connection, no other connection was
/// granted the place. A dead server counts until the end of its lease, because the cluster can't
/// tell it from one that has only lost its stream.
fn look_at_owners(cluster: &Cluster, now: Duration) {
    for (at, seat) in cluster
        .gateways
        .iter()
        .enumerate()
        .filter(|(_, seat)| !seat.machine.frozen)
    {
        let served = seat
            .probe()
            .and_then(|probe| seat.machine.look(|| probe.served()));
        look_at_places(
            cluster,
            &seat.machine.name,
            cluster.shape.policy(at),
            &served.unwrap_or_default(),
        );
    }
    for (at, seat) in cluster
        .servers
        .iter()
        .enumerate()
        .filter(|(_, seat)| !seat.machine.frozen)
    {
        let served = seat
            .probe()
            .and_then(|server| seat.machine.look(|| server.served()));
        look_at_places(
            cluster,
            &seat.machine.name,
            cluster.server_policy(at),
            &served.unwrap_or_default(),
        );
    }
    for dead in cluster
        .dead_servers
        .iter()
        .filter(|dead| now < dead.serves_until)
    {
        look_at_places(cluster, &dead.name, dead.policy, &dead.served);
    }
}

fn look_at_places(cluster: &Cluster, name: &str, policy: Policy, served: &[ServedConnection]) {
    let mut found = None;
    let pages = cluster.book.pages();
    let Some((state, per)) = pages.newest().zip(policy.claim()) else {
        return;
    };
    for served in served {
        for live in state.connections_of(&served.user) {
            let Some(claim) = live.connection.claim.filter(|_| live.id != served.id) else {
                continue;
            };
            if TraceState::overlap((per, &served.device), (claim, &live.connection.device)) {
                found = Some(format!(
                    "{name} serves {} of {} granted {}, which {} was granted at {}",
                    served.id, served.user, served.granted, live.id, live.connection.granted
                ));
            }
        }
    }
    drop(pages);
    if let Some(what) = found {
        cluster
            .book
            .violate("I5 nobody is served whose place another was granted", what);
    }
}

/// I12: equal revisions have equal states.
fn compare_node(cluster: &Cluster, at: usize) {
    let seat = &cluster.nodes[at];
    let Some(directory) = seat.probe().as_ref().map(Probe::directory) else {
        return;
    };
    let pages = cluster.book.pages();
    let revision = directory.revision();
    if pages.is_forgotten(revision) {
        return;
    }
    let Some(mut truth) = pages.state_at(revision).cloned() else {
        return;
    };
    truth.advance(revision);
    drop(pages);
    if truth.digest() != directory.digest() {
        let what = format!(
            "{} is at revision {revision} and has another state than the log says",
            seat.machine.name
        );
        cluster
            .book
            .violate("equal revisions are equal states", what);
    }
}

/// I12 for the topics that a full or a partial replica holds.
fn compare_topics(cluster: &Cluster, at: usize) {
    let seat = &cluster.gateways[at];
    let Some(probe) = seat.probe() else { return };
    let (replica, pages) = (probe.replica(), cluster.book.pages());
    let Some(revision) = seat.machine.look(|| replica.revision()) else {
        return;
    };
    let Some(truth) = (!pages.is_forgotten(revision))
        .then(|| pages.state_at(revision))
        .flatten()
    else {
        return;
    };
    let differs = |of: &Topic| {
        let shown = seat
            .machine
            .look(|| replica.subscribed(&of.topic))
            .flatten()
            .filter(|at| at.revision == revision);
        shown.is_some_and(|at| at.value.iter().map(|(epoch, _)| epoch).ne(&of.sessions))
    };
    let wrong = truth.topics("").find(differs);
    drop(pages);
    if let Some(topic) = wrong {
        let what = format!(
            "the replica of {} is at {revision} and does not show {topic:?}",
            seat.machine.name
        );
        cluster
            .book
            .violate("I6, I12 a replica is the state of its revision", what);
    }
}

/// I6 and I12: a replica shows the exact state of its revision.
fn compare_replica(cluster: &Cluster, at: usize) {
    let seat = &cluster.gateways[at];
    let Some(probe) = seat.probe() else { return };
    let replica = probe.replica();
    compare_topics(cluster, at);
    if !replica.holds_all() {
        return;
    }
    let shown = seat
        .machine
        .look(|| (replica.scan(None, usize::MAX), replica.sessions()));
    let Some((connections, sessions)) = shown else {
        return;
    };
    if connections.revision != sessions.revision {
        return;
    }
    let pages = cluster.book.pages();
    let revision = connections.revision;
    if pages.is_forgotten(revision) {
        return;
    }
    let Some(truth) = pages.state_at(revision) else {
        return;
    };
    let true_connections: Vec<_> = truth
        .scan(None)
        .map(|live| (live.id, live.connection))
        .collect();
    let shown: Vec<_> = connections
        .value
        .into_iter()
        .map(|found| (found.id, found.connection))
        .collect();
    let true_sessions: Vec<u64> = truth.sessions().map(|live| live.epoch).collect();
    let shown_sessions: Vec<u64> = sessions.value.iter().map(|live| live.epoch).collect();
    let same = shown == true_connections && shown_sessions == true_sessions;
    drop(pages);
    if !same {
        let ids = |of: &[(ConnectionId, _)]| {
            of.iter()
                .map(|(id, _)| id.to_string())
                .collect::<Vec<_>>()
                .join(" ")
        };
        let what = format!(
            "the replica of {} is at {revision} and shows {} in {shown_sessions:?}, the log {} in {true_sessions:?}",
            seat.machine.name,
            ids(&shown),
            ids(&true_connections)
        );
        cluster
            .book
            .violate("I6, I12 a replica is the state of its revision", what);
    }
}
