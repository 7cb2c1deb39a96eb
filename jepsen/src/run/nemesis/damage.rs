//! Damaged files. A node must survive a torn write, and must notice a flipped bit.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use switchboard_test_kit::StartError;

use super::disk::END_WITHIN;
use super::members::{REPLACED, regroup, settled};
use super::stalls::unblock_log;
use super::{Fault, FaultError, Need, choice};
use crate::run::cluster::{Cluster, HarnessError, READY_WITHIN};

const TORN: &str = "torn-write";
const TAIL: &str = "torn-tail";
const COLOUR: &str = "#99F2E2";

/// An incomplete record at the end of the log.
pub(super) const TORN_WRITE: Fault = Fault {
    name: TORN,
    about: "kills a node during a write to its log: it must drop the incomplete record and come back",
    colour: COLOUR,
    family: TORN,
    needs: &[Need::Shim],
    start: |cluster, rng| Box::pin(torn_write(cluster, rng)),
    stop: |cluster| Box::pin(end_torn_write(cluster)),
};

/// Garbage that a power cut may leave after the last record.
pub(super) const TORN_TAIL: Fault = Fault {
    name: TAIL,
    about: "kills a node and appends zeros or an incomplete record to its log: it must come back",
    colour: COLOUR,
    family: TAIL,
    needs: &[],
    start: |cluster, rng| Box::pin(torn_tail(cluster, rng)),
    stop: |cluster| Box::pin(cluster.revive(TAIL)),
};

/// A flipped bit.
pub(super) const CORRUPT: Fault = Fault {
    name: "corrupt",
    about: "flips a bit in the log of a stopped node: it must refuse to start, and a new node replaces it",
    colour: COLOUR,
    family: "members",
    needs: &[],
    start: |cluster, rng| Box::pin(corrupt(cluster, rng)),
    stop: |cluster| Box::pin(replace_damaged(cluster)),
};

/// A damaged or missing file of the embedded store.
pub(super) const STORE: Fault = Fault {
    name: "store-damage",
    about: "damages, cuts or removes the store's file of a stopped node: it must rebuild the file, or end and be replaced",
    needs: &[Need::Embedded],
    start: |cluster, rng| Box::pin(damage_store(cluster, rng)),
    ..CORRUPT
};

/// Time in which a node notices that its log can't rebuild the file of its store.
const NOTICED_WITHIN: Duration = Duration::from_secs(3);

/// Length of a fragment in bytes: always shorter than a record.
const FRAGMENT_BYTES: std::ops::Range<usize> = 1..8;

/// Number of zero bytes after the end of a log.
const ZEROS: std::ops::Range<usize> = 1..5_000;

/// Minimum length in bytes of the first half of a log file, where the bit is flipped. This keeps
/// the last record and unsynced data out of the damaged half.
const HALF_BYTES_MIN: u64 = 2_000;

async fn torn_write(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = choice::node(cluster, rng).await?;
    cluster.claims.take(TORN, [name.clone()]);
    cluster.shim(&name)?.obey(TORN, "write torn in .wal")?;
    let ended = cluster.process(&name).ended(END_WITHIN).await;
    cluster.shim(&name)?.obey(TORN, "")?;
    if ended.is_none() {
        cluster.claims.release(TORN);
        return Err(FaultError::Skipped(format!(
            "{name} wrote nothing within {END_WITHIN:?}, so nothing was torn"
        )));
    }
    Ok(json!(name))
}

fn end_torn_write(cluster: &mut Cluster) -> BoxFuture<'_, Result<(), HarnessError>> {
    Box::pin(async {
        for name in cluster.claims.of(TORN) {
            cluster.shim(&name)?.obey(TORN, "")?;
        }
        cluster.revive(TORN).await
    })
}

/// Files of a log, from the oldest to the newest.
fn files(data: &Path) -> io::Result<Vec<PathBuf>> {
    let found = fs::read_dir(data.join("log"))?.collect::<io::Result<Vec<_>>>()?;
    let mut files: Vec<PathBuf> = found.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
    // The names contain zero-padded offsets, so they sort in the order of the offsets.
    files.sort();
    Ok(files)
}

/// Appends garbage to a log, and returns its description.
fn tear(data: &Path, rng: &mut Rng) -> io::Result<String> {
    let files = files(data)?;
    let newest = files
        .last()
        .ok_or_else(|| io::Error::other("there is no log"))?;
    let (left, what) = if rng.bool() {
        let zeros = rng.usize(ZEROS);
        (vec![0; zeros], format!("{zeros} zeros"))
    } else {
        let mut beginning = vec![0; rng.usize(FRAGMENT_BYTES)];
        File::open(newest)?.read_exact(&mut beginning)?;
        let what = format!("{} bytes of a record", beginning.len());
        (beginning, what)
    };
    OpenOptions::new()
        .append(true)
        .open(newest)?
        .write_all(&left)?;
    Ok(what)
}

async fn torn_tail(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    let name = choice::node(cluster, rng).await?;
    cluster.claims.take(TAIL, [name.clone()]);
    cluster.process(&name).kill().await?;
    let left = tear(&cluster.data_dir(&name), rng)
        .map_err(|error| HarnessError(format!("tearing a log: {error}")))?;
    Ok(json!({ "of": name, "left": left }))
}

/// Flips a bit in the first half of a log's longest file, and returns its position. `None` if the
/// log is too short.
fn flip(data: &Path, rng: &mut Rng) -> io::Result<Option<Value>> {
    let lengths = files(data)?
        .into_iter()
        .map(|file| Ok((file.metadata()?.len(), file)));
    let Some((length, file)) = lengths.collect::<io::Result<Vec<_>>>()?.into_iter().max() else {
        return Ok(None);
    };
    if length / 2 < HALF_BYTES_MIN {
        return Ok(None);
    }
    let (at, bit) = (rng.u64(..length / 2), rng.u8(..8));
    let opened = OpenOptions::new().read(true).write(true).open(&file)?;
    let mut byte = [0];
    opened.read_exact_at(&mut byte, at)?;
    opened.write_all_at(&[byte[0] ^ (1 << bit)], at)?;
    let name = file
        .file_name()
        .map(|name| name.to_string_lossy().into_owned());
    Ok(Some(json!({ "file": name, "at": at, "bit": bit })))
}

async fn corrupt(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    if !cluster.is_regrouped() {
        return Err(FaultError::Skipped(
            "an earlier change of the members is not done yet".to_owned(),
        ));
    }
    let name = choice::node(cluster, rng).await?;
    cluster.claims.take(REPLACED, [name.clone()]);
    cluster.process(&name).kill().await?;
    let flipped = flip(&cluster.data_dir(&name), rng)
        .map_err(|error| HarnessError(format!("damaging a log: {error}")))?;
    let Some(flipped) = flipped else {
        cluster.bring_back(&name).await?;
        cluster.claims.release(REPLACED);
        return Err(FaultError::Skipped(format!(
            "the log of {name} is too short yet"
        )));
    };
    unblock_log(cluster, &name)?;
    let said = match cluster.process(&name).start(READY_WITHIN).await {
        Err(StartError::Ended(_)) => cluster.process(&name).last_message(),
        Err(StartError::Failed(why)) => return Err(HarnessError(why).into()),
        Ok(_) => {
            cluster.process(&name).kill().await?;
            cluster.violation(format!(
                "{name} started although its log is damaged: {flipped}"
            ));
            String::new()
        }
    };
    // The message must name the file and the remedy.
    if !said.contains(".wal") || !said.contains("new id") {
        cluster.violation(format!(
            "{name} refused to start for its damaged log without saying so: {said}"
        ));
    }
    cluster.want_new(&name);
    Ok(json!({ "of": name, "flipped": flipped, "said": said }))
}

/// Damages a file in one of three ways, and returns that way.
fn spoil(file: &Path, rng: &mut Rng) -> io::Result<&'static str> {
    let mut bytes = fs::read(file)?;
    let way = match rng.u8(..3) {
        0 => return fs::remove_file(file).map(|()| "removed"),
        1 => {
            bytes.truncate(rng.usize(..bytes.len()));
            "cut"
        }
        _ => {
            // One bit might miss all pages that are in use.
            bytes
                .iter_mut()
                .skip(4096)
                .step_by(509)
                .for_each(|byte| *byte ^= 1);
            "flipped"
        }
    };
    fs::write(file, bytes).map(|()| way)
}

async fn damage_store(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    settled(cluster).await?;
    let name = choice::node(cluster, rng).await?;
    let file = cluster.store_folder(&name).join("store.redb");
    if !file.exists() {
        return Err(FaultError::Skipped(format!("{name} has no messages yet")));
    }

    cluster.claims.take(REPLACED, [name.clone()]);
    cluster.process(&name).kill().await?;
    let way = spoil(&file, rng).map_err(HarnessError::from)?;
    unblock_log(cluster, &name)?;
    let is_rebuilt = match cluster.process(&name).start(READY_WITHIN).await {
        Err(StartError::Failed(why)) => return Err(HarnessError(why).into()),
        Err(StartError::Ended(_)) => false,
        Ok(_) => cluster.process(&name).ended(NOTICED_WITHIN).await.is_none(),
    };

    if is_rebuilt {
        cluster.claims.release(REPLACED);
    } else {
        let said = cluster.process(&name).last_message();
        if !said.contains("replace this node") {
            cluster.violation(format!(
                "{name} ended for its damaged store without saying so: {said}"
            ));
        }
        cluster.want_new(&name);
    }
    Ok(json!({ "of": name, "way": way, "is_rebuilt": is_rebuilt }))
}

/// Replaces the node with the damaged file. If another fault prevents that, a later fault or the
/// end of the run repeats the change.
async fn replace_damaged(cluster: &mut Cluster) -> Result<(), HarnessError> {
    if !cluster.is_regrouped() {
        let _ = regroup(cluster).await;
    }
    Ok(())
}
