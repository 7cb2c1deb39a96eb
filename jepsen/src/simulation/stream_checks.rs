//! Checks of stream sessions against the log: a session outlasts the loss of a carrier (I3), and
//! leaves in time after its server (I4).

use std::collections::BTreeSet;
use std::time::Duration;

use switchboard_directory::{Epoch, Reason};

use super::book::EndedSession;
use super::checks::GONE_WITHIN;
use super::cluster::{Cluster, LEASE};
use super::machine::Machine;
use super::network::Host;

/// Time after which a trouble can't end a session any more, and links have recovered from it.
const AFTERMATH: Duration = Duration::from_secs(LEASE.as_secs() + 1);

/// Maximum time from the kill of a server to the end of its session.
const KILLED_WITHIN: Duration = Duration::from_millis(500);

/// Troubles of one process.
#[derive(Debug, Default)]
struct Health {
    /// Whether the process runs, is frozen, and has a broken link.
    condition: [bool; 3],
    changed: Duration,
    /// Latest time at which the process had any trouble.
    troubled: Duration,
}

impl Health {
    fn follow(&mut self, machine: &Machine, is_cut: bool, is_ready: bool, now: Duration) {
        let condition = [machine.runs(), machine.frozen, is_cut];
        if std::mem::replace(&mut self.condition, condition) != condition {
            self.changed = now;
        }
        if condition != [true, false, false] || !is_ready {
            self.troubled = now;
        }
    }

    fn is_well(&self, now: Duration) -> bool {
        self.troubled + AFTERMATH < now
    }
}

/// Troubles of a run, as far as they excuse the end of a session or its delay.
#[derive(Debug, Default)]
pub(super) struct StreamChecks {
    /// Latest trouble of any node, or of all links.
    directory: Health,
    /// A broken link between a server and a gateway is a trouble of the gateway.
    gateways: Vec<Health>,
    servers: Vec<Health>,
}

impl StreamChecks {
    /// Updates the troubles, and checks the sessions of dead and frozen servers. `disturbed` is the
    /// time of the latest fault among the nodes, or change of leader.
    pub(super) fn look(&mut self, cluster: &Cluster, disturbed: Duration, now: Duration) {
        self.follow(cluster, disturbed, now);
        let is_live = |epoch: Epoch| {
            cluster
                .book
                .pages()
                .newest()
                .is_some_and(|state| state.session(epoch).is_some())
        };
        for dead in cluster
            .dead_servers
            .iter()
            .filter(|dead| is_live(dead.epoch))
        {
            let is_noticed = dead
                .carrier
                .is_some_and(|at| self.gateways[at].is_well(dead.since));
            if is_noticed && self.directory.is_well(dead.since) && now > dead.since + KILLED_WITHIN
            {
                let what = format!(
                    "s-{} lives {:?} after its server was killed",
                    dead.epoch,
                    now - dead.since
                );
                cluster.book.violate("a killed server leaves early", what);
            }
        }
        // A request may wait at a gateway or on a link, and renew the lease after any change there.
        let changed = self
            .gateways
            .iter()
            .map(|gateway| gateway.changed)
            .fold(self.directory.troubled, Duration::max);
        let frozen = cluster
            .servers
            .iter()
            .filter_map(|seat| Some((seat.probe()?.epoch()?, seat.silent_since?)));
        for (epoch, since) in frozen.chain(
            cluster
                .dead_servers
                .iter()
                .map(|dead| (dead.epoch, dead.since)),
        ) {
            if now > since.max(changed) + GONE_WITHIN && is_live(epoch) {
                let what = format!(
                    "s-{epoch} lives {:?} after its server fell silent",
                    now - since
                );
                cluster
                    .book
                    .violate("I4 what a silent server held is gone in time", what);
            }
        }
    }

    fn follow(&mut self, cluster: &Cluster, disturbed: Duration, now: Duration) {
        let (cuts, nodes) = (cluster.network.cuts(), cluster.nodes.len());
        let cut: BTreeSet<Host> = cuts.iter().flat_map(|(from, to)| [*from, *to]).collect();
        let is_troubled = cluster.is_stormy
            || !cluster.unwell.is_empty()
            || cluster.leader().is_none()
            || !cluster.loading_nodes().is_empty()
            || cluster
                .nodes
                .iter()
                .any(|seat| !seat.machine.runs() || seat.machine.frozen)
            || cuts.iter().any(|(from, to)| *from < nodes && *to < nodes);
        self.directory.troubled = if is_troubled {
            now
        } else {
            self.directory.troubled.max(disturbed)
        };
        self.gateways
            .resize_with(cluster.gateways.len(), Health::default);
        for (health, seat) in self.gateways.iter_mut().zip(&cluster.gateways) {
            let is_held = seat
                .probe()
                .and_then(|probe| seat.machine.look(|| probe.is_held()))
                == Some(true);
            health.follow(
                &seat.machine,
                cut.contains(&seat.machine.host),
                is_held && !seat.is_stopping(),
                now,
            );
        }
        self.servers
            .resize_with(cluster.servers.len(), Health::default);
        for (health, seat) in self.servers.iter_mut().zip(&cluster.servers) {
            health.follow(&seat.machine, false, true, now);
        }
    }

    /// Checks that the session of a sound server did not end for the trouble of one gateway.
    pub(super) fn look_at_ending(&self, cluster: &Cluster, ended: &EndedSession, now: Duration) {
        let troubled = self
            .gateways
            .iter()
            .filter(|gateway| !gateway.is_well(now))
            .count();
        let is_single = troubled <= 1 && self.directory.is_well(now);
        for (health, seat) in self.servers.iter().zip(&cluster.servers) {
            let Some(server) = seat
                .probe()
                .filter(|server| server.epoch() == Some(ended.epoch))
            else {
                continue;
            };
            let what = format!(
                "s-{} of {} ended as {:?}",
                ended.epoch, seat.machine.name, ended.reason
            );
            let has_lease = !seat.machine.frozen
                && seat.machine.look(|| server.lease_left()) > Some(Duration::ZERO);
            if ended.reason == Reason::Expired && has_lease {
                cluster.book.violate(
                    "I5 a server gives up first",
                    format!("{what} while it had a lease"),
                );
            } else if is_single && health.is_well(now) {
                cluster
                    .book
                    .violate("I3 the loss of a carrier ends no session", what);
            }
        }
    }
}
