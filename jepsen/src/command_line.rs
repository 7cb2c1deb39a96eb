//! Command line with the verbs `test`, `pauses`, `check`, `runs`, `simulate`, `mutants` and `list`,
//! and with `serve` for the harness itself.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, SystemTime};

use clap::{Parser, Subcommand};
use tokio::runtime::Runtime;

use crate::age::Age;
use crate::limits::{Limits, Shrinking};
use crate::report::{self, RunOrigin, runs};
use crate::run::cluster::{Engine, HarnessError, Network, Plan};
use crate::run::nemesis::{self, FAULTS, Fault};
use crate::run::workload::WORKLOADS;
use crate::run::workload::definition::Workload;
use crate::run::{self, Results, Settings, pauses};
use crate::verdict::Verdict;
use crate::{mutants, server, simulation};

/// Exit code for a failure of the harness, which is no verdict.
const FAILED: u8 = 3;

/// Default folder of all runs.
const STORE: &str = "jepsen/store";

/// Failure tests of Switchboard. Exit code: 0 valid, 1 a promise was broken, 2 unknown, 3 the
/// harness failed.
#[derive(Debug, Parser)]
#[command(name = "jepsen")]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Runs a workload under faults and judges its history.
    Test(Box<Test>),
    /// Measures the pauses of each service under each partial failure, and prints a Markdown table.
    Pauses(pauses::Arguments),
    /// Judges the history of an earlier run again.
    Check {
        /// Folder of the run.
        folder: PathBuf,
    },
    /// Prints a Markdown table of earlier runs.
    Runs {
        /// Folders of runs, or folders that contain such folders.
        #[arg(required = true)]
        folders: Vec<PathBuf>,
    },
    /// Runs whole clusters in simulated time, with faults drawn from seeds.
    Simulate(simulation::Arguments),
    /// Applies the mutants to a copy of the tree and checks that their tests fail. Exit code 1: a
    /// mutant was not caught.
    Mutants(mutants::Arguments),
    /// Lists workloads and faults.
    List,
    /// Runs one server of a test.
    #[command(hide = true)]
    Serve(server::Arguments),
}

#[derive(Debug, clap::Args)]
struct Test {
    /// Workloads, separated by commas, with one run each, or `all` that run under faults; see
    /// `list`.
    #[arg(long)]
    workload: String,
    /// Faults, separated by commas, or `none`, or `all` that this machine supports; see `list`.
    #[arg(long, default_value = "none")]
    nemesis: String,
    /// Duration of the faults: a number of seconds, or a number with a unit.
    #[arg(long, default_value = "60", value_parser = duration)]
    time: Duration,
    /// Seed of all random choices. Default: a new one for each run.
    #[arg(long)]
    seed: Option<u64>,
    /// Border below which terms, revisions and serials start. Default: chosen by the seed.
    #[arg(long)]
    age: Option<Age>,
    /// Limits to shrink. Default: `drawn`, and `usual` with `--previous`.
    #[arg(long)]
    limits: Option<Shrinking>,
    /// Run the short form of `lifetime`.
    #[arg(long)]
    short: bool,
    /// Number of directory nodes.
    #[arg(long, default_value_t = 3)]
    nodes: u64,
    /// Start the nodes with one list of addresses, and leave additions and replacements to the
    /// autopilot.
    #[arg(long, conflicts_with = "previous")]
    autopilot: bool,
    /// Run each node in one process with a gateway, as `switchboard serve`. Gateways beyond the
    /// number of nodes have processes of their own.
    #[arg(long, conflicts_with_all = ["previous", "autopilot"])]
    serve: bool,
    /// Number of gateways.
    #[arg(long, default_value_t = 3)]
    gateways: u64,
    /// Number of servers with session streams. Default: chosen by the workload.
    #[arg(long)]
    servers: Option<u64>,
    /// Switchboard program. Default: the one beside this program, after a build with cargo.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Program of the last release, for faults that upgrade and downgrade processes.
    #[arg(long)]
    previous: Option<PathBuf>,
    /// Network between the processes. Default: namespaces if this machine supports them.
    #[arg(long)]
    network: Option<Network>,
    /// Lease duration of the gateways.
    #[arg(long, default_value = "3s", value_parser = duration)]
    lease: Duration,
    /// Folder of the report. Default: `jepsen/store/<workload>-<nemesis>-<unix time>`.
    #[arg(long)]
    store: Option<PathBuf>,
    /// Keep the data directories of the nodes even if the verdict is valid.
    #[arg(long)]
    keep_data: bool,
}

fn workload(name: &str) -> Result<Workload, String> {
    let known = || {
        WORKLOADS
            .iter()
            .map(|workload| workload.name)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let found = WORKLOADS.iter().find(|workload| workload.name == name);
    found
        .copied()
        .ok_or_else(|| format!("no workload has this name; there are: {}", known()))
}

fn workloads(names: &str) -> Result<Vec<Workload>, HarnessError> {
    if names == "all" {
        return Ok(WORKLOADS
            .iter()
            .copied()
            .filter(Workload::takes_faults)
            .collect());
    }
    let found = names.split(',').map(|name| workload(name.trim()));
    found
        .collect::<Result<_, _>>()
        .map_err(|why| HarnessError(format!("--workload: {why}")))
}

fn faults(arguments: &Test, store: Option<Engine>) -> Result<Vec<Fault>, HarnessError> {
    if arguments.nemesis == "all" {
        let all = nemesis::all(arguments.previous.is_some(), store);
        let fits = |fault: &Fault| !arguments.serve || fault.fits_serve();
        return Ok(all.filter(fits).collect());
    }
    let known = || {
        FAULTS
            .iter()
            .map(|fault| fault.name)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let names = arguments.nemesis.split(',').map(str::trim);
    let found = names
        .filter(|name| !name.is_empty() && *name != "none")
        .map(|name| {
            let fault = FAULTS.iter().find(|fault| fault.name == name).copied();
            fault.ok_or_else(|| {
                HarnessError(format!(
                    "--nemesis: no fault is called {name}; there are: {}",
                    known()
                ))
            })
        });
    found.collect()
}

fn duration(text: &str) -> Result<Duration, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

/// Runs the verb of the command line.
pub fn run() -> ExitCode {
    let done = match Arguments::parse().verb {
        Verb::Test(arguments) => test_all(&arguments),
        Verb::Pauses(arguments) => measure_pauses(&arguments),
        Verb::Check { folder } => check(&folder).map(|results| results.verdict),
        Verb::Runs { folders } => return exit(table(&folders)),
        Verb::Simulate(arguments) => return simulation::run(&arguments),
        Verb::Mutants(arguments) => return exit(try_mutants(&arguments)),
        Verb::Serve(arguments) => {
            runtime().and_then(|runtime| Err(runtime.block_on(server::run(arguments)).into()))
        }
        Verb::List => {
            list();
            return ExitCode::SUCCESS;
        }
    };
    exit(done.map(Verdict::exit_code))
}

fn exit(done: Result<u8, HarnessError>) -> ExitCode {
    match done {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!(
                "jepsen: the harness failed, which says nothing about what is tested: {error}"
            );
            ExitCode::from(FAILED)
        }
    }
}

/// Runs the workloads one after the other and returns the worst verdict.
fn test_all(arguments: &Test) -> Result<Verdict, HarnessError> {
    let workloads = workloads(&arguments.workload)?;
    let faults = faults(arguments, None)?;
    if arguments.store.is_some() && workloads.len() > 1 {
        return Err(HarnessError(
            "--store is the folder of one run, and several workloads are asked for".to_owned(),
        ));
    }
    if let Some(workload) = workloads
        .iter()
        .find(|workload| !workload.takes_faults() && !faults.is_empty())
    {
        return Err(HarnessError(format!(
            "{} has its own stages, and takes no --nemesis",
            workload.name
        )));
    }
    let binary = match &arguments.binary {
        Some(binary) => binary.clone(),
        None => built()?,
    };
    let mut verdict = Verdict::Valid;
    for workload in workloads {
        verdict = verdict.max(test(arguments, workload, binary.clone())?.verdict);
    }
    Ok(verdict)
}

fn test(arguments: &Test, workload: Workload, binary: PathBuf) -> Result<Results, HarnessError> {
    let seed = arguments.seed.unwrap_or_else(|| fastrand::u64(..1 << 48));
    let mut plan = Plan {
        autopilot: arguments.autopilot,
        serve: arguments.serve,
        nodes: arguments.nodes,
        gateways: arguments.gateways,
        previous: arguments.previous.clone(),
        lease: arguments.lease,
        network: arguments.network.unwrap_or_else(Network::best),
        age: arguments.age.unwrap_or(Age::of_seed(seed)),
        seed,
        short: arguments.short,
        ..Plan::of(binary)
    };
    (workload.plan)(&mut plan);
    if plan.serve && plan.age == Age::New {
        // The checkers need the ids of the nodes, which only prepared data directories fix.
        plan.age = Age::Bits7;
    }
    plan.servers = arguments.servers.unwrap_or(plan.servers);
    let shrinking = if arguments.previous.is_some() {
        Shrinking::Usual
    } else {
        Shrinking::Drawn
    };
    plan.limits = Limits::draw(seed, arguments.limits.unwrap_or(shrinking), plan.tolerance);
    if let Some(age) = arguments.age.filter(|age| *age != plan.age) {
        return Err(HarnessError(format!(
            "{} can't start at --age {age}",
            workload.name
        )));
    }
    let faults = faults(arguments, plan.store)?;
    nemesis::prepare(&mut plan, &faults)?;
    let folder = arguments
        .store
        .clone()
        .unwrap_or_else(|| default_folder(workload.name, &arguments.nemesis));
    std::fs::create_dir_all(&folder)
        .map_err(|error| HarnessError(format!("{}: {error}", folder.display())))?;
    let settings = Settings {
        workload,
        faults,
        time: arguments.time,
        seed,
        about: RunOrigin::now(&plan.binary, seed),
        plan,
        folder,
        keep_data: arguments.keep_data,
    };
    let under = workload
        .takes_faults()
        .then(|| format!(" under {} for {:?}", arguments.nemesis, settings.time));
    println!(
        "{}{}, seed {seed}, age {}",
        workload.name,
        under.unwrap_or_default(),
        settings.plan.age
    );
    println!("{}", settings.plan.limits);
    let results = runtime()?.block_on(run::run(&settings))?;
    tell(&results, &settings.folder)?;
    Ok(results)
}

fn measure_pauses(arguments: &pauses::Arguments) -> Result<Verdict, HarnessError> {
    let binary = arguments.binary.clone().map_or_else(built, Ok)?;
    let folder = default_folder("pauses", "each");
    let results = runtime()?.block_on(pauses::run(arguments, binary, &folder))?;
    tell(&results, &folder)?;
    Ok(results.verdict)
}

fn check(folder: &Path) -> Result<Results, HarnessError> {
    let former = report::results(folder)?;
    let workload = workload(&former.workload).map_err(HarnessError)?;
    let results = run::judge_again(folder, workload, &former)?;
    tell(&results, folder)?;
    Ok(results)
}

fn runtime() -> Result<Runtime, HarnessError> {
    Runtime::new().map_err(|error| HarnessError(error.to_string()))
}

fn try_mutants(arguments: &mutants::Arguments) -> Result<u8, HarnessError> {
    let all_caught = runtime()?.block_on(mutants::run(arguments))?;
    Ok(u8::from(!all_caught))
}

fn table(folders: &[PathBuf]) -> Result<u8, HarnessError> {
    print!("{}", runs::markdown(&runs::found(folders)?));
    Ok(0)
}

/// Prints the verdict, and updates the index page if the folder belongs to the default store.
fn tell(results: &Results, folder: &Path) -> Result<(), HarnessError> {
    for checked in &results.checked {
        println!(
            "{:?}  {}: {}",
            checked.verdict, checked.checker, checked.summary
        );
        for anomaly in checked.anomalies.iter().take(5) {
            println!("    {}: {}", anomaly.name, anomaly.what);
        }
    }
    println!(
        "{:?}; the report is {}",
        results.verdict,
        folder.join("index.html").display()
    );
    match folder
        .parent()
        .filter(|parent| parent.file_name() == Path::new(STORE).file_name())
    {
        Some(store) => runs::write_index(store),
        None => Ok(()),
    }
}

fn list() {
    println!("workloads");
    for workload in WORKLOADS {
        println!(
            "  {:<18} {} ({})",
            workload.name,
            workload.about,
            workload.proves.join(", ")
        );
    }
    println!("faults");
    for fault in FAULTS {
        println!("  {:<18} {}", fault.name, fault.about);
    }
}

fn default_folder(workload: &str, nemesis: &str) -> PathBuf {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let name = format!("{workload}-{}-{now}", nemesis.replace(',', "+"));
    Path::new(STORE).join(name)
}

/// Path of the `switchboard` program beside this one. Cargo builds it first, with the same profile;
/// without cargo the program must exist already.
fn built() -> Result<PathBuf, HarnessError> {
    let me = std::env::current_exe().map_err(|error| HarnessError(error.to_string()))?;
    let binary = me.with_file_name("switchboard");
    if let Some(cargo) = std::env::var_os("CARGO") {
        let mut build = Command::new(cargo);
        // Building both packages together gives them the same features, so cargo builds them only
        // once.
        build.args([
            "build",
            "--quiet",
            "--locked",
            "--package",
            "jepsen",
            "--package",
            "switchboard",
            "--bins",
        ]);
        if !cfg!(debug_assertions) {
            build.arg("--release");
        }
        let status = build
            .status()
            .map_err(|error| HarnessError(format!("cargo: {error}")))?;
        if !status.success() {
            return Err(HarnessError("cargo could not build the program".to_owned()));
        }
    }
    if !binary.exists() {
        return Err(HarnessError(format!(
            "{} is missing; build it, or pass --binary",
            binary.display()
        )));
    }
    Ok(binary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_readme_tells_of_every_workload_and_every_fault() {
        let readme = std::fs::read_to_string(mutants::root().join("jepsen/README.md")).unwrap();
        let tables = readme.split("\n## ");
        let table = |title: &str| {
            tables
                .clone()
                .find(|part| part.starts_with(title))
                .unwrap()
                .to_owned()
        };
        let (workloads, faults) = (table("Workloads"), table("Faults"));
        for Workload { name, .. } in WORKLOADS {
            let named = [
                format!("| {name} |"),
                format!("| {name},"),
                format!(", {name} |"),
            ];
            assert!(
                named.iter().any(|named| workloads.contains(named)),
                "jepsen/README.md: no workload {name}"
            );
        }
        for Fault { name, .. } in FAULTS {
            assert!(
                faults.contains(&format!("`{name}`")),
                "jepsen/README.md: no fault {name}"
            );
        }
    }
}
