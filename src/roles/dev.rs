//! Development cluster on loopback addresses: directory nodes in this process, and one process for
//! each gateway.

mod addresses;
mod app;
mod gateway_process;
mod live_view;
mod page;
mod page_access;
mod playground;
mod supervisor;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use switchboard_node::{self as node, Node};
use switchboard_runtime::net::tls::PeerName;
use switchboard_runtime::net::{self, Listener};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::addresses::Addresses;
use self::gateway_process::{GatewayListeners, GatewayOrder};
use self::playground::Playground;
use self::supervisor::{GatewayHandle, Supervisor};
use super::dev_credentials::DevCredentials;
use super::{failed, housekeeping, print_line, waiting};
use crate::cli::CommandError;
use crate::config::{DevArgs, Ports};
use crate::shutdown::Shutdown;

const CLUSTER: &str = "dev";

/// Longest wait for the cluster to accept clients. After that time the addresses are printed
/// anyway.
const SETTLE: Duration = Duration::from_secs(20);

/// Whether this process is one of the gateways of a development cluster.
pub fn is_gateway() -> bool {
    GatewayOrder::of_process().is_some()
}

/// Runs the cluster until a signal ends it.
///
/// # Errors
/// When a setting is invalid, a port is in use, or a node or gateway fails.
pub async fn run(args: DevArgs) -> Result<(), CommandError> {
    if let Some(order) = GatewayOrder::of_process() {
        gateway_process::run(&args, order).await;
        return Ok(());
    }
    let settings = args.gateways().await?;
    // The nodes share the file descriptors of this process.
    let files_max = net::open_as_many_as_allowed() / usize::from(args.directories);
    let shutdown = Shutdown::default();
    let mut tasks = housekeeping(&shutdown);
    // Dropping this removes the directory, after all tasks that write into it have ended.
    let temporary = tempfile::Builder::new().prefix("switchboard-dev-").tempdir().map_err(failed)?;
    let data_dir = args.data_dir.clone().unwrap_or_else(|| temporary.path().to_owned());
    let secrets_dir = args.secure.then(|| data_dir.join("credentials"));
    let credentials = secrets_dir.clone().map(DevCredentials::in_dir).transpose()?;
    let app_secret = credentials.as_ref().map(DevCredentials::app_secret);
    let apps = app::or_default(args.apps()?, app_secret, args.secure || settings.asks_who_clients_are());

    // The nodes stop after the gateways, which still have to unregister their clients.
    let nodes_stop = CancellationToken::new();
    let nodes = start_nodes(&args, (&data_dir, credentials.as_ref()), &apps, files_max, &nodes_stop).await?;
    let (gateways, supervisors) = start_gateways(&args, secrets_dir.as_deref(), &nodes).await?;
    let page = playground::bind(args.ports).await?;
    let link = format!("http://{}", page.address());
    let offer = playground::obstacle(&args, &settings, &link).map_or(Ok(format!("{link}/")), Err);
    if offer.is_ok() {
        let playground = Playground::new(&nodes, gateways.clone(), args.lease)?;
        tasks.spawn(playground.serve(page, shutdown.stop.clone()));
    }

    let who = if settings.tokens.is_some() { "token=TOKEN" } else { "user=alice" };
    let addresses = Addresses::new(&nodes, &gateways, offer, app::first(&apps));
    let commands = addresses.commands(credentials.as_ref(), who)?;
    let mut shown = false;
    let print = move |ready| {
        if !std::mem::replace(&mut shown, true) {
            addresses.show(args.data_dir.as_deref(), args.secure);
            print_line(&commands);
        }
        addresses.print(ready);
    };
    let report = waiting::tell(String::from("the cluster"), SETTLE, readiness(&nodes, gateways), print);
    tasks.spawn(shutdown.stop.clone().run_until_cancelled_owned(report).map(drop));
    let ended = wait(nodes, supervisors, &shutdown, &nodes_stop).await;
    tracing::info!("the cluster has ended");
    ended
}

async fn start_nodes(
    args: &DevArgs,
    (data_dir, credentials): (&Path, Option<&DevCredentials>),
    apps: &node::ConfiguredApps,
    files_max: usize,
    stop: &CancellationToken,
) -> Result<Vec<Node>, CommandError> {
    let mut listeners = Vec::new();
    for id in 1..=args.directories {
        listeners.push((bind(args, 7100 + id).await?, bind(args, 7200 + id).await?));
    }
    let peers: BTreeMap<u64, String> =
        (1..).zip(listeners.iter().map(|(_, peer)| peer.address().to_string())).collect();
    let mut nodes = Vec::new();
    for (id, (api, peer)) in (1..).zip(listeners) {
        let mut settings = node::Settings {
            id,
            cluster: CLUSTER.to_owned(),
            data_dir: data_dir.join(format!("directory-{id}")),
            listen_api: api.address().to_string(),
            listen_peer: peer.address().to_string(),
            peers: peers.clone(),
            apps: apps.clone(),
            api: args.api()?,
            ..node::Settings::default()
        };
        if let Some(credentials) = credentials {
            settings.api = credentials.protect(settings.api);
            settings.tls = Some(credentials.of_process(PeerName::node(id))?);
            settings.secrets = Some(credentials.secrets());
            settings.first_key = Some(credentials.first_key());
        }
        settings.fit(files_max);
        nodes.push(Node::start_on(settings, api, peer, stop.clone()).await.map_err(failed)?);
    }
    Ok(nodes)
}

async fn start_gateways(
    args: &DevArgs,
    credentials: Option<&Path>,
    nodes: &[Node],
) -> Result<(Vec<GatewayHandle>, Vec<Supervisor>), CommandError> {
    let directory: Vec<String> = nodes.iter().map(|node| node.peer.to_string()).collect();
    let started = (1..=args.gateways).map(|i| {
        let addresses = GatewayListeners {
            clients: address(args, 8000 + i),
            api: address(args, 8100 + i),
            peer: address(args, 8200 + i),
        };
        let (directory, credentials) = (directory.clone(), credentials.map(Path::to_owned));
        supervisor::start(GatewayOrder { id: format!("gw-{i}"), directory, addresses, credentials })
    });
    Ok(try_join_all(started).await?.into_iter().unzip())
}

fn address(args: &DevArgs, port: u16) -> String {
    format!("127.0.0.1:{}", if args.ports == Ports::Auto { 0 } else { port })
}

async fn bind(args: &DevArgs, port: u16) -> Result<Listener, CommandError> {
    Listener::bind(&address(args, port)).await.map_err(|error| listen_error(&error))
}

/// Error of a listener, with the remedy if its port is busy.
fn listen_error(error: &io::Error) -> CommandError {
    if error.kind() == io::ErrorKind::AddrInUse {
        return failed(format!("{error}; end the program that has this port, or take free ports with --ports auto"));
    }
    failed(error)
}

/// Waits for the gateways to end, then stops the nodes. A failed node, or a second signal, ends
/// everything.
async fn wait(
    nodes: Vec<Node>,
    gateways: Vec<Supervisor>,
    shutdown: &Shutdown,
    nodes_stop: &CancellationToken,
) -> Result<(), CommandError> {
    let mut of_gateways = JoinSet::new();
    for gateway in gateways {
        of_gateways.spawn(gateway.run(shutdown.clone()));
    }
    let mut of_nodes = JoinSet::new();
    for node in nodes {
        of_nodes.spawn(node.wait());
    }
    let mut result = Ok(());
    let mut keep_first = |ended: Result<Result<(), String>, tokio::task::JoinError>| {
        if let Some(why) = ended.map_or_else(|error| Some(error.to_string()), Result::err) {
            shutdown.stop.cancel();
            result = std::mem::replace(&mut result, Ok(())).and(Err(failed(why)));
        }
    };
    if of_gateways.is_empty() {
        shutdown.stop.cancelled().await;
    }
    loop {
        tokio::select! {
            ended = of_gateways.join_next() => match ended {
                Some(ended) => keep_first(ended),
                None => break,
            },
            Some(ended) = of_nodes.join_next() => keep_first(ended),
        }
    }
    nodes_stop.cancel();
    let all_ended = async {
        while let Some(ended) = of_nodes.join_next().await {
            keep_first(ended);
        }
    };
    tokio::select! {
        () = all_ended => {}
        () = shutdown.kill.cancelled() => {}
        () = sleep(node::STOP_WITHIN) => {}
    }
    result
}

/// Check of all processes, so that the printed commands work immediately. The error is that of the
/// first process that is not ready.
fn readiness(nodes: &[Node], gateways: Vec<GatewayHandle>) -> impl Fn() -> Result<(), String> + use<> {
    let has_apps: Vec<_> = nodes.iter().map(|node| node.has_apps.clone()).collect();
    let nodes: Vec<_> = nodes.iter().map(Node::readiness).collect();
    move || {
        nodes.iter().try_for_each(node::Readiness::check)?;
        if !has_apps.iter().all(|has_apps| *has_apps.borrow()) {
            return Err(String::from("its apps are not stored yet"));
        }
        gateways.iter().try_for_each(GatewayHandle::check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_error_for_a_busy_port_names_the_remedy() {
        let busy = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = busy.address().to_string();
        let message = listen_error(&Listener::bind(&address).await.unwrap_err()).message;
        assert!(message.contains(&address) && message.contains("--ports auto"), "{message}");
        assert!(!listen_error(&io::ErrorKind::PermissionDenied.into()).message.contains("--ports"));
    }
}
