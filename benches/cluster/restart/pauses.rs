//! Waits for renewals and registrations while all nodes write a snapshot at once.

use std::cell::Cell;
use std::time::Duration;

use switchboard_directory::{Batch, Epoch};
use switchboard_peer::Directory;
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use tokio::time::{Instant, sleep};

use super::snapshots;
use crate::crowd::PATIENCE;
use crate::processes::Cluster;
use crate::realistic::servers::SESSIONS;
use crate::registrations::{open_session, registration};
use crate::table::{Table, Target, Times};

const ROUNDS: usize = 3;

const LEASE_MS: u32 = 60_000;

/// Duration of the requests without a snapshot, in each round.
const QUIET: Duration = Duration::from_secs(1);

pub(super) async fn measure(table: &mut Table, cluster: &Cluster) {
    // A node that has just replayed its log takes a snapshot, which must not meet a quiet phase.
    snapshots::take_everywhere(cluster).await;

    let mut probe = Probe::open(cluster).await;
    let mut quiet = Waits::default();
    let mut busy = Waits::default();
    let mut writes = Times::default();
    for _ in 0..ROUNDS {
        probe.during(sleep(QUIET), &mut quiet).await;

        let began = Instant::now();
        probe
            .during(snapshots::take_everywhere(cluster), &mut busy)
            .await;
        writes.push(began.elapsed());
    }

    table.line(
        "... three nodes write a snapshot at once",
        "ms",
        Target::None,
        writes.percentile_ms(0.5),
        None,
    );
    report(
        table,
        "registration",
        busy.registrations,
        quiet.registrations,
    );
    report(table, "renewal", busy.renewals, quiet.renewals);
}

fn report(table: &mut Table, what: &str, mut busy: Times, mut quiet: Times) {
    for (name, share, target) in [
        ("p99", 0.99, Target::None),
        ("longest", 1.0, Target::AtMost(1000.0)),
    ] {
        table.line(
            &format!("... ... {what} meanwhile, {name} of {}", busy.len()),
            "ms",
            target,
            busy.percentile_ms(share),
            Some(("without a snapshot", quiet.percentile_ms(share))),
        );
    }
}

/// Durations until the answers.
#[derive(Default)]
struct Waits {
    renewals: Times,
    registrations: Times,
}

/// Session that renews and registers, each again as soon as it is answered.
struct Probe {
    directory: Directory,
    epoch: Epoch,
    serial: u64,
}

impl Probe {
    async fn open(cluster: &Cluster) -> Self {
        let directory = cluster.directory("bench");
        let epoch = open_session(&directory, "probe", LEASE_MS).await;
        Self {
            directory,
            epoch,
            serial: 0,
        }
    }

    async fn during(&mut self, work: impl Future<Output = ()>, waits: &mut Waits) {
        let epoch = self.epoch;
        let is_over = Cell::new(false);

        let renew = async {
            while !is_over.get() {
                let renewal = DirectoryRequest::Renew { epoch, handled: 0 };
                waits.renewals.push(time(&self.directory, renewal).await);
            }
        };
        let register = async {
            while !is_over.get() {
                self.serial += 1;
                let ops = vec![registration(SESSIONS + 1, self.serial)];
                let batch = DirectoryRequest::Batch(Batch {
                    epoch,
                    seq: Some(self.serial),
                    ops,
                });
                waits.registrations.push(time(&self.directory, batch).await);
            }
        };
        let work = async {
            work.await;
            is_over.set(true);
        };
        tokio::join!(renew, register, work);
    }
}

async fn time(directory: &Directory, request: DirectoryRequest) -> Duration {
    let began = Instant::now();
    let answer = directory.ask(request, PATIENCE).await;
    assert!(
        matches!(answer, Ok(Answer::Renewed { .. } | Answer::Batch(Ok(_)))),
        "{answer:?}"
    );
    began.elapsed()
}
