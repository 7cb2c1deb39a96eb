//! Availability: while a majority of the nodes hear each other, a gateway that reaches one of them
//! has a lease, and a single failure does not end its session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::book::EndedSession;
use super::cluster::{Cluster, LEASE};
use super::network::Host;
use crate::run::reach::{self, BlockedLinks};

/// Maximum time from a failure until every gateway that reaches a majority has a lease again. It
/// includes the detection of the failure, an election and a new session.
const FAIL_OVER: Duration = Duration::from_secs(4);

/// Time after which a failure counts as overcome. An earlier second failure may end a session.
const APART: Duration = Duration::from_secs(LEASE.as_secs() + 2);

/// State of the machines and links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Conditions {
    up: BTreeSet<Host>,
    deaf: BlockedLinks<Host>,
    disturbed: Duration,
}

/// Machines that must be served, and since when.
#[derive(Debug, Default)]
pub(super) struct Availability {
    conditions: Conditions,
    /// Times of the latest two changes of the conditions, the newer one last.
    changes: [Duration; 2],
    /// Machines that reach a majority, with the start of that time.
    served_since: BTreeMap<Host, Duration>,
}

impl Availability {
    /// Updates the conditions, and checks the lease of every gateway.
    pub(super) fn look(&mut self, cluster: &Cluster, disturbed: Duration, now: Duration) {
        self.follow(Conditions::of(cluster, disturbed), cluster.nodes.len(), now);
        for (at, seat) in cluster.gateways.iter().enumerate() {
            let Some(since) = self.served_since.get(&(cluster.nodes.len() + at)) else {
                continue;
            };
            let since = (*since).max(self.changes[1]);
            let held = seat
                .probe()
                .and_then(|probe| seat.machine.look(|| probe.is_held()));
            if now > since + FAIL_OVER && held != Some(true) {
                let what = format!(
                    "{} has no lease {:?} after the last change",
                    seat.machine.name,
                    now - since
                );
                cluster
                    .book
                    .violate("whoever reaches a majority has a lease", what);
            }
        }
    }

    fn follow(&mut self, conditions: Conditions, nodes: usize, now: Duration) {
        if conditions == self.conditions {
            return;
        }
        self.changes = [self.changes[1], now];
        let members: Vec<Host> = (0..nodes).collect();
        let served = reach::served(&members, &conditions.up, &conditions.deaf);
        self.served_since.retain(|host, _| served.contains(host));
        for host in served {
            self.served_since.entry(host).or_insert(now);
        }
        self.conditions = conditions;
    }

    /// Checks that a session did not end because of a single failure.
    pub(super) fn look_at_ending(&self, cluster: &Cluster, ended: &EndedSession, now: Duration) {
        let is_second = self.changes[0] + APART > now;
        for (at, seat) in cluster.gateways.iter().enumerate() {
            let since = self.served_since.get(&(cluster.nodes.len() + at));
            let is_served = since.is_some_and(|since| *since + APART <= now) && !is_second;
            if is_served
                && seat
                    .probe()
                    .is_some_and(|probe| probe.epoch() == Some(ended.epoch))
            {
                let name = &seat.machine.name;
                let what = format!(
                    "s-{} of {name} ended as {:?}, and it reached a majority",
                    ended.epoch, ended.reason
                );
                cluster.book.violate(
                    "one failure ends no session of whoever reaches a majority",
                    what,
                );
            }
        }
    }
}

impl Conditions {
    fn of(cluster: &Cluster, disturbed: Duration) -> Self {
        let nodes = cluster.nodes.iter().map(|seat| &seat.machine);
        let gateways = cluster.gateways.iter().map(|seat| &seat.machine);
        let runs = nodes
            .chain(gateways)
            .enumerate()
            .filter(|(_, machine)| machine.runs() && !machine.frozen);
        let is_well = |host: &Host| {
            !cluster.is_stormy && !cluster.unwell.contains(host) && !cluster.loads.is_loading(*host)
        };
        let up = runs.map(|(host, _)| host).filter(is_well).collect();
        // The network lists links from sender to receiver; `deaf` has the receiver first.
        let deaf = cluster
            .network
            .cuts()
            .into_iter()
            .map(|(from, to)| (to, from))
            .collect();
        Self {
            up,
            deaf,
            disturbed,
        }
    }
}
