//! Data that each release has stored, from the archive of releases.
//!
//! | file in the folder of a release | content |
//! |---|---|
//! | `raft-log`, `sled` | data directory of node 1, with the addresses below |
//! | `raft-log.json`, `sled.json` | state as the release showed it |
//! | `redis.rdb`, `redis.json` | messages of `raft-log` in Redis, and as the release showed them |
//! | `backup.snapshot` | backup of `raft-log` |
//! | `backup.messages` | backup of the messages of `raft-log`, since 0.4.0 |
//! | `cluster-secret.txt`, `first-key.txt` | credentials of the node, if the release has any |

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::{RELEASES, StandIn, released_data};
use tokio::net::TcpListener;

use super::rolling::replace;
use super::{Program, state};
use crate::harness::{Cluster, Process, eventually, within};
use crate::retention::take_snapshots;
use crate::session_streams::process::Stream;

const PEER: &str = "127.0.0.1:47201";
pub(super) const API: &str = "127.0.0.1:47101";
const RECEIVER: &str = "127.0.0.1:47301";

/// Address that one run of this test on a machine holds while it uses the others.
const LOCK: &str = "127.0.0.2:47301";

/// Age from which an entry of the audit log may have expired.
const AUDIT_KEPT: jiff::SignedDuration = jiff::SignedDuration::from_hours(29 * 24);

/// Age from which the cluster may have forgotten a logout.
const LOGOUT_KEPT: jiff::SignedDuration = jiff::SignedDuration::from_hours(399 * 24);

/// Commits of the releases whose data is there, with its folder.
pub(super) fn archives() -> Vec<(&'static str, PathBuf)> {
    let with_folder = |commit| Some((commit, released_data(commit)?));
    RELEASES.into_iter().filter_map(with_folder).collect()
}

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
        // A node marks its cluster secret, and the archive must stay as it is.
        let flag = |name| {
            let copy = cluster.file(name);
            std::fs::copy(archive.join(name).with_extension("txt"), &copy).unwrap();
            format!("--{name}-file={}", copy.display())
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
        "gateway": "worker-1", "nonce": "example-nonce", "attachment": 1000, "kinds": true, "session": session, "lease_ms": 60_000,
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

async fn history(cluster: &Cluster, user: &str) -> Value {
    let path = format!("/v1/users/{user}/history");
    let answer = cluster.http.get(&cluster.node(1).api(), &path).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.body
}

/// Asserts that the node has the logouts of a release that knows them, from before its snapshot
/// and from after it. The release has created its first key just before them.
async fn assert_logouts_kept(what: &str, cluster: &Cluster, shown: &Value) {
    let Some(created) = shown["keys"][0]["created"].as_str() else {
        return;
    };
    if jiff::Timestamp::now().duration_since(created.parse().unwrap()) > LOGOUT_KEPT {
        return;
    }

    for user in ["left-a", "left-b"] {
        let history = history(cluster, user).await;
        assert!(!history["logout"].is_null(), "{what}: {history}");
    }
}

/// Asserts that the node has the changes before its snapshot, in which `ann` has connected.
async fn assert_changes_retained(what: &str, cluster: &Cluster, shown: &Value) {
    let history = eventually("the node has all changes", async || {
        Some(history(cluster, "ann").await).filter(|history| history["oldest_revision"] == 0)
    })
    .await;

    let events = history["events"].as_array().unwrap().iter();
    let opened: Vec<_> = events
        .filter(|event| event["type"] == "connection.opened")
        .map(|event| [&event["connection"], &event["device"], &event["granted"]])
        .collect();
    let connections = shown["users"]["ann"]["connections"].as_array().unwrap();
    let expected: Vec<_> = connections
        .iter()
        .map(|it| [&it["id"], &it["device"], &it["granted"]])
        .collect();
    assert_eq!(opened, expected, "{what}");
}

/// Asserts that a copy of an archived data directory opens whole, also after today's program has
/// written its own snapshot of it.
async fn assert_directory_opens(release: &str, archive: &Path, engine: &str) {
    let what = format!("{release} with {engine}");
    let api = format!("http://{API}");
    let mut shown = shown(archive, engine);
    let mut cluster = Cluster::found(1);
    copy(&archive.join(engine), &cluster.data_dir(1));

    let folder = cluster.data_dir(1).display().to_string();
    Program::today()
        .output(&["check", "--data-dir", &folder])
        .await;
    start(&mut cluster, archive, engine).await;
    let sessions = sessions_without_carrier(&cluster).await;
    state::assert_kept(&what, &shown, &cluster.http, &api).await;
    if archive.join(engine).join("events").exists() {
        assert_changes_retained(&what, &cluster, &shown).await;
    }

    // The request for the snapshot enters the audit log.
    shown.as_object_mut().unwrap().remove("audit");
    take_snapshots(&cluster).await;
    replace(cluster.nodes.get_mut(&1).unwrap(), |_| {}).await;
    state::assert_kept(&what, &shown, &cluster.http, &api).await;
    assert_logouts_kept(&what, &cluster, &shown).await;

    state::assert_works(&cluster.http, &api).await;
    if let Some(worker) = sessions.iter().find(|session| session["id"] == "worker-1") {
        assert_worker_returns(&mut cluster, archive, worker).await;
    }
}

/// Restores the archived backup of the directory, and starts today's program on it.
pub(super) async fn start_restored(archive: &Path) -> Cluster {
    let mut cluster = Cluster::found(1);
    let [file, folder] = [archive.join("backup.snapshot"), cluster.data_dir(1)]
        .map(|path| path.display().to_string());

    Program::today()
        .output(&["snapshot", "inspect", &file])
        .await;
    Program::today()
        .output(&["snapshot", "restore", &file, "--data-dir", &folder])
        .await;
    start(&mut cluster, archive, "raft-log").await;
    cluster
}

/// The cases run one after the other, because they share their addresses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archived_data_directories_and_backups_open() {
    for (release, archive) in &archives() {
        let _addresses = reserve_addresses().await;
        for engine in ["raft-log", "sled"] {
            assert_directory_opens(release, archive, engine).await;
        }

        let shown = shown(archive, "raft-log");
        let cluster = start_restored(archive).await;
        state::assert_restored(release, &shown, &cluster).await;
        assert_logouts_kept(release, &cluster, &shown).await;
        state::assert_works(&cluster.http, &cluster.node(1).api()).await;
    }
}
