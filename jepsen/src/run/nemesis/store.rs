//! Faults of the message store: crashes, freezes, losses, failovers and compactions.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;

use super::{Fault, FaultError, Need, Start, Stop, choice};
use crate::run::cluster::{Cluster, HarnessError, READY_WITHIN, REDIS};

pub(super) const FAMILY: &str = "store";

pub(super) const fn fault(name: &'static str, about: &'static str, start: Start) -> Fault {
    let stop: Stop = |cluster| Box::pin(cluster.revive(FAMILY));
    Fault {
        name,
        about,
        colour: "#A0E9B4",
        family: FAMILY,
        needs: &[Need::Store],
        start,
        stop,
    }
}

/// SIGKILL, then a restart.
pub(super) const KILL: Fault = fault(
    "store-kill",
    "kills the process of the message store, and starts it again",
    |cluster, _| Box::pin(kill(cluster)),
);

/// SIGSTOP, then SIGCONT.
pub(super) const PAUSE: Fault = fault(
    "store-pause",
    "freezes the process of the message store, and thaws it",
    |cluster, _| Box::pin(pause(cluster)),
);

/// A restart with older files.
pub(super) const ROLLBACK: Fault = Fault {
    needs: &[Need::Redis],
    ..fault(
        "store-rollback",
        "kills Redis, and starts it with an earlier copy of its files",
        |cluster, rng| Box::pin(roll_back(cluster, rng)),
    )
};

/// The loss of everything.
pub(super) const FLUSH: Fault = Fault {
    needs: &[Need::Redis],
    ..fault("store-flush", "flushes the running Redis", |cluster, _| {
        Box::pin(flush(cluster))
    })
};

/// Another server behind the address of Redis, while the former one still takes messages.
pub(super) const FAILOVER: Fault = Fault {
    needs: &[Need::Redis],
    stop: |cluster| Box::pin(end_failover(cluster)),
    ..fault(
        "store-failover",
        "gives the address of Redis to a promoted replica, and demotes the former master later",
        |cluster, rng| Box::pin(fail_over(cluster, rng)),
    )
};

/// A copy of the embedded store that replaces the original.
pub(super) const COMPACT: Fault = Fault {
    needs: &[Need::Embedded],
    ..fault(
        "store-compact",
        "compacts the embedded store, and restarts nodes meanwhile",
        |cluster, rng| Box::pin(copy_repeatedly(cluster, rng)),
    )
};

/// Copies in one fault. Each step of a copy is short, so few kills hit a given one.
const COPIES: usize = 4;

/// Time from the request for a copy to the kill, in ms.
const COPYING_MS: std::ops::Range<u64> = 0..1_000;

const COPIED_WITHIN: Duration = Duration::from_secs(15);

/// Age of the copy at a rollback, in ms.
const LOST_MS: std::ops::Range<u64> = 500..2_000;

/// Selects the process with the store, if it may fail.
pub(super) async fn host(cluster: &Cluster) -> Result<String, FaultError> {
    let host = cluster
        .store_host()
        .await
        .ok_or_else(|| FaultError::Skipped("no node leads".to_owned()))?;
    let may_fail = !cluster.claims.holds(&host) && (host == REDIS || cluster.spare() > 0);
    if may_fail {
        Ok(host)
    } else {
        Err(choice::enough())
    }
}

async fn claimed_host(cluster: &mut Cluster) -> Result<String, FaultError> {
    let host = host(cluster).await?;
    cluster.claims.take(FAMILY, [host.clone()]);
    Ok(host)
}

async fn kill(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let host = claimed_host(cluster).await?;
    cluster.process(&host).kill().await?;
    Ok(json!(host))
}

async fn pause(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let host = claimed_host(cluster).await?;
    cluster.process(&host).freeze(READY_WITHIN).await?;
    Ok(json!(host))
}

async fn flush(cluster: &mut Cluster) -> Result<Value, FaultError> {
    let host = claimed_host(cluster).await?;
    cluster.ask_redis("FLUSHALL").await?;
    Ok(json!(host))
}

async fn fail_over(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    claimed_host(cluster).await?;
    let (moved, stayed) = cluster.promote_redis_replica(rng).await?;
    Ok(json!({ "moved": moved, "stayed": stayed }))
}

async fn end_failover(cluster: &mut Cluster) -> Result<(), HarnessError> {
    cluster.demote_former_redis().await?;
    cluster.revive(FAMILY).await
}

async fn copy_repeatedly(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let mut copies = vec![copy(cluster, rng).await?];
    while copies.len() < COPIES {
        match copy(cluster, rng).await {
            Err(FaultError::Skipped(_)) => break,
            copied => copies.push(copied?),
        }
    }
    Ok(json!(copies))
}

/// Compacts the store. Mostly a node is killed meanwhile, and started again at once.
async fn copy(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let victims = [
        None,
        Some(host(cluster).await?),
        rng.choice(cluster.free_members()),
    ];
    let victim = rng.choice(victims).flatten();
    let asked = rng
        .choice(cluster.free_gateways())
        .ok_or_else(choice::enough)?;
    cluster.claims.take(FAMILY, victim.clone());

    let path = "/v1/message-store/compact";
    let answer = cluster.ask(Method::POST, &asked, path, &Value::Null, COPIED_WITHIN);
    let restart = async {
        if let Some(victim) = &victim {
            tokio::time::sleep(Duration::from_millis(rng.u64(COPYING_MS))).await;
            cluster.process(victim).kill().await?;
        }
        cluster.revive(FAMILY).await
    };

    let (answer, restarted) = tokio::join!(answer, restart);
    restarted?;
    Ok(json!({ "killed": victim, "answer": answer }))
}

async fn roll_back(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let host = claimed_host(cluster).await?;
    let folder = cluster.store_folder(&host);
    // The files of a frozen process are those of a crash at that moment.
    cluster.process(&host).freeze(READY_WITHIN).await?;
    let copy = read_files(&folder).map_err(HarnessError::from)?;
    cluster.process(&host).thaw()?;
    let lost_ms = rng.u64(LOST_MS);
    tokio::time::sleep(Duration::from_millis(lost_ms)).await;
    cluster.process(&host).kill().await?;
    restore(&folder, &copy).map_err(HarnessError::from)?;
    Ok(json!({ "host": host, "lost_ms": lost_ms }))
}

/// Contents of all files below a folder.
fn read_files(folder: &Path) -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(read_files(&path)?);
        } else {
            files.insert(path.clone(), fs::read(&path)?);
        }
    }
    Ok(files)
}

fn restore(folder: &Path, copy: &BTreeMap<PathBuf, Vec<u8>>) -> io::Result<()> {
    read_files(folder)?.keys().try_for_each(fs::remove_file)?;
    copy.iter()
        .try_for_each(|(file, bytes)| fs::write(file, bytes))
}
