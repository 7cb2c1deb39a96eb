//! Playground of `switchboard dev`: its page in a browser, its buttons, and the end of the cluster
//! after each of them.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::harness::packages::{Packages, chromium, run_program};
use crate::harness::{Http, LEASE, Process, Socket, eventually, in_time, scaled};

/// Longest wait for one effect on the page.
const EFFECT: Duration = Duration::from_secs(30);

/// The page with the packages that drive a browser.
static PAGE: Packages = Packages::of("src/web/playground");

async fn start(log: &Path, flags: &[&str]) -> Process {
    let lease = format!("{}ms", scaled(LEASE).as_millis());
    let all = ["dev", "--ports", "auto", "--lease", &lease]
        .into_iter()
        .chain(flags.iter().copied());
    Process::start(&all.map(str::to_owned).collect::<Vec<_>>(), log).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_visitor_sees_each_failure_and_loses_no_message_in_a_drain() {
    let (Some(browser), Some(folder)) = (chromium(), PAGE.folder().await) else {
        return;
    };
    let data = tempfile::tempdir().unwrap();
    let mut dev = start(&data.path().join("dev.log"), &[]).await;
    let page = dev.ready()["playground"].as_str().unwrap().to_owned();
    let effect = scaled(EFFECT).as_millis().to_string();
    let mut visit = Command::new("node");
    visit
        .arg("test/drive.js")
        .arg(page)
        .arg(browser)
        .arg(effect)
        .current_dir(folder);
    // The script gives up after four times `EFFECT`, and prints the text of the page.
    run_program(&mut visit, EFFECT * 5)
        .await
        .unwrap_or_else(|why| panic!("{why}\n{}", dev.log()));
    dev.terminate();
    assert_eq!(dev.ended().await, 0, "{}", dev.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_and_gateways_have_the_settings_of_an_application() {
    let data = tempfile::tempdir().unwrap();
    let flags = "--directories 1 --gateways 1 --ping 7s --push-bytes-max 1KiB --cors-origins http://localhost:5173";
    let dev = start(
        &data.path().join("dev.log"),
        &flags.split(' ').collect::<Vec<_>>(),
    )
    .await;
    let address =
        |role: &str, which: &str| dev.ready()[role][0][which].as_str().unwrap().to_owned();
    let mut client = Socket::try_open_at(&address("gateways", "clients"), "/ws?user=alice")
        .await
        .unwrap();
    client.welcome().await;
    assert_eq!(client.greeting["heartbeat_ms"], 7000);
    let (http, large) = (Http::default(), json!({ "data": "x".repeat(2000) }));
    for role in ["directories", "gateways"] {
        let (api, origin) = (
            format!("http://{}", address(role, "api")),
            [("origin", "http://localhost:5173")],
        );
        let answer = http
            .send(
                Method::POST,
                &api,
                "/v1/users/alice/push",
                &origin,
                Some(&large),
            )
            .await
            .unwrap();
        assert_eq!(answer.status, 413, "{role}: {}", answer.body);
        assert_eq!(
            answer.headers["access-control-allow-origin"], origin[0].1,
            "{role}"
        );
    }
}

/// Processes of the nodes and gateways, which are children of `dev`.
fn children(dev: &Process) -> Vec<u32> {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", dev.pid()))
        .unwrap()
        .map(Result::unwrap);
    let lists =
        tasks.map(|task| std::fs::read_to_string(task.path().join("children")).unwrap_or_default());
    lists
        .flat_map(|list| {
            list.split_whitespace()
                .map(|id| id.parse().unwrap())
                .collect::<Vec<_>>()
        })
        .collect()
}

fn is_gone(process: u32) -> bool {
    !Path::new(&format!("/proc/{process}")).exists()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_ends_in_order_after_each_button() {
    let http = Http::default();
    let data = tempfile::tempdir().unwrap();
    for action in ["kill", "freeze", "drain"] {
        let mut dev = start(
            &data.path().join(format!("{action}.log")),
            &["--directories", "1"],
        )
        .await;
        let page = dev.ready()["playground"]
            .as_str()
            .unwrap()
            .trim_end_matches('/')
            .to_owned();
        let address = |i: usize, which: &str| {
            dev.ready()["gateways"][i][which]
                .as_str()
                .unwrap()
                .to_owned()
        };
        let clients = [address(0, "clients"), address(1, "clients")];
        let mut stays = Socket::try_open_at(&clients[1], "/ws?user=stays")
            .await
            .unwrap();
        stays.welcome().await;
        let processes = children(&dev);
        assert_eq!(processes.len(), 3);

        let button = format!("/gateways/gw-1/{action}");
        let foreign = [("origin", "http://example.com")];
        let refused = http
            .send(Method::POST, &page, &button, &foreign, Some(&json!({})))
            .await
            .unwrap();
        assert_eq!(refused.status, 403, "{}", refused.body);
        assert_eq!(http.post(&page, &button, json!({})).await.status, 204);
        if action == "kill" {
            let node = format!(
                "http://{}",
                dev.ready()["directories"][0]["api"].as_str().unwrap()
            );
            eventually("the session of a killed gateway is over", async || {
                let gateways = http.get(&node, "/v1/gateways").await.body;
                (gateways["gateways"].as_array().map(Vec::len) == Some(1)).then_some(())
            })
            .await;
            assert_eq!(
                http.post(&page, "/gateways/gw-1/start", json!({}))
                    .await
                    .status,
                204
            );
            http.wait_ready(&format!("http://{}", address(0, "api")))
                .await;
            let mut back = Socket::try_open_at(&clients[0], "/ws?user=back")
                .await
                .unwrap();
            back.welcome().await;
            assert_eq!(http.post(&page, &button, json!({})).await.status, 204);
        }

        dev.terminate();
        stays.expect_close(4200).await;
        assert_eq!(dev.ended().await, 0, "{action}: {}", dev.log());
        assert!(
            processes.into_iter().all(is_gone),
            "{action}: no process is left"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_crashes_and_returns_with_its_state_and_the_cluster_ends_without_it() {
    let (http, data) = (Http::default(), tempfile::tempdir().unwrap());
    let mut dev = start(
        &data.path().join("dev.log"),
        &["--directories", "1", "--gateways", "1"],
    )
    .await;
    let page = dev.ready()["playground"]
        .as_str()
        .unwrap()
        .trim_end_matches('/')
        .to_owned();
    let node = format!(
        "http://{}",
        dev.ready()["directories"][0]["api"].as_str().unwrap()
    );
    let press = async |button: &str| {
        http.post(&page, &format!("/nodes/{button}"), json!({}))
            .await
            .status
    };
    let rotated = http.post(&node, "/v1/apps/1/rotate", json!({})).await.body;
    assert!(rotated["secret"].is_string(), "{rotated}");
    let app = http.get(&node, "/v1/apps/1").await.body;
    assert_eq!((press("2/kill").await, press("1/drain").await), (404, 409));

    let mut processes = children(&dev);
    assert_eq!(press("1/kill").await, 204);
    eventually("the end of the node", async || {
        dev.log().contains("SIGKILL").then_some(())
    })
    .await;
    assert_eq!(processes.iter().filter(|id| is_gone(**id)).count(), 1);
    assert!(http.try_get(&node, "/livez").await.is_none());
    assert_eq!(press("1/start").await, 204);
    http.wait_ready(&node).await;
    http.wait_ready(&format!(
        "http://{}",
        dev.ready()["gateways"][0]["api"].as_str().unwrap()
    ))
    .await;
    assert_eq!(http.get(&node, "/v1/apps/1").await.body, app);

    processes.extend(children(&dev));
    assert_eq!(press("1/kill").await, 204);
    dev.terminate();
    assert_eq!(dev.ended().await, 0, "{}", dev.log());
    assert!(processes.into_iter().all(is_gone), "no process is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_process_outlives_a_killed_cluster_even_if_it_is_frozen() {
    let data = tempfile::tempdir().unwrap();
    let mut dev = start(&data.path().join("dev.log"), &["--directories", "1"]).await;
    let page = dev.ready()["playground"]
        .as_str()
        .unwrap()
        .trim_end_matches('/')
        .to_owned();
    assert_eq!(
        Http::default()
            .post(&page, "/gateways/gw-1/freeze", json!({}))
            .await
            .status,
        204
    );
    let processes = children(&dev);
    dev.kill();
    let ended = |id: &u32| {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        // A process that nobody waits for stays in the list of processes.
        stat.is_empty() || stat.contains(") Z ")
    };
    eventually("the processes end", async || {
        processes.iter().all(ended).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_authenticates_clients_says_why_it_has_no_playground() {
    let mut dev = Command::new(env!("CARGO_BIN_EXE_switchboard"))
        .args([
            "dev",
            "--ports",
            "auto",
            "--directories",
            "1",
            "--gateways",
            "1",
            "--secure",
        ])
        .env_remove("SWITCHBOARD_CONFIG")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut lines =
        tokio::io::AsyncBufReadExt::lines(tokio::io::BufReader::new(dev.stdout.take().unwrap()));
    let mut text = String::new();
    let ready: Value = loop {
        let line = in_time("the ready line", lines.next_line())
            .await
            .unwrap()
            .expect("the cluster runs");
        if line.starts_with('{') {
            break serde_json::from_str(&line).unwrap();
        }
        text.push_str(&line);
    };
    assert!(
        text.contains("There is no playground: browsers do not trust"),
        "{text}"
    );
    assert_eq!(ready["playground"], Value::Null);
}
