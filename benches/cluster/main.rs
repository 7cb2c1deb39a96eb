//! Benchmarks of real processes, with loopback sockets and a real disk. They measure the figures
//! that `README.md` and `docs/reference/performance.md` show.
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
mod bare_log;
mod comeback;
mod crowd;
mod death;
mod disk;
mod distant;
mod etcd;
mod failover;
mod fleet;
mod floors;
mod frozen;
mod gateways;
mod growth;
mod guard;
mod handover;
mod hosts;
mod idle;
mod lookups;
mod members;
mod peers;
mod plot;
mod presence;
mod publishing;
mod push;
mod pusher;
mod quiet;
mod realistic;
mod redis;
mod registrations;
mod relay;
mod restart;
mod scale;
mod serve;
mod sockets;
mod stored;
mod streams;
mod table;
mod tap;
mod tls;
mod topics;
mod transfer;
mod uploads;
mod usage;

use std::process::ExitCode;

use futures_util::future::LocalBoxFuture;
use peers::bare::Answer;
use peers::libraries::rust_callers;
use peers::own_servers::axum_server;
use switchboard_bench_kit as processes;
use table::Table;

type Part = for<'a> fn(&'a mut Table) -> LocalBoxFuture<'a, ()>;

const PARTS: [(&str, Part); 45] = [
    ("scale", |table| Box::pin(scale::run(table))),
    ("restart", |table| Box::pin(restart::run(table))),
    ("disk", |table| Box::pin(disk::run(table))),
    ("realistic", |table| Box::pin(realistic::run(table))),
    ("topics", |table| Box::pin(topics::run(table))),
    ("presence", |table| Box::pin(presence::run(table))),
    ("members", |table| Box::pin(members::run(table))),
    ("rooms", |table| Box::pin(members::rooms::run(table))),
    ("publishing", |table| Box::pin(publishing::run(table))),
    ("quiet", |table| Box::pin(quiet::run(table))),
    ("distant", |table| Box::pin(distant::run(table))),
    ("fleet", |table| Box::pin(fleet::run(table))),
    ("peers", |table| Box::pin(peers::run(table))),
    ("instructions", |table| {
        Box::pin(peers::instructions::run(table))
    }),
    ("calls", |table| Box::pin(peers::calls::run(table))),
    ("own-servers", |table| {
        Box::pin(peers::own_servers::run(table))
    }),
    ("streams", |table| Box::pin(streams::run(table))),
    ("adapters", |table| Box::pin(peers::adapters::run(table))),
    ("registrations", |table| Box::pin(registrations::run(table))),
    ("lookups", |table| Box::pin(lookups::run(table))),
    ("libraries", |table| Box::pin(peers::libraries::run(table))),
    ("push", |table| Box::pin(push::run(table))),
    ("arrivals", |table| Box::pin(gateways::arrivals(table))),
    ("fanout", |table| Box::pin(gateways::fanout(table))),
    ("fanout-nchan", |table| Box::pin(peers::fanout::run(table))),
    ("uploads", |table| Box::pin(uploads::run(table))),
    ("abuse", |table| Box::pin(abuse::run(table))),
    ("failover", |table| Box::pin(failover::run(table))),
    ("serve", |table| Box::pin(serve::run(table))),
    ("hosts", |table| Box::pin(hosts::run(table))),
    ("routes", |table| Box::pin(hosts::routes::run(table))),
    ("relay", |table| Box::pin(relay::run(table))),
    ("frozen", |table| Box::pin(frozen::run(table))),
    ("transfer", |table| Box::pin(transfer::run(table))),
    ("handover", |table| Box::pin(handover::run(table))),
    ("comeback", |table| Box::pin(comeback::run(table))),
    ("death", |table| Box::pin(death::run(table))),
    ("idle", |table| Box::pin(idle::run(table))),
    ("tls", |table| Box::pin(tls::run(table))),
    ("pusher", |table| Box::pin(pusher::run(table))),
    ("stored", |table| Box::pin(stored::run(table))),
    ("inboxes", |table| Box::pin(stored::inboxes::run(table))),
    ("replicated", |table| {
        Box::pin(stored::replicated::run(table))
    }),
    ("growth", |table| Box::pin(growth::run(table))),
    ("guard", |table| Box::pin(guard::run(table))),
];

/// The allocator of the program, for the floors that this program runs as.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    let args: Vec<String> = std::env::args()
        .skip(1)
        .filter(|arg| !arg.starts_with("--"))
        .collect();
    if args == [rust_callers::ROLE] {
        rust_callers::take_turns().await;
        return ExitCode::SUCCESS;
    }
    if let [word, address] = args.as_slice() {
        match word.as_str() {
            floors::ECHO => floors::echo(address).await,
            bare::BARE => bare::serve(address),
            bare_log::BARE_LOG => bare_log::serve(address)
                .await
                .expect("its files and streams work"),
            abuse::FLOOD => abuse::flood(address).await,
            tls::BARE => tls::serve(address).await,
            peers::bare::BARE => peers::bare::serve(address, Answer::BeforeWrite).await,
            peers::bare::BARE_WRITTEN => peers::bare::serve(address, Answer::AfterWrite).await,
            axum_server::ROLE => axum_server::serve(address).await,
            _ => {}
        }
    }
    let parts = PARTS.map(|(name, _)| name);
    if let Some(unknown) = args.iter().find(|arg| !parts.contains(&arg.as_str())) {
        eprintln!("there is no part {unknown:?}; there are {parts:?}");
        return ExitCode::from(2);
    }
    println!("{}\n", processes::machine());
    let mut table = Table::default();
    for (part, run) in PARTS
        .into_iter()
        .filter(|(part, _)| args.is_empty() || args.iter().any(|arg| arg == part))
    {
        println!("{part}: load {} before", processes::load());
        run(&mut table).await;
        println!();
    }
    table.print();
    if table.has_failures() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
