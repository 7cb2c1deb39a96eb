//! `switchboard connections`: list of connections.

use clap::{Args, Subcommand};
use switchboard_wire::http::{ConnectionBody, ConnectionList};

use super::http::{ApiClient, query};
use super::name_kind::NameKind;
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, OutputOptions};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard connections --gateway gw-1 -o wide
  switchboard connections --user alice --no-headers"#;

/// Arguments of `connections`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ConnectionsArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<ConnectionsVerb>,
    /// Arguments of `list`.
    #[command(flatten)]
    pub list: ListConnectionsArgs,
}

/// Arguments of `connections list`.
#[derive(Debug, Clone, Args)]
pub struct ListConnectionsArgs {
    /// Only connections of this user
    #[arg(long)]
    pub user: Option<String>,
    /// Only connections of this gateway or server
    #[arg(long, add = NameKind::Gateway)]
    pub gateway: Option<String>,
    /// Only connections of this device
    #[arg(long)]
    pub device: Option<String>,
    /// Maximum number of connections in the list
    #[arg(long, default_value_t = 100)]
    pub limit: u32,
    /// Continue after the previous page of the list
    #[arg(long)]
    pub cursor: Option<String>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Subcommands of `connections`.
#[derive(Debug, Clone, Subcommand)]
pub enum ConnectionsVerb {
    /// List connections, ordered by id
    List(ListConnectionsArgs),
}

/// Lists connections.
pub(super) async fn run(args: &ConnectionsArgs) -> Result<(), CommandError> {
    let list = match &args.verb {
        Some(ConnectionsVerb::List(args)) => args,
        None => &args.list,
    };
    let ListConnectionsArgs {
        user,
        gateway,
        device,
        limit,
        cursor,
        api,
    } = list;

    let query = query(&[
        ("user", user.as_deref()),
        ("gateway", gateway.as_deref()),
        ("device", device.as_deref()),
        ("limit", Some(&limit.to_string())),
        ("cursor", cursor.as_deref()),
    ]);
    let answer = ApiClient::new(api)?
        .get(&format!("/v1/connections{query}"))
        .await?;
    api.output.body(&answer.body)?;

    let list: ConnectionList = answer.parse("connections list")?;
    if api.output.is_text() {
        show(&list.connections, None, api.output)?;
        if let Some(cursor) = list.next_cursor {
            print::note(&format!("there are more: --cursor {cursor}"));
        }
    }
    Ok(())
}

/// Prints a table of connections. `user` is their user if the bodies do not contain it.
pub(super) fn show(
    connections: &[ConnectionBody],
    user: Option<&str>,
    output: OutputOptions,
) -> Result<(), CommandError> {
    let columns = [
        "connection",
        "user",
        "gateway",
        "device",
        "granted",
        "connected at",
        "remote",
    ];
    let mut table = output.table(&columns, &["epoch", "meta"]);

    for connection in connections {
        let cells = [
            connection.id.clone(),
            or_none(connection.user.as_deref().or(user)),
            connection.gateway.clone(),
            or_none(connection.device.as_deref()),
            connection.granted.to_string(),
            connection.connected_at.clone(),
            or_none(connection.remote.as_deref()),
        ];
        table.row(
            cells,
            [
                connection.epoch.to_string(),
                connection.meta.get().to_owned(),
            ],
        );
    }

    table.show()
}
