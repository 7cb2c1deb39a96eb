//! Development cluster on loopback addresses, with a child process for each directory node and each
//! gateway.

mod addresses;
mod app;
mod chat_service;
mod child;
mod cluster;
mod gateway_process;
mod live_view;
mod node_process;
mod page;
mod page_access;
mod playground;
mod playground_state;
mod ports;
mod protocol;
mod supervisor;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::addresses::Addresses;
use self::cluster::Cluster;
use self::playground_state::Playground;
use self::ports::Reservations;
use self::protocol::{Listeners, NodeSpec, ProcessSpec};
use self::supervisor::{ProcessError, ProcessHandle, Supervisor};
use super::dev_credentials::DevCredentials;
use super::{failed, housekeeping, print_line, shortages_of_dev, waiting};
use crate::cli::CommandError;
use crate::config::DevArgs;
use crate::shutdown::Shutdown;

const CLUSTER: &str = "dev";

/// Longest wait for the cluster to accept clients. After that time the addresses are printed
/// anyway.
const READY_WITHIN: Duration = Duration::from_secs(20);

/// Whether this process is a node or a gateway of a development cluster.
pub fn is_child() -> bool {
    ProcessSpec::of_process().is_some()
}

/// Runs the cluster until a signal ends it.
///
/// # Errors
/// When a setting is invalid, a port is in use, or a node or gateway fails.
pub async fn run(args: DevArgs) -> Result<(), CommandError> {
    if let Some(spec) = ProcessSpec::of_process() {
        child::run(&args, spec).await;
        return Ok(());
    }

    let settings = args.gateways().await?;
    let shortages = shortages_of_dev(settings.clone());

    let shutdown = Shutdown::default();
    let mut tasks = housekeeping(&shutdown);

    // The temporary directory is dropped after all processes that write into it have ended.
    let (data_dir, _temporary) = data_dir(&args)?;
    let secrets_dir = args.secure.then(|| data_dir.join("credentials"));
    let credentials = secrets_dir
        .clone()
        .map(DevCredentials::in_dir)
        .transpose()?;
    let authenticates_clients = args.secure || settings.asks_who_clients_are();
    let app_secret = credentials.as_ref().map(DevCredentials::app_secret);
    let apps = app::or_default(args.apps()?, app_secret, authenticates_clients);

    let mut ports = Reservations::new(args.ports);
    let ClusterSpec { nodes, gateways } = specs(
        &args,
        &mut ports,
        &data_dir,
        secrets_dir.as_deref(),
        authenticates_clients,
    )?;
    let shown = CancellationToken::new();
    let (nodes, node_supervisors) = tokio::select! {
        started = start(nodes, &shown) => started?,
        // Only an existing log takes long to open. The dropped start kills its processes.
        () = shutdown.stop.cancelled(), if args.data_dir.is_some() => return Ok(()),
    };
    let (gateways, gateway_supervisors) = start(gateways, &shown).await?;
    let cluster = Cluster::new(nodes, gateways);

    let page = playground::bind(args.ports).await?;
    let link = format!("http://{}", page.address());
    let offer = match playground::why_unavailable(&args, &settings, &link) {
        Some(why) => Err(why),
        None => Ok(format!("{link}/")),
    };
    if offer.is_ok() {
        tasks.spawn(
            Playground::new(cluster.clone(), args.lease)?.serve(page, shutdown.stop.clone()),
        );
    }

    let who = if settings.tokens.is_some() {
        "token=TOKEN"
    } else {
        "user=alice"
    };
    let addresses = Addresses::new(&cluster, offer, app::first(&apps));
    let commands = addresses.commands(credentials.as_ref(), who)?;

    let print = move |ready| {
        if !shown.is_cancelled() {
            addresses.show(args.data_dir.as_deref(), args.secure);
            print_line(&commands);
            for shortage in &shortages {
                tracing::info!("{shortage}");
            }
            shown.cancel();
        }
        addresses.print(ready);
    };
    let report = waiting::report_readiness(
        String::from("the cluster"),
        READY_WITHIN,
        move || cluster.check(),
        print,
    );
    tasks.spawn(shutdown.run_until_stop(report));

    let ended = wait(node_supervisors, gateway_supervisors, &shutdown).await;
    tracing::info!("the cluster has ended");
    ended
}

/// Data directory of the cluster. Without `--data-dir` it is a temporary one, which lasts as long
/// as the second value.
fn data_dir(args: &DevArgs) -> Result<(PathBuf, Option<tempfile::TempDir>), CommandError> {
    if let Some(dir) = &args.data_dir {
        return Ok((dir.clone(), None));
    }

    let temporary = tempfile::Builder::new()
        .prefix("switchboard-dev-")
        .tempdir();
    let temporary = temporary
        .map_err(|error| failed(format!("no temporary directory: {error}; give --data-dir")))?;
    Ok((temporary.path().to_owned(), Some(temporary)))
}

/// Specifications of all processes.
struct ClusterSpec {
    nodes: Vec<ProcessSpec>,
    gateways: Vec<ProcessSpec>,
}

/// Specifies the nodes and the gateways, at reserved ports.
fn specs(
    args: &DevArgs,
    ports: &mut Reservations,
    data_dir: &Path,
    credentials: Option<&Path>,
    authenticates_clients: bool,
) -> Result<ClusterSpec, CommandError> {
    let directory = (1..=args.directories)
        .map(|i| ports.reserve(7200 + i))
        .collect::<Result<Vec<_>, _>>()?;
    let credentials = credentials.map(Path::to_owned);
    let log_filter = std::env::var("SWITCHBOARD_LOG").unwrap_or_default();
    let spec = |addresses, node| ProcessSpec {
        addresses,
        directory: directory.clone(),
        credentials: credentials.clone(),
        node,
        starts_quietly: log_filter.trim().is_empty(),
    };

    let mut nodes = Vec::new();
    for (i, peer) in (1..).zip(directory.clone()) {
        let addresses = Listeners {
            id: i.to_string(),
            clients: None,
            api: ports.reserve(7100 + i)?,
            peer,
        };
        let data_dir = data_dir.join(format!("directory-{i}"));
        let node = NodeSpec {
            id: u64::from(i),
            data_dir,
            authenticates_clients,
            was_ready: false,
        };
        nodes.push(spec(addresses, Some(node)));
    }

    let mut gateways = Vec::new();
    for i in 1..=args.gateways {
        let addresses = Listeners {
            id: format!("gw-{i}"),
            clients: Some(ports.reserve(8000 + i)?),
            api: ports.reserve(8100 + i)?,
            peer: ports.reserve(8200 + i)?,
        };
        gateways.push(spec(addresses, None));
    }

    Ok(ClusterSpec { nodes, gateways })
}

/// Starts the processes, and waits until all listen.
async fn start(
    specs: Vec<ProcessSpec>,
    shown: &CancellationToken,
) -> Result<(Vec<ProcessHandle>, Vec<Supervisor>), CommandError> {
    let start_one = |spec| supervisor::start(spec, shown.clone());
    let started = try_join_all(specs.into_iter().map(start_one)).await?;
    Ok(started.into_iter().unzip())
}

/// Supervises the processes until the shutdown, which a failed process starts, too. The nodes stop
/// after the gateways, which still have to unregister their clients.
async fn wait(
    nodes: Vec<Supervisor>,
    gateways: Vec<Supervisor>,
    shutdown: &Shutdown,
) -> Result<(), CommandError> {
    let of_nodes = Shutdown {
        stop: CancellationToken::new(),
        ..shutdown.clone()
    };
    let gateways = async {
        let ended = supervise(gateways, shutdown, &shutdown.stop).await;
        // The nodes run until the shutdown, also if there is no gateway to wait for.
        shutdown.stop.cancelled().await;
        of_nodes.stop.cancel();
        ended
    };

    let (nodes, gateways) = tokio::join!(supervise(nodes, &of_nodes, &shutdown.stop), gateways);
    nodes.and(gateways).map_err(failed)
}

/// Waits for the end of all processes. Returns the first failure, which cancels `on_failure`.
async fn supervise(
    all: Vec<Supervisor>,
    shutdown: &Shutdown,
    on_failure: &CancellationToken,
) -> Result<(), ProcessError> {
    let mut tasks: JoinSet<_> = all
        .into_iter()
        .map(|supervisor| supervisor.run(shutdown.clone()))
        .collect();

    let mut result = Ok(());
    while let Some(ended) = tasks.join_next().await {
        result = result.and(ended.unwrap_or_else(|error| Err(error.into())));
        if result.is_err() {
            on_failure.cancel();
        }
    }
    result
}
