//! Move of a running cluster from the released program `c11ec70`, which knows no security, to a
//! secured one, without downtime.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::random_text;
use super::traffic::Traffic;
use crate::harness::{Cluster, Load, PROGRAM, Process, eventually, in_time};

/// Variable with the folder of the released versions.
const RELEASED: &str = "SWITCHBOARD_TEST_RELEASED";

/// Unpacks the released program; `None` if no folder is named.
pub fn released(cluster: &Cluster) -> Option<PathBuf> {
    let packed = Path::new(&std::env::var_os(RELEASED)?).join("c11ec70/switchboard.xz");
    let unpacked = Command::new("xz").arg("--decompress").arg("--stdout").arg(&packed).output().unwrap();
    assert!(unpacked.status.success(), "{}: {}", packed.display(), String::from_utf8_lossy(&unpacked.stderr));
    let program = cluster.file("released");
    std::fs::write(&program, unpacked.stdout).unwrap();
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&program, permissions).unwrap();
    Some(program)
}

/// Clients and services that go on while processes are replaced.
struct Users {
    traffic: Vec<Traffic>,
    load: Load,
}

impl Users {
    /// Waits until pushes and registrations have gone on.
    async fn more(&self) {
        for traffic in &self.traffic {
            traffic.more(5).await;
        }
        self.load.more(8).await;
    }
}

/// Ends a process in order, and starts it again with changed settings.
async fn replace(process: &mut Process, change: impl FnOnce(&mut switchboard_test_kit::Launch)) {
    process.terminate();
    assert_eq!(process.ended().await, 0, "{} ends in order", process.ready());
    change(process.launch());
    process.restart().await;
}

/// Replaces all processes one after the other, the nodes first. Each is ready before the next ends.
async fn replace_all(cluster: &mut Cluster, users: &Users, change: impl Fn(&mut switchboard_test_kit::Launch)) {
    for id in 1..=3 {
        replace(cluster.nodes.get_mut(&id).unwrap(), &change).await;
        cluster.wait_ready().await;
        users.more().await;
    }
    let gateways: Vec<String> = cluster.gateways.keys().cloned().collect();
    for name in gateways {
        replace(cluster.gateways.get_mut(&name).unwrap(), &change).await;
        cluster.wait_ready().await;
        users.more().await;
    }
}

fn set(launch: &mut switchboard_test_kit::Launch, name: &str, value: &str) {
    launch.environment.retain(|(variable, _)| variable != name);
    launch.environment.push((name.to_owned(), value.to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_cluster_becomes_secured_and_nobody_notices() {
    let mut cluster = Cluster::found(3);
    let Some(program) = released(&cluster) else {
        return println!(
            "SKIPPED a_released_cluster_becomes_secured_and_nobody_notices: {RELEASED} names no folder of releases"
        );
    };
    // Services send their key from the beginning. The released program ignores it.
    let key = random_text();
    cluster.http = cluster.http.with_key(&key);
    cluster.program = program;
    for (name, value) in [("DRAIN", "60s"), ("DRAIN_JITTER", "1s"), ("DRAIN_GRACE", "20s")] {
        cluster.set(&format!("SWITCHBOARD_{name}"), value);
    }
    cluster.start_all(&[], 3).await;
    let nodes: Vec<String> = cluster.nodes.values().map(Process::api).collect();
    let mut traffic = Vec::new();
    for (user, gateways) in [("alice", ["gw-1", "gw-2", "gw-3"]), ("bob", ["gw-3", "gw-1", "gw-2"])] {
        traffic.push(Traffic::start(&cluster, user, nodes.clone(), &gateways).await);
    }
    let users = Users { traffic, load: Load::start_with(&cluster.http, &nodes, 1) };
    users.more().await;

    let files = [("cluster-secret", random_text()), ("first-key", key)].map(|(name, text)| {
        std::fs::write(cluster.file(name), text).unwrap();
        cluster.file(name).display().to_string()
    });
    replace_all(&mut cluster, &users, |launch| {
        launch.program = PROGRAM.into();
        set(launch, "SWITCHBOARD_CLUSTER_SECRET_FILE", &files[0]);
        set(launch, "SWITCHBOARD_FIRST_KEY_FILE", &files[1]);
        set(launch, "SWITCHBOARD_INSECURE", "yes");
    })
    .await;
    let anonymous = cluster.http.without_key();
    for api in cluster.apis() {
        let answer = anonymous.get(&api, "/v1/users/alice").await;
        assert_eq!(answer.status, 200, "{api} needs no key yet: {}", answer.body);
    }
    cluster.wait_for_key(&cluster.http).await;

    replace_all(&mut cluster, &users, |launch| set(launch, "SWITCHBOARD_INSECURE", "no")).await;
    for api in cluster.apis() {
        let answer = anonymous.get(&api, "/v1/users/alice").await;
        assert_eq!(answer.status, 401, "{api} needs a key now: {}", answer.body);
    }
    for traffic in users.traffic {
        assert!(traffic.welcomes() > 2, "each client moved in both rounds");
        let failures = in_time("the end of the pushes", traffic.finish()).await;
        // A service has to push at another node then.
        let others: Vec<&String> = failures.iter().filter(|failure| !failure.ends_with("no answer")).collect();
        assert!(others.is_empty(), "pushes fail only at nodes that do not run: {others:?}");
    }
    let registered = users.load.finish().await;
    cluster.assert_all_online(&registered).await;
    cluster.check().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_migrates_speaks_with_released_ones_in_both_directions() {
    let mut cluster = Cluster::found(1);
    let Some(program) = released(&cluster) else {
        return println!(
            "SKIPPED a_process_that_migrates_speaks_with_released_ones_in_both_directions: {RELEASED} names no folder of releases"
        );
    };
    cluster.program = program;
    cluster.start_all(&[], 1).await;
    cluster.program = PROGRAM.into();
    cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "cluster-secret", &random_text());
    cluster.set("SWITCHBOARD_INSECURE", "yes");
    cluster.start_gateway("gw-2").await;
    cluster.wait_ready().await;
    for (entrance, exit) in [("gw-1", "gw-2"), ("gw-2", "gw-1")] {
        let mut client = cluster.connect(exit, exit).await;
        let path = format!("/v1/users/{exit}/push?consistency=linearizable");
        let pushed = eventually(&format!("{entrance} reaches {exit}"), async || {
            let body = json!({ "data": entrance });
            cluster.http.try_post(&cluster.gateway(entrance).api(), &path, &body).await.filter(|it| it.status == 200)
        })
        .await;
        assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
        assert_eq!(client.expect_push().await, entrance);
    }
}
