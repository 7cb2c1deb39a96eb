//! Process of a directory node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use switchboard_api::telemetry;
use switchboard_node::{self as node, Node};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::credentials::Credentials;
use super::waiting::{self, FIRST_LINE_WITHIN};
use super::{ReadyLine, failed, fit_node, housekeeping};
use crate::cli::CommandError;
use crate::config::{ConfigError, DirectoryArgs};
use crate::founding;
use crate::installation::{is_data_dir, is_restored};
use crate::shutdown::Shutdown;

/// Runs a directory node until a signal ends it.
///
/// # Errors
/// When a setting is invalid, the node can't start, or its log fails.
pub async fn run(args: DirectoryArgs) -> Result<(), CommandError> {
    let mut settings = args.settings().await?;
    if let Some(shortage) = fit_node(&mut settings) {
        tracing::info!("{shortage}");
    }

    let mark = guard_founding(&mut settings)?;
    let print = move |line: &mut ReadyLine, is_ready| {
        mark(is_ready);
        line.print(is_ready);
    };

    let shutdown = Shutdown::default();
    let _tasks = housekeeping(&shutdown);
    let start = async |settings, stop| Node::start(settings, stop).await.map_err(failed);
    serve(settings, start, &shutdown, print).await
}

/// Keeps a node from founding a second cluster with the secret of an earlier one. The result marks
/// the secret when it is told that the process is ready.
///
/// # Errors
/// If the node is empty, and has no other nodes whose cluster it could join.
pub(super) fn guard_founding(
    settings: &mut node::Settings,
) -> Result<impl Fn(bool) + Send + use<>, CommandError> {
    let paths = settings.secrets.iter().flat_map(|secrets| secrets.paths());
    let files: Vec<PathBuf> = paths.map(Path::to_owned).collect();
    if let Some(why) = files.iter().find_map(|file| founding::obstacle(file)) {
        settings.founding_ban = Some(why);
    }

    let dir = &settings.data_dir;
    let can_only_found = !settings.peers.is_empty() || settings.nodes.len() == 1;
    let is_empty = !is_data_dir(dir) && !is_restored(dir);
    if let Some(why) = &settings.founding_ban
        && can_only_found
        && is_empty
    {
        let why = format!("{} has no state, but {why}", dir.display());
        return Err(ConfigError(why).into());
    }

    Ok(move |is_ready| {
        if let Some(file) = files.first().filter(|_| is_ready) {
            founding::mark(file);
        }
    })
}

/// Starts a node with `start`, and runs it until `shutdown`. `print` gets its lines for stdout.
pub(super) async fn serve(
    settings: node::Settings,
    start: impl AsyncFnOnce(node::Settings, CancellationToken) -> Result<Node, CommandError>,
    shutdown: &Shutdown,
    mut print: impl FnMut(&mut ReadyLine, bool) + Send + 'static,
) -> Result<(), CommandError> {
    let id = settings.id.to_string();
    let founds_alone = settings.peers.len() + settings.nodes.len() == 1;

    let mut tasks = JoinSet::new();
    let upkeep = Credentials {
        process: telemetry::process_name("directory", &id),
        secrets: settings.secrets.clone(),
        peers: settings.tls.clone(),
        listener: settings.api.listener.tls.clone(),
        metrics_keys: Some(settings.api.metrics_keys.clone()),
        ..Credentials::default()
    };
    tasks.spawn(upkeep.keep_current(shutdown.reloads()));

    // A start that is given up leaves the files as a crash would.
    let starting = start(settings, shutdown.stop.child_token());
    let Some(started) = shutdown.stop.run_until_cancelled(starting).await else {
        return Ok(());
    };
    let node = started?;
    tracing::info!(node = %id, api = %node.api, peer = %node.peer, "this directory node listens");

    let mut line = ReadyLine {
        ready: false,
        role: "directory",
        id: id.clone(),
        api: node.api.to_string(),
        peer: node.peer.to_string(),
        clients: None,
        goim: None,
    };
    let readiness = node.readiness();
    // A script may wait for this line before it starts the other nodes.
    let first_within = if readiness.is_member() || founds_alone {
        FIRST_LINE_WITHIN
    } else {
        Duration::ZERO
    };
    let check = move || readiness.check();
    let report = waiting::report_readiness(
        format!("directory node {id}"),
        first_within,
        check,
        move |ready| print(&mut line, ready),
    );
    let readiness = node.readiness();
    tasks.spawn(shutdown.run_until_stop(async move {
        // Scripts take the first line as the sign of a sound data directory.
        readiness.loaded().await;
        report.await;
    }));

    tokio::select! {
        ended = node.wait() => ended.map_err(failed),
        () = shutdown.kill.cancelled() => Ok(()),
        () = async { shutdown.stop.cancelled().await; sleep(node::STOP_WITHIN).await } => Ok(()),
    }
}
