//! Process with a directory node and a gateway: a whole installation on one machine, or one host
//! of a cluster.
//!
//! The gateway starts after the node and ends before it, so that it can open and end its session.
//! A leader thus hands over only after the clients have left. The gateway reads the node's state.

mod inner_node;
mod introduction;

use std::net::SocketAddr;

use switchboard_api::telemetry;
use switchboard_gateway as gateway;
use switchboard_node::{self as node, Node};
use switchboard_runtime::net::Listener;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{ReadyLine, failed, fit_serve, housekeeping};
use crate::cli::CommandError;
use crate::config::ServeArgs;
use crate::installation::{CLUSTER_SECRET, keep_or_write, new_secret, serve_node_dir};
use crate::shutdown::Shutdown;
use inner_node::InnerNode;

/// Listeners of the node. They are bound before the settings exist, if the system picks the ports.
struct NodeListeners {
    api: Listener,
    peer: Listener,
}

/// Runs both roles until a signal ends them, or one of them fails.
///
/// # Errors
/// When a setting is invalid, a role can't start, or the log fails.
pub async fn run(args: ServeArgs) -> Result<(), CommandError> {
    create_secrets(&args)?;

    let has_peers = args.has_peers();
    let (listeners, mut of_node, mut of_gateway) = if has_peers {
        prepare_host(&args).await?
    } else {
        prepare_alone(&args).await?
    };
    if let Some(shortage) = fit_serve(&mut of_node, &mut of_gateway) {
        tracing::info!("{shortage}");
    }
    let mark = super::directory::guard_founding(&mut of_node)?;
    let mut report = introduction::reporter(args, &of_gateway);
    let print = move |line: &mut ReadyLine, is_ready| {
        mark(is_ready);
        report(line, is_ready);
    };

    let shutdown = Shutdown::default();
    let mut tasks = housekeeping(&shutdown);
    telemetry::show_all_roles();

    // The node stops after the gateway, which needs it to unregister its clients.
    let node_shutdown = Shutdown {
        stop: CancellationToken::new(),
        ..shutdown.clone()
    };

    let (started, has_started) = oneshot::channel();
    let start = async |settings, stop| {
        let (node, inner) = start_node(settings, listeners, stop, has_peers).await?;
        // The receiver is gone if the process ends already.
        let _ = started.send(inner);
        Ok(node)
    };
    let node = async {
        let ended = super::directory::serve(of_node, start, &node_shutdown, |_, _| {}).await;
        // Without its node the process ends. Other nodes let its clients move first.
        if has_peers {
            shutdown.stop.cancel();
        } else {
            shutdown.kill.cancel();
        }
        ended
    };

    let gateway = async {
        let _stop_node_on_return = node_shutdown.stop.clone().drop_guard();
        let followed = async {
            let node: InnerNode = has_started.await.ok()?;
            of_gateway.own_node = Some(node.for_gateway.clone());
            if has_peers {
                node.follow_beside_peers(&mut of_gateway, &mut tasks);
            } else {
                node.follow_alone(&mut of_gateway, &mut tasks).await;
            }
            Some(())
        };
        let has_node = tokio::select! {
            followed = followed => followed.is_some(),
            () = shutdown.stop.cancelled() => false,
            () = shutdown.kill.cancelled() => false,
        };

        if has_node {
            super::gateway::serve(of_gateway, &shutdown, print).await
        } else {
            Ok(())
        }
    };

    let (of_node, of_gateway) = tokio::join!(node, gateway);
    of_node.and(of_gateway)
}

/// Listeners of the node, and the settings of both roles.
type Prepared = (NodeListeners, node::Settings, gateway::Settings);

/// Prepares a process whose node only its own gateway reaches.
async fn prepare_alone(args: &ServeArgs) -> Result<Prepared, CommandError> {
    let any = SocketAddr::new(args.inner_ip(), 0).to_string();
    let api = Listener::bind(&any).await.map_err(failed)?;
    let peer = Listener::bind(&any).await.map_err(failed)?;

    let (node, gateway) = args.settings(peer.address()).await?;
    Ok((NodeListeners { api, peer }, node, gateway))
}

/// Prepares one host of a cluster.
async fn prepare_host(args: &ServeArgs) -> Result<Prepared, CommandError> {
    let (node, mut gateway) = args.check().await?;
    gateway.compares_token_secrets = true;

    let bind = async |address: &str| {
        let bound = Listener::bind(address).await;
        bound.map_err(|error| failed(args.explain_derived_port(&error)))
    };
    let peer = bind(&node.listen_peer).await?;
    let api = bind(&node.listen_api).await?;
    // The gateway binds this one later, and would name its own flag.
    drop(bind(&gateway.listen_peer).await?);
    Ok((NodeListeners { api, peer }, node, gateway))
}

fn create_secrets(args: &ServeArgs) -> Result<(), CommandError> {
    let missing = args.missing_secrets()?;
    let dir = args.data_dir();
    let unusable = |error| failed(format!("--data-dir {}: {error}", dir.display()));

    // The folder tells a start that was interrupted from one with the secrets of another host.
    if missing.contains(&CLUSTER_SECRET) {
        switchboard_node::make_private(&serve_node_dir(&dir)).map_err(unusable)?;
    }

    for name in missing {
        let file = dir.join(name);
        keep_or_write(&file, &new_secret(name)).map_err(|error| {
            failed(format!(
                "--data-dir: {} can't be written: {error}",
                file.display()
            ))
        })?;
        tracing::info!(file = %file.display(), "a secret was created");
    }

    switchboard_node::make_private(&dir)
        .and_then(|()| crate::installation::adopt_restored(&dir))
        .map_err(unusable)
}

/// Starts the node, unless it has no peers although its cluster has grown.
async fn start_node(
    settings: node::Settings,
    listeners: NodeListeners,
    stop: CancellationToken,
    has_peers: bool,
) -> Result<(Node, InnerNode), CommandError> {
    let dir = settings.data_dir.clone();
    let first_key = settings.first_key.as_ref().map(|key| key.hash);
    let node = Node::start_on(settings, listeners.api, listeners.peer, stop)
        .await
        .map_err(failed)?;

    let members = node.status().members.len();
    if members > 1 && !has_peers {
        return Err(failed(format!(
            "{} belongs to a cluster of {members} directory nodes, which can't reach a process without peers; start \
             it with `switchboard serve --nodes` and all hosts, or with `switchboard directory`",
            dir.display()
        )));
    }

    let inner = InnerNode::new(&node, first_key);
    Ok((node, inner))
}
