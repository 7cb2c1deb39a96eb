//! Sessions that join memberships as a gateway does, and the CPU time of a join in the nodes.

use futures_util::future::join_all;
use switchboard_directory::Op;
use switchboard_directory::scope::Membership;
use switchboard_test_kit::exact_cpu_seconds;

use super::Scale;
use crate::processes::Cluster;
use crate::registrations::{Caller, registration};
use crate::table::{Table, Target, median};
use crate::topics::name;

pub(super) const SESSIONS: usize = 10;
pub(super) const ROOM_SIZE: u64 = 10;
const BATCH: usize = 256;

pub(super) struct Sessions {
    callers: Vec<Caller>,
    memberships: u64,
    connections: u64,
}

/// Join of a new user.
fn join(n: u64) -> Op {
    let room = name("room", n / ROOM_SIZE);
    let user = name("user", n);
    Op::Join {
        topics: vec![Membership::of_rule(&room, &user).topic()],
    }
}

impl Sessions {
    pub(super) async fn open(cluster: &Cluster) -> Self {
        Self {
            callers: join_all((0..SESSIONS).map(|n| Caller::new(cluster, n))).await,
            memberships: 0,
            connections: 0,
        }
    }

    /// Joins up to this number of memberships, each member of a room in another session. Returns
    /// the number of new ones.
    pub(super) async fn fill(&mut self, size: u64) -> u64 {
        let first = std::mem::replace(&mut self.memberships, size);
        let of_session = async |(nth, caller): (usize, &mut Caller)| {
            let numbers: Vec<u64> = (first..size).skip(nth).step_by(SESSIONS).collect();
            for batch in numbers.chunks(BATCH) {
                let ops = batch.iter().copied().map(join).collect();
                caller.apply(ops).await;
            }
        };
        join_all(self.callers.iter_mut().enumerate().map(of_session)).await;
        size - first
    }

    /// Measures joins and registrations in turns.
    pub(super) async fn compare(&mut self, table: &mut Table, cluster: &Cluster, scale: &Scale) {
        for (ops, requests) in [(1, scale.singles), (BATCH, scale.batches)] {
            let mut joins = Vec::new();
            let mut registrations = Vec::new();
            for _ in 0..scale.rounds {
                let turn = self.cpu_us(cluster, requests, ops, Self::next_join);
                joins.push(turn.await);
                let turn = self.cpu_us(cluster, requests, ops, Self::next_registration);
                registrations.push(turn.await);
            }

            table.line(
                &format!("... CPU time of a join in three nodes, {ops} in a request"),
                "us",
                Target::RatioAtMost(2.0),
                median(&joins).0,
                Some(("a registration", median(&registrations).0)),
            );
        }
    }

    /// Sends one request after the other. Returns the CPU time of all nodes for each operation.
    async fn cpu_us(
        &mut self,
        cluster: &Cluster,
        requests: usize,
        ops: usize,
        next: fn(&mut Self) -> Op,
    ) -> f64 {
        let batches: Vec<Vec<Op>> = (0..requests)
            .map(|_| (0..ops).map(|_| next(self)).collect())
            .collect();
        let cpu = || -> f64 {
            let nodes = cluster.nodes.iter();
            nodes.map(|node| exact_cpu_seconds(node.pid())).sum()
        };

        let before = cpu();
        for batch in batches {
            self.callers[0].apply(batch).await;
        }
        (cpu() - before) * 1e6 / (requests * ops) as f64
    }

    fn next_join(&mut self) -> Op {
        self.memberships += 1;
        join(self.memberships - 1)
    }

    fn next_registration(&mut self) -> Op {
        self.connections += 1;
        registration(0, self.connections)
    }
}
