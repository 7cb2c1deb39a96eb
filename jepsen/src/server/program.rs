//! Verb `serve`: a server as a process of its own, so that a nemesis can kill and freeze it.

use std::io;
use std::time::Duration;

use serde_json::json;
use switchboard_directory::{Handover, Per, Policy};

use super::{Report, Server, Settings};

/// Text in the log of a server before a promise that the cluster has broken.
pub(crate) const BROKEN_PROMISE: &str = "broken promise";

/// Settings of the verb `serve`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Start of the name in the cluster.
    #[arg(long)]
    name: String,
    /// Address for clients.
    #[arg(long)]
    listen: String,
    /// HTTP APIs of the gateways, each as `host:port`, separated by commas.
    #[arg(long, required = true, value_delimiter = ',')]
    carriers: Vec<String>,
    /// Whether the server acts as one behind a load balancer.
    #[arg(long)]
    has_balancer: bool,
    /// Policy of all connections.
    #[arg(long, value_parser = policy, default_value = "multi")]
    policy: Policy,
    /// Lease of the session.
    #[arg(long, value_parser = humantime::parse_duration)]
    lease: Duration,
    /// Serial after which the server begins to count.
    #[arg(long, default_value_t = 0)]
    used_serials: u64,
}

fn policy(name: &str) -> Result<Policy, &'static str> {
    match name {
        "multi" => Ok(Policy::multi(16)),
        "newest_wins" => Ok(Policy::NewestWins {
            per: Per::User,
            handover: Handover::Wait,
        }),
        "oldest_wins" => Ok(Policy::OldestWins { per: Per::User }),
        _ => Err("it is multi, newest_wins or oldest_wins"),
    }
}

/// Runs a server until its process is killed. Returns only if the server can't listen.
pub(crate) async fn run(arguments: Arguments) -> io::Error {
    let Arguments {
        name,
        listen,
        carriers,
        has_balancer,
        policy,
        lease,
        used_serials,
    } = arguments;
    let seed = fastrand::u64(..);
    let name = format!("{name}-{seed:x}");
    let settings = Settings {
        name: name.clone(),
        listen,
        carriers,
        has_balancer,
        policy,
        lease,
        used_serials,
        seed,
        report: Box::new(log),
    };

    // The registry logs its faults.
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(false)
        .init();
    let running = match Server::start(settings).await {
        Ok((_, running)) => running,
        Err(error) => return error,
    };
    println!("{}", json!({ "name": name }));
    match running.await {}
}

fn log(report: Report) {
    let now = humantime::format_rfc3339_millis(std::time::SystemTime::now());
    match report {
        Report::Event(_, details) => eprintln!("{now} {details}"),
        Report::BrokenPromise(promise, evidence) => {
            eprintln!("{now} {BROKEN_PROMISE}: {promise}: {evidence}")
        }
    }
}
