//! Data that was stored when a release came out, and that lies beside its program, if at all.
//!
//! | file beside the program | content |
//! |---|---|
//! | `raft-log`, `sled` | data directory of node 1, with the addresses below |
//! | `raft-log.json`, `sled.json` | state as the release showed it |
//! | `redis.rdb`, `redis.json` | messages of `raft-log` in Redis, and as the release showed them |
//! | `backup.snapshot` | backup of `raft-log` |
//! | `backup.messages` | backup of the messages of `raft-log`, since 0.4.0 |
//! | `cluster-secret.txt`, `first-key.txt` | credentials of the node, if the release has any |

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::StandIn;
use tokio::net::TcpListener;

use super::{Program, state};
use crate::harness::{Cluster, Process, eventually, within};
use crate::session_streams::process::Stream;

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
        if from.is_dir() {
            copy(&from, &to)
        } else {
            std::fs::write(to, std::fs::read(from).unwrap()).unwrap()
        }
    }
}

/// Waits until the fixed addresses are free, and opens the receiver. Returns it with the lock.
pub(super) async fn reserve_addresses() -> (StandIn, TcpListener) {
    let lock = within(
        Duration::from_secs(120),
        "the addresses of the archived data are free",
        async || {
            let lock = TcpListener::bind(LOCK).await.ok()?;
            for address in [PEER, API, RECEIVER] {
                TcpListener::bind(address).await.ok()?;
            }
            Some(lock)
        },
    );
    let (lock, mut receiver) = (lock.await, StandIn::at(RECEIVER.to_owned()));
    receiver.answer(200, "").await;
    (receiver, lock)
}

/// Starts today's program on the data directory of node 1, as the archived node was started.
pub(super) async fn start(cluster: &mut Cluster, archive: &Path, engine: &str) {
    let (folder, peers) = (
        cluster.data_dir(1).display().to_string(),
        format!("--peers=1={PEER}"),
    );
    let words = [
        "directory",
        "--id=1",
        &peers,
        "--listen-peer",
        PEER,
        "--listen-api",
        API,
        "--data-dir",
        &folder,
    ];
    let mut arguments = [&words[..], &["--log-engine", engine]]
        .concat()
        .into_iter()
        .map(str::to_owned)
        .collect::<Vec<_>>();
    if let Ok(key) = std::fs::read_to_string(archive.join("first-key.txt")) {
        cluster.http = cluster.http.with_key(key.trim());
        let flag = |name| {
            format!(
                "--{name}-file={}",
                archive.join(name).with_extension("txt").display()
            )
        };
        arguments.extend(["cluster-secret", "first-key"].map(flag));
    }
    cluster.nodes.insert(
        1,
        Process::start_in(
            &arguments,
            &cluster.file("node-1.log"),
            &cluster.environment,
        )
        .await,
    );
}

/// State that the release has shown, without an audit log that may have expired. Stored messages
/// have a test of their own.
fn shown(archive: &Path, engine: &str) -> Value {
    let mut shown: Value =
        serde_json::from_slice(&std::fs::read(archive.join(format!("{engine}.json"))).unwrap())
            .unwrap();
    let newest = shown["audit"][0]["at"]
        .as_str()
        .map(|at| at.parse::<jiff::Timestamp>().unwrap());
    if newest.is_some_and(|at| jiff::Timestamp::now().duration_since(at) > AUDIT_KEPT) {
        shown.as_object_mut().unwrap().remove("audit");
    }
    shown.as_object_mut().unwrap().remove("messages");
    shown
}

/// Waits for the end of the session of the gateway `carrier`, which the archived state leaves out,
/// and returns the other sessions.
async fn sessions_without_carrier(cluster: &Cluster) -> Vec<Value> {
    eventually("the session of the carrier ends", async || {
        let listed = cluster
            .http
            .try_get(&cluster.node(1).api(), "/v1/gateways")
            .await?
            .body;
        let sessions = listed["gateways"].as_array()?;
        sessions
            .iter()
            .all(|session| session["id"] != "carrier")
            .then(|| sessions.clone())
    })
    .await
}

/// Asserts that the archived worker has its attachment, goes on at a gateway of today, and gets a
/// push for its user there.
async fn assert_worker_returns(cluster: &mut Cluster, archive: &Path, worker: &Value) {
    assert_eq!(worker["carrier"], "carrier", "{worker}");
    let secret = format!(
        "--cluster-secret-file={}",
        archive.join("cluster-secret.txt").display()
    );
    cluster
        .start_gateway_with("gw-1", &["--directory", PEER, &secret])
        .await;
    super::wait_usable(cluster).await;

    let session = format!("s-{}", worker["epoch"]);
    let attach = json!({
        "gateway": "worker-1", "nonce": "example-nonce", "attachment": 1000, "session": session, "lease_ms": 60_000,
    });
    let mut stream = Stream::open(cluster, "gw-1").await;
    let (status, attached) = stream.request("attach", attach).await;
    assert_eq!(
        (status, &attached["session"]),
        (200, &json!(session)),
        "{attached}"
    );
    stream.sync(json!({})).await;

    let api = cluster.gateway("gw-1").api();
    let push = cluster.http.post(
        &api,
        "/v1/users/worker-user/push",
        json!({ "data": "back", "store": false }),
    );
    let delivery = async {
        loop {
            let body = stream.take().await;
            if body.get("missed").is_none() {
                return body;
            }
        }
    };
    let (pushed, delivered) = tokio::join!(push, delivery);
    assert_eq!(
        (&pushed.body["delivered"], &delivered["data"]),
        (&json!(1), &json!("back")),
        "{delivered}"
    );
}

/// Restores the archived backup of the directory, and starts today's program on it.
pub(super) async fn start_restored(archive: &Path) -> Cluster {
    let mut cluster = Cluster::found(1);
    let [file, folder] = [archive.join("backup.snapshot"), cluster.data_dir(1)]
        .map(|path| path.display().to_string());

    Program::today()
        .output(&["snapshot", "restore", &file, "--data-dir", &folder])
        .await;
    start(&mut cluster, archive, "raft-log").await;
    cluster
}

/// The cases run one after the other, because they share their addresses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archived_data_directories_and_backups_open() {
    for release in Program::releases() {
        let archive = release.path.parent().unwrap();
        if !archive.join("backup.snapshot").exists() {
            // No failure in CI either: `storage` tests the same with data that it makes.
            let line = format!(
                "SKIPPED archived data of {}: none lies beside its program\n",
                release.name
            );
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
            let sessions = sessions_without_carrier(&cluster).await;
            state::assert_kept(&what, &shown(archive, engine), &cluster.http, &api).await;
            state::assert_works(&cluster.http, &api).await;
            if let Some(worker) = sessions.iter().find(|session| session["id"] == "worker-1") {
                assert_worker_returns(&mut cluster, archive, worker).await;
            }
        }
        let cluster = start_restored(archive).await;
        state::assert_restored(release.name, &shown(archive, "raft-log"), &cluster).await;
        state::assert_works(&cluster.http, &api).await;
    }
}
