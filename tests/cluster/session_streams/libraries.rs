//! The registries in five languages, and the adapters on them: the black-box suites of
//! `clients/conformance`, and the tests that each library brings. Each language has a module, and a
//! long run has parts that can run side by side.

use std::path::{Path, PathBuf};
use std::time::Duration;

use switchboard_test_kit::{LAST_RELEASE, installed, released_program, skip_unsupported};
use tokio::process::Command;

use crate::harness::packages::{NODE_MODULES, Packages, project_file, run, run_program};
use crate::harness::{Cluster, PROGRAM, effort};

/// Time limit of a run of many cases. It only ends a hang, because each wait has its own deadline.
const LIMIT: Duration = Duration::from_secs(300);

/// Short forms of the suite's groups: a case for each subject.
const MAIN_STEADY_CASES: &str = "workers welcome session filters repeats join leave queries \
    late-broadcast newest-wins oldest-wins kick drain calls wrong-key apps members \
    room-joins room-life";
const MAIN_FAULT_CASES: &str =
    "unreachable abandoned-socket expired-pushes killed-carrier room-carrier shutdown";

/// Cases of the gate for a released registry.
const SHORT_CASES: &str = "welcome join newest-wins empty-cluster";

/// Cases that a released registry passes, without those that only wait for leases and timeouts.
const RELEASED_CASES: &str = "workers welcome session payloads filters repeats order join leave queries subscribe \
    topic-lists churn newest-wins oldest-wins kick ban drain calls call-ends server-calls limits apps \
    empty-cluster rolling-restart killed-carrier lost-majority shutdown";

/// Cases in which two servers push to each other, call each other, or contend for a user.
const FLEET_CASES: &str =
    "payloads order newest-wins oldest-wins ban server-calls rolling-restart frozen-worker";

static SUITE: Packages = Packages::of("clients/conformance");

/// Library in one language. Its scripts build what is missing, under a lock.
struct Library {
    /// Name of its folder in `clients`.
    language: &'static str,
    /// Program without which its tests are left out.
    toolchain: &'static str,
    /// Script that starts its server under test.
    server: &'static str,
    /// Whether a first build of that server outlasts the suite's wait for its start.
    has_long_build: bool,
    /// Packages of that server.
    packages: Option<Packages>,
    /// Script that runs its own tests.
    tests: &'static str,
    /// Packages of the examples that these tests start.
    examples: &'static [Packages],
}

impl Library {
    /// `None` leaves the test out.
    async fn installed(&self) -> Option<()> {
        installed(self.toolchain)?;
        if let Some(packages) = &self.packages {
            packages.folder().await?;
        }
        if self.has_long_build {
            succeed(command(project_file(self.server)).arg("--build")).await;
        }
        Some(())
    }

    /// Folder of the suite, if the library is installed, too.
    async fn suite(&self) -> Option<PathBuf> {
        self.installed().await?;
        SUITE.folder().await
    }

    /// Runs a group of cases of the suite. Node always runs all of them, and so tests their part in
    /// the cluster. The short form of the other languages has the `main_cases`.
    async fn pass_the_suite(&self, group: &str, main_cases: &str) {
        let cases = if self.language == "node" {
            group
        } else {
            effort(main_cases, group)
        };

        if let Some(suite) = self.suite().await {
            pass_cases(&suite, &["--server", self.server], cases).await;
        }
    }

    /// Runs today's registry with the released program. The case `apps` has a server with settings
    /// that the first one lacks.
    async fn attach_to_the_release(&self) {
        if let (Some(suite), Some(program)) = (self.suite().await, released_program()) {
            pass_cases_with(&program, &suite, &["--server", self.server], "apps").await;
        }
    }

    /// Runs cases in one fleet with another library, where the two take both roles in turn.
    async fn pass_beside(&self, other: &Self, cases: &str) {
        let Some(suite) = self.suite().await else {
            return;
        };
        if other.installed().await.is_none() {
            return;
        }

        for [server, beside] in [[self.server, other.server], [other.server, self.server]] {
            pass_cases(&suite, &["--server", server, "--beside", beside], cases).await;
        }
    }

    /// Runs the tests of the library with a cluster of two gateways.
    async fn pass_its_tests(&self, arguments: &[&str]) {
        // The suite has the test of the examples.
        if self.suite().await.is_none() {
            return;
        }
        for example in self.examples {
            if example.folder().await.is_none() {
                return;
            }
        }

        let mut cluster = Cluster::start(1, 0).await;
        cluster.start_steady_gateways(2).await;
        let apis = ["gw-1", "gw-2"].map(|gateway| cluster.gateway(gateway).api());

        let mut script = command(project_file(self.tests));
        script
            .args(arguments)
            .env("SWITCHBOARD_APIS", apis.join(","))
            .env("SWITCHBOARD_PROGRAM", PROGRAM);
        succeed(&mut script).await;
    }

    /// Compares the results of the service library with the API description.
    async fn pass_on_all_fields(&self) {
        if self.suite().await.is_none() {
            return;
        }

        let cluster = Cluster::start(1, 0).await;
        let description = format!("{}/v1/openapi.json", cluster.apis()[0]);
        let mut node = command("node");
        node.arg("clients/conformance/fields/main.js")
            .args([description.as_str(), self.language]);
        succeed(&mut node).await;
    }

    /// Compares the adapter of a framework with the one for Redis. The seeds are fixed, so that a
    /// run can be repeated.
    async fn equal_redis(&self, framework: &str, arguments: &[&str]) {
        if installed("redis-server").is_none() || self.suite().await.is_none() {
            return;
        }

        let mut script = command(project_file("clients/conformance/frameworks/run"));
        script
            .args(["--program", PROGRAM, "--seed", "1"])
            .args([framework, "transcripts"])
            .args(arguments);
        succeed(&mut script).await;
    }

    /// Runs cases with the released registry alone, and then `fleet_cases` in one fleet with
    /// today's registry, where the two take both roles in turn.
    async fn pass_with_the_release(&self, cases: &str, fleet_cases: Option<&str>) {
        let Some(suite) = self.suite().await else {
            return;
        };
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let Some(released) = self.released_server(folder.path()).await else {
            return;
        };
        pass_cases(
            &suite,
            &["--server", &released],
            &format!("{cases} members"),
        )
        .await;

        let Some(cases) = fleet_cases else { return };
        for [server, beside] in [[&released, self.server], [self.server, &released]] {
            pass_cases(&suite, &["--server", server, "--beside", beside], cases).await;
        }
    }

    /// Unpacks the release, and returns the command of its server under test. Node, Python and
    /// Java use today's dependencies.
    async fn released_server(&self, folder: &Path) -> Option<String> {
        let mut git = command("git");
        git.args(["archive", "--output"])
            .arg(folder.join("release.tar"))
            .arg(LAST_RELEASE);
        if run_program(&mut git, LIMIT).await.is_err() {
            skip_unsupported(&format!("the history lacks the release {LAST_RELEASE}"));
            return None;
        }
        run("tar -xf release.tar", folder).await;

        let library = folder.join("clients").join(self.language);
        let path = library.display();
        match self.language {
            "node" => {
                let packages = NODE_MODULES.folder().await?;
                std::os::unix::fs::symlink(packages, library.join("node_modules")).unwrap();
                Some(format!("node '{path}/test/conformance-server.js'"))
            }
            "python" => {
                let packages = self.packages.as_ref()?.folder().await?;
                Some(format!(
                    "env PYTHONPATH='{path}/src' '{}/.venv/bin/python' '{path}/tests/conformance_server.py'",
                    packages.display()
                ))
            }
            "java" => {
                let server = format!("env LIBRARY_SOURCES='{path}' {}", self.server);
                succeed(command("sh").args(["-c", &format!("{server} --build")])).await;
                Some(server)
            }
            _ => {
                let server = format!(
                    "env CARGO_TARGET_TMPDIR='{}' '{path}/conformance/run'",
                    folder.display()
                );
                succeed(command("sh").args(["-c", &format!("{server} --build")])).await;
                Some(server)
            }
        }
    }
}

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

/// Runs cases of the suite. `servers` are its arguments for the servers under test.
async fn pass_cases(suite: &Path, servers: &[&str], cases: &str) {
    pass_cases_with(Path::new(PROGRAM), suite, servers, cases).await;
}

async fn pass_cases_with(program: &Path, suite: &Path, servers: &[&str], cases: &str) {
    let mut node = command("node");
    node.arg(suite.join("run.js"))
        .arg("--program")
        .arg(program)
        .args(servers)
        .args(cases.split_whitespace());
    succeed(&mut node).await;
}

/// Tests of the `LIBRARY` of a module by the suite. Each case is in one of its three groups.
macro_rules! black_box_tests {
    () => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_the_black_box_suite_in_a_steady_cluster() {
            LIBRARY
                .pass_the_suite("steady", super::MAIN_STEADY_CASES)
                .await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_the_black_box_suite_without_a_majority() {
            LIBRARY.pass_the_suite("minority", "minority").await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_the_black_box_suite_under_faults() {
            LIBRARY
                .pass_the_suite("faults", super::MAIN_FAULT_CASES)
                .await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn attaches_to_a_released_gateway() {
            LIBRARY.attach_to_the_release().await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "starts many processes: .ci/full registries"]
        async fn has_a_release_that_works_alone_and_in_one_fleet_with_it() {
            LIBRARY
                .pass_with_the_release(super::RELEASED_CASES, Some(super::FLEET_CASES))
                .await;
        }
    };
}

/// Test of a `LIBRARY` with a driver of its own for the fields: all but that of Rust.
macro_rules! package_tests {
    () => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn drops_no_field_of_the_description() {
            LIBRARY.pass_on_all_fields().await;
        }
    };
}

/// Tests that the `LIBRARY` of a module brings, if its script takes `--part`.
macro_rules! own_tests_in_four_parts {
    () => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_its_own_tests_and_runs_its_examples_1_of_4() {
            LIBRARY.pass_its_tests(&["--part", "1/4"]).await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_its_own_tests_and_runs_its_examples_2_of_4() {
            LIBRARY.pass_its_tests(&["--part", "2/4"]).await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_its_own_tests_and_runs_its_examples_3_of_4() {
            LIBRARY.pass_its_tests(&["--part", "3/4"]).await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn passes_its_own_tests_and_runs_its_examples_4_of_4() {
            LIBRARY.pass_its_tests(&["--part", "4/4"]).await;
        }
    };
}

/// Module with the tests of an adapter on `LIBRARY`. The gate has one variant of its settings.
macro_rules! adapter_tests {
    ($module:ident, $framework:literal, $variant:literal) => {
        mod $module {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn has_the_transcripts_of_redis() {
                let arguments = ["--only", $variant, "--rounds", "1"];
                super::LIBRARY.equal_redis($framework, &arguments).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "starts many processes: .ci/full registries"]
            async fn equals_redis_in_more_variants_and_in_one_fleet_with_its_release() {
                super::LIBRARY.equal_redis($framework, &[]).await;
            }
        }
    };
}

mod node {
    use super::{Library, Packages, SHORT_CASES};

    pub(super) static LIBRARY: Library = Library {
        language: "node",
        toolchain: "node",
        server: "clients/node/test/conformance",
        has_long_build: false,
        packages: Some(Packages::of("clients/node")),
        tests: "clients/node/test/with-cluster",
        examples: &[
            Packages::of("examples/node"),
            Packages::of("examples/own-servers/node"),
            Packages::of("examples/own-servers/ocpp"),
        ],
    };

    black_box_tests!();
    package_tests!();
    adapter_tests!(socket_io, "socket.io", "mixed");
    own_tests_in_four_parts!();

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_released_registry_for_node_works_and_outlasts_a_cluster_without_data() {
        LIBRARY.pass_with_the_release(SHORT_CASES, None).await;
    }
}

mod python {
    use super::{Library, Packages};

    static LIBRARY: Library = Library {
        language: "python",
        toolchain: "python3",
        server: "clients/python/tests/conformance",
        has_long_build: false,
        packages: Some(Packages::of("clients/python")),
        tests: "clients/python/tests/with-cluster",
        examples: &[
            Packages::of("examples/python"),
            Packages::of("examples/own-servers/fastapi"),
        ],
    };

    black_box_tests!();
    package_tests!();
    adapter_tests!(python_socketio, "python-socketio", "mixed");
    adapter_tests!(channels, "channels", "uvicorn");
    own_tests_in_four_parts!();
}

mod go {
    use super::Library;

    static LIBRARY: Library = Library {
        language: "go",
        toolchain: "go",
        server: "clients/go/conformance/run",
        has_long_build: false,
        packages: None,
        tests: "clients/go/test",
        examples: &[],
    };

    black_box_tests!();
    package_tests!();

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn passes_its_own_tests_and_runs_its_examples() {
        LIBRARY.pass_its_tests(&[]).await;
    }
}

mod java {
    use super::Library;

    static LIBRARY: Library = Library {
        language: "java",
        toolchain: "mvn",
        server: "clients/java/conformance/run",
        has_long_build: false,
        packages: None,
        tests: "clients/java/test",
        examples: &[],
    };

    black_box_tests!();
    package_tests!();

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn passes_its_own_tests_and_runs_its_examples() {
        LIBRARY.pass_its_tests(&[]).await;
    }
}

mod rust {
    use switchboard_test_kit::released_program;

    use super::{FLEET_CASES, Library, RELEASED_CASES, node, pass_cases_with};

    static LIBRARY: Library = Library {
        language: "rust",
        toolchain: "cargo",
        server: "clients/rust/conformance/run",
        has_long_build: true,
        packages: None,
        tests: "clients/rust/test",
        examples: &[],
    };

    black_box_tests!();

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn runs_its_example() {
        LIBRARY.pass_its_tests(&[]).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "starts many processes: .ci/full registries"]
    async fn works_in_one_fleet_with_node() {
        LIBRARY.pass_beside(&node::LIBRARY, FLEET_CASES).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "starts many processes: .ci/full registries"]
    async fn works_with_a_cluster_of_the_latest_release() {
        if let (Some(suite), Some(program)) = (LIBRARY.suite().await, released_program()) {
            let servers = ["--server", LIBRARY.server];
            pass_cases_with(&program, &suite, &servers, RELEASED_CASES).await;
        }
    }
}
