//! The verb `simulate`: one seed in this process, or many seeds, each in its own process.

use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use rustix::time::{ClockId, clock_gettime};

use super::course::{self, Plan};
use super::planted::PlantedBug;
use crate::age::Age;
use crate::limits::{Limits, Shrinking, Tolerance};
use crate::rooms::RESUME_WINDOW;

/// Number of trace lines that are printed with a violation.
pub(super) const LAST_LINES: usize = 60;

/// Settings of the verb `simulate`.
#[derive(Debug, Clone, clap::Args)]
pub struct Arguments {
    /// Run only this seed, in this process.
    #[arg(long, conflicts_with_all = ["seeds", "time"])]
    seed: Option<u64>,
    /// Run these seeds, excluding the last one.
    #[arg(long, value_name = "A..B", value_parser = range, default_value = "1..21")]
    seeds: (u64, u64),
    /// Continue with further seeds for this time.
    #[arg(long = "for", value_name = "TIME", value_parser = humantime::parse_duration)]
    time: Option<Duration>,
    /// Simulated duration of the faults in each run.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration, default_value = "60s")]
    faults: Duration,
    /// Border below which terms, revisions and serials start. Default: chosen by the seed.
    #[arg(long)]
    age: Option<Age>,
    /// Limits to shrink.
    #[arg(long, default_value = "drawn")]
    limits: Shrinking,
    /// Number of parallel runs; each uses one processor.
    #[arg(long, value_name = "N", default_value_t = 1)]
    jobs: usize,
    /// Stop at the first seed that is not valid.
    #[arg(long)]
    until_found: bool,
    /// Print the whole trace.
    #[arg(long)]
    trace: bool,
    /// Break single links, too, and check that every process that reaches a majority is served.
    #[arg(long)]
    partial: bool,
    /// Begin with a partition that leaves the leader alone with one gateway.
    #[arg(long)]
    strand_leader: bool,
    /// Let nodes load their state for up to 10 s, with kills and elections meanwhile.
    #[arg(long)]
    slow_loads: bool,
    /// Number of servers with session streams, which take clients beside the gateways.
    #[arg(long, value_name = "N", default_value_t = 0)]
    servers: usize,
    /// Add clients that enter, list and watch topics with member rules.
    #[arg(long)]
    rooms: bool,
    /// Add services that store messages and read them.
    #[arg(long)]
    messages: bool,
    /// Plant a bug, to test the checks.
    #[arg(long, value_name = "BUG", value_enum, default_value = "nothing")]
    plant: PlantedBug,
}

fn range(text: &str) -> Result<(u64, u64), String> {
    let parsed = text
        .split_once("..")
        .and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    parsed
        .filter(|(from, to)| from < to)
        .ok_or_else(|| String::from("it is A..B, with A below B"))
}

/// Runs the requested seeds. The exit code shows a violation.
pub fn run(arguments: &Arguments) -> ExitCode {
    match arguments.seed {
        Some(seed) => run_one(arguments, seed),
        None => run_many(arguments),
    }
}

fn run_one(arguments: &Arguments, seed: u64) -> ExitCode {
    let age = arguments.age.unwrap_or_else(|| Age::of_seed(seed));
    let Arguments {
        faults,
        plant: planted,
        partial,
        strand_leader: strands_leader,
        slow_loads,
        servers,
        rooms,
        messages,
        ..
    } = *arguments;
    let mut limits = Limits::draw(seed, arguments.limits, Tolerance::Visible);
    if rooms {
        limits.shrink("--resume-window", RESUME_WINDOW.as_millis() as usize);
    }
    let plan = Plan {
        seed,
        age,
        limits,
        faults,
        planted,
        partial,
        strands_leader,
        slow_loads,
        servers,
        rooms,
        messages,
    };
    // A separate thread, because the main thread may have drawn random numbers already.
    let verdict = std::thread::scope(|scope| scope.spawn(|| course::run(&plan)).join());
    let Ok(verdict) = verdict else {
        println!("seed {seed}: the simulation itself panicked");
        return ExitCode::from(2);
    };
    // CPU time, because other processes may use the processor, too.
    let used = clock_gettime(ClockId::ProcessCPUTime);
    let took = Duration::new(
        used.tv_sec.unsigned_abs(),
        u32::try_from(used.tv_nsec).unwrap_or(0),
    );
    let lines = verdict.book.lines();
    if arguments.trace {
        for line in lines.iter() {
            println!("{line}");
        }
    } else if verdict.violation.is_some() {
        lines[lines.len().saturating_sub(LAST_LINES)..]
            .iter()
            .for_each(|line| println!("{line}"));
    }
    let ratio = verdict.time.as_secs_f64() / took.as_secs_f64();
    let counts: Vec<String> = verdict
        .book
        .pages()
        .counts
        .iter()
        .map(|(what, count)| format!("{what} {count}"))
        .collect();
    println!("seed {seed}: {}", plan.limits);
    println!("seed {seed}: {}", counts.join(", "));
    if age != Age::New {
        println!(
            "seed {seed}: on both sides of {age}: {}",
            verdict.book.pages().crossed().join(", ")
        );
    }
    println!(
        "seed {seed}: trace {} of {} lines; {:.1} s simulated in {:.1} s of one processor, {ratio:.1} times real time",
        verdict.book.hash(),
        lines.len(),
        verdict.time.as_secs_f64(),
        took.as_secs_f64(),
    );
    match verdict.violation {
        None => {
            println!("seed {seed}: valid");
            ExitCode::SUCCESS
        }
        Some(violation) => {
            println!("seed {seed}: VIOLATION of {violation}");
            println!(
                "reproduce with: cargo run -p jepsen -- simulate --seed {seed}{}",
                told(arguments)
            );
            ExitCode::FAILURE
        }
    }
}

/// Options that change the run and differ from their defaults.
fn told(arguments: &Arguments) -> String {
    let mut told = String::new();
    if arguments.faults != Duration::from_secs(60) {
        told += &format!(
            " --faults {}",
            humantime::format_duration(arguments.faults)
                .to_string()
                .replace(' ', "")
        );
    }
    if let Some(age) = arguments.age {
        told += &format!(" --age {age}");
    }
    if arguments.limits != Shrinking::Drawn {
        told += &format!(" --limits {}", arguments.limits);
    }
    if arguments.partial {
        told += " --partial";
    }
    if arguments.strand_leader {
        told += " --strand-leader";
    }
    if arguments.slow_loads {
        told += " --slow-loads";
    }
    if arguments.messages {
        told += " --messages";
    }
    if arguments.rooms {
        told += " --rooms";
    }
    if arguments.servers > 0 {
        told += &format!(" --servers {}", arguments.servers);
    }
    if arguments.plant != PlantedBug::Nothing {
        told += &format!(" --plant {}", name_of(arguments.plant));
    }
    told
}

fn name_of(planted: PlantedBug) -> String {
    planted
        .to_possible_value()
        .map_or_else(String::new, |value| value.get_name().to_owned())
}

fn run_many(arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let (first, end) = arguments.seeds;
    let wanted = |seed: u64| match arguments.time {
        Some(time) => began.elapsed() < time,
        None => seed < end,
    };
    let (mut next, mut runs, mut valid) = (first, Vec::new(), 0_u64);
    let (mut bad, mut simulated, mut used) = (Vec::new(), 0.0, 0.0);
    loop {
        let enough = arguments.until_found && !bad.is_empty();
        while runs.len() < arguments.jobs.max(1) && wanted(next) && !enough {
            match begin(arguments, next) {
                Ok(run) => runs.push((next, run)),
                Err(error) => {
                    println!("seed {next} could not be started: {error}");
                    return ExitCode::from(2);
                }
            }
            next += 1;
        }
        if runs.is_empty() {
            break;
        }
        let (seed, run) = runs.remove(0);
        match run.wait_with_output() {
            Ok(output) => {
                let text = String::from_utf8_lossy(&output.stdout);
                print!("{text}");
                let (of_run, for_it) = times(&text).unwrap_or_default();
                (simulated, used) = (simulated + of_run, used + for_it);
                if output.status.success() {
                    valid += 1;
                } else {
                    eprint!("{}", String::from_utf8_lossy(&output.stderr));
                    bad.push(seed);
                }
            }
            Err(error) => {
                println!("seed {seed} was lost: {error}");
                bad.push(seed);
            }
        }
    }
    println!(
        "{valid} seeds valid, {} not {bad:?}; {simulated:.0} s simulated in {used:.0} s of one processor, {:.1} times real \
         time; {:.0} s in all",
        bad.len(),
        simulated / used,
        began.elapsed().as_secs_f64()
    );
    if bad.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Simulated time and CPU time of a run in seconds, parsed from its output.
fn times(text: &str) -> Option<(f64, f64)> {
    let told = text
        .lines()
        .find_map(|line| line.split_once(" lines; ").map(|(_, told)| told))?;
    let (simulated, rest) = told.split_once(" s simulated in ")?;
    Some((
        simulated.parse().ok()?,
        rest.split_once(" s of")?.0.parse().ok()?,
    ))
}

fn begin(arguments: &Arguments, seed: u64) -> std::io::Result<std::process::Child> {
    let faults = humantime::format_duration(arguments.faults)
        .to_string()
        .replace(' ', "");
    Command::new(std::env::current_exe()?)
        .args([
            "simulate",
            "--seed",
            &seed.to_string(),
            "--faults",
            &faults,
            "--plant",
            &name_of(arguments.plant),
        ])
        .args(arguments.partial.then_some("--partial"))
        .args(arguments.strand_leader.then_some("--strand-leader"))
        .args(arguments.slow_loads.then_some("--slow-loads"))
        .args(arguments.rooms.then_some("--rooms"))
        .args(arguments.messages.then_some("--messages"))
        .args(arguments.age.map(|age| format!("--age={age}")))
        .arg(format!("--limits={}", arguments.limits))
        .arg(format!("--servers={}", arguments.servers))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
}
