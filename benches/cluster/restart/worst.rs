//! Restarts with the longest log: of a node that is killed just before its next snapshot is
//! complete. The files of the node show this point, whichever rule makes a snapshot due.

use std::cell::Cell;
use std::time::Duration;

use switchboard_directory::Revision;
use switchboard_test_kit::{GroupChange, poll};
use tokio::time::{Instant, sleep};

use super::cost::Cost;
use super::snapshots::SnapshotFolder;
use super::{best, change_group, follower};
use crate::processes::{Cluster, READY};
use crate::realistic::servers::{SESSIONS, Servers};
use crate::registrations::Caller;
use crate::table::{Table, Target};

/// Size of the next snapshot at the kill, in percent of the last one. If the node completes the
/// snapshot first, the next attempt has the next value.
const KILL_AT_PERCENT: [u64; 8] = [90, 90, 75, 50, 25, 0, 0, 0];

/// Pause between two looks at the files.
const LOOK_PAUSE: Duration = Duration::from_millis(2);

/// Restarts each node, because their intervals between snapshots differ, and reports the dearest.
pub(super) async fn restart(
    table: &mut Table,
    cluster: &mut Cluster,
    servers: &mut Servers,
    of_redis: Option<Cost>,
) {
    let mut worst = Cost {
        cpu: 0.0,
        wait: 0.0,
    };
    let mut longest_write = Duration::ZERO;

    for position in 0..cluster.nodes.len() {
        if cluster.leader().await == position {
            let successor = follower(cluster).await as u64 + 1;
            change_group(cluster, GroupChange::TransferLeader(successor)).await;
        }

        let write = kill_under_churn(cluster, servers, position).await;
        longest_write = longest_write.max(write);

        let cost = Cost::of_restart(cluster, position).await;
        println!(
            "  it serves after {:.2} s, with {:.2} s of CPU time",
            cost.wait, cost.cpu
        );
        worst.cpu = worst.cpu.max(cost.cpu);
        worst.wait = worst.wait.max(cost.wait);
    }

    worst.report(
        table,
        "worst restart between two snapshots",
        1.5,
        of_redis.map(|cost| (best::REDIS, cost)),
    );
    table.line(
        "... longest write under churn, with its snapshots",
        "ms",
        Target::AtMost(1000.0),
        longest_write.as_secs_f64() * 1e3,
        None,
    );
}

/// Kills a follower and the leader, and restarts the follower. The next write needs its vote for a
/// new leader, and its copy of the entry.
pub(super) async fn vote(table: &mut Table, cluster: &mut Cluster, servers: &mut Servers) {
    let mut probe = Caller::new(cluster, SESSIONS).await;
    let position = follower(cluster).await;
    kill_under_churn(cluster, servers, position).await;

    let leader = cluster.api().latest_leader().await.expect("a node leads");
    cluster.nodes[leader as usize - 1].kill();

    let began = Instant::now();
    cluster.spawn(position);
    probe.register_exactly(1, 1).await;
    let counts = began.elapsed().as_secs_f64();

    cluster.until_serving(position).await;
    table.line(
        "... a restarted node has voted and stored an entry after",
        "s",
        Target::AtMost(2.0),
        counts,
        Some(("until it serves", began.elapsed().as_secs_f64())),
    );
}

/// Replaces connections until a follower has been killed with an unfinished snapshot. Returns the
/// longest wait for a write.
async fn kill_under_churn(
    cluster: &mut Cluster,
    servers: &mut Servers,
    position: usize,
) -> Duration {
    let mut longest = Duration::ZERO;
    for percent in KILL_AT_PERCENT {
        let last = finished_snapshot(cluster, position).await;
        let revision = Cell::new(servers.replace_next().await);
        let is_over = Cell::new(false);

        let churn = async {
            while !is_over.get() {
                let began = Instant::now();
                revision.set(servers.replace_next().await);
                longest = longest.max(began.elapsed());
            }
        };
        let kill = async {
            let due_at = until_written(cluster, position, last, percent, &revision).await;
            if due_at.is_some() {
                cluster.nodes[position].kill();
            }
            is_over.set(true);
            due_at
        };
        let ((), Some(due_at)) = tokio::join!(churn, kill) else {
            continue;
        };

        if SnapshotFolder::read(cluster, position).index == last.index {
            println!(
                "  node {} killed at {percent} % of a snapshot, {} entries after the last one, {} of them during the write",
                position + 1,
                revision.get() - last.index,
                revision.get() - due_at,
            );
            return longest;
        }
        cluster.restart(position).await;
    }
    panic!("the node completes each snapshot before the kill");
}

/// Waits for the end of a snapshot that began earlier, and so has too few entries beside it.
async fn finished_snapshot(cluster: &Cluster, position: usize) -> SnapshotFolder {
    let finished = poll(READY, async || {
        let folder = SnapshotFolder::read(cluster, position);
        folder.unfinished_bytes.is_none().then_some(folder)
    });
    finished.await.expect("a snapshot ends")
}

/// Waits until a node has written this share of the snapshot after `last`. Returns the value of
/// `revision` at the start of that snapshot, or `None` if the snapshot is already complete.
async fn until_written(
    cluster: &Cluster,
    position: usize,
    last: SnapshotFolder,
    percent: u64,
    revision: &Cell<Revision>,
) -> Option<Revision> {
    let began = Instant::now();
    let mut due_at = revision.get();
    loop {
        let folder = SnapshotFolder::read(cluster, position);
        if folder.index != last.index {
            return None;
        }

        match folder.unfinished_bytes {
            Some(bytes) if bytes >= last.bytes * percent / 100 => return Some(due_at),
            Some(_) => {}
            None => due_at = revision.get(),
        }

        assert!(began.elapsed() < READY, "the node takes no snapshot");
        sleep(LOOK_PAUSE).await;
    }
}
