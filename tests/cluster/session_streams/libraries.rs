//! The registries in four languages, and the adapters on them: the black-box suites of
//! `clients/conformance`, and the tests that each library brings. They start many processes, so the
//! gate runs them after the others.

use std::time::Duration;

use switchboard_test_kit::installed;
use tokio::process::Command;

use crate::harness::packages::{Packages, project_file, run_program};
use crate::harness::{Cluster, PROGRAM};

/// Time limit of a build, or of all tests of one library.
const LIMIT: Duration = Duration::from_secs(180);

static SUITE: Packages = Packages::of("clients/conformance");

fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(project_file("")).env("CARGO_TARGET_TMPDIR", env!("CARGO_TARGET_TMPDIR"));
    command
}

async fn succeed(command: &mut Command) {
    run_program(command, LIMIT).await.unwrap_or_else(|output| {
        let lines: Vec<_> = output.lines().collect();
        let failed: Vec<_> = lines.iter().filter(|line| line.to_lowercase().contains("fail")).take(10).collect();
        panic!("{failed:#?}\n{output}");
    });
}

/// Runs the suite with the server under test of a library, which needs this program.
async fn pass_the_suite(needs: &str, server: &str) {
    let (Some(_), Some(suite)) = (installed(needs), SUITE.folder().await) else { return };
    succeed(command(project_file(server)).arg("--build")).await;
    succeed(command("node").arg(suite.join("run.js")).args(["--program", PROGRAM, "--server", server])).await;
}

/// Runs the tests of a library with a cluster of two gateways.
async fn pass_its_tests(needs: &str, script: &str) {
    let Some(_) = installed(needs) else { return };
    let mut cluster = Cluster::start(1, 0).await;
    cluster.start_steady_gateways(2).await;
    let apis = ["gw-1", "gw-2"].map(|gateway| cluster.gateway(gateway).api()).join(",");
    succeed(command(project_file(script)).env("SWITCHBOARD_APIS", apis).env("SWITCHBOARD_PROGRAM", PROGRAM)).await;
}

/// Compares the adapter of a framework with the one for Redis. The seeds are fixed, so that a run
/// can be repeated.
async fn equal_redis(framework: &str) {
    let (Some(_), Some(_)) = (installed("redis-server"), SUITE.folder().await) else { return };
    let arguments = ["--program", PROGRAM, framework, "transcripts", "--seed", "1"];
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
        }
    )+};
}

libraries! {
    node: "node", "clients/node/test/conformance", "clients/node/test/with-cluster";
    python: "python3", "clients/python/tests/conformance", "clients/python/tests/with-cluster";
    go: "go", "clients/go/conformance/run", "clients/go/test";
    java: "javac", "clients/java/conformance/run", "clients/java/test";
}
