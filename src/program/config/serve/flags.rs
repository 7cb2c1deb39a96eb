//! Flags of `serve`, with their defaults and their help.

use clap::builder::Resettable;
use clap::{Arg, Command};

use super::{LISTEN_API, OF_HOSTS, OMITTED, command_of};
use crate::config::{DirectoryArgs, GatewayArgs};

/// Default address for clients.
const LISTEN_CLIENTS: &str = "127.0.0.1:8000";

const ABOUT: &str =
    "Run a directory node and a gateway in one process, alone or as one host of a cluster";

/// Examples in the help.
const EXAMPLES: &str = r"Examples:
  switchboard serve --data-dir data    # one machine; creates the secrets
  switchboard serve --nodes a,b,c --data-dir data --first-key-file first.key \
    --listen-clients 0.0.0.0:8000 --listen-api 0.0.0.0:8100 \
    --cluster-secret-file cluster.secret --client-token-hmac-secret-file token.secret";

/// Flags of the short help, in its order and with its texts.
const BRIEF: [(&str, &str); 7] = [
    ("data_dir", "Directory for the state"),
    ("nodes", "All hosts of the cluster, such as a,b,c"),
    ("listen_clients", "For clients"),
    ("listen_api", "For services"),
    ("cluster_secret_file", "Secret of all processes"),
    ("first_key_file", "First key for services"),
    ("client_token_hmac_secret_file", "Secret of client tokens"),
];

pub(super) fn add_to(command: Command) -> Command {
    let mut flags = flags_of_roles();
    flags.sort_by_key(|arg| brief(arg).map_or(BRIEF.len(), |(at, _)| at));

    command
        .about(ABOUT)
        .after_long_help(EXAMPLES)
        .args(flags.into_iter().map(adapted).map(laid_out))
}

/// Flags of both roles. Of the omitted ones, only those for a host of a cluster remain.
fn flags_of_roles() -> Vec<Arg> {
    let gateway = command_of::<GatewayArgs>();
    let node = command_of::<DirectoryArgs>();

    // clap refuses duplicates, so a flag of both roles gets the gateway's definition.
    let is_node_only = |arg: &&Arg| {
        gateway
            .get_arguments()
            .all(|known| known.get_id() != arg.get_id())
    };
    let is_offered = |arg: &&Arg| {
        let id = arg.get_id().as_str();
        !OMITTED.contains(&id) || OF_HOSTS.contains(&id)
    };

    gateway
        .get_arguments()
        .chain(node.get_arguments().filter(is_node_only))
        .filter(is_offered)
        .cloned()
        .collect()
}

/// Position and text of a flag in the short help.
fn brief(arg: &Arg) -> Option<(usize, &'static str)> {
    let at = BRIEF.iter().position(|(id, _)| arg.get_id() == id)?;
    Some((at, BRIEF[at].1))
}

/// Flag of a role, with the default and the help that it has here.
fn adapted(arg: Arg) -> Arg {
    // Each role numbers its own flags, which would interleave the two lists in the help.
    let arg = arg.display_order(Resettable::Reset);
    let help = |arg: Arg, text: &'static str| arg.help(text).long_help(Resettable::Reset);
    let optional = |arg: Arg, text: &'static str| arg.help(text).required(false);

    match arg.get_id().as_str() {
        "listen_clients" => arg.required(false).default_value(LISTEN_CLIENTS),
        "listen_api" => arg.required(false).default_value(LISTEN_API),
        "data_dir" => help(
            arg,
            "Directory for the state. Without --nodes, the first start creates the secrets there",
        ),
        "cluster_secret_file" => help(
            arg,
            "Files with the cluster secret, instead of cluster.secret in --data-dir",
        ),
        "first_key_file" => help(
            arg,
            "File with the first key for services, instead of first.key in --data-dir",
        ),
        "nodes" => optional(
            arg.value_name("HOST[:PORT],…"),
            "All hosts of the cluster, the same list on each of them. The process finds itself by its host \
             name or an address of its machine. The port is 7200 by default; the process also listens 1000 \
             above it for other processes, and 100 below it for operators",
        ),
        "id" => optional(arg, "Name of the gateway, instead of its host in --nodes"),
        "listen_peer" => optional(
            arg,
            "Address for other processes, instead of the one that follows from --nodes",
        ),
        "advertise_peer" => optional(
            arg.value_name("HOST[:PORT]"),
            "Entry of this process in --nodes, if the process can't tell it",
        ),
        _ => arg,
    }
}

/// Leaves a flag to the long help, or gives it one line in the short one.
fn laid_out(arg: Arg) -> Arg {
    let Some((_, short)) = brief(&arg) else {
        return arg.hide_short_help(true);
    };

    // clap shows a variable in both forms of the help, or in none.
    let text = arg.get_long_help().or(arg.get_help());
    let text = text.map(ToString::to_string).unwrap_or_default();
    let variable = arg.get_env().unwrap_or_default().display();
    let long = format!("{text}\n\n[env: {variable}=]");

    arg.help(short)
        .long_help(long)
        .hide_env(true)
        .help_heading(Resettable::Reset)
}
