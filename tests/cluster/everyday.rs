//! Everyday operation of a cluster: clients connect and leave, services look them up and push.

mod mistakes;

use serde_json::{Value, json};

use crate::harness::{Cluster, Http, LEASE, Process, Socket, eventually, in_time, scaled};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_is_told_to_stop_says_goodbye_and_leaves_nothing_behind() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut leaving = cluster.connect("gw-1", "dave").await;
    let mut staying = cluster.connect("gw-2", "erin").await;
    cluster.gateway("gw-1").terminate();
    let goodbye = leaving.expect_close(4200).await;
    assert_eq!(goodbye["reconnect"], true);
    assert_eq!(cluster.gateways.get_mut("gw-1").unwrap().ended().await, 0);

    let api = cluster.gateway("gw-2").api();
    assert_eq!(
        cluster.user(&api, "dave").await["online"],
        false,
        "the session ended before the process did"
    );
    let gateways = cluster.http.get(&api, "/v1/gateways").await.body;
    let names: Vec<&Value> = gateways["gateways"]
        .as_array()
        .unwrap()
        .iter()
        .map(|gateway| &gateway["id"])
        .collect();
    assert_eq!(names, ["gw-2"]);
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/erin/push", json!({ "data": 1 }))
            .await
            .status,
        200
    );
    assert_eq!(staying.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_process_tells_how_it_is() {
    let cluster = Cluster::start(3, 1).await;
    let _client = cluster.connect("gw-1", "frank").await;
    let leader = cluster.leader().await;
    for api in cluster.apis() {
        assert_eq!(cluster.http.get(&api, "/livez").await.status, 200);
        let stats = cluster.http.get(&api, "/v1/stats").await.body;
        assert_eq!(
            (&stats["connections"], &stats["users"]),
            (&json!(1), &json!(1)),
            "{api}: {stats}"
        );
        let gateways = cluster.http.get(&api, "/v1/gateways").await.body;
        let gateway = &gateways["gateways"][0];
        assert_eq!(gateway["id"], "gw-1");
        assert_eq!(gateway["connections"], 1);
        let left = gateway["lease_remaining_ms"].as_u64().unwrap();
        assert!(u128::from(left) <= scaled(LEASE).as_millis(), "{gateway}");
        let group = cluster.http.get(&api, "/v1/cluster").await.body;
        assert_eq!(group["leader"], leader);
        assert_eq!(group["members"].as_array().unwrap().len(), 3);
        assert!(
            group["members"]
                .as_array()
                .unwrap()
                .iter()
                .all(|member| member["api"] != ""),
            "{group}"
        );
        eventually("every member is heard of", async || {
            let group = cluster.http.get(&api, "/v1/cluster").await.body;
            let states: Vec<&str> = group["members"]
                .as_array()
                .unwrap()
                .iter()
                .map(|member| member["state"].as_str().unwrap())
                .collect();
            let followers = states.iter().filter(|state| **state == "follower").count();
            (followers == 2 && states.contains(&"leader")).then_some(())
        })
        .await;
        let info = cluster.http.get(&api, "/v1/info").await.body;
        assert_eq!(info["cluster"], "switchboard");
        let unknown = cluster.http.get(&api, "/v1/nothing").await;
        assert_eq!(
            (unknown.status, &unknown.body["error"]["code"]),
            (404, &json!("not_found"))
        );
        assert_eq!(
            cluster.http.get(&api, "/v1/openapi.json").await.body["openapi"],
            "3.1.0"
        );
    }
    let metrics = metrics(&cluster, &cluster.node(leader).api()).await;
    assert!(
        metrics.contains("switchboard_raft_is_leader 1"),
        "{metrics}"
    );
    assert!(metrics.contains("switchboard_entries 1"));
}

async fn metrics(cluster: &Cluster, api: &str) -> String {
    // Some metrics are updated only once per second.
    eventually("the figures are up to date", async || {
        let text = cluster.http.text(api, "/metrics").await;
        text.contains("switchboard_entries 1").then_some(text)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_shows_and_pushes() {
    let cluster = Cluster::start(1, 1).await;
    let mut grace = cluster.connect("gw-1", "grace").await;
    let api = cluster.gateway("gw-1").api();
    let run = async |arguments: &[&str]| {
        let output = tokio::process::Command::new(env!("CARGO_BIN_EXE_switchboard"))
            .args(arguments)
            .env("SWITCHBOARD_API", &api)
            .output();
        let output = in_time("a verb", output).await.unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code().unwrap(),
            text(output.stdout),
            text(output.stderr),
        )
    };

    let (code, out, _) = run(&["status"]).await;
    assert!(code == 0 && out.contains("leader"), "{out}");
    let (code, out, _) = run(&["whereis", "grace"]).await;
    assert!(
        code == 0 && out.contains(&grace.id) && out.contains("gw-1"),
        "{out}"
    );
    let (code, _, _) = run(&["whereis", "nobody"]).await;
    assert_eq!(code, 3);
    let (code, out, _) = run(&["connections", "list", "-o", "json"]).await;
    let list: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &list["connections"][0]["id"]), (0, &json!(grace.id)));
    let (code, out, _) = run(&["gateways", "list"]).await;
    assert!(code == 0 && out.contains("gw-1"), "{out}");
    let (code, out, err) = run(&[
        "push",
        "user",
        "grace",
        "--data",
        "{\"n\":1}",
        "--event",
        "hi",
    ])
    .await;
    assert_eq!(code, 0, "{out}{err}");
    assert_eq!(grace.frame("push").await["data"], json!({ "n": 1 }));
    let (code, _, err) = run(&["push", "user", "nobody", "--data", "1"]).await;
    assert!(code == 3 && !err.is_empty());
    let (code, _, err) = run(&["status", "--api", "http://127.0.0.1:1"]).await;
    assert!(code == 4 && err.contains("127.0.0.1:1"), "{err}");
    let (code, _, err) = run(&["gateway", "--id", "x"]).await;
    assert!(code == 2 && err.contains("--directory"), "{err}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_runs_a_whole_cluster() {
    let data = tempfile::tempdir().unwrap();
    let arguments = [
        "dev",
        "--ports",
        "auto",
        "--directories",
        "3",
        "--gateways",
        "2",
    ]
    .map(str::to_owned);
    let log = data.path().join("dev.log");
    let mut dev = Process::start_in(
        &arguments,
        &log,
        &[("TMPDIR".to_owned(), data.path().display().to_string())],
    )
    .await;
    let address = |role: &str, i: usize, which: &str| {
        dev.ready()[role][i][which].as_str().unwrap().to_owned()
    };
    let http = Http::default();
    // The ready line means that all processes are ready.
    let mut client = Socket::try_open_at(&address("gateways", 0, "clients"), "/ws?user=hal")
        .await
        .unwrap();
    client.welcome().await;
    let other = format!("http://{}", address("gateways", 1, "api"));
    let path = format!(
        "/v1/users/hal/push?min_revision={}",
        client.greeting["revision"]
    );
    assert_eq!(
        http.post(&other, &path, json!({ "data": "open the door" }))
            .await
            .status,
        200
    );
    assert_eq!(client.expect_push().await, "open the door");
    let node = format!("http://{}", address("directories", 2, "api"));
    let metrics = http.text(&node, "/metrics").await;
    let own = metrics
        .lines()
        .filter(|line| line.starts_with("switchboard_raft_is_leader"))
        .count();
    assert_eq!(own, 1, "each shows its own figures: {metrics}");

    dev.terminate();
    client.expect_close(4200).await;
    assert_eq!(dev.ended().await, 0, "{}", dev.log());
    let left: Vec<_> = std::fs::read_dir(data.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(left, ["dev.log"], "its data was temporary");
}

#[tokio::test]
async fn a_development_cluster_begins_with_its_table() {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("terminal");
    let terminal = std::fs::File::create(&path).unwrap();
    let _dev = tokio::process::Command::new(env!("CARGO_BIN_EXE_switchboard"))
        .args(["dev", "--ports=auto", "--directories=1", "--gateways=1"])
        .env_clear()
        .env("TMPDIR", data.path())
        .stdout(terminal.try_clone().unwrap())
        .stderr(terminal)
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let above = eventually("the table is printed", async || {
        let shown = std::fs::read_to_string(&path).ok()?;
        Some(shown.split_once('┌')?.0.to_owned())
    })
    .await;
    // A slow machine causes warnings.
    assert!(!above.contains("INFO"), "{above}");
}

/// Runs a program in a terminal that closes when the program is ready. Prints the exit code, which
/// is negative after a signal.
const IN_A_TERMINAL: &str = r#"
import os, pty, signal, sys
child, terminal = pty.fork()
if child == 0:
    # These tests may run under nohup.
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    os.execv(sys.argv[1], sys.argv[1:])
seen = b""
while b'"ready":true' not in seen:
    try:
        seen += os.read(terminal, 4096)
    except OSError:
        sys.exit(f"it ended before it was ready: {seen.decode()}")
os.close(terminal)
print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_ends_in_order_when_its_terminal_goes_away() {
    let Some(python) = switchboard_test_kit::installed("python3") else {
        return;
    };
    let cluster = Cluster::start(1, 0).await;
    let peer = cluster.node(1).address("peer").to_owned();
    let any = "127.0.0.1:0";
    let lease = format!("{}ms", scaled(LEASE).as_millis());
    let flags = ["--id", "gw-9", "--directory", &peer, "--lease", &lease];
    let ended = tokio::process::Command::new(python)
        .args([
            "-c",
            IN_A_TERMINAL,
            env!("CARGO_BIN_EXE_switchboard"),
            "gateway",
        ])
        .args(flags)
        .args([
            "--listen-clients",
            any,
            "--listen-api",
            any,
            "--listen-peer",
            any,
        ])
        .env_remove("SWITCHBOARD_CONFIG")
        .kill_on_drop(true)
        .output();
    let ended = in_time("the gateway ends", ended).await.unwrap();
    assert_eq!(
        String::from_utf8_lossy(&ended.stdout).trim(),
        "0",
        "{ended:?}"
    );
    let gateways = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/gateways")
        .await
        .body;
    assert_eq!(
        gateways["gateways"],
        json!([]),
        "its session ended before it did"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_pipe_ends_a_verb_quietly_and_with_success() {
    let cluster = Cluster::start(1, 0).await;
    let api = cluster.node(1).api();
    for words in [
        &["config", "print"][..],
        &["config", "print", "-o", "json"],
        &["members", "list"],
        &["watch", "-o", "json"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut verb = tokio::process::Command::new(env!("CARGO_BIN_EXE_switchboard"));
        verb.args(words)
            .env_remove("SWITCHBOARD_CONFIG")
            .env("SWITCHBOARD_API", &api)
            .stdout(writer)
            .stderr(std::process::Stdio::piped())
            .kill_on_drop(true);
        let done = in_time("a verb", verb.spawn().unwrap().wait_with_output())
            .await
            .unwrap();
        let err = String::from_utf8_lossy(&done.stderr);
        // A watch says on stderr that it is connected.
        let problems: Vec<&str> = err
            .lines()
            .filter(|line| !line.contains("connected to"))
            .collect();
        assert_eq!(
            (done.status.code(), problems),
            (Some(0), vec![]),
            "{words:?}"
        );
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_process_takes_huge_pages() {
    let cluster = Cluster::start(1, 1).await;
    for process in [cluster.node(1), cluster.gateway("gw-1")] {
        let status = std::fs::read_to_string(format!("/proc/{}/status", process.pid())).unwrap();
        assert!(status.contains("THP_enabled:\t0"), "{status}");
    }
}
