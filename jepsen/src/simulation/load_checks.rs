//! Checks of loading nodes: they answer no read, lead nobody and compact nothing, but they count
//! for the majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use switchboard_node::probe::{Role, Status};
use tokio::time::timeout;

use super::cluster::Cluster;
use super::network::Host;

/// Interval at which each loading node is asked for a read and a snapshot.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum time without a commit, for an undisturbed majority that needs a loading node.
const COMMIT_WITHIN: Duration = Duration::from_secs(4);

/// State of the checks.
#[derive(Debug, Default)]
pub(super) struct LoadChecks {
    /// Indexes of the snapshots that nodes have taken outside of a load.
    snapshots: BTreeSet<u64>,
    /// End of the latest observed load of each node.
    loads: BTreeMap<Host, Duration>,
    next_requests: Duration,
    /// Status of the latest leader at the start of its term.
    leader: Option<Status>,
    /// Largest index that a node has applied.
    committed: u64,
    /// Latest time at which no commit was owed.
    settled: Duration,
}

impl LoadChecks {
    /// Checks all nodes. `disturbed` is the time of the latest fault among them.
    pub(super) fn look(&mut self, cluster: &Cluster, disturbed: Duration, now: Duration) {
        let (loading, loaded): (Vec<_>, Vec<_>) = (0..cluster.nodes.len())
            .filter_map(|node| cluster.status(node))
            .partition(|status| cluster.loads.is_loading(host(status)));
        self.snapshots
            .extend(loaded.iter().filter_map(|status| status.snapshot));

        for status in &loading {
            self.look_at_node(cluster, status);
        }

        if now >= self.next_requests {
            self.next_requests = now + REQUEST_INTERVAL;
            for status in &loading {
                send_requests(cluster, host(status));
            }
        }

        if let Some((node, term)) = cluster.leader()
            && self.leader.as_ref().is_none_or(|known| known.term < term)
        {
            self.leader = cluster.status(node);
        }
        let can_lead = cluster.leader().is_some() || self.has_successor(&loading, &loaded);

        self.settled = self.settled.max(disturbed);
        if can_lead && depends_on_loading_node(cluster, &loading, &loaded) {
            self.look_at_commits(cluster, now);
        } else {
            self.settled = now;
        }
        self.committed = loaded
            .iter()
            .map(|status| status.applied)
            .fold(self.committed, u64::max);
    }

    fn look_at_node(&mut self, cluster: &Cluster, status: &Status) {
        let node = host(status);
        let end = cluster.loads.end(node).expect("the node loads");
        if self.loads.insert(node, end) != Some(end) {
            // The node may have taken this snapshot just before a crash.
            self.snapshots.extend(status.snapshot);
            if status.applied > 0 {
                cluster.book.count("slow loads of a leader's snapshot");
            }
            return;
        }

        if status.role == Role::Leader {
            cluster
                .book
                .violate("a loading node leads nobody", format!("{status:?}"));
        }

        let is_own_snapshot = status
            .snapshot
            .is_some_and(|index| !self.snapshots.contains(&index));
        if is_own_snapshot || status.purged > status.snapshot {
            cluster
                .book
                .violate("a loading node compacts nothing", format!("{status:?}"));
        }
    }

    /// Whether a loaded node can get its missing entries from the loading ones, and so must win an
    /// election. Otherwise the cluster may have to wait for the end of a load.
    fn has_successor(&self, loading: &[Status], loaded: &[Status]) -> bool {
        let Some(leader) = &self.leader else {
            return false;
        };
        let purged = loading.iter().filter_map(|status| status.purged).max();
        let has_followed = |status: &Status| {
            status.id != leader.id && status.applied >= leader.applied && status.last_log > purged
        };

        let is_same_term = loading
            .iter()
            .chain(loaded)
            .all(|status| status.term == leader.term);
        is_same_term && loaded.iter().any(has_followed)
    }

    fn look_at_commits(&mut self, cluster: &Cluster, now: Duration) {
        if let Some(leader) = cluster.leader().and_then(|(node, _)| cluster.status(node)) {
            if leader.applied > self.committed {
                cluster.book.count("commits that needed a loading node");
                self.settled = now;
            } else if leader.committed == leader.last_log {
                self.settled = now;
            }
        }

        if now > self.settled + COMMIT_WITHIN {
            let what = format!("nothing was committed for {:?}", now - self.settled);
            cluster
                .book
                .violate("a loading node counts for the majority", what);
        }
    }
}

fn host(status: &Status) -> Host {
    status.id as Host - 1
}

/// Whether the running nodes are undisturbed, and a majority only with a loading node.
fn depends_on_loading_node(cluster: &Cluster, loading: &[Status], loaded: &[Status]) -> bool {
    let nodes = cluster.nodes.len();
    let quorum = nodes / 2 + 1;
    if loaded.len() >= quorum || loaded.len() + loading.len() < quorum {
        return false;
    }

    let is_troubled = cluster.is_stormy
        || !cluster.unwell.is_empty()
        || cluster.nodes.iter().any(|seat| seat.machine.frozen)
        || cluster
            .network
            .cuts()
            .iter()
            .any(|(from, to)| *from < nodes && *to < nodes);
    !is_troubled
}

/// Asks the replica of a loading node for a read and a snapshot, past the refusals of its API.
fn send_requests(cluster: &Cluster, node: Host) {
    let seat = &cluster.nodes[node];
    let Some(probe) = seat.probe() else { return };
    let book = cluster.book.clone();
    let loads = cluster.loads.clone();
    let load = loads.end(node);

    let requests = async move {
        book.count("reads at loading nodes");
        let (is_confirmed, ()) = tokio::join!(probe.confirms_read(), probe.request_snapshot());
        if is_confirmed && loads.end(node) == load {
            book.violate(
                "a loading node answers no read",
                format!("node {} confirms one", node + 1),
            );
        }
    };
    seat.machine.begin(|runtime| {
        runtime.spawn(async { timeout(REQUEST_INTERVAL, requests).await });
    });
}
