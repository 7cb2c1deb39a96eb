//! Faults that cause the load of a state, or strike during one.

use std::time::Duration;

use super::{ALONE, CUT_MS, Faults, Undo};
use crate::simulation::checks::Checks;
use crate::simulation::cluster::Cluster;

impl Faults {
    /// Makes a node load. If one does already, ends that node or causes an election.
    pub(super) fn strike_load(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        now: Duration,
    ) {
        let Some(loading) = self.rng.choice(cluster.loading_nodes()) else {
            return self.cause_load(cluster, checks, now);
        };

        match (self.rng.u32(0..5), cluster.leader()) {
            (0, _) => self.restart(cluster, checks, loading, now),
            (1, _) => self.hand_over(cluster, checks, now),
            (_, Some((leader, _))) => {
                cluster.crash_node(leader, now, self.rng.bool());
                cluster.book.count("leaders crashed during a load");
                checks.disturbed = now;

                // No other fault follows for a while, so that the others owe a commit.
                self.next = now + ALONE;
                self.undoing.push((self.next, Undo::StartNode(leader)));
            }
            (_, None) => {}
        }
    }

    fn cause_load(&mut self, cluster: &mut Cluster, checks: &mut Checks, now: Duration) {
        let nodes = cluster.nodes.len();
        let node = self.rng.usize(0..nodes);
        match self.rng.u32(0..3) {
            0 => self.restart(cluster, checks, node, now),
            1 => {
                cluster.book.count("restarts of all");
                for node in 0..nodes {
                    self.restart(cluster, checks, node, now);
                }
            }
            _ => self.leave_behind(cluster, checks, node, now),
        }
    }

    /// Crashes a node, and starts it again at once.
    fn restart(&mut self, cluster: &mut Cluster, checks: &mut Checks, node: usize, now: Duration) {
        if cluster.nodes[node].machine.runs() {
            cluster.crash_node(node, now, self.rng.bool());
            checks.disturbed = now;
            self.undoing.push((now, Undo::StartNode(node)));
        }
    }

    /// Cuts a node off from all machines, until it needs the snapshot of the leader.
    fn leave_behind(
        &mut self,
        cluster: &mut Cluster,
        checks: &mut Checks,
        node: usize,
        now: Duration,
    ) {
        let others = (0..cluster.shape.machines()).filter(|other| *other != node);
        let links = others
            .flat_map(|other| [(node, other), (other, node)])
            .collect();
        self.cut(cluster, links, (CUT_MS.1 - 1000, CUT_MS.1), now);

        checks.disturbed = now;
        self.next = now + Duration::from_millis(CUT_MS.1);
    }
}
