//! `switchboard bench`: a load test with limits against a live cluster.
//!
//! The test first connects its clients, each as a user of its own. Then it pushes to them in turn,
//! at a steady rate. Each message carries the time when it was sent, so its client knows how long
//! it took. At the end, and after Ctrl-C, all clients close their connections.

mod client;
mod credentials;
mod load;
mod report;

use std::time::Duration;

use clap::Args;
use switchboard_deadline::Deadline;
use switchboard_runtime::{net, random};
use switchboard_wire::http::Gateways;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::http::ApiClient;
use super::times::time_limit;
use super::{ApiOptions, CommandError, Exit, print};
use crate::shutdown::Shutdown;
use client::{Clients, WebSocketUrl};
use credentials::{Credentials, CredentialsArgs};
use load::Load;
use report::{ConnectTotals, Report};

/// Start of the names of all users of load tests.
const USER_PREFIX: &str = "switchboard-bench";

/// Longest duration of the pushes.
const DURATION_MAX: Duration = Duration::from_secs(600);

/// Maximum number of messages of one test. Their times are kept in memory.
const MESSAGES_MAX: u128 = 1_000_000;

/// Files that the process needs besides the sockets of clients.
const OTHER_FILES: usize = 100;

/// Wait for the last messages after the last push.
const LAST_MESSAGES: Duration = Duration::from_secs(5);

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard bench
  switchboard bench --clients 1000 --rate 500 --duration 30s -o json
  switchboard bench --url wss://chat.example.com/ws --secret-file secret --key-file push.key"#;

/// Arguments of `bench`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct BenchArgs {
    /// Clients, 1 to 10000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub clients: u32,
    /// Pushes per second, 1 to 10000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
    /// Duration of the pushes, at most 10m
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    pub duration: Duration,
    /// Size of each message in bytes, at most 65536
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = clap::value_parser!(u32).range(..=65_536))]
    pub size: u32,
    /// WebSocket URL of a gateway. Repeatable: clients are spread over all. By default, the URLs
    /// that the gateways announce
    #[arg(long = "url", value_name = "URL,…", value_delimiter = ',')]
    pub urls: Vec<String>,
    /// Credentials of the clients.
    #[command(flatten)]
    pub credentials: CredentialsArgs,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

fn duration(text: &str) -> Result<Duration, String> {
    let time = time_limit(text)?;
    if time > DURATION_MAX {
        Err(format!("at most {} minutes", DURATION_MAX.as_secs() / 60))
    } else {
        Ok(time)
    }
}

impl BenchArgs {
    /// Number of pushes.
    fn messages(&self) -> u128 {
        (self.duration.as_millis() * u128::from(self.rate) / 1000).max(1)
    }

    /// Checks the limits that concern several arguments, or this machine.
    fn check(&self) -> Result<(), CommandError> {
        let refused = |why: String| Err(CommandError::new(Exit::Usage, format!("bench: {why}")));

        if self.messages() > MESSAGES_MAX {
            let messages = self.messages();
            return refused(format!(
                "{messages} messages are too many, the limit is {MESSAGES_MAX}; lower --rate or --duration"
            ));
        }

        let files = net::raise_open_files_limit();
        if self.clients as usize + OTHER_FILES > files {
            return refused(format!(
                "this process may open {files} files, too few for {} clients; raise `ulimit -n`, or lower --clients",
                self.clients
            ));
        }
        Ok(())
    }
}

/// Runs a load test. It is an error if a client or a message was lost.
pub(super) async fn run(args: &BenchArgs) -> Result<(), CommandError> {
    args.check()?;
    let credentials = Credentials::new(&args.credentials, args.api.app())?;
    let client = ApiClient::new(&args.api)?;
    let urls = urls(args, &client).await?;
    let users = format!("{USER_PREFIX}-{:016x}", random::number());
    print::note(&plan(args, &client, &urls, &users));

    let shutdown = Shutdown::default();
    let mut tasks = JoinSet::new();
    tasks.spawn(shutdown.clone().on_signals());

    let mut clients = Clients::new(users, urls, credentials, shutdown.stop.child_token());
    let test = async {
        let begin = Instant::now();
        let welcomes = clients.connect(args.clients).await?;
        let connected = ConnectTotals {
            welcomes,
            took: begin.elapsed(),
        };

        let load = Load {
            rate: args.rate,
            messages: args.messages(),
            size: args.size as usize,
            begin: clients.begin(),
        };
        let pushed = load.run(client, clients.users(), &shutdown.stop).await;

        let deadline = Deadline::after(LAST_MESSAGES);
        clients
            .received(pushed.delivered, deadline, &shutdown.stop)
            .await;
        Ok::<_, CommandError>((connected, pushed))
    };

    let done = tokio::select! {
        done = test => done,
        () = shutdown.kill.cancelled() => {
            return Err(CommandError::new(Exit::Failed, "bench: ended at once"));
        }
    };
    let latencies = clients.close().await;

    let (connected, pushed) = done?;
    let report = Report::new(
        args,
        connected,
        pushed,
        latencies,
        shutdown.stop.is_cancelled(),
    );
    report.show(args.api.output)?;
    report.check_complete()
}

/// URLs for clients: the given ones, or those that the gateways announce.
async fn urls(args: &BenchArgs, client: &ApiClient) -> Result<Vec<WebSocketUrl>, CommandError> {
    let usage = |why: String| CommandError::new(Exit::Usage, format!("bench: {why}"));
    let mut given = args.urls.clone();
    if given.is_empty() {
        let list: Gateways = client.get("/v1/gateways").await?.parse("bench")?;
        let open = list
            .gateways
            .into_iter()
            .filter(|gateway| !gateway.draining);
        given = open.filter_map(|gateway| gateway.url).collect();
    }
    if given.is_empty() {
        return Err(usage(String::from(
            "no gateway announces a URL for clients; name one with --url ws://HOST:PORT/ws",
        )));
    }

    let parse = |url: &str| {
        url.parse()
            .map(|url: WebSocketUrl| url.in_app(args.api.app()))
    };
    given
        .iter()
        .map(|url| parse(url.trim()).map_err(|why| usage(format!("--url: {why}"))))
        .collect()
}

/// Sentence that says what the test will do.
fn plan(args: &BenchArgs, client: &ApiClient, urls: &[WebSocketUrl], users: &str) -> String {
    let BenchArgs {
        clients,
        rate,
        duration,
        size,
        ..
    } = args;
    let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
    let api = client
        .apis()
        .first()
        .map(|api| net::http::without_secrets(api))
        .unwrap_or_default();

    format!(
        "switchboard: connects {clients} clients to {} as users {users}-1 to {users}-{clients}, then sends {rate} pushes per \
         second of {size} bytes through {api} for {duration:?}, and disconnects all. Ctrl-C ends it earlier",
        urls.join(", ")
    )
}
