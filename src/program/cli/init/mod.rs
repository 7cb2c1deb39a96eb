//! `switchboard init`: secrets and configuration files for the hosts of a secured cluster.

mod plan;
mod processes;
mod settings;
mod steps;
mod targets;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::Args;
use switchboard_wire::peer::DEFAULT_CLUSTER;

use super::{CommandError, Exit, print};
use crate::installation::{is_data_dir, serve_node_dir};
use plan::{Plan, PlanError};
use processes::Role;
use settings::{Successor, Template};
use steps::{CONFIG_DIR, STATE_DIR, Steps};

/// Examples in the long help.
const EXAMPLES: &str = "Examples:
  switchboard init --dir cluster --hosts a,b,c
  switchboard init --dir cluster --hosts a,b,c,d,e --gateways x    # growth: keeps secrets
  switchboard init --dir cluster --hosts a,b,c --from /var/lib/switchboard/standalone
  switchboard init --dir cluster --nodes a,b,c --gateways x,y      # separate roles
  switchboard init --dir secrets                                   # only the secrets";

/// Group of the flags that name the nodes. They exclude each other.
const VOTERS: &str = "voters";

/// Arguments of `init`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct InitArgs {
    /// Directory for the secrets, the targets for Prometheus, and a folder of files for each host.
    /// Existing secrets stay, and only the lists of hosts change in existing files
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Hosts that run `serve`: names or IP addresses. A port replaces 7200, and moves the other
    /// ports by as much
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',', group = VOTERS)]
    pub hosts: Vec<String>,
    /// Instead of --hosts, the hosts of separate directory nodes. A port replaces the peer port
    /// 7200, and the API lies 100 below it
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',', group = VOTERS)]
    pub nodes: Vec<String>,
    /// Hosts of separate gateways. A port replaces the peer port 8200; the API lies 100 below it,
    /// and the port for clients 200
    #[arg(
        long,
        value_name = "HOST[:PORT],…",
        value_delimiter = ',',
        requires = VOTERS
    )]
    pub gateways: Vec<String>,
    /// Data directory of a single process on this machine. The cluster takes over its secrets, and
    /// the first of --hosts or --nodes continues its state
    #[arg(long, value_name = "DIR", requires = VOTERS)]
    pub from: Option<PathBuf>,
    /// Directory of configuration files and secrets on the hosts
    #[arg(long, value_name = "DIR", default_value = CONFIG_DIR, value_parser = dir_on_hosts)]
    pub config_dir: String,
    /// Directory of data and backups on the hosts
    #[arg(long, value_name = "DIR", default_value = STATE_DIR, value_parser = dir_on_hosts)]
    pub state_dir: String,
    /// Name of the cluster
    #[arg(long, value_name = "NAME", default_value = DEFAULT_CLUSTER, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub cluster: String,
}

/// Writes the files, and prints the next steps.
pub(super) fn run(args: &InitArgs) -> Result<(), CommandError> {
    print::line(write(args)?.as_bytes())
}

/// Writes the files, and returns the next steps.
fn write(args: &InitArgs) -> Result<String, CommandError> {
    let lists = [
        (Role::Host, &args.hosts[..]),
        (Role::Node, &args.nodes[..]),
        (Role::Gateway, &args.gateways[..]),
    ];
    let processes = processes::parse(&lists).map_err(refused)?;
    let dir = absolute("--dir", &args.dir)?;
    let from = args.from.as_deref().map(serve_dir).transpose()?;

    let successor = from.as_deref().zip(processes.first());
    let config_dir = args.config_dir.as_str();
    let state_dir = args.state_dir.as_str();
    let template = Template {
        cluster: &args.cluster,
        nodes: processes
            .iter()
            .filter(|process| process.role.has_node())
            .map(|node| node.peer())
            .collect(),
        config_dir,
        state_dir,
        successor: successor.map(|(from, node)| Successor {
            node,
            data_dir: match node.role {
                Role::Host => from.display().to_string(),
                _ => serve_node_dir(from).display().to_string(),
            },
        }),
    };

    let failed = |error: PlanError| CommandError::new(Exit::Failed, format!("init: {error}"));
    let plan = Plan::new(&dir, from.as_deref(), &processes, &template).map_err(failed)?;
    plan.write().map_err(failed)?;

    let steps = Steps {
        dir: &dir,
        config_dir,
        state_dir,
        processes: &processes,
        files: &plan.files,
        successor: successor.map(|(_, node)| node),
        has_targets: plan.targets.is_some(),
    };
    Ok(steps.text())
}

fn refused(why: impl Display) -> CommandError {
    CommandError::new(Exit::Usage, format!("init: {why}"))
}

/// Parses a directory on the hosts, and removes slashes at its end.
fn dir_on_hosts(text: &str) -> Result<String, &'static str> {
    let dir = text.trim_end_matches('/');
    // Settings with files are lists, which a comma would split.
    if !dir.starts_with('/') || dir.contains(|c: char| c == ',' || c.is_control()) {
        return Err(
            "it is an absolute path without commas and control characters, such as /srv/switchboard",
        );
    }
    Ok(dir.to_owned())
}

/// Absolute path that can stand in a configuration file and in a comment for a shell.
fn absolute(flag: &str, dir: &Path) -> Result<PathBuf, CommandError> {
    let path = std::path::absolute(dir)
        .map_err(|error| refused(format!("{flag} {}: {error}", dir.display())))?;

    match path.to_str() {
        Some(text) if !text.contains(char::is_control) => Ok(path),
        _ => Err(refused(format!(
            "{flag} {}: give a path in UTF-8, without control characters",
            path.display()
        ))),
    }
}

/// Checks that `switchboard serve` has run in a directory.
fn serve_dir(dir: &Path) -> Result<PathBuf, CommandError> {
    let dir = absolute("--from", dir)?;
    match dir.read_dir() {
        Ok(_) if is_data_dir(&serve_node_dir(&dir)) => Ok(dir),
        Ok(_) => Err(refused(format!(
            "--from {}: this is not the --data-dir of `switchboard serve`",
            dir.display()
        ))),
        Err(error) => Err(refused(format!(
            "--from {} can't be read: {error}",
            dir.display()
        ))),
    }
}
