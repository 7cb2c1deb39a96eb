//! Benchmarks of real processes, with loopback sockets and a real disk. They measure the figures
//! that `README.md` and `benches/README.md` show.
//!
//! ```sh
//! cargo bench --bench cluster [-- PART...]
//! ```
//!
//! Each part starts its own cluster of the release program, drives it through public interfaces,
//! and measures a floor or a peer beside it in the same run. Absolute figures depend on the
//! machine; only the ratios can be compared. Driver and cluster share the machine.

mod abuse;
mod bare;
mod builds;
mod comeback;
mod crowd;
mod death;
mod failover;
mod floors;
mod frozen;
mod gateways;
mod growth;
mod handover;
mod idle;
mod push;
mod pusher;
mod redis;
mod registrations;
mod relay;
mod snapshot;
mod sockets;
mod table;
mod tls;
mod transfer;

use std::process::ExitCode;

use switchboard_bench_kit as processes;
use table::Table;

#[tokio::main]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with("--")).collect();
    if let [word, address] = args.as_slice() {
        match word.as_str() {
            floors::ECHO => floors::echo(address).await,
            bare::BARE => bare::serve(address),
            abuse::FLOOD => abuse::flood(address).await,
            tls::BARE => tls::serve(address).await,
            _ => {}
        }
    }
    let parts = [
        "registrations",
        "push",
        "arrivals",
        "fanout",
        "abuse",
        "failover",
        "relay",
        "frozen",
        "transfer",
        "snapshot",
        "handover",
        "comeback",
        "death",
        "idle",
        "tls",
        "pusher",
        "growth",
        "builds",
    ];
    if let Some(unknown) = args.iter().find(|arg| !parts.contains(&arg.as_str())) {
        eprintln!("there is no part {unknown:?}; there are {parts:?}");
        return ExitCode::from(2);
    }
    println!("{}\n", processes::machine());
    let mut table = Table::default();
    for part in parts.into_iter().filter(|part| args.is_empty() || args.iter().any(|arg| arg == part)) {
        println!("{part}: load {} before", processes::load());
        match part {
            "registrations" => registrations::run(&mut table).await,
            "push" => push::run(&mut table).await,
            "arrivals" => gateways::arrivals(&mut table).await,
            "fanout" => gateways::fanout(&mut table).await,
            "abuse" => abuse::run(&mut table).await,
            "failover" => failover::run(&mut table).await,
            "relay" => relay::run(&mut table).await,
            "transfer" => transfer::run(&mut table).await,
            "snapshot" => snapshot::run(&mut table).await,
            "handover" => handover::run(&mut table).await,
            "comeback" => comeback::run(&mut table).await,
            "death" => death::run(&mut table).await,
            "idle" => idle::run(&mut table).await,
            "tls" => tls::run(&mut table).await,
            "pusher" => pusher::run(&mut table).await,
            "growth" => growth::run(&mut table).await,
            "builds" => builds::run(&mut table).await,
            _ => frozen::run(&mut table).await,
        }
        println!();
    }
    table.print();
    ExitCode::SUCCESS
}
