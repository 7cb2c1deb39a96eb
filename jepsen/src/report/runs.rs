//! Overview of several runs, as a Markdown table and as an index page.

use std::path::{Path, PathBuf};

use super::page::{badge, escape, grouped, page, table, word};
use super::{failed, index, results};
use crate::run::cluster::HarnessError;
use crate::run::{Results, nemesis};

/// Finds the runs in these folders and in their direct subfolders, sorted by start.
///
/// # Errors
/// When a folder or its results can't be read.
pub fn found(folders: &[PathBuf]) -> Result<Vec<(PathBuf, Results)>, HarnessError> {
    let mut runs = Vec::new();
    for folder in folders {
        let here = std::fs::read_dir(folder)
            .map_err(failed(folder, ""))?
            .flatten()
            .map(|entry| entry.path());
        let run = |folder: &PathBuf| folder.join(super::RESULTS).exists();
        for place in std::iter::once(folder.clone()).chain(here).filter(run) {
            let told = results(&place)?;
            runs.push((place, told));
        }
    }
    runs.sort_by(|a, b| (&a.1.about.began, &a.0).cmp(&(&b.1.about.began, &b.0)));
    Ok(runs)
}

/// Renders a Markdown table of the runs, followed by their totals.
pub fn markdown(runs: &[(PathBuf, Results)]) -> String {
    let mut text = String::from(
        "| date | workload | nemesis | faults | minutes | operations | unknown | verdict | seed |\n|---|---|---|---|---|---|---|---|---|\n",
    );
    for (_, results) in runs {
        text.push_str(&format!("| {} |\n", cells(results).join(" | ")));
    }
    let minutes: f64 = runs
        .iter()
        .map(|(_, results)| results.counts.seconds / 60.0)
        .sum();
    let asked = runs
        .iter()
        .map(|(_, results)| results.counts.all().asked())
        .sum();
    let faults = runs
        .iter()
        .flat_map(|(_, results)| results.counts.faults.values())
        .sum();
    let (asked, faults) = (grouped(asked), grouped(faults));
    text.push_str(&format!(
        "\n{} runs, {minutes:.0} minutes, {asked} operations, {faults} faults.\n",
        runs.len()
    ));
    text
}

fn cells(results: &Results) -> [String; 9] {
    let all = results.counts.all();
    [
        results
            .about
            .began
            .split('T')
            .next()
            .unwrap_or_default()
            .to_owned(),
        results.workload.clone(),
        nemesis::told(&results.nemesis),
        grouped(results.counts.faults.values().sum()),
        format!("{:.1}", results.counts.seconds / 60.0),
        grouped(all.asked()),
        grouped(all.info),
        word(results.verdict).to_owned(),
        results.seed.to_string(),
    ]
}

/// Writes the `index.html` of a folder of runs, with the newest run first.
pub fn write_index(store: &Path) -> Result<(), HarnessError> {
    let runs = found(&[store.to_owned()])?;
    let rows: Vec<Vec<String>> = runs
        .iter()
        .rev()
        .map(|(folder, results)| {
            let name = folder.file_name().unwrap_or_default().to_string_lossy();
            let title = escape(&index::title(results));
            let mut row = vec![
                badge(results.verdict),
                format!("<a href=\"{}/index.html\">{title}</a>", escape(&name)),
            ];
            let [_, _, _, faults, minutes, asked, unknown, _, seed] =
                cells(results).map(|cell| escape(&cell));
            row.extend([
                escape(&results.about.began),
                minutes,
                faults,
                asked,
                unknown,
                seed,
            ]);
            row
        })
        .collect();
    let heads = [
        "verdict",
        "run",
        "started",
        "minutes",
        "faults",
        "operations",
        "unknown",
        "seed",
    ];
    let body = format!("<h1>Runs</h1>\n{}", table(&heads, &rows));
    std::fs::write(store.join(super::INDEX), page("Runs", &body))
        .map_err(failed(store, super::INDEX))
}
