//! The verb `pauses`: the longest pause of each service under each partial failure.
//!
//! It injects one failure after the other, and measures at the processes that still reach a
//! majority of the directory nodes.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Results;
use super::cluster::{Cluster, HarnessError, Plan, READY_WITHIN};
use super::context::Context;
use super::nemesis::{self, FAULTS, Fault};
use super::workload::available;
use crate::check::availability::{self, PAUSE_MAX, SERVICES};
use crate::check::pauses::{self, Pause, PauseVerdict, Span};
use crate::history::{History, Recorder};
use crate::report::{self, RunOrigin};
use crate::run;

/// Rows of the table: the name of each failure and its fault.
const ROWS: [(&str, Option<&str>); 16] = [
    ("nothing, for comparison", None),
    ("leader killed", Some("kill-leader")),
    ("follower killed", Some("kill-follower")),
    ("gateway killed", Some("kill-gateway")),
    ("leader frozen", Some("pause-leader")),
    (
        "follower frozen that a gateway has a stream to",
        Some("pause-followed"),
    ),
    (
        "leader and one gateway cut off from each other",
        Some("partition-leader-gateway"),
    ),
    (
        "leader not heard by one gateway",
        Some("partition-leader-to-gateway"),
    ),
    (
        "one gateway not heard by the leader",
        Some("partition-gateway-to-leader"),
    ),
    (
        "leader and one follower cut off from each other",
        Some("partition-leader-follower"),
    ),
    (
        "leader not heard by one follower",
        Some("partition-leader-to-follower"),
    ),
    (
        "one follower not heard by the leader",
        Some("partition-follower-to-leader"),
    ),
    (
        "leader cut off from all directory nodes",
        Some("partition-leader"),
    ),
    (
        "disk of the leader full within one write",
        Some("disk-full-at-once"),
    ),
    (
        "350 ms for every sync on all directory nodes",
        Some("disk-slow-all"),
    ),
    (
        "100 ms round trip between directory nodes",
        Some("delay-members"),
    ),
];

/// Duration of a failure: longer than a lease, and longer than the longest allowed pause.
const HOLD: Duration = Duration::from_secs(5);

/// Delay before the first failure, and between two failures.
const CALM: Duration = Duration::from_secs(2);

/// Settings of the verb `pauses`.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Number of trials of each failure. The table shows the longest pause.
    #[arg(long, default_value_t = 2)]
    rounds: u32,
    /// Names of the faults to try, separated by commas. Default: all.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Seed that selects the affected gateways and followers.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Switchboard program. Default: the one beside this program, after a build with cargo.
    #[arg(long)]
    pub(crate) binary: Option<PathBuf>,
}

/// Time of one failure, until the start of the next one.
#[derive(Debug, Clone, Copy)]
struct Turn {
    row: usize,
    span: Span,
    healed: u64,
}

/// Injects every failure into one cluster, prints the table and writes a report.
pub async fn run(
    arguments: &Arguments,
    binary: PathBuf,
    folder: &Path,
) -> Result<Results, HarnessError> {
    let rows = rows(&arguments.only)?;
    let faults: Vec<Fault> = rows.iter().filter_map(|(_, fault)| *fault).collect();
    let mut plan = Plan {
        nodes: 3,
        gateways: 2,
        ..Plan::of(binary)
    };
    nemesis::prepare(&mut plan, &faults)?;
    std::fs::create_dir_all(folder)
        .map_err(|error| HarnessError(format!("{}: {error}", folder.display())))?;
    let (recorder, about) = (
        Recorder::default(),
        RunOrigin::now(&plan.binary, arguments.seed),
    );
    let turns = tokio::select! {
        turns = measure(&plan, folder, &rows, arguments, &recorder) => turns?,
        signal = run::interrupted() => return Err(HarnessError(format!("it was interrupted by {signal}"))),
    };
    let history = recorder.history();
    report::keep(folder, &history)?;
    let asked: Vec<String> = faults.iter().map(|fault| fault.name.to_owned()).collect();
    let results = run::judge(available::AVAILABLE, folder, &history, &asked, |results| {
        results.time_s = turns
            .last()
            .map_or(0, |turn| Duration::from_nanos(turn.span.1).as_secs());
        results.seed = arguments.seed;
        results.about = about;
    });
    run::forget_data(folder)?;
    report::write(folder, &history, &results)?;
    println!("\n{}", table(&history, &rows, &turns));
    Ok(results)
}

/// Probes all services during the failures.
async fn measure(
    plan: &Plan,
    folder: &Path,
    rows: &[Row],
    arguments: &Arguments,
    recorder: &Recorder,
) -> Result<Vec<Turn>, HarnessError> {
    let mut cluster = Cluster::start(plan, folder).await?;
    nemesis::note_reach(&mut cluster, recorder);
    let (stop, stopped) = watch::channel(false);
    let context = Context {
        recorder: recorder.clone(),
        addresses: cluster.addresses().clone(),
        http: Arc::default(),
        seed: arguments.seed,
        past: None,
        stop: stopped,
    };
    let failing = async {
        let turns = fail(&mut cluster, rows, arguments, recorder).await;
        stop.send_replace(true);
        turns
    };
    let ((), turns) = tokio::join!(available::act(context), failing);
    cluster.end().await?;
    turns
}

type Row = (&'static str, Option<Fault>);

/// Selects the rows with these faults; all rows if `only` is empty.
fn rows(only: &[String]) -> Result<Vec<Row>, HarnessError> {
    let known = |name: &str| {
        FAULTS
            .iter()
            .find(|fault| fault.name == name)
            .copied()
            .expect("rows name faults")
    };
    let rows: Vec<Row> = ROWS
        .iter()
        .map(|(what, fault)| (*what, fault.map(known)))
        .collect();
    if let Some(name) = only
        .iter()
        .find(|name| !ROWS.iter().any(|(_, fault)| *fault == Some(name)))
    {
        let all: Vec<&str> = ROWS.iter().filter_map(|(_, fault)| *fault).collect();
        return Err(HarnessError(format!(
            "--only: there is no failure {name}; there are: {}",
            all.join(", ")
        )));
    }
    let is_wanted = |fault: &Option<Fault>| {
        only.is_empty() || fault.is_some_and(|f| only.iter().any(|o| o == f.name))
    };
    Ok(rows
        .into_iter()
        .filter(|(_, fault)| is_wanted(fault))
        .collect())
}

/// Injects all failures, one after the other, in each round.
async fn fail(
    cluster: &mut Cluster,
    rows: &[Row],
    arguments: &Arguments,
    recorder: &Recorder,
) -> Result<Vec<Turn>, HarnessError> {
    let (mut rng, mut turns) = (Rng::with_seed(arguments.seed), Vec::new());
    sleep(CALM).await;
    for _ in 0..arguments.rounds {
        for (row, (_, fault)) in rows.iter().enumerate() {
            let began = recorder.now();
            match fault {
                Some(fault)
                    if !nemesis::hold(cluster, *fault, &mut rng, recorder, HOLD).await? =>
                {
                    continue;
                }
                Some(_) => {}
                None => sleep(HOLD).await,
            }
            let healed = recorder.now();
            cluster.wait_ready(READY_WITHIN).await?;
            sleep(CALM).await;
            nemesis::note_violations(cluster, recorder);
            turns.push(Turn {
                row,
                span: (began, recorder.now()),
                healed,
            });
        }
    }
    Ok(turns)
}

/// Formats the longest pause of each service in each row as a Markdown table.
fn table(history: &History, rows: &[Row], turns: &[Turn]) -> String {
    let pauses = pauses::of(history, &SERVICES);
    let mut text =
        String::from("| failure | registrations | renewals | reads | pushes | sessions ended |\n");
    text += "|---|---|---|---|---|---|\n";
    for (row, (what, _)) in rows.iter().enumerate() {
        let of_row = turns.iter().filter(|turn| turn.row == row);
        let seen: Vec<MeasuredPause<'_>> = of_row
            .flat_map(|turn| MeasuredPause::during(*turn, &pauses))
            .collect();
        let cells = SERVICES.map(|f| cell(seen.iter().filter(|seen| seen.pause.f == f)));
        let ended = seen
            .iter()
            .filter(|seen| availability::ends_session(&seen.pause))
            .count();
        let _ = writeln!(text, "| {what} | {} | {ended} |", cells.join(" | "));
    }
    text
}

/// Part of a pause between the start of a failure and the start of the next one.
struct MeasuredPause<'a> {
    turn: Turn,
    pause: Pause<'a>,
}

impl<'a> MeasuredPause<'a> {
    fn during(turn: Turn, pauses: &[Pause<'a>]) -> impl Iterator<Item = Self> {
        pauses.iter().filter_map(move |pause| {
            Some(Self {
                turn,
                pause: pause.within(turn.span)?,
            })
        })
    }

    /// Whether the pause lasted until the failure was healed.
    fn outlasts(&self) -> bool {
        let Turn { span, healed, .. } = self.turn;
        self.pause.span.1 >= healed && self.pause.span.0 < span.0 + (healed - span.0) / 2
    }
}

fn cell<'a: 'b, 'b>(seen: impl Iterator<Item = &'b MeasuredPause<'a>>) -> String {
    let Some(longest) = seen.max_by_key(|seen| seen.pause.length()) else {
        return "not measured".to_owned();
    };
    let length = Duration::from_nanos(longest.pause.length()).as_secs_f64();
    match longest.pause.beyond(PAUSE_MAX) {
        PauseVerdict::Within => format!("{length:.1} s"),
        PauseVerdict::Doubtful => format!("{length:.1} s?"),
        PauseVerdict::Beyond if longest.outlasts() => "**until it is over**".to_owned(),
        PauseVerdict::Beyond => format!("**{length:.1} s**"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_names_a_fault_and_only_known_ones_can_be_asked_for() {
        assert_eq!(rows(&[]).unwrap().len(), ROWS.len());
        let two = ["kill-leader".to_owned(), "disk-slow-all".to_owned()];
        assert_eq!(rows(&two).unwrap().len(), 2);
        let refused = rows(&["kill-all".to_owned()]).err().unwrap().to_string();
        assert!(
            refused.contains("kill-all") && refused.contains("kill-leader"),
            "{refused}"
        );
    }

    #[test]
    fn a_cell_tells_the_longest_pause_and_whether_it_ended_before_the_failure_did() {
        const S: u64 = 1_000_000_000;
        let turn = Turn {
            row: 0,
            span: (10 * S, 17 * S),
            healed: 15 * S,
        };
        let told = |spans: &[Span]| {
            let pause = |span: &Span| Pause {
                f: "read",
                key: "gw-1",
                span: *span,
                stalled: 0,
                between: [None, None],
            };
            let pauses: Vec<Pause<'_>> = spans.iter().map(pause).collect();
            let seen: Vec<MeasuredPause<'_>> = MeasuredPause::during(turn, &pauses).collect();
            cell(seen.iter())
        };
        assert_eq!(
            told(&[(0, 11 * S), (12 * S, 12 * S + 1), (17 * S, 30 * S)]),
            "1.0 s",
            "the rest is of others"
        );
        assert_eq!(told(&[(10 * S, 14 * S)]), "**4.0 s**");
        assert_eq!(told(&[(10 * S, 16 * S)]), "**until it is over**");
        assert_eq!(told(&[]), "not measured");
    }
}
