//! Trial of mutants: one build of the copy, and the runs in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::RwLock;
use tokio::time::timeout;

use super::mutant::{Mutant, Run};
use super::outcome::Outcome;
use super::targets::{self, Target};
use super::{failed, places, tree};
use crate::run::cluster::HarnessError;

/// Maximum time for a build. The first one builds all dependencies.
const BUILD_WITHIN: Duration = Duration::from_secs(60 * 60);

/// Maximum time for a run. Tests have their own deadlines, but a mutant may break these, too.
const RUN_WITHIN: Duration = Duration::from_secs(10 * 60);

/// Time for a stopped run to remove its resources.
const END_WITHIN: Duration = Duration::from_secs(10);

/// Environment of the build. Every selection of packages gets the features of the whole workspace,
/// as in the gate; Cargo's setting for that is not stable yet.
const BUILD_ENVIRONMENT: [(&str, &str); 5] = [
    ("RUSTC_BOOTSTRAP", "1"),
    ("CARGO_UNSTABLE_FEATURE_UNIFICATION", "true"),
    ("CARGO_RESOLVER_FEATURE_UNIFICATION", "workspace"),
    ("CARGO_PROFILE_DEV_DEBUG", "none"),
    ("RUSTC_WORKSPACE_WRAPPER", ""),
];

/// Variables that would lead a run out of the copy, or beyond the gate.
const FOREIGN_VARIABLES: [&str; 5] = [
    "CARGO_BUILD_BUILD_DIR",
    "CARGO_TARGET_TMPDIR",
    "SWITCHBOARD_TEST_LONG",
    "SWITCHBOARD_TEST_PROGRAM",
    places::VARIABLE,
];

/// Copy of the tree with all switched mutants, and its executables.
#[derive(Debug)]
pub(super) struct Trial {
    tree: PathBuf,
    logs: PathBuf,
    targets: BTreeMap<String, Target>,
    /// Executables with tests, by the names of their targets.
    executables: BTreeMap<String, PathBuf>,
    /// Tests share the machine. A run of `jepsen` or a change of the copy needs it alone.
    machine: RwLock<()>,
}

impl Trial {
    /// Copies `root` to `tree`, with those mutants that have a switch.
    pub(super) fn new(
        root: &Path,
        tree: &Path,
        logs: &Path,
        mutants: &[Mutant],
    ) -> Result<Self, HarnessError> {
        for folder in [tree, logs] {
            std::fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
        }

        let switched = mutants.iter().filter(|mutant| mutant.is_switched());
        tree::synchronize(root, tree, &places::mutated(root, switched)?)?;
        Ok(Self {
            tree: tree.to_owned(),
            logs: logs.to_owned(),
            targets: targets::targets(tree)?,
            executables: BTreeMap::new(),
            machine: RwLock::new(()),
        })
    }

    /// Builds the executables of these runs.
    pub(super) async fn build(&mut self, runs: &BTreeSet<&Run>) -> Result<(), HarnessError> {
        let mut programs = BTreeSet::new();
        let mut libraries = BTreeSet::new();
        for run in runs {
            let Run::Test { target: name, .. } = run else {
                programs.extend(["--bin=jepsen", "--bin=switchboard"].map(str::to_owned));
                continue;
            };
            let unknown = || HarnessError(format!("{run}: no such target"));
            let target = self.targets.get(name).ok_or_else(unknown)?;
            if target.is_library {
                libraries.insert(format!("--package={}", target.package));
            } else {
                programs.insert(format!("--test={name}"));
            }
        }

        self.cargo(&["build", "--workspace"], &programs).await?;
        self.cargo(&["test", "--no-run", "--lib"], &libraries).await
    }

    /// Builds a selection unless it is empty, and records its executables with tests.
    async fn cargo(
        &mut self,
        verb: &[&str],
        selection: &BTreeSet<String>,
    ) -> Result<(), HarnessError> {
        if selection.is_empty() {
            return Ok(());
        }

        let log = self.logs.join(format!("cargo-{}.log", verb[0]));
        let mut cargo = self.command(targets::cargo());
        cargo.args(verb).args(selection).envs(BUILD_ENVIRONMENT);
        cargo.args(["--locked", "--message-format=json-render-diagnostics"]);
        let output = prepare(&mut cargo, &log).await?;
        self.executables
            .extend(output.lines().filter_map(test_executable));
        Ok(())
    }

    /// Installs the packages of npm and Python that the tests of these mutants need, with the
    /// present sources of the copy.
    pub(super) async fn install(&self, mutants: &[&Mutant]) -> Result<(), HarnessError> {
        let names: BTreeSet<_> = mutants.iter().flat_map(|mutant| &mutant.packages).collect();
        if names.is_empty() {
            return Ok(());
        }

        let mut script = self.command(self.tree.join(".ci/packages"));
        prepare(script.args(names), &self.logs.join("packages.log")).await?;
        Ok(())
    }

    /// Executes a run without a mutant.
    pub(super) async fn baseline(&self, run: &Run, nth: usize) -> Result<Outcome, HarnessError> {
        self.run(run, None, &format!("baseline-{nth}")).await
    }

    /// Executes a run with a mutant.
    pub(super) async fn with(&self, mutant: &Mutant, nth: usize) -> Result<Outcome, HarnessError> {
        let label = format!("{}-{nth}", mutant.name);
        self.run(&mutant.caught_by[nth], Some(mutant), &label).await
    }

    async fn run(
        &self,
        run: &Run,
        mutant: Option<&Mutant>,
        label: &str,
    ) -> Result<Outcome, HarnessError> {
        let unswitched = mutant.filter(|mutant| !mutant.is_switched());
        if run.is_in_gate() && unswitched.is_none() {
            let _shared = self.machine.read().await;
            return self.judge(run, mutant, label).await;
        }

        let _alone = self.machine.write().await;
        let former = tree::swap(&self.tree, &places::mutated(&self.tree, unswitched)?)?;
        self.install(unswitched.as_slice()).await?;
        let outcome = self.judge(run, mutant, label).await;
        tree::swap(&self.tree, &former)?;
        outcome
    }

    async fn judge(
        &self,
        run: &Run,
        mutant: Option<&Mutant>,
        label: &str,
    ) -> Result<Outcome, HarnessError> {
        eprintln!("{label}: {run}");
        let mut command = self.command_of(run, label);
        if let Some(mutant) = mutant {
            command.env(places::VARIABLE, &mutant.name);
        }

        let log = self.logs.join(format!("{label}.log"));
        let (Some(status), output) = execute(&mut command, &log, RUN_WITHIN).await? else {
            return Ok(Outcome::Unclear(format!("no end within {RUN_WITHIN:?}")));
        };

        let failing = mutant.and_then(|mutant| mutant.failing.as_deref());
        Ok(match run {
            Run::Test { .. } => Outcome::of_test(status.success(), &output, failing),
            Run::Jepsen(_) => Outcome::of_jepsen(status.code()),
        })
    }

    fn command_of(&self, run: &Run, label: &str) -> Command {
        match run {
            Run::Test { target, name } => {
                let mut test = self.command(&self.executables[target]);
                test.arg(name).current_dir(&self.targets[target].folder);
                test
            }
            Run::Jepsen(arguments) => {
                let programs = self.tree.join("target/debug");
                let mut jepsen = self.command(programs.join("jepsen"));
                jepsen.args(arguments.split_whitespace());
                if arguments.starts_with("test ") {
                    jepsen.arg("--binary").arg(programs.join("switchboard"));
                    jepsen.arg("--store").arg(self.logs.join(label));
                }
                jepsen
            }
        }
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.tree);
        command.env("CARGO_TARGET_DIR", self.tree.join("target"));
        for name in FOREIGN_VARIABLES {
            command.env_remove(name);
        }
        command
    }
}

/// Target and path of an executable with tests, if a message of Cargo announces one.
fn test_executable(line: &str) -> Option<(String, PathBuf)> {
    let message: Value = serde_json::from_str(line).ok()?;
    let name = message["target"]["name"].as_str()?;
    let path = message["executable"].as_str()?;
    (message["profile"]["test"] == true).then(|| (name.to_owned(), path.into()))
}

/// Process group, which is asked to end when this is dropped.
struct Group(Option<Pid>);

impl Group {
    fn signal(&self, signal: Signal) {
        if let Some(group) = self.0 {
            // The group may have ended already.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::TERM);
    }
}

/// Runs a build or an installation, and returns its output.
async fn prepare(command: &mut Command, log: &Path) -> Result<String, HarnessError> {
    match execute(command, log, BUILD_WITHIN).await? {
        (Some(status), output) if status.success() => Ok(output),
        _ => Err(failed(log, "the copy does not build")),
    }
}

/// Runs a command in its own process group. Returns its status, or `None` after a timeout, and its
/// output, which also stays in `log`.
async fn execute(
    command: &mut Command,
    log: &Path,
    within: Duration,
) -> Result<(Option<ExitStatus>, String), HarnessError> {
    let file = File::create(log).map_err(|error| failed(log, error))?;
    command
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file);
    let mut child = command
        .process_group(0)
        .spawn()
        .map_err(|error| failed(log, error))?;
    let group = Group(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));

    let status = timeout(within, child.wait()).await.ok().transpose()?;
    if status.is_none() {
        group.signal(Signal::TERM);
        let _ = timeout(END_WITHIN, child.wait()).await;
        group.signal(Signal::KILL);
    }

    let output = std::fs::read(log).map_err(|error| failed(log, error))?;
    Ok((status, String::from_utf8_lossy(&output).into_owned()))
}
