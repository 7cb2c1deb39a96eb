//! Disks without space: new writes are refused early, all other services continue, and no process
//! needs a restart.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use axum::http::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, Cluster, CustomSession, Disk, Load, SYNC, eventually};

/// Disk reserve of the nodes in these tests: 1 MiB.
const RESERVE: &[&str] = &["--disk-reserve", "1MiB"];
/// Less than the reserve, but enough for essential writes.
const SHORT: &str = "space 600000";
/// Not enough for essential writes.
const EXHAUSTED: &str = "space 200000";

/// Sends a new write to a running node: the request for a session.
async fn write(cluster: &Cluster, name: &str) -> Answer {
    let api = cluster
        .nodes
        .values()
        .find(|node| node.is_running())
        .unwrap()
        .api();
    let open = json!({ "gateway": name, "nonce": "n", "lease_ms": 60_000 });
    cluster.http.post(&api, SYNC, open).await
}

/// Waits until new writes are refused for lack of space, and returns the message.
async fn refused(cluster: &Cluster) -> String {
    let mut nth = 0;
    let body = eventually("new writes are refused", async || {
        nth += 1;
        let answer = write(cluster, &format!("refused-{nth}")).await;
        // Without a leader, as may happen on a busy machine, the write is refused with another
        // message.
        answer.body["error"]["message"]
            .as_str()?
            .contains("free some there")
            .then_some(answer.body)
    })
    .await;
    let error = &body["error"];
    assert_eq!(
        (&error["code"], &error["temporary"], &error["applied"]),
        (&json!("unavailable"), &json!(true), &json!("no")),
        "{body}"
    );
    error["message"].as_str().unwrap().to_owned()
}

async fn applied(cluster: &Cluster, id: u64) -> u64 {
    cluster
        .http
        .get(&cluster.node(id).api(), "/v1/cluster")
        .await
        .body["applied"]
        .as_u64()
        .unwrap()
}

fn disks(cluster: &Cluster) -> Vec<Disk> {
    cluster.nodes.keys().map(|id| cluster.disk(*id)).collect()
}

/// Waits until the leader knows that this number of members has no space.
async fn known_as_short(cluster: &Cluster, count: usize) {
    eventually("the leader knows who has no space", async || {
        let api = cluster.node(cluster.leader().await).api();
        let group = cluster.http.get(&api, "/v1/cluster").await.body;
        let short = |member: &&Value| member["short_of_space"] == 598_016;
        (group["members"].as_array()?.iter().filter(short).count() == count).then_some(())
    })
    .await;
}

/// Number of times that a leader handed over because other nodes have more space. A busy machine
/// may cause further elections at any time.
fn handovers(cluster: &Cluster) -> usize {
    cluster
        .nodes
        .values()
        .map(|node| node.log().matches("hands leadership over").count())
        .sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_space_new_writes_are_refused_and_all_else_goes_on() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(RESERVE, 2).await;
    let mut stays = cluster.connect("gw-1", "stays").await;
    cluster.connect("gw-2", "goes").await;
    let ended = write(&cluster, "ends").await.body["session"]
        .as_str()
        .unwrap()
        .to_owned();
    let leader = cluster.leader().await;

    // The leader's disk is last, and only after the leader knows of the others. Otherwise it would
    // hand over to a node with space.
    cluster
        .nodes
        .keys()
        .filter(|node| **node != leader)
        .for_each(|node| cluster.disk(*node).obey(SHORT));
    known_as_short(&cluster, 2).await;
    cluster.disk(leader).obey(SHORT);
    let message = refused(&cluster).await;
    // On a busy machine, another node may lead by now.
    let refuses = |id: &&u64| message.contains(&format!("node {id} "));
    let leader = *cluster.nodes.keys().find(refuses).expect(&message);
    let (api, dir) = (cluster.node(leader).api(), cluster.data_dir(leader));
    for word in [
        dir.to_str().unwrap(),
        " 598016 bytes",
        "1048576",
        "free some",
    ] {
        assert!(message.contains(word), "{word:?} is missing in {message:?}");
    }

    // Health check, membership and metrics show the problem.
    let ready = cluster.http.get(&api, "/readyz").await;
    assert!(
        ready.status == 200 && ready.body["warning"].as_str().unwrap().contains("598016"),
        "{}",
        ready.body
    );
    known_as_short(&cluster, 3).await;
    let handed_over = handovers(&cluster);
    eventually("the metrics tell", async || {
        let refusing = cluster.metric(&api, "switchboard_disk_refusing").await;
        (refusing == 1.0 && cluster.metric(&api, "switchboard_disk_free_bytes").await == 598_016.0)
            .then_some(())
    })
    .await;

    // Reads, pushes and renewals need no space. Ends of sessions and connections may use the
    // reserve.
    let before = cluster.renewals().await;
    cluster.gateways.get_mut("gw-2").unwrap().kill();
    let end = format!("/v1/sessions/{ended}");
    assert_eq!(
        cluster
            .http
            .send(Method::DELETE, &api, &end, &[], None)
            .await
            .unwrap()
            .status,
        204
    );
    eventually("the killed gateway's session ends", async || {
        (cluster.user(&api, "goes").await["online"] == false).then_some(())
    })
    .await;
    for api in cluster.apis() {
        assert_eq!(
            cluster.user(&api, "stays").await["connections"][0]["id"],
            stays.id
        );
        let cached = cluster
            .http
            .get(&api, "/v1/users/stays?consistency=cached&max_stale_ms=5000")
            .await;
        assert_eq!((cached.status, &cached.body["online"]), (200, &json!(true)));
    }
    cluster
        .http
        .post(
            &api,
            "/v1/users/stays/push",
            json!({ "data": "still here" }),
        )
        .await;
    assert_eq!(stays.expect_push().await, "still here");
    eventually("the lease of the other one is renewed", async || {
        (cluster.renewals().await >= before + 4.0).then_some(())
    })
    .await;
    assert_eq!(handovers(&cluster), handed_over, "nobody had more space");

    disks(&cluster).iter().for_each(Disk::heal);
    eventually("new writes are taken again", async || {
        (write(&cluster, "taken").await.status == 200).then_some(())
    })
    .await;
    eventually("nothing is to be warned of", async || {
        cluster
            .http
            .get(&api, "/readyz")
            .await
            .body
            .get("warning")
            .is_none()
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_space_hands_over_to_a_node_that_has_it() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster.start_all(RESERVE, 0).await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 2);
    load.more(50).await;
    let first = cluster.leader().await;
    cluster.disk(first).obey(SHORT);
    let second = eventually("another one leads", async || {
        let leader = cluster.leader().await;
        (leader != first).then_some(leader)
    })
    .await;
    load.more(200).await;

    // Only one node has space, which is no majority, so new writes are refused.
    let third = 6 - first - second;
    cluster.disk(third).obey(SHORT);
    let message = refused(&cluster).await;
    assert!(
        [first, third]
            .iter()
            .any(|id| message.contains(&format!("node {id} "))),
        "{message}"
    );
    eventually("the one that has space leads", async || {
        (cluster.leader().await == second).then_some(())
    })
    .await;

    // No node with space is left, and a leader is still elected.
    cluster.disk(second).obey(SHORT);
    cluster.nodes.get_mut(&second).unwrap().kill();
    let last = cluster.leader().await;
    assert_ne!(last, second);
    eventually("reads go on", async || {
        (cluster
            .http
            .get(&cluster.node(last).api(), "/v1/users/w0-1-0")
            .await
            .status
            == 200)
            .then_some(())
    })
    .await;
    disks(&cluster).iter().for_each(Disk::heal);
    load.more(50).await;
    cluster.nodes.get_mut(&second).unwrap().restart().await;
    cluster.wait_ready().await;
    cluster.assert_all_online(&load.finish().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_any_space_waits_and_catches_up() {
    let mut cluster = Cluster::on_failing_disks(3);
    cluster
        .start_all(&[RESERVE, &["--snapshot-every", "100"]].concat(), 0)
        .await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let follower = cluster.follower().await;
    let load = Load::start(&nodes, 2);
    load.more(50).await;
    cluster.disk(follower).obey(EXHAUSTED);
    let stuck = eventually("it takes nothing more", async || {
        let (before, since) = (applied(&cluster, follower).await, Instant::now());
        // This is longer than heartbeats take to report all commits that the follower can apply.
        while since.elapsed() < Duration::from_secs(1) {
            load.more(20).await;
        }
        (applied(&cluster, follower).await == before).then_some(before)
    })
    .await;
    // The follower is so far behind that only a snapshot helps.
    load.more(1000).await;
    assert_eq!(applied(&cluster, follower).await, stuck);
    assert_ne!(
        cluster.leader().await,
        follower,
        "who has no space does not stand for election"
    );

    cluster.disk(follower).heal();
    let users = load.finish().await;
    let goal = applied(&cluster, cluster.leader().await).await;
    eventually("it has caught up", async || {
        (applied(&cluster, follower).await >= goal).then_some(())
    })
    .await;
    cluster.assert_all_online(&users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_finds_no_space_is_given_up_and_taken_later() {
    let mut cluster = Cluster::on_failing_disks(1);
    cluster.start_all(&["--snapshot-every", "100"], 0).await;
    let api = cluster.node(1).api();
    cluster.disk(1).obey("write enospc in snapshots");
    let load = Load::start(std::slice::from_ref(&api), 2);
    eventually("a snapshot is given up", async || {
        cluster
            .node(1)
            .log()
            .contains("no space for a snapshot")
            .then_some(())
    })
    .await;
    load.more(100).await;
    let snapshots = cluster.data_dir(1).join("snapshots");
    let files = || {
        std::fs::read_dir(&snapshots)
            .unwrap()
            .map(|file| file.unwrap().path())
            .collect::<Vec<_>>()
    };
    let is_whole = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == "snapshot")
    };
    assert!(!files().iter().any(is_whole));
    cluster.disk(1).heal();
    eventually("it is taken", async || {
        files().iter().any(is_whole).then_some(())
    })
    .await;
    cluster.assert_all_online(&load.finish().await).await;
}

/// Small disk for everything below a directory. Dropping it unmounts it.
struct SmallDisk<'a>(&'a Path);

impl<'a> SmallDisk<'a> {
    /// Mounts the disk; `None` without the permission.
    fn mount(on: &'a Path, size: &str) -> Option<Self> {
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", size, "tmpfs"])
            .arg(on)
            .status();
        mounted
            .is_ok_and(|status| status.success())
            .then_some(Self(on))
    }
}

impl Drop for SmallDisk<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_filled_by_writes_never_becomes_full() {
    let mut cluster = Cluster::on_failing_disks(3);
    let place = cluster.data().to_owned();
    let Some(_disk) = SmallDisk::mount(&place, "size=12m") else {
        return switchboard_test_kit::skip_unsupported(
            "a small disk needs the permission to mount",
        );
    };
    let ballast = place.join("ballast");
    std::fs::write(&ballast, vec![0; 4 << 20]).unwrap();
    cluster.start_all(RESERVE, 0).await;
    let nodes: Vec<String> = cluster.nodes.values().map(|node| node.api()).collect();
    let load = Load::start(&nodes, 4);
    let filler = Filler::start(&cluster).await;
    let message = refused(&cluster).await;
    assert!(message.contains(place.to_str().unwrap()), "{message}");
    assert_eq!(
        filler.fill(&cluster).await["code"],
        "unavailable",
        "everything is refused"
    );
    std::fs::remove_file(&ballast).unwrap();
    load.more(50).await;
    assert!(
        cluster.nodes.values_mut().all(|node| node.still_runs()),
        "nobody ended"
    );
    cluster.assert_all_online(&load.finish().await).await;
}

/// Session that fills the disk with large metadata.
struct Filler(CustomSession);

impl Filler {
    async fn start(cluster: &Cluster) -> Self {
        let api = cluster.nodes.values().next().unwrap().api();
        let filler = Self(
            cluster
                .http
                .open_session(&api, json!({ "gateway": "filler" }))
                .await,
        );
        // A batch that is only slow says nothing about the disk.
        while matches!(
            filler.fill(cluster).await["code"].as_str(),
            None | Some("timeout")
        ) {}
        filler
    }

    /// Registers connections with large metadata, and returns the error, if there is one.
    async fn fill(&self, cluster: &Cluster) -> Value {
        static SERIALS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(1);
        let ops: Vec<Value> = (0..64)
            .map(|_| {
                let serial = SERIALS.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                let meta = json!({ "x": "x".repeat(4000) });
                json!({ "op": "register", "serial": serial, "user": format!("filler-{serial}"), "meta": meta })
            })
            .collect();
        let api = cluster.nodes.values().next().unwrap().api();
        self.0.sync(&api, json!({ "ops": ops })).await.body["error"].take()
    }
}
