//! Memory of a carrier for each attached process that only renews its lease.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::processes::Cluster;
use crate::streams::OwnProcess;
use crate::table::{Table, Target};

/// Streams before the first reading, which pay for what a carrier needs only once.
const FIRST: usize = 10;

/// Streams that attach at the same time.
const AT_ONCE: usize = 16;

/// Lease that the libraries ask for, and the interval of its renewals.
const LEASE: Duration = Duration::from_secs(10);
const RENEWAL: Duration = Duration::from_secs(2);

/// Time for each stream to renew, and for the carrier to give freed memory back.
const SETTLING: Duration = Duration::from_secs(3);

pub(super) async fn run(count: usize, table: &mut Table) {
    let cluster = Cluster::start().await;
    // A low limit of open files would otherwise go to clients.
    let carrier = cluster
        .gateway_with(1, "3s", &["--connections-max", "100"])
        .await;
    let (mut streams, mut resident) = (JoinSet::new(), Vec::new());
    for numbers in [0..FIRST, FIRST..FIRST + count] {
        let mut attached = stream::iter(numbers)
            .map(|n| attach(&carrier.api, n))
            .buffer_unordered(AT_ONCE);
        while let Some(process) = attached.next().await {
            streams.spawn(renew(process));
        }
        sleep(SETTLING).await;
        resident.push(carrier.resident_bytes() as f64);
    }
    assert!(
        streams.try_join_next().is_none(),
        "all streams stay attached"
    );
    streams.shutdown().await;
    let what = format!("memory of a carrier for each of {count} attached idle processes");
    table.line(
        &what,
        "bytes",
        Target::AtMost(100_000.0),
        (resident[1] - resident[0]) / count as f64,
        None,
    );
}

/// Opens a stream with a session that has one user.
async fn attach(api: &str, n: usize) -> OwnProcess {
    let mut process = OwnProcess::attach(api, LEASE).await;
    process.register(&[format!("idle-{n}")], &[]).await;
    process
}

async fn renew(mut process: OwnProcess) {
    loop {
        sleep(RENEWAL).await;
        process.request("sync", json!({})).await;
    }
}
