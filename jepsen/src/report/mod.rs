//! Report: the folder of a run with its history, results and pages.
//!
//! The history is the source of all other files, which are written again with each verdict.
//! `history.jsonl`, `history.edn` (for Knossos) and `results.json` are for programs. `index.html`,
//! `timeline.html`, `latency.svg` and `rate.svg` are for people. Each process has a log file. One
//! function (`page::escape`) escapes all text from a run, and no page needs scripts or a network.

mod about;
mod bands;
mod counts;
mod index;
mod latency;
mod layout;
mod page;
mod plot;
mod rate;
pub mod runs;
mod timeline;

#[cfg(test)]
mod tests;

use std::path::Path;

use crate::check::edn;
use crate::history::History;
use crate::run::Results;
use crate::run::cluster::HarnessError;
pub use about::RunOrigin;
pub use counts::{Counts, OutcomeCounts};

const HISTORY: &str = "history.jsonl";
const EDN: &str = "history.edn";
const RESULTS: &str = "results.json";
const INDEX: &str = "index.html";

fn failed(folder: &Path, file: &str) -> impl Fn(std::io::Error) -> HarnessError {
    let path = folder.join(file);
    move |error| HarnessError(format!("{}: {error}", path.display()))
}

/// Writes only the history, which must survive a failure of the harness.
pub fn keep(folder: &Path, history: &History) -> Result<(), HarnessError> {
    history
        .write(&folder.join(HISTORY))
        .map_err(failed(folder, HISTORY))
}

/// Reads the history that [`keep`] wrote.
///
/// # Errors
/// When the folder has no readable history.
pub fn kept(folder: &Path) -> Result<History, HarnessError> {
    History::read(&folder.join(HISTORY)).map_err(failed(folder, HISTORY))
}

/// Reads the results that [`write()`] wrote.
///
/// # Errors
/// When the folder has no readable results.
pub fn results(folder: &Path) -> Result<Results, HarnessError> {
    let text = std::fs::read(folder.join(RESULTS)).map_err(failed(folder, RESULTS))?;
    serde_json::from_slice(&text).map_err(|error| failed(folder, RESULTS)(error.into()))
}

/// Writes all files that derive from the history.
pub fn write(folder: &Path, history: &History, results: &Results) -> Result<(), HarnessError> {
    let put = |file: &str, text: &[u8]| {
        std::fs::write(folder.join(file), text).map_err(failed(folder, file))
    };
    put(
        RESULTS,
        &serde_json::to_vec_pretty(results).expect("results are plain data"),
    )?;
    let bands = bands::bands(history);
    let plots = [latency::svg(history, &bands), rate::svg(history, &bands)];
    put("latency.svg", plots[0].as_bytes())?;
    put("rate.svg", plots[1].as_bytes())?;
    put(
        "timeline.html",
        timeline::html(history, &bands, &results.checked).as_bytes(),
    )?;
    put(EDN, edn::text(history).as_bytes())?;
    put(
        INDEX,
        index::html(folder, history, &bands, results, &plots).as_bytes(),
    )
}
