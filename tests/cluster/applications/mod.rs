//! Applications of `examples/`. A script in this folder runs the commands of a guide, and then uses
//! the page in Chromium or checks the output.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use switchboard_test_kit::{Loopback, installed};
use tokio::process::Command;
use tokio::time::timeout;

use crate::harness::packages::{Packages, chromium, project_file};
use crate::harness::{Cluster, LEASE, PROGRAM, effort, patience, scaled};

/// Time limit of a script, with its installation of packages.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(240);

static SCRIPTS: Packages = Packages::of("tests/cluster/applications");
static AGENTS: Packages = Packages::of("examples/agents");
static CHAT: Packages = Packages::of("examples/chat");
static CHAT_FASTAPI: Packages = Packages::of("examples/chat-fastapi");
static OWN_SERVERS: Packages = Packages::of("examples/own-servers/node");
static PRICES: Packages = Packages::of("examples/prices");
static STREAMING: Packages = Packages::of("examples/streaming");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_chat_starts_as_printed_and_keeps_rooms_and_users_apart() {
    follow_guide("chat.js", &CHAT, json!({ "backEnd": "express" })).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a second run of the same story: .ci/full browsers"]
async fn the_chat_does_the_same_with_its_fastapi_back_end() {
    if CHAT_FASTAPI.folder().await.is_some() {
        follow_guide("chat.js", &CHAT, json!({ "backEnd": "fastapi" })).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits for outages: .ci/full browsers"]
async fn the_streamed_answer_starts_as_printed_and_stays_whole_through_failures() {
    follow_guide("streaming.js", &STREAMING, json!({})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agents_start_as_printed_and_run_no_job_twice_through_a_crash_and_an_upgrade() {
    // The gateways restart at fixed ports, so they need an address that no other test has.
    let addresses = Cluster::found(0);
    run_script(
        "agents.js",
        &AGENTS,
        json!({ "host": addresses.gateway_ip("gw-1") }),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_price_feed_starts_as_printed_and_runs_only_while_its_room_has_members() {
    run_script("prices.js", &PRICES, json!({})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_on_a_document_works_as_printed_through_reloads_a_logout_and_failures() {
    follow_guide("lock/story.js", &PRICES, json!({})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_back_end_learns_of_the_messages_that_no_page_has_confirmed() {
    follow_guide("inbox/story.js", &PRICES, json!({})).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus and some minutes: the stage `fleet` of .ci/full"]
async fn the_operator_of_a_fleet_sees_what_its_users_experience() {
    let programs = ["haproxy", "jq", "prometheus"];
    if programs.into_iter().any(|name| installed(name).is_none()) {
        return;
    }

    let network = Loopback::reserve().unwrap();
    let settings = json!({ "network": network.prefix() });
    follow_guide("fleet/story.js", &OWN_SERVERS, settings).await;
}

async fn follow_guide(script: &str, example: &Packages, mut settings: Value) {
    let Some(browser) = chromium() else { return };
    settings["browser"] = json!(browser);
    run_script(script, example, settings).await;
}

async fn run_script(script: &str, example: &Packages, mut settings: Value) {
    // The installed copy of the example leaves its packages in the cache of npm.
    let (Some(folder), Some(_)) = (SCRIPTS.folder().await, example.folder().await) else {
        return;
    };
    let scratch = tempfile::tempdir().unwrap();
    settings["project"] = json!(project_file(""));
    settings["program"] = json!(PROGRAM);
    settings["leaseMs"] = json!(scaled(LEASE).as_millis());
    settings["patienceMs"] = json!(patience().as_millis());
    settings["isLong"] = json!(effort(false, true));
    let log = scratch.path().join("output");
    let output = File::create(&log).unwrap();
    let mut node = Command::new("node");
    node.arg(script)
        .current_dir(folder)
        .env("SETTINGS", settings.to_string())
        .env("TMPDIR", scratch.path());
    node.process_group(0)
        .stdin(Stdio::null())
        .stdout(output.try_clone().unwrap())
        .stderr(output);
    let mut node = node.spawn().unwrap();
    let group = Pid::from_raw(node.id().unwrap().try_into().unwrap()).unwrap();
    let ended = timeout(scaled(SCRIPT_TIMEOUT * effort(1, 2)), node.wait()).await;
    // The group has the cluster and the back end, which the script leaves running.
    let _ = kill_process_group(group, Signal::KILL);
    let output = std::fs::read_to_string(log).unwrap();
    assert!(
        matches!(ended, Ok(Ok(status)) if status.success()),
        "{script}: {ended:?}\n{output}"
    );
}
