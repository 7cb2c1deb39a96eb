//! Comparison of a connection registry in Redis, as teams write it, with Switchboard. It measures
//! the table of `benches/README.md`.
//!
//! ```sh
//! cargo bench --bench registry [-- PART...]
//! ```
//!
//! Both kinds of registry serve real processes on this machine, and the same code measures them in
//! the same run. `cargo test` runs all parts with small numbers and short times, so that the
//! benchmark keeps working.

mod clients;
mod fleet;
mod logins;
mod redis_fleet;
mod redis_registry;
mod role;
mod routing;
mod scale;
mod server;
mod session;
mod silence;
mod switchboard_fleet;
mod table;
mod upkeep;

use std::process::ExitCode;

use rustix::process::{Signal, set_parent_process_death_signal};
use switchboard_bench_kit as processes;

use fleet::System;
use scale::Scale;
use table::Table;

const PARTS: [&str; 5] = ["silence", "logins", "moves", "upkeep", "routing"];

#[tokio::main]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [role, settings] = args.as_slice()
        && [server::ROLE, session::ROLE].contains(&role.as_str())
    {
        // This process must not outlive the benchmark.
        set_parent_process_death_signal(Some(Signal::KILL)).expect("Linux has this signal");
        match role.as_str() {
            server::ROLE => server::run(settings).await,
            _ => session::run(settings).await,
        }
        return ExitCode::SUCCESS;
    }
    let has = |flag: &str| args.iter().any(|arg| arg == flag);
    // Only `cargo bench` passes this flag.
    let is_benchmark = has("--bench");
    let names: Vec<&str> = args
        .iter()
        .map(String::as_str)
        .filter(|arg| !arg.starts_with("--"))
        .collect();
    if let Some(unknown) = names
        .iter()
        .find(|name| is_benchmark && !PARTS.contains(name))
    {
        eprintln!("there is no part {unknown:?}; there are {PARTS:?}");
        return ExitCode::from(2);
    }
    // In test programs, `--ignored` selects tests that run on request only. Here are none.
    let parts = PARTS
        .into_iter()
        .filter(|part| !has("--ignored") && (names.is_empty() || names.contains(part)));
    if has("--list") {
        parts.for_each(|part| println!("{part}: benchmark"));
        return ExitCode::SUCCESS;
    }
    measure(
        parts.collect(),
        if is_benchmark && !has("--quick") {
            Scale::full()
        } else {
            Scale::quick()
        },
    )
    .await
}

async fn measure(parts: Vec<&str>, scale: Scale) -> ExitCode {
    if parts.is_empty() {
        return ExitCode::SUCCESS;
    }
    let mut systems = vec![System::Switchboard];
    if switchboard_test_kit::installed(switchboard_test_kit::RedisServer::PROGRAM).is_some() {
        systems.extend([System::Redis, System::CarefulRedis]);
    }
    println!("{}; {scale}\n", processes::machine());
    let mut table = Table::default();
    for part in parts {
        println!("{part}: load {} before", processes::load());
        match part {
            "silence" => silence::run(&systems, &scale, &mut table).await,
            "logins" => logins::run_logins(&systems, &scale, &mut table).await,
            "moves" => logins::run_moves(&systems, &scale, &mut table).await,
            "upkeep" => upkeep::run(&systems, &scale, &mut table).await,
            _ => routing::run(&systems, &scale, &mut table).await,
        }
    }
    println!("\n{table}");
    if table.has_missed() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
