//! Full, slow, failing and frozen disks.

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use super::stalls::unblock_log;
use super::{Fault, FaultError, Need, choice};
use crate::run::cluster::{Cluster, HarnessError};

/// Too little space.
pub(super) const FULL: Fault = Fault {
    name: "disk-full",
    about: "fills the disk of a node almost or completely",
    colour: "#C9B79C",
    family: "disk-full",
    needs: &[Need::Images],
    start: |cluster, rng| Box::pin(full(cluster, rng)),
    stop: |cluster| Box::pin(stop_full(cluster)),
};

/// No space from one write to the next.
pub(super) const FULL_AT_ONCE: Fault = Fault {
    name: "disk-full-at-once",
    about: "makes every write of the leader fail for lack of space, without a warning",
    colour: "#C9B79C",
    family: AT_ONCE_FAMILY,
    needs: &[Need::Shim],
    start: |cluster, _| Box::pin(full_at_once(cluster)),
    stop: |cluster| Box::pin(stop_full_at_once(cluster)),
};

/// Slow syncs of some nodes.
pub(super) const SLOW: Fault = Fault {
    name: "disk-slow",
    about: "makes the disks of some nodes, or of all, slow to sync",
    colour: "#D9C7AC",
    family: "disk-slow",
    needs: &[Need::Shim],
    start: |cluster, rng| Box::pin(slow(cluster, rng)),
    stop: |cluster| Box::pin(stop_slow(cluster)),
};

/// Slow syncs of all nodes, by the same time.
pub(super) const SLOW_ALL: Fault = Fault {
    name: "disk-slow-all",
    about: "adds 350 ms to every sync of every directory node",
    colour: "#D9C7AC",
    family: SLOW_FAMILY,
    needs: &[Need::Shim],
    start: |cluster, _| Box::pin(slow_all(cluster)),
    stop: |cluster| Box::pin(stop_slow(cluster)),
};

/// Failing syncs and writes.
pub(super) const ERROR: Fault = Fault {
    name: "disk-error",
    about: "makes a sync or write of a node fail: it must end by itself, and is restarted",
    colour: "#B9A78C",
    family: ERROR_FAMILY,
    needs: &[Need::Shim],
    start: |cluster, rng| Box::pin(error(cluster, rng)),
    stop: |cluster| Box::pin(stop_error(cluster)),
};

/// A frozen disk.
pub(super) const FREEZE: Fault = Fault {
    name: "disk-freeze",
    about: "freezes the disk of a node",
    colour: "#E9D7BC",
    family: FREEZE_FAMILY,
    needs: &[Need::Images],
    start: |cluster, rng| Box::pin(freeze(cluster, rng)),
    stop: |cluster| Box::pin(stop_freeze(cluster)),
};

const FULL_FAMILY: &str = "disk-full";
const AT_ONCE_FAMILY: &str = "disk-full-at-once";
const SLOW_FAMILY: &str = "disk-slow";
const ERROR_FAMILY: &str = "disk-error";
const FREEZE_FAMILY: &str = "disk-freeze";

/// Free space in bytes on a full disk: enough for essential files, hardly any, or none.
const LEFT_BYTES: [u64; 3] = [24 << 20, 64 << 10, 0];

/// Additional time of each sync with the fault `disk-slow-all`, in ms.
const SLOW_ALL_MS: u64 = 350;

/// Maximum time until a node with a failing disk writes something and ends.
pub(super) const END_WITHIN: Duration = Duration::from_secs(15);

async fn full(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = choice::node(cluster, rng).await?;
    let left = LEFT_BYTES[rng.usize(..LEFT_BYTES.len())];
    cluster.claims.take(FULL_FAMILY, [name.clone()]);
    cluster.process(&name).excuse("No space left");
    cluster.disk(&name)?.fill(left)?;
    Ok(json!({ "of": name, "left_bytes": left }))
}

async fn stop_full(cluster: &mut Cluster) -> Result<(), HarnessError> {
    for name in cluster.claims.of(FULL_FAMILY) {
        cluster.disk(&name)?.empty()?;
    }
    cluster.revive(FULL_FAMILY).await
}

async fn full_at_once(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let leader = choice::leader(cluster).await?;
    cluster.claims.take(AT_ONCE_FAMILY, [leader.clone()]);
    cluster.process(&leader).excuse("No space left");
    cluster
        .shim(&leader)?
        .obey(AT_ONCE_FAMILY, "write enospc")?;
    Ok(json!(leader))
}

async fn stop_full_at_once(cluster: &mut Cluster) -> Result<(), HarnessError> {
    for name in cluster.claims.of(AT_ONCE_FAMILY) {
        cluster.shim(&name)?.obey(AT_ONCE_FAMILY, "")?;
    }
    cluster.revive(AT_ONCE_FAMILY).await
}

async fn slow_all(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let names = cluster.members();
    names.iter().try_for_each(|name| {
        cluster
            .shim(name)?
            .obey(SLOW_FAMILY, &format!("fsync delay {SLOW_ALL_MS}"))
    })?;
    Ok(json!({ "of": names, "milliseconds": SLOW_ALL_MS }))
}

async fn slow(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let names = choice::any(cluster.members(), rng)?;
    let (milliseconds, part) = (rng.u64(20..800), [1.0, 0.3, 0.05][rng.usize(..3)]);
    for name in &names {
        cluster
            .shim(name)?
            .obey(SLOW_FAMILY, &format!("fsync delay {milliseconds} {part}"))?;
    }
    Ok(json!({ "of": names, "milliseconds": milliseconds, "part": part }))
}

async fn stop_slow(cluster: &mut Cluster) -> Result<(), HarnessError> {
    let names: Vec<String> = cluster
        .addresses()
        .all()
        .map(|place| place.name.clone())
        .collect();
    names
        .iter()
        .try_for_each(|name| cluster.shim(name)?.obey(SLOW_FAMILY, ""))
}

async fn error(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = choice::node(cluster, rng).await?;
    let rule = ["fsync eio", "write eio"][rng.usize(..2)];
    cluster.claims.take(ERROR_FAMILY, [name.clone()]);
    unblock_log(cluster, &name)?;
    cluster.shim(&name)?.obey(ERROR_FAMILY, rule)?;
    let process = cluster.process(&name);
    let Some(status) = process.ended(END_WITHIN).await else {
        stop_error(cluster).await?;
        return Err(FaultError::Skipped(format!(
            "{name} wrote nothing within {END_WITHIN:?}, so nothing failed"
        )));
    };
    let said = process.last_message();
    if status.code() != Some(1) || !said.contains("Input/output error") {
        cluster.violation(format!(
            "{name}: its disk failed, and it ended with {status} without saying so: {said}"
        ));
    }
    Ok(json!({ "of": name, "rule": rule, "said": said }))
}

fn stop_error(cluster: &mut Cluster) -> BoxFuture<'_, Result<(), HarnessError>> {
    Box::pin(async {
        for name in cluster.claims.of(ERROR_FAMILY) {
            cluster.shim(&name)?.obey(ERROR_FAMILY, "")?;
        }
        cluster.revive(ERROR_FAMILY).await
    })
}

async fn freeze(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = choice::node(cluster, rng).await?;
    cluster.claims.take(FREEZE_FAMILY, [name.clone()]);
    cluster.disk(&name)?.freeze()?;
    Ok(json!(name))
}

async fn stop_freeze(cluster: &mut Cluster) -> Result<(), HarnessError> {
    for name in cluster.claims.of(FREEZE_FAMILY) {
        cluster.disk(&name)?.thaw()?;
    }
    cluster.revive(FREEZE_FAMILY).await
}
