//! Output of a process with both roles: a text for people, and the lines for programs.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, absolute};

use switchboard_gateway::{self as gateway, CLIENT_PATH};

use super::super::{ReadyLine, print_line};
use crate::cli::{ClientAccess, FirstCommands};
use crate::config::ServeArgs;
use crate::installation::{is_data_dir, serve_node_dir};

/// Printer of the lines of the gateway as those of the process, after a text for people.
pub(super) fn reporter(
    args: ServeArgs,
    gateway: &gateway::Settings,
) -> impl FnMut(&mut ReadyLine, bool) + use<> {
    let tls = gateway.api.listener.tls.clone();
    let has_peers = args.has_peers();
    // An empty host may join a cluster that has a state.
    let is_new = !has_peers && !is_data_dir(&serve_node_dir(&args.data_dir()));
    let mut unprinted = Some(args);

    move |line, ready| {
        if let Some(args) = unprinted.take() {
            let secure = if tls.is_some() { "s" } else { "" };
            let at = |address: &str| for_callers(address, tls.as_ref().and_then(|tls| tls.host()));
            let api = format!("http{secure}://{}", at(&line.api));
            let clients = format!(
                "ws{secure}://{}{CLIENT_PATH}",
                at(line.clients.as_deref().unwrap_or_default())
            );
            print_line(&introduction(&args, &api, &clients, is_new));
        }

        line.role = "serve";
        line.print(ready);
    }
}

/// Address at which callers on this machine reach a listener. `host` is the name in its
/// certificate.
fn for_callers(listener: &str, host: Option<String>) -> String {
    match (listener.parse::<SocketAddr>(), host) {
        (Ok(address), Some(host)) => format!("{host}:{}", address.port()),
        (Ok(address), None) if address.ip().is_unspecified() => {
            format!("{}:{}", Ipv4Addr::LOCALHOST, address.port())
        }
        _ => listener.to_owned(),
    }
}

/// Addresses, places of the secrets, and commands that use them.
fn introduction(args: &ServeArgs, api: &str, clients: &str, is_new: bool) -> String {
    let whole = |path: &Path| absolute(path).unwrap_or_else(|_| path.to_owned());
    let files = args.key_and_token_files();
    let key = files.first_key.as_deref().map(whole);
    let secret = files.token_secret.as_deref().map(whole);
    let commands = FirstCommands {
        api: api.to_owned(),
        key_file: key.as_deref(),
        is_new,
        clients: secret.as_deref().map(|secret_file| ClientAccess {
            url: clients.to_owned(),
            secret_file,
        }),
    };

    let secrets = if args.has_peers() {
        String::new()
    } else {
        format!("Secrets  {}\n", whole(&args.data_dir()).display())
    };
    format!(
        "Clients  {clients}\nAPI      {api}\n{secrets}\nTry, as a user who may read the secrets:\n  {}\n",
        commands.lines().join("\n  ")
    )
}
