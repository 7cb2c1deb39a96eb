//! The registries in four languages, and the adapters on them: the black-box suites of
//! `clients/conformance`, and the tests that each library brings. They start many processes, so the
//! gate runs only a short form with the released registries.

use std::path::Path;
use std::time::Duration;

use switchboard_test_kit::{installed, skip_unsupported};
use tokio::process::Command;

use crate::harness::packages::{Packages, project_file, run, run_program};
use crate::harness::{Cluster, PROGRAM};

/// Time limit of a build, or of all tests of one library.
const LIMIT: Duration = Duration::from_secs(180);

/// Release whose four registries have to work with this program, and beside today's registries.
const RELEASE: &str = "bd4421c0";

/// Cases of the gate for a released registry.
const SHORT_CASES: &str = "welcome join newest-wins empty-cluster";

/// Cases that a released registry passes, without those that only wait for leases and timeouts.
const RELEASED_CASES: &str = "workers welcome session payloads filters repeats order join leave queries subscribe \
    topic-lists published churn newest-wins oldest-wins kick ban drain calls call-ends server-calls limits apps \
    empty-cluster rolling-restart killed-carrier lost-majority shutdown";

/// Cases in which two servers push to each other, call each other, or contend for a user.
const FLEET_CASES: &str =
    "payloads order newest-wins oldest-wins ban server-calls rolling-restart frozen-worker";

static SUITE: Packages = Packages::of("clients/conformance");

static NODE: Packages = Packages::of("clients/node");

static PYTHON: Packages = Packages::of("clients/python");

fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(project_file(""))
        .env("CARGO_TARGET_TMPDIR", env!("CARGO_TARGET_TMPDIR"));
    command
}

async fn succeed(command: &mut Command) {
    run_program(command, LIMIT).await.unwrap_or_else(|output| {
        let lines: Vec<_> = output.lines().collect();
        let failed: Vec<_> = lines
            .iter()
            .filter(|line| line.to_lowercase().contains("fail"))
            .take(10)
            .collect();
        panic!("{failed:#?}\n{output}");
    });
}

/// Runs the suite with the server under test of a library, which needs this program.
async fn pass_the_suite(needs: &str, server: &str) {
    let (Some(_), Some(suite)) = (installed(needs), SUITE.folder().await) else {
        return;
    };
    succeed(command(project_file(server)).arg("--build")).await;
    succeed(command("node").arg(suite.join("run.js")).args([
        "--program",
        PROGRAM,
        "--server",
        server,
    ]))
    .await;
}

/// Unpacks the release, and returns the command of its server under test in a language. Node and
/// Python use today's installed packages.
async fn released_server(language: &str, folder: &Path) -> Option<String> {
    let mut git = command("git");
    git.args(["archive", "--output"])
        .arg(folder.join("release.tar"))
        .args([RELEASE, "clients", "examples"]);
    if run_program(&mut git, LIMIT).await.is_err() {
        skip_unsupported(&format!("the history lacks the release {RELEASE}"));
        return None;
    }
    run("tar -xf release.tar", folder).await;

    let library = folder.join("clients").join(language);
    let path = library.display();
    match language {
        "node" => {
            let packages = NODE.folder().await?.join("node_modules");
            std::os::unix::fs::symlink(packages, library.join("node_modules")).unwrap();
            Some(format!("node '{path}/test/conformance-server.js'"))
        }
        "python" => {
            let python = PYTHON.folder().await?.join(".venv/bin/python");
            Some(format!(
                "env PYTHONPATH='{path}/src' '{}' '{path}/tests/conformance_server.py'",
                python.display()
            ))
        }
        _ => {
            let server = format!(
                "env CARGO_TARGET_TMPDIR='{}' '{path}/conformance/run'",
                folder.display()
            );
            run(&format!("{server} --build"), folder).await;
            Some(server)
        }
    }
}

/// Runs cases of the suite. `servers` are its arguments for the servers under test.
async fn pass_cases(suite: &Path, servers: &[&str], cases: &str) {
    let mut node = command("node");
    node.arg(suite.join("run.js"))
        .args(["--program", PROGRAM])
        .args(servers)
        .args(cases.split_whitespace());
    succeed(&mut node).await;
}

/// Runs cases with the released registry alone, and then in one fleet with today's `server`, where
/// the two take both roles in turn.
async fn pass_with_the_release(language: &str, needs: &str, cases: &str, server: Option<&str>) {
    let (Some(_), Some(suite)) = (installed(needs), SUITE.folder().await) else {
        return;
    };
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let Some(released) = released_server(language, folder.path()).await else {
        return;
    };
    pass_cases(&suite, &["--server", &released], cases).await;

    let Some(server) = server else { return };
    succeed(command(project_file(server)).arg("--build")).await;
    pass_cases(
        &suite,
        &["--server", &released, "--beside", server],
        FLEET_CASES,
    )
    .await;
    pass_cases(
        &suite,
        &["--server", server, "--beside", &released],
        FLEET_CASES,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_released_registry_for_node_works_and_outlasts_a_cluster_without_data() {
    pass_with_the_release("node", "node", SHORT_CASES, None).await;
}

/// Runs the tests of a library with a cluster of two gateways.
async fn pass_its_tests(needs: &str, script: &str) {
    let Some(_) = installed(needs) else { return };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(2).await;
    let apis = ["gw-1", "gw-2"]
        .map(|gateway| cluster.gateway(gateway).api())
        .join(",");
    succeed(
        command(project_file(script))
            .env("SWITCHBOARD_APIS", apis)
            .env("SWITCHBOARD_PROGRAM", PROGRAM),
    )
    .await;
}

/// Compares the adapter of a framework with the one for Redis. The seeds are fixed, so that a run
/// can be repeated.
async fn equal_redis(framework: &str) {
    let (Some(_), Some(_)) = (installed("redis-server"), SUITE.folder().await) else {
        return;
    };
    let arguments = [
        "--program",
        PROGRAM,
        framework,
        "transcripts",
        "--seed",
        "1",
    ];
    succeed(command(project_file("clients/conformance/frameworks/run")).args(arguments)).await;
}

macro_rules! frameworks {
    ($($module:ident: $folder:literal;)+) => {$(
        mod $module {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "starts many processes: .ci/full registries"]
            async fn has_the_transcripts_of_redis() {
                super::equal_redis($folder).await;
            }
        }
    )+};
}

frameworks! {
    socket_io: "socket.io";
    python_socketio: "python-socketio";
    channels: "channels";
}

macro_rules! libraries {
    ($($language:ident: $needs:literal, $server:literal, $tests:literal;)+) => {$(
        mod $language {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "starts many processes: .ci/full registries"]
            async fn passes_the_black_box_suite() {
                super::pass_the_suite($needs, $server).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "starts many processes: .ci/full registries"]
            async fn passes_its_own_tests_and_runs_its_examples() {
                super::pass_its_tests($needs, $tests).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "starts many processes: .ci/full registries"]
            async fn has_a_release_that_works_alone_and_in_one_fleet_with_it() {
                super::pass_with_the_release(stringify!($language), $needs, super::RELEASED_CASES, Some($server)).await;
            }
        }
    )+};
}

libraries! {
    node: "node", "clients/node/test/conformance", "clients/node/test/with-cluster";
    python: "python3", "clients/python/tests/conformance", "clients/python/tests/with-cluster";
    go: "go", "clients/go/conformance/run", "clients/go/test";
    java: "javac", "clients/java/conformance/run", "clients/java/test";
}
