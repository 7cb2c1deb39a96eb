//! Data that was stored when a release came out, and that lies beside its program, if at all.
//!
//! | file beside the program | content |
//! |---|---|
//! | `raft-log`, `sled` | data directory of node 1, with the addresses below |
//! | `raft-log.json`, `sled.json` | state as the release showed it |
//! | `redis.rdb`, `redis.json` | messages of `raft-log` in Redis, and as the release showed them |
//! | `backup.snapshot` | backup of `raft-log` |
//! | `cluster-secret.txt`, `first-key.txt` | credentials of the node, if the release has any |

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use switchboard_test_kit::StandIn;
use tokio::net::TcpListener;

use super::{Program, state};
use crate::harness::{Cluster, Process, within};

const PEER: &str = "127.0.0.1:47201";
pub(super) const API: &str = "127.0.0.1:47101";
const RECEIVER: &str = "127.0.0.1:47301";

/// Address that one run of this test on a machine holds while it uses the others.
const LOCK: &str = "127.0.0.2:47301";

/// Age from which an entry of the audit log may have expired.
const AUDIT_KEPT: jiff::SignedDuration = jiff::SignedDuration::from_hours(29 * 24);

/// Copies a folder. The copy can be written, also if the original can't.
pub(super) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() { copy(&from, &to) } else { std::fs::write(to, std::fs::read(from).unwrap()).unwrap() }
    }
}

/// Waits until the fixed addresses are free, and opens the receiver. Returns it with the lock.
pub(super) async fn reserve_addresses() -> (StandIn, TcpListener) {
    let lock = within(Duration::from_secs(120), "the addresses of the archived data are free", async || {
        let lock = TcpListener::bind(LOCK).await.ok()?;
        for address in [PEER, API, RECEIVER] {
            TcpListener::bind(address).await.ok()?;
        }
        Some(lock)
    });
    let (lock, mut receiver) = (lock.await, StandIn::at(RECEIVER.to_owned()));
    receiver.answer(200, "").await;
    (receiver, lock)
}

/// Starts today's program on the data directory of node 1, as the archived node was started.
pub(super) async fn start(cluster: &mut Cluster, archive: &Path, engine: &str) {
    let (folder, peers) = (cluster.data_dir(1).display().to_string(), format!("--peers=1={PEER}"));
    let words = ["directory", "--id=1", &peers, "--listen-peer", PEER, "--listen-api", API, "--data-dir", &folder];
    let mut arguments =
        [&words[..], &["--log-engine", engine]].concat().into_iter().map(str::to_owned).collect::<Vec<_>>();
    if let Ok(key) = std::fs::read_to_string(archive.join("first-key.txt")) {
        cluster.http = cluster.http.with_key(key.trim());
        let flag = |name| format!("--{name}-file={}", archive.join(name).with_extension("txt").display());
        arguments.extend(["cluster-secret", "first-key"].map(flag));
    }
    cluster.nodes.insert(1, Process::start_in(&arguments, &cluster.file("node-1.log"), &cluster.environment).await);
}

/// State that the release has shown, without an audit log that may have expired. Stored messages
/// have a test of their own.
fn shown(archive: &Path, engine: &str) -> Value {
    let mut shown: Value =
        serde_json::from_slice(&std::fs::read(archive.join(format!("{engine}.json"))).unwrap()).unwrap();
    let newest = shown["audit"][0]["at"].as_str().map(|at| at.parse::<jiff::Timestamp>().unwrap());
    if newest.is_some_and(|at| jiff::Timestamp::now().duration_since(at) > AUDIT_KEPT) {
        shown.as_object_mut().unwrap().remove("audit");
    }
    shown.as_object_mut().unwrap().remove("messages");
    shown
}

/// The cases run one after the other, because they share their addresses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archived_data_directories_and_backups_open() {
    for release in Program::releases() {
        let archive = release.path.parent().unwrap();
        let backup = archive.join("backup.snapshot");
        if !backup.exists() {
            // No failure in CI either: `storage` tests the same with data that it makes.
            let line = format!("SKIPPED archived data of {}: none lies beside its program\n", release.name);
            std::io::stderr().write_all(line.as_bytes()).unwrap();
            continue;
        }
        let _addresses = reserve_addresses().await;
        let api = format!("http://{API}");
        for engine in ["raft-log", "sled"] {
            let mut cluster = Cluster::found(1);
            copy(&archive.join(engine), &cluster.data_dir(1));
            start(&mut cluster, archive, engine).await;
            let what = format!("{} with {engine}", release.name);
            state::assert_kept(&what, &shown(archive, engine), &cluster.http, &api).await;
            state::assert_works(&cluster.http, &api).await;
        }
        let mut cluster = Cluster::found(1);
        let [file, folder] = [backup, cluster.data_dir(1)].map(|path| path.display().to_string());
        Program::today().output(&["snapshot", "restore", &file, "--data-dir", &folder]).await;
        start(&mut cluster, archive, "raft-log").await;
        state::assert_restored(release.name, &shown(archive, "raft-log"), &cluster).await;
        state::assert_works(&cluster.http, &api).await;
    }
}
