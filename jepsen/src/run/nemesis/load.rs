//! Nodes whose load of a snapshot is held, with kills and elections meanwhile.
//!
//! Each fault counts as injected only after its nodes have reported their load. It then checks that
//! the cluster commits, and that the loading nodes answer no read, lead nobody and take no
//! snapshot.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::pause;
use tokio::time::{Instant, sleep};

use super::{Fault, FaultError, Need, Start, choice};
use crate::run::cluster::{Cluster, HarnessError, READY_WITHIN};

pub(super) const FAMILY: &str = "load";

/// Rule of the preloaded library that holds the load of every snapshot.
const HOLD: &str = "pread hold in .snapshot";

/// Words in the progress that a loading node reports.
const PROGRESS: &str = "of the snapshot";

/// Path whose `DELETE` commits an entry that no workload notices, and then answers 404.
const UNUSED_BAN: &str = "/v1/bans/nemesis";

const USER: &str = "/v1/users/nemesis";
const SNAPSHOT: &str = "/v1/cluster/snapshot";

/// More entries than a node with a short log keeps behind its snapshot.
const MISSED_ENTRIES: usize = 80;

/// Time for a leader to purge the entries that a dead follower lacks. It keeps them until its next
/// append fails, a few hundred milliseconds later. No route shows the purge.
const PURGE_WITHIN: Duration = Duration::from_secs(1);

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Maximum wait for the report of a load.
const LOAD_WITHIN: Duration = Duration::from_secs(20);

const fn fault(name: &'static str, about: &'static str, start: Start) -> Fault {
    Fault {
        name,
        about,
        colour: "#E9D8A0",
        family: FAMILY,
        needs: &[Need::Shim, Need::ShortLog],
        start,
        stop: |cluster| Box::pin(stop(cluster)),
    }
}

/// SIGKILL during a load.
pub(super) const KILL: Fault = fault(
    "load-kill",
    "restarts a node and holds its load, then kills it and holds its next load",
    |cluster, rng| Box::pin(kill(cluster, rng)),
);

/// Election during the load of a restarted node.
pub(super) const KILL_LEADER: Fault = fault(
    "load-kill-leader",
    "restarts a follower and holds its load, then kills the leader: the others must commit",
    |cluster, rng| Box::pin(kill_leader(cluster, rng)),
);

/// Election during the load of a leader's snapshot.
pub(super) const FROM_LEADER: Fault = fault(
    "load-from-leader",
    "holds a follower's load of the leader's snapshot, then kills the leader: the others must commit",
    |cluster, rng| Box::pin(from_leader(cluster, rng)),
);

/// Loads of all nodes at once.
pub(super) const ALL: Fault = fault(
    "load-all",
    "restarts all nodes at once and holds their loads, then releases one: the cluster must commit",
    |cluster, rng| Box::pin(all(cluster, rng)),
);

async fn kill(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    take_snapshots(cluster).await?;
    let loading = [choice::node(cluster, rng).await?];

    for _ in 0..2 {
        kill_node(cluster, &loading[0]).await?;
        start_held(cluster, &loading[0]).await?;
        check(cluster, &loading).await;
    }
    Ok(json!({ "loading": loading }))
}

async fn kill_leader(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    take_snapshots(cluster).await?;
    let leader = choice::leader(cluster).await?;
    let follower = choice::follower(cluster, &leader, rng)?;

    kill_node(cluster, &follower).await?;
    start_held(cluster, &follower).await?;
    force_election(cluster, follower).await
}

async fn from_leader(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    take_snapshots(cluster).await?;
    let leader = choice::leader(cluster).await?;
    let follower = choice::follower(cluster, &leader, rng)?;

    kill_node(cluster, &follower).await?;
    for _ in 0..MISSED_ENTRIES {
        require(cluster, Method::DELETE, &leader, UNUSED_BAN).await?;
    }
    require(cluster, Method::POST, &leader, SNAPSHOT).await?;
    sleep(PURGE_WITHIN).await;

    // The first matching rule applies, so the follower's own snapshot loads at once.
    let own = snapshot_files(cluster, &follower)?;
    let mut rules: Vec<_> = own
        .iter()
        .map(|file| format!("pread slow 0 1000000 in {file}"))
        .collect();
    rules.push(HOLD.to_owned());
    cluster.shim(&follower)?.obey(FAMILY, &rules.join("\n"))?;
    spawn(cluster, &follower)?;

    let received = retry(LOAD_WITHIN, || async {
        let files = snapshot_files(cluster, &follower).ok()?;
        files.into_iter().find(|file| !own.contains(file))
    });
    if received.await.is_none() {
        return Err(FaultError::Skipped(format!("{follower} got no snapshot")));
    }
    await_load(cluster, &follower).await?;
    force_election(cluster, follower).await
}

async fn all(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    take_snapshots(cluster).await?;

    // A loading node passes on no entries of a later term, and none that the candidate wrote
    // itself. So the leader dies last, and a follower is released.
    let leader = choice::leader(cluster).await?;
    let released = choice::follower(cluster, &leader, rng)?;
    let mut loading = cluster.members();
    loading.sort_by_key(|name| *name == leader);

    for name in &loading {
        kill_node(cluster, name).await?;
    }
    for name in &loading {
        start_held(cluster, name).await?;
    }

    loading.retain(|name| *name != released);
    cluster.shim(&released)?.obey(FAMILY, "")?;
    check(cluster, &loading).await;
    Ok(json!({ "loading": loading, "released": released }))
}

/// Releases the loads, and starts the killed nodes.
async fn stop(cluster: &mut Cluster) -> Result<(), HarnessError> {
    for name in cluster.claims.of(FAMILY) {
        cluster.shim(&name)?.obey(FAMILY, "")?;
    }
    cluster.revive(FAMILY).await
}

/// Gives each member a snapshot to load. The cluster must be whole.
async fn take_snapshots(cluster: &Cluster) -> Result<(), FaultError> {
    if !cluster.is_regrouped() {
        return Err(choice::enough());
    }

    let members = choice::all_members(cluster)?;
    for name in &members {
        require(cluster, Method::POST, name, SNAPSHOT).await?;
    }

    // After a linearizable read, a member has all entries that the others have just purged.
    for name in &members {
        require(cluster, Method::GET, name, USER).await?;
    }
    Ok(())
}

/// Names of the complete snapshots of a node.
fn snapshot_files(cluster: &Cluster, name: &str) -> std::io::Result<Vec<String>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(cluster.data_dir(name).join("snapshots"))? {
        files.push(entry?.file_name().to_string_lossy().into_owned());
    }
    files.retain(|file| file.ends_with(".snapshot"));
    Ok(files)
}

async fn kill_node(cluster: &mut Cluster, name: &str) -> Result<(), HarnessError> {
    cluster.claims.take(FAMILY, [name.to_owned()]);
    cluster.process(name).kill().await?;
    Ok(())
}

/// Starts a node whose load is held.
async fn start_held(cluster: &mut Cluster, name: &str) -> Result<(), FaultError> {
    cluster.shim(name)?.obey(FAMILY, HOLD)?;
    spawn(cluster, name)?;
    await_load(cluster, name).await
}

/// Starts a node without a wait for its first output, which follows the load.
fn spawn(cluster: &mut Cluster, name: &str) -> Result<(), HarnessError> {
    Ok(cluster.process(name).spawn()?)
}

async fn await_load(cluster: &Cluster, name: &str) -> Result<(), FaultError> {
    let reported = retry(LOAD_WITHIN, || async {
        let (_, body) = cluster
            .ask(Method::GET, name, "/readyz", &Value::Null, ANSWER_WITHIN)
            .await?;
        body["error"]["message"]
            .as_str()?
            .contains(PROGRESS)
            .then_some(())
    });
    reported
        .await
        .ok_or_else(|| FaultError::Skipped(format!("{name} reported no load")))
}

/// Kills the leader during the load of another node.
async fn force_election(cluster: &mut Cluster, loading: String) -> Result<Value, FaultError> {
    let loading = [loading];
    check(cluster, &loading).await;

    let Some(leader) = cluster.leader().await else {
        return Err(FaultError::Skipped("no node leads".to_owned()));
    };
    kill_node(cluster, &leader).await?;
    check(cluster, &loading).await;
    Ok(json!({ "loading": loading, "killed": leader }))
}

/// Records a violation unless the cluster commits while these nodes only store entries and vote.
async fn check(cluster: &mut Cluster, loading: &[String]) {
    let mut others = cluster.members();
    others.retain(|name| !loading.contains(name));
    match retry(READY_WITHIN, || commit(cluster, &others)).await {
        None => cluster.violation(format!("nothing was committed while {loading:?} loaded")),
        Some(leader) if loading.iter().any(|name| cluster.member_id(name) == leader) => {
            cluster.violation(format!("member {leader} led during its load"));
        }
        Some(_) => {}
    }

    let cached = format!("{USER}?consistency=cached");
    for name in loading {
        for (method, path) in [
            (Method::GET, USER),
            (Method::GET, &cached),
            (Method::POST, SNAPSHOT),
        ] {
            if let Some(body) = success(cluster, method, name, path).await {
                cluster.violation(format!("{name} answered {path} during its load: {body}"));
            }
        }
    }
}

/// Commits an entry through one of these nodes, and returns the id of the leader.
async fn commit(cluster: &Cluster, names: &[String]) -> Option<u64> {
    for name in names {
        if success(cluster, Method::DELETE, name, UNUSED_BAN)
            .await
            .is_some()
        {
            let status = success(cluster, Method::GET, name, "/v1/cluster").await?;
            return status["leader"].as_u64();
        }
    }
    None
}

/// Sends a request without which the fault is skipped.
async fn require(
    cluster: &Cluster,
    method: Method,
    name: &str,
    path: &str,
) -> Result<Value, FaultError> {
    let request = || success(cluster, method.clone(), name, path);
    let body = retry(ANSWER_WITHIN, request).await;
    body.ok_or_else(|| FaultError::Skipped(format!("{path} failed at {name}")))
}

/// Body of the answer to a request, if the request succeeds.
async fn success(cluster: &Cluster, method: Method, name: &str, path: &str) -> Option<Value> {
    let (status, body) = cluster
        .ask(method, name, path, &Value::Null, ANSWER_WITHIN)
        .await?;
    let is_done = status == 200 || (path == UNUSED_BAN && status == 404);
    is_done.then_some(body)
}

/// As `poll` of the test kit, whose future is not `Send` with a closure that borrows.
async fn retry<T, F: Future<Output = Option<T>>>(
    within: Duration,
    look: impl Fn() -> F,
) -> Option<T> {
    let give_up = Instant::now() + within;
    loop {
        let found = look().await;
        if found.is_some() || Instant::now() >= give_up {
            return found;
        }
        pause().await;
    }
}
