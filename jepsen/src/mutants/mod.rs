//! Mutants: the product with one promise broken or one fix reverted, to test the tests.
//!
//! Each mutant is a file in `jepsen/mutants` that names the runs which must fail with it. They must
//! pass without it; otherwise their failure would prove nothing. A surviving mutant is a gap in the
//! tests.
//!
//! All mutants in Rust are applied to one copy of the tree, each behind a switch that reads an
//! environment variable. So one build serves them all, and the product has no switch.

mod mutant;
mod outcome;
mod places;
mod targets;
#[cfg(test)]
mod tests;
mod tree;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::num::NonZero;
use std::path::Path;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::signal::unix::{SignalKind, signal};

use crate::run::cluster::HarnessError;
use mutant::{Mutant, Run};
use outcome::Outcome;
use trial::Trial;

/// Tests that run at once for each core. A test that fails mostly waits for its deadline.
const TESTS_PER_CORE: usize = 2;

/// Arguments of `jepsen mutants`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Name of a mutant to try; repeatable. Default: all.
    #[arg(long)]
    only: Vec<String>,
    /// Run only the tests of the gate, and no failure tests or simulations.
    #[arg(long)]
    gate: bool,
    /// Keep the copy and its build in `target/mutants` for the next run.
    #[arg(long)]
    keep: bool,
    /// Only list the mutants.
    #[arg(long)]
    list: bool,
}

/// Folder of the workspace at build time.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("this crate is in a folder of the workspace")
}

/// Lists the mutants, or tries them and prints a table. Returns `false` unless all were caught.
///
/// # Errors
/// When a name is unknown, the copy can't be built, or a signal ends the run.
pub async fn run(arguments: &Arguments) -> Result<bool, HarnessError> {
    let mut mutants = mutant::read_all(root())?;
    if arguments.gate {
        for mutant in &mut mutants {
            mutant.caught_by.retain(Run::is_in_gate);
        }
    }
    let chosen = choose(&mutants, &arguments.only)?;
    if arguments.list {
        list(&chosen);
        return Ok(true);
    }

    let copy = root().join("target/mutants/tree");
    let logs = copy.with_file_name("logs");
    let mut terminate = signal(SignalKind::terminate())?;
    remove(&logs);

    // The copy has all mutants, so that another choice needs no other build.
    let trial = async { try_all(Trial::new(root(), &copy, &logs, &mutants)?, &chosen).await };
    let result = tokio::select! {
        result = trial => result,
        _ = tokio::signal::ctrl_c() => Err(HarnessError("interrupted".to_owned())),
        _ = terminate.recv() => Err(HarnessError("terminated".to_owned())),
    };

    if !arguments.keep {
        remove(&copy);
    }
    if matches!(result, Ok(true)) {
        remove(&logs);
    } else {
        eprintln!("the logs are in {}", logs.display());
    }
    result
}

fn choose<'a>(mutants: &'a [Mutant], only: &[String]) -> Result<Vec<&'a Mutant>, HarnessError> {
    if only.is_empty() {
        return Ok(mutants.iter().collect());
    }

    let find = |name: &String| {
        let found = mutants.iter().find(|mutant| mutant.name == *name);
        found.ok_or_else(|| HarnessError(format!("no mutant is called {name}; see --list")))
    };
    only.iter().map(find).collect()
}

fn list(mutants: &[&Mutant]) {
    for mutant in mutants {
        println!("{}: {} ({})", mutant.name, mutant.breaks, mutant.origin);
        for run in &mutant.caught_by {
            println!("    {run}");
        }
    }
}

async fn try_all(mut trial: Trial, mutants: &[&Mutant]) -> Result<bool, HarnessError> {
    let runs: BTreeSet<&Run> = mutants
        .iter()
        .flat_map(|mutant| &mutant.caught_by)
        .collect();
    trial.build(&runs).await?;
    trial.install(mutants).await?;

    let trial = &trial;
    let at_once = TESTS_PER_CORE * std::thread::available_parallelism().map_or(1, NonZero::get);
    let baseline: BTreeMap<&Run, Outcome> = stream::iter(runs.into_iter().enumerate())
        .map(|(nth, run)| async move { trial.baseline(run, nth).await.map(|it| (run, it)) })
        .buffer_unordered(at_once)
        .try_collect()
        .await?;

    let baseline = &baseline;
    let mut results = stream::iter(mutants)
        .map(|mutant| async move { (mutant, faults_of(trial, mutant, baseline).await) })
        .buffer_unordered(at_once);
    let mut caught = 0;
    println!("| mutant | result |\n|---|---|");
    while let Some((mutant, faults)) = results.next().await {
        let faults = faults?;
        if faults.is_empty() {
            caught += 1;
            println!("| {} | caught |", mutant.name);
        } else {
            println!("| {} | {} |", mutant.name, faults.join("; "));
        }
    }

    println!("{caught} of {} mutants are caught", mutants.len());
    Ok(caught == mutants.len())
}

/// Tries a mutant, and describes each run that does not catch it.
async fn faults_of(
    trial: &Trial,
    mutant: &Mutant,
    baseline: &BTreeMap<&Run, Outcome>,
) -> Result<Vec<String>, HarnessError> {
    let mut faults = Vec::new();
    for (nth, run) in mutant.caught_by.iter().enumerate() {
        let outcome = match &baseline[run] {
            Outcome::Passed => trial.with(mutant, nth).await?,
            Outcome::Failed => Outcome::unclear("it fails without a mutant"),
            Outcome::Unclear(why) => Outcome::Unclear(format!("without a mutant, {why}")),
        };
        match outcome {
            Outcome::Failed => {}
            Outcome::Passed => faults.push(format!("SURVIVED `{run}`")),
            Outcome::Unclear(why) => faults.push(format!("UNCLEAR `{run}`: {why}")),
        }
    }
    Ok(faults)
}

fn remove(folder: &Path) {
    if let Err(error) = std::fs::remove_dir_all(folder)
        && folder.exists()
    {
        eprintln!("{}", failed(folder, error));
    }
}

fn failed(path: &Path, why: impl Display) -> HarnessError {
    HarnessError(format!("{}: {why}", path.display()))
}
