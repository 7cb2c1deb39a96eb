//! The command line as people and scripts use it: output formats, waits, completion in real shells,
//! manual pages, and the load test.

mod usage;

use std::process::Stdio;
use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::installed;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::harness::packages::{NODE_LIBRARIES, python};
use crate::harness::{Cluster, PROGRAM, Socket, eventually, in_time, scaled};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_of_commands_list_what_they_are_about() {
    let cluster = Cluster::start(1, 1).await;
    let alice = cluster.connect("gw-1", "alice").await;
    for (group, part) in [
        ("members", "voter"),
        ("gateways", "gw-1"),
        ("connections", &*alice.id),
        ("bans", "USER"),
        ("keys", "NAME"),
        ("webhooks", "URL"),
    ] {
        let (code, out, err) = cluster.run(&[group]).await;
        assert!(
            code == 0 && out.contains(part) && err.is_empty(),
            "{group}: {out}{err}"
        );
        let (code, bare, _) = cluster.run(&[group, "--no-headers"]).await;
        let headers = out.lines().find(|line| {
            line.chars().any(char::is_alphabetic) && !line.contains(char::is_lowercase)
        });
        assert!(
            code == 0 && !bare.contains(headers.unwrap()),
            "{group}: {bare}"
        );
    }
    let (code, _, err) = cluster.run(&["push"]).await;
    assert!(
        code == 2 && err.contains("user") && err.contains("topic"),
        "{err}"
    );
    let (_, table, _) = cluster
        .run(&["connections", "list", "--user", "alice"])
        .await;
    let (_, wide, _) = cluster
        .run(&["connections", "--user", "alice", "-o", "wide"])
        .await;
    assert!(
        !table.contains("EPOCH") && wide.contains("EPOCH") && wide.contains(&alice.id),
        "{wide}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_can_be_limited_to_devices_and_spare_connections() {
    let cluster = Cluster::start(1, 1).await;
    let mut sockets = Vec::new();
    for device in ["phone", "watch", "tv"] {
        let mut socket = Socket::open(
            cluster.gateway("gw-1"),
            &format!("/ws?user=bob&device={device}"),
        )
        .await;
        socket.welcome().await;
        sockets.push(socket);
    }
    let push = async |flags: &[&str]| {
        let words = ["push", "user", "bob", "--data", "1", "-o", "json"];
        let (code, out, err) = cluster.run(&[&words, flags].concat()).await;
        assert_eq!(code, 0, "{flags:?}: {out}{err}");
        serde_json::from_str::<Value>(&out).unwrap()["delivered"]
            .as_u64()
            .unwrap()
    };
    eventually("all connections are known", async || {
        (push(&[]).await == 3).then_some(())
    })
    .await;
    assert_eq!(push(&["--device", "phone, watch"]).await, 2);
    assert_eq!(
        push(&["--device", "phone", "--device", "tv", "--ttl", "1s"]).await,
        2
    );
    let ids = format!("{},{}", sockets[0].id, sockets[1].id);
    assert_eq!(push(&["--except", &ids]).await, 1);
    let (code, _, err) = cluster
        .run(&["push", "user", "bob", "--data", "1", "--device", ""])
        .await;
    assert!(code == 2 && err.contains("--device is empty"), "{err}");
}

/// Programs that read YAML and print JSON.
const WITH_PYYAML: &str = "import json, sys, yaml; print(json.dumps(yaml.safe_load(sys.stdin)))";
const WITH_YAML_1_2: &str =
    "console.log(JSON.stringify(require('yaml').parse(require('fs').readFileSync(0, 'utf8'))))";

/// Runs a program with this input. Returns its output.
pub async fn piped(command: &mut Command, input: &str) -> String {
    use tokio::io::AsyncWriteExt;
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .await
        .unwrap();
    let output = in_time("a reader", child.wait_with_output()).await.unwrap();
    assert!(output.status.success(), "{input}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn yaml_has_the_same_values_for_readers_of_both_versions() {
    let cluster = Cluster::start(1, 1).await;
    let alice = cluster.connect("gw-1", "alice").await;
    let meta = json!({
        "no": "no", "1e3": "1e3", "~": "~", "": "", "null": "Null", "y": ["y", "On", "off", "0x1f", "012", "1:30", "1_000"],
        "lines": "one\n  two\n\ntwo\ttabs\r\n", "control": "\u{1}\u{7f}\u{85}\u{2028}\u{feff}", "date": "2030-01-31",
        "marks": ["- a", "a: b", "a #b", "&a", "*a", "!a", "%a", "@a", "`a", "{a}", "[a", "'a'", "\"a\"", "a:", " a ", "---", "=", "<<"],
        "numbers": [0, -7, 1.5, 1e300, 1e-7, 9007199254740991_u64], "truth": [true, false, null], "empty": [{}, []],
        "Grüße 🌍": "Grüße 🌍", "key: with \"marks\"": {"deep": [[1, [2]], {"a": 1, "b": [3]}]},
    });
    let path = format!("/v1/connections/{}/meta", alice.id);
    let api = cluster.gateway("gw-1").api();
    let answer = cluster
        .http
        .send(Method::PUT, &api, &path, &[], Some(&meta))
        .await
        .unwrap();
    assert_eq!(answer.status, 200, "{}", answer.body);

    let (code, yaml, err) = cluster.run(&["whereis", "alice", "-o", "yaml"]).await;
    assert!(
        code == 0 && yaml.starts_with("user: alice\nonline: true\n"),
        "{yaml}{err}"
    );
    if let Some(mut python) = python().await {
        let read: Value =
            serde_json::from_str(&piped(python.args(["-c", WITH_PYYAML]), &yaml).await).unwrap();
        assert_eq!(read["connections"][0]["meta"], meta, "{yaml}");
    }
    if let Some(folder) = NODE_LIBRARIES.folder().await {
        let mut node = Command::new("node");
        node.args(["-e", WITH_YAML_1_2]).current_dir(folder);
        let read: Value = serde_json::from_str(&piped(&mut node, &yaml).await).unwrap();
        assert_eq!(read["connections"][0]["meta"], meta, "{yaml}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_can_wait_for_a_cluster_and_limit_every_wait() {
    let mut cluster = Cluster::found(3);
    cluster.start_node(1).await;
    let api = cluster.node(1).api();
    let wait = async |flags: &[&str]| {
        let words = ["status", "--wait", "--api", &api];
        cluster.verb(&[&words, flags].concat()).await
    };
    let late = wait(&["--timeout", "300ms"]).await;
    assert!(
        late.code == 5 && late.err.contains("not ready after 300ms"),
        "{late:?}"
    );
    let mut waiting = Command::new(PROGRAM);
    waiting
        .args([
            "status",
            "--wait=clients",
            "--timeout",
            "10m",
            "--api",
            &api,
        ])
        .env_remove("SWITCHBOARD_CONFIG");
    let mut waiting = waiting
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    cluster.start_node(2).await;
    cluster.start_node(3).await;
    cluster.start_gateway("gw-1").await;
    assert!(
        in_time("the cluster is ready", waiting.wait())
            .await
            .unwrap()
            .success()
    );
    let mut out = String::new();
    waiting
        .stdout
        .take()
        .unwrap()
        .read_to_string(&mut out)
        .await
        .unwrap();
    assert!(
        out.contains("1 gateway ") && out.contains("leader"),
        "{out}"
    );

    // A server that accepts connections and never answers.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let late = cluster
        .verb(&["gateways", "--timeout", "200ms", "--api", &address])
        .await;
    assert!(
        late.code == 5 && late.err.contains(&address) && late.err.contains("--timeout"),
        "{late:?}"
    );
    let both = format!("{address},{api}");
    let done = cluster
        .verb(&["gateways", "--timeout", "20s", "--api", &both])
        .await;
    assert!(
        done.code == 0 && done.out.contains("gw-1"),
        "the next API gets a share of the time: {done:?}"
    );
    let unit = cluster
        .verb(&["gateways", "--timeout", "5", "--api", &api])
        .await;
    assert!(
        unit.code == 2 && unit.err.contains("5s is seconds"),
        "{unit:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_says_where_it_is_connected_and_keeps_stdout_for_changes() {
    let mut cluster = Cluster::start(1, 1).await;
    let apis = format!(
        "{},{}",
        cluster.gateway("gw-1").api(),
        cluster.node(1).api()
    );
    let mut watch = Command::new(PROGRAM);
    watch
        .args([
            "watch",
            "--types",
            "user.online",
            "-o",
            "json",
            "--api",
            &apis,
        ])
        .env_remove("SWITCHBOARD_CONFIG");
    let mut watch = watch
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut out = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut err = BufReader::new(watch.stderr.take().unwrap()).lines();
    let connected = in_time("a note", err.next_line()).await.unwrap().unwrap();
    let revision = connected.rsplit_once("changes after ").expect(&connected).1;
    assert!(
        connected.contains(&cluster.gateway("gw-1").api()) && revision.parse::<u64>().is_ok(),
        "{connected}"
    );

    cluster.connect("gw-1", "carol").await.close().await;
    let change = loop {
        let line = in_time("a change", out.next_line()).await.unwrap().unwrap();
        let line: Value = serde_json::from_str(&line).unwrap();
        if line["type"] != "progress" {
            break line;
        }
    };
    assert_eq!(
        (&change["type"], &change["user"]),
        (&json!("user.online"), &json!("carol"))
    );
    cluster.gateways.get_mut("gw-1").unwrap().terminate();
    let lost = in_time("a note", err.next_line()).await.unwrap().unwrap();
    assert!(lost.contains("going on after"), "{lost}");
    let again = loop {
        let line = in_time("a note", err.next_line()).await.unwrap().unwrap();
        if line.contains("connected to") {
            break line;
        }
    };
    assert!(again.contains("changes after"), "{again}");
}

/// Types a line into an interactive shell, and a tab. Waits until the shell shows the completed
/// word.
const IN_A_SHELL: &str = r#"
import os, pty, select, sys, time
setup, typed, expected, limit = sys.argv[1:5]
child, terminal = pty.fork()
if child == 0:
    os.execvp(sys.argv[5], sys.argv[5:])
seen, end = b"", time.monotonic() + float(limit)
def wait(text, again=b""):
    global seen
    while text.encode() not in seen:
        if time.monotonic() > end:
            sys.exit(f"no {text!r} in {seen!r}")
        if not select.select([terminal], [], [], 5)[0]:
            os.write(terminal, again)
            continue
        # Shells ring a bell where several words fit.
        seen += os.read(terminal, 4096).replace(b"\a", b"")
    seen = b""
# The mark is not in the echo of the line.
os.write(terminal, f"{setup}; echo re''ady\n".encode())
wait("ready")
os.write(terminal, f"{typed}\t".encode())
# A shell may drop what was typed before its prompt. Ctrl-U removes the rest of such a line.
wait(expected, f"\x15{typed}\t".encode())
os.close(terminal)
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_shells_complete_commands_and_names_of_the_cluster() {
    let cluster = Cluster::start(1, 1).await;
    let api = cluster.gateway("gw-1").api();
    for (shell, setup, start) in [
        (
            "bash",
            "source FILE",
            &["bash", "--norc", "--noprofile", "-i"][..],
        ),
        (
            "zsh",
            "autoload -U compinit; compinit -u -D; source FILE",
            &["zsh", "-f", "-i"],
        ),
        ("fish", "source FILE", &["fish", "--no-config", "-i"]),
    ] {
        let script = cluster.verb(&["completion", shell]).await;
        assert_eq!(script.code, 0, "{script:?}");
        let file = cluster.file(shell).display().to_string();
        std::fs::write(&file, &script.out).unwrap();
        if installed(shell).and(installed("python3")).is_none() {
            continue;
        }
        let limit = scaled(Duration::from_secs(25)).as_secs().to_string();
        for (typed, expected) in [
            (String::from("switchboard wherei"), "whereis"),
            (
                format!("switchboard gateways undrain --api {api} g"),
                "gw-1",
            ),
            (
                format!("switchboard connections list --api={api} --gateway=g"),
                "--gateway=gw-1",
            ),
        ] {
            let mut python = Command::new("python3");
            python
                .args([
                    "-c",
                    IN_A_SHELL,
                    &setup.replace("FILE", &file),
                    &typed,
                    expected,
                    &limit,
                ])
                .args(start);
            python
                .env("TERM", "dumb")
                .env("HOME", cluster.data())
                .env_remove("SWITCHBOARD_CONFIG")
                .kill_on_drop(true);
            let done = in_time("a completion", python.output()).await.unwrap();
            assert!(
                done.status.success(),
                "{shell}: {typed}: {}",
                String::from_utf8_lossy(&done.stderr)
            );
        }
    }
}

/// Pages of each kind: the program, a group, its commands, and commands of their own.
const PAGES: &str = "switchboard.1 switchboard-push.1 switchboard-push-user.1 switchboard-status.1 switchboard-bench.1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_pages_have_no_mistakes() {
    let cluster = Cluster::found(1);
    let folder = cluster.file("man1");
    let written = cluster
        .verb(&["man", "--dir", folder.to_str().unwrap()])
        .await;
    assert!(
        written.code == 0 && folder.join("switchboard-push.1").exists(),
        "{written:?}"
    );
    let printed = cluster.verb(&["man", "push"]).await;
    assert_eq!(
        printed.out,
        std::fs::read_to_string(folder.join("switchboard-push.1")).unwrap()
    );
    for check in [
        "man --warnings -E UTF-8 -l -Tutf8 -Z",
        "mandoc -T lint -W warning",
    ] {
        let words: Vec<&str> = check.split(' ').collect();
        if installed(words[0]).is_none() {
            continue;
        }
        let mut command = Command::new("sh");
        // The first command prints its warnings on stderr, the second one on stdout.
        let to = if words[0] == "man" {
            "2>&1 >/dev/null"
        } else {
            "2>&1"
        };
        let each = format!("for page in {PAGES}; do {check} $page {to}; done");
        command
            .args(["-c", &each])
            .current_dir(&folder)
            .env("LC_ALL", "C.UTF-8")
            .env("MANWIDTH", "80");
        let done = in_time(check, command.output()).await.unwrap();
        let warnings = String::from_utf8_lossy(&done.stdout).into_owned();
        // The pages are made by the program, which does not know the date of its release.
        let warnings: Vec<&str> = warnings
            .lines()
            .filter(|line| !line.contains("missing date"))
            .collect();
        assert_eq!(warnings, [""; 0], "{check}");
    }
}

/// Starts a load test of 20 clients.
fn bench(cluster: &Cluster, flags: &[&str]) -> Child {
    let url = format!("ws://{}/ws", cluster.gateway("gw-1").address("clients"));
    let mut bench = Command::new(PROGRAM);
    bench
        .args([
            "bench",
            "--clients",
            "20",
            "--rate",
            "50",
            "-o",
            "json",
            "--url",
            &url,
        ])
        .args(flags);
    bench
        .env("SWITCHBOARD_API", cluster.node(1).api())
        .env_remove("SWITCHBOARD_CONFIG");
    bench
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

async fn connections(cluster: &Cluster) -> u64 {
    cluster
        .http
        .get(&cluster.node(1).api(), "/v1/stats")
        .await
        .body["connections"]
        .as_u64()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_test_measures_a_cluster_and_leaves_nothing_behind() {
    let cluster = Cluster::start(1, 1).await;
    let done = in_time(
        "a load test",
        bench(&cluster, &["--duration", "1s"]).wait_with_output(),
    )
    .await
    .unwrap();
    let (out, err) = (
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr),
    );
    assert!(
        done.status.success() && err.contains("connects 20 clients"),
        "{out}{err}"
    );
    let report: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        (&report["connected"], &report["sent"], &report["received"]),
        (&json!(20), &json!(50), &json!(50))
    );
    assert!(
        report["push_to_client"]["p50_ms"].as_f64() <= report["push_to_client"]["max_ms"].as_f64(),
        "{report}"
    );
    eventually("all clients are gone", async || {
        (connections(&cluster).await == 0).then_some(())
    })
    .await;

    let interrupted = bench(&cluster, &["--duration", "10m"]);
    eventually("all clients are connected", async || {
        (connections(&cluster).await == 20).then_some(())
    })
    .await;
    let pid =
        rustix::process::Pid::from_raw(i32::try_from(interrupted.id().unwrap()).unwrap()).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    let done = in_time("an interrupted load test", interrupted.wait_with_output())
        .await
        .unwrap();
    let report: Value = serde_json::from_slice(&done.stdout).unwrap();
    assert_eq!(
        (done.status.code(), &report["is_interrupted"]),
        (Some(1), &json!(true))
    );
    eventually("all clients are gone", async || {
        (connections(&cluster).await == 0).then_some(())
    })
    .await;

    let refused = cluster
        .verb(&[
            "bench",
            "--clients",
            "20000",
            "--api",
            &cluster.node(1).api(),
        ])
        .await;
    assert!(
        refused.code == 2 && refused.err.contains("10000"),
        "{refused:?}"
    );
}

/// Runs a program at a terminal, answers its question with the first argument, and prints its exit
/// code.
const AT_A_TERMINAL: &str = r#"
import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[2], sys.argv[2:])
seen = b""
while b"[y/N]" not in seen:
    seen += os.read(terminal, 1000)
os.write(terminal, sys.argv[1].encode() + b"\n")
print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_is_asked_before_the_last_admin_key_is_revoked() {
    let cluster = Cluster::start_secured(1, 0).await;
    let api = cluster.node(1).api();
    let name = cluster.http.get(&api, "/v1/keys").await.body["keys"][0]["name"]
        .as_str()
        .unwrap()
        .to_owned();
    for (answer, code, status) in [("", "1", 200), ("Y", "0", 401)] {
        let Some(mut python) = python().await else {
            return;
        };
        python.args([
            "-c",
            AT_A_TERMINAL,
            answer,
            PROGRAM,
            "keys",
            "revoke",
            &name,
            "--api",
            &api,
        ]);
        assert_eq!(
            piped(
                python.env("SWITCHBOARD_KEY", cluster.http.key().unwrap()),
                ""
            )
            .await
            .trim(),
            code
        );
        assert_eq!(cluster.http.get(&api, "/v1/keys").await.status, status);
    }
}
