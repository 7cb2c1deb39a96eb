//! Processes that wait for others: their reports on stdout, at `/readyz` and in the log, and the
//! answers of verbs.

use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::harness::{Cluster, eventually, in_time};

/// Process whose lines on stdout are all read.
pub(crate) struct ObservedProcess {
    lines: Lines<BufReader<ChildStdout>>,
    log: std::path::PathBuf,
    _child: Child,
}

impl ObservedProcess {
    pub(crate) fn start(arguments: &[String], log: &Path) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_switchboard"))
            .args(arguments)
            .env_remove("SWITCHBOARD_CONFIG")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(std::fs::File::create(log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self {
            lines,
            log: log.to_owned(),
            _child: child,
        }
    }

    pub(crate) async fn line(&mut self) -> Value {
        let line = in_time("a line on stdout", self.lines.next_line())
            .await
            .unwrap();
        serde_json::from_str(&line.expect("it goes on")).unwrap()
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }
}

/// Starts a gateway on free ports with these addresses of directory nodes.
pub(crate) fn gateway(
    cluster: &Cluster,
    id: &str,
    directory: &[&str],
    flags: &[&str],
) -> ObservedProcess {
    let mut arguments = vec![
        "gateway",
        "--id",
        id,
        "--listen-clients",
        "127.0.0.1:0",
        "--listen-api",
        "127.0.0.1:0",
    ];
    let directory = directory.join(",");
    arguments.extend(["--listen-peer", "127.0.0.1:0", "--directory", &directory]);
    arguments.extend(flags);
    let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
    ObservedProcess::start(&arguments, &cluster.file(&format!("{id}.log")))
}

/// Waits until a process reports a reason that contains all these parts.
pub(crate) async fn reason(cluster: &Cluster, api: &str, parts: &[&str]) -> String {
    let api = if api.contains("://") {
        api.to_owned()
    } else {
        format!("http://{api}")
    };
    eventually(&format!("{api} names {parts:?}"), async || {
        let answer = cluster.http.try_get(&api, "/readyz").await?;
        let why = answer.body["error"]["message"].as_str()?.to_owned();
        parts.iter().all(|part| why.contains(part)).then_some(why)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_without_a_session_names_each_address_and_its_cause() {
    let mut cluster = Cluster::found(1).with_defaults();
    cluster.start_all(&[], 0).await;
    let (peer, api) = (cluster.peer(1), cluster.node(1).address("api").to_owned());
    let nobody = format!("{}:1", peer.split(':').next().unwrap());
    let mut lost = gateway(&cluster, "lost", &[&nobody, &api], &[]);
    let line = lost.line().await;
    assert_eq!(line["ready"], false, "{line}");
    let refused = format!("{nobody} (connection refused)");
    reason(
        &cluster,
        line["api"].as_str().unwrap(),
        &[
            &refused,
            &format!("{api} (another protocol"),
            "--listen-peer",
        ],
    )
    .await;
    eventually("the log says the same", async || {
        lost.log().contains(&refused).then_some(())
    })
    .await;
    assert_eq!(
        lost.log().matches("is not ready").count(),
        1,
        "{}",
        lost.log()
    );

    let mut stranger = gateway(&cluster, "stranger", &[&peer], &["--cluster", "other"]);
    let line = stranger.line().await;
    assert_eq!(line["ready"], false, "{line}");
    reason(
        &cluster,
        line["api"].as_str().unwrap(),
        &["\"other\"", "\"switchboard\"", "--cluster"],
    )
    .await;

    let mut first = gateway(&cluster, "same", &[&peer], &[]);
    assert_eq!(
        first.line().await["ready"],
        true,
        "its first line is the only one"
    );
    let mut second = gateway(&cluster, "same", &[&peer], &["--lease", "10s"]);
    let line = second.line().await;
    assert_eq!(line["ready"], false, "{line}");
    reason(
        &cluster,
        line["api"].as_str().unwrap(),
        &["another process holds", "\"same\"", "--id"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_name_who_is_absent_and_say_when_they_are_ready() {
    let mut cluster = Cluster::found(3).with_defaults();
    let mut first = ObservedProcess::start(&cluster.node_arguments(1), &cluster.file("first.log"));
    let line = first.line().await;
    assert_eq!(line["ready"], false, "{line}");
    let api = line["api"].as_str().unwrap();
    let absent = |id| format!("node {id} at {}: connection refused", cluster.peer(id));
    reason(&cluster, api, &[&absent(2), &absent(3), "--peers"]).await;
    let mut waiting = gateway(&cluster, "early", &[&cluster.peer(1)], &[]);
    assert_eq!(waiting.line().await["ready"], false);
    eventually("the log names them", async || {
        first.log().contains(&absent(3)).then_some(())
    })
    .await;

    let third = absent(3);
    cluster.start_node(2).await;
    let why = reason(&cluster, api, &[&third]).await;
    assert!(!why.contains("node 2 at") || why.contains(&third), "{why}");
    cluster.start_node(3).await;
    for process in [&mut first, &mut waiting] {
        let line = process.line().await;
        assert_eq!(line["ready"], true, "{line}");
        eventually("the log says so", async || {
            process.log().contains("is ready after").then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_no_leader_that_nobody_confirms() {
    let mut cluster = Cluster::start(3, 1).await;
    let (code, out, err) = cluster.run(&["status"]).await;
    assert!(code == 0 && out.contains("leader"), "{out}{err}");
    let leader = cluster.leader().await;
    let lost: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &lost {
        cluster.nodes.get_mut(id).unwrap().kill();
    }
    let (code, out, err) = cluster.run(&["status"]).await;
    assert!(
        code == 4 && out.contains("no quorum, 1 of 3 voters answer"),
        "{out}{err}"
    );
    assert!(
        err.contains("2 must") && err.contains(&format!("node {}: can't connect", lost[0])),
        "{err}"
    );
    let (code, out, _) = cluster.run(&["status", "-o", "json"]).await;
    let told: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        (code, &told["leader"], &told["has_quorum"]),
        (4, &Value::Null, &Value::Bool(false)),
        "{out}"
    );
    assert!(
        told["members"]
            .as_array()
            .unwrap()
            .iter()
            .all(|member| member["state"] != "leader"),
        "{out}"
    );
    reason(
        &cluster,
        &cluster.node(leader).api(),
        &["1 of 3 voters answer, 2 must", &cluster.peer(lost[0])],
    )
    .await;

    cluster.nodes.get_mut(&leader).unwrap().kill();
    let (code, _, err) = cluster.run(&["status"]).await;
    let refused =
        (1..=3).all(|id| err.contains(&format!("{} (connection refused)", cluster.peer(id))));
    assert!(
        code == 4 && refused,
        "a gateway answers, and names the nodes: {err}"
    );
    let gateway = cluster.gateways.get_mut("gw-1").unwrap();
    let api = gateway.api();
    gateway.kill();
    let (code, _, err) = cluster.run(&["status", "--api", &api]).await;
    assert!(
        code == 4
            && err.contains("no directory node answers")
            && err.contains(api.trim_start_matches("http://")),
        "{err}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verbs_do_not_wait_for_what_is_so_already() {
    let cluster = Cluster::start(3, 1).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    for id in [leader, follower] {
        let (code, out, err) = cluster
            .run(&["members", "add", &id.to_string(), &cluster.peer(id)])
            .await;
        assert!(
            code == 0 && out.contains("member already: a voter"),
            "{out}{err}"
        );
    }
    let (code, _, err) = cluster
        .run(&[
            "members",
            "add",
            &leader.to_string(),
            &cluster.peer(follower),
        ])
        .await;
    assert!(
        code == 1 && err.contains("is a member already, at"),
        "{err}"
    );
    let leader = leader.to_string();
    for words in [
        ["members", "promote", &leader],
        ["members", "transfer-leader", &leader],
    ] {
        let (code, out, err) = cluster.run(&words).await;
        assert_eq!(code, 0, "{words:?}: {out}{err}");
    }
    for words in [
        ["members", "remove", "9"],
        ["members", "promote", "9"],
        ["members", "transfer-leader", "9"],
    ] {
        let (code, _, err) = cluster.run(&words).await;
        assert!(code == 3 && err.contains("no member"), "{words:?}: {err}");
    }
    for verb in ["drain", "undrain"] {
        let (code, _, err) = cluster.run(&["gateways", verb, "nobody"]).await;
        assert!(code == 3 && err.contains("nobody"), "{verb}: {err}");
    }
}
