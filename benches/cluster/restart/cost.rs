//! CPU time and wait until a process has its state.

use tokio::time::Instant;

use crate::processes::{Cluster, Process};
use crate::table::{Table, Target, median};

/// Cost of a start, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost {
    pub(super) cpu: f64,
    pub(super) wait: f64,
}

impl Cost {
    /// Cost so far of a process that started at `began`.
    pub(super) fn since(began: Instant, process: &Process) -> Self {
        Self {
            cpu: process.cpu(),
            wait: began.elapsed().as_secs_f64(),
        }
    }

    /// Restarts a killed node, and returns the cost until it serves.
    pub(super) async fn of_restart(cluster: &mut Cluster, position: usize) -> Self {
        let began = Instant::now();
        cluster.restart(position).await;
        Self::since(began, &cluster.nodes[position])
    }

    pub(super) fn median(rounds: &[Self]) -> Self {
        let of = |field: fn(&Self) -> f64| median(&Vec::from_iter(rounds.iter().map(field))).0;
        Self {
            cpu: of(|cost| cost.cpu),
            wait: of(|cost| cost.wait),
        }
    }

    /// Adds a line for each of the two times. `ratio_max` is the target for the CPU time.
    pub(super) fn report(
        self,
        table: &mut Table,
        what: &str,
        ratio_max: f64,
        beside: Option<(&str, Self)>,
    ) {
        let target = beside.map_or(Target::None, |_| Target::RatioAtMost(ratio_max));
        let cpu = beside.map(|(name, cost)| (name, cost.cpu));
        table.line(&format!("... {what}: CPU time"), "s", target, self.cpu, cpu);

        let wait = beside.map(|(name, cost)| (name, cost.wait));
        table.line("... ... wait", "s", Target::None, self.wait, wait);
    }
}
