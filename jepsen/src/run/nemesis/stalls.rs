//! Processes that run, and make no progress in one part.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};

use super::{Fault, FaultError, Need, choice};
use crate::run::cluster::{Cluster, HarnessError};

pub(super) const DISK: Fault = Fault {
    name: "disk-hang",
    about: "holds every sync of a node, for longer than the node needs to notice",
    colour: "#E9D7BC",
    family: FAMILY,
    needs: &[Need::Shim],
    start: |cluster, rng| Box::pin(hang_disk(cluster, rng)),
    stop: |cluster| Box::pin(stop(cluster)),
};

pub(super) const THREADS: Fault = Fault {
    name: "threads-stalled",
    about: "holds the threads for requests of a node or gateway, while its heartbeats go on",
    colour: "#D7C2E9",
    family: FAMILY,
    needs: &[Need::Shim],
    start: |cluster, rng| Box::pin(stall_threads(cluster, rng)),
    stop: |cluster| Box::pin(stop(cluster)),
};

pub(super) const LOG: Fault = Fault {
    name: "log-blocked",
    about: "pauses the readers of all logs, which must harm no process",
    colour: "#C2D7E9",
    family: LOG_FAMILY,
    needs: &[Need::Shim],
    start: |cluster, _| Box::pin(async { Ok(json!(tell_all(cluster, "log hold")?)) }),
    stop: |cluster| Box::pin(async { tell_all(cluster, "").map(drop) }),
};

const FAMILY: &str = "stall";
const LOG_FAMILY: &str = "log";

/// Time that a stall lasts at least: the process has noticed it by then.
const NOTICED_AFTER: Duration = Duration::from_secs(7);

async fn hang_disk(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = choice::node(cluster, rng).await?;
    hold(cluster, name, "fsync hold").await
}

async fn stall_threads(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = match rng.choice(cluster.free_gateways()) {
        Some(gateway) if rng.u8(..3) == 0 => gateway,
        _ => choice::node(cluster, rng).await?,
    };
    hold(cluster, name, "recv hold in tokio").await
}

async fn hold(cluster: &mut Cluster, name: String, rule: &str) -> Result<Value, FaultError> {
    cluster.claims.take(FAMILY, [name.clone()]);
    cluster.shim(&name)?.obey(FAMILY, rule)?;
    tokio::time::sleep(NOTICED_AFTER).await;
    Ok(json!(name))
}

async fn stop(cluster: &mut Cluster) -> Result<(), HarnessError> {
    for name in cluster.claims.of(FAMILY) {
        cluster.shim(&name)?.obey(FAMILY, "")?;
    }
    cluster.revive(FAMILY).await
}

/// Lets a process write its log again, because its last message needs a reader.
pub(super) fn unblock_log(cluster: &Cluster, name: &str) -> Result<(), HarnessError> {
    // Only a shim blocks a log.
    if let Ok(shim) = cluster.shim(name) {
        shim.obey(LOG_FAMILY, "")?;
    }
    Ok(())
}

/// Gives all nodes and gateways a rule for their logs, and returns their names.
fn tell_all(cluster: &Cluster, rule: &str) -> Result<Vec<String>, HarnessError> {
    let names: Vec<String> = cluster
        .addresses()
        .all()
        .map(|it| it.name.clone())
        .collect();
    for name in &names {
        cluster.shim(name)?.obey(LOG_FAMILY, rule)?;
    }
    Ok(names)
}
