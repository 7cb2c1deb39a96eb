//! `switchboard servers`: the operator's own servers, which hold their sessions on streams.

mod tables;
pub(super) mod usage;

use clap::{Args, Subcommand};
use switchboard_wire::http::ServerList;

use super::http::ApiClient;
use super::phrases::{in_app, listed};
use super::{ApiOptions, CommandError, OutputOptions, print};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard servers
  switchboard servers processes --application chat -o wide
  switchboard servers ends      # closed, crashed, cut off, or key revoked
  switchboard servers refusals  # such as those of a wrong key"#;

/// Arguments of `servers`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ServersArgs {
    #[command(subcommand)]
    verb: Option<ServersVerb>,
    #[command(flatten)]
    list: SelectionArgs,
}

#[derive(Debug, Clone, Subcommand)]
enum ServersVerb {
    /// List the applications with their servers, and current problems
    List(SelectionArgs),
    /// List each server with its state, host, library, key and carrier
    Processes(SelectionArgs),
    /// List recently ended servers with the causes, the newest first
    Ends(SelectionArgs),
    /// List recently refused streams with the causes, the newest first
    Refusals(SelectionArgs),
}

#[derive(Debug, Clone, Args)]
struct SelectionArgs {
    /// Only servers of this application
    #[arg(long, value_name = "NAME")]
    application: Option<String>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Shows servers, their ends or their refusals. Problems of servers do not change the exit code.
pub(super) async fn run(args: &ServersArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => show(&args.list, tables::applications).await,
        Some(ServersVerb::List(args)) => show(args, tables::applications).await,
        Some(ServersVerb::Processes(args)) => show(args, tables::processes).await,
        Some(ServersVerb::Ends(args)) => show(args, tables::ends).await,
        Some(ServersVerb::Refusals(args)) => show(args, tables::refusals).await,
    }
}

async fn show(
    args: &SelectionArgs,
    table: fn(&ServerList, OutputOptions) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let output = args.api.output;
    let client = ApiClient::new(&args.api)?;
    let answer = client.get("/v1/servers").await?;
    let mut list = match answer.parse::<ServerList>("servers") {
        Ok(list) => list,
        Err(error) => {
            output.body(&answer.body)?;
            return Err(error);
        }
    };

    if let Some(application) = &args.application {
        select(&mut list, application);
    }
    if !output.is_text() {
        return output.value(&list);
    }

    table(&list, output)?;
    if let Some(processes) = listed(&list.unknown) {
        print::note(&print::visible(&format!(
            "not known: there is no report about servers from {processes}"
        )));
    }
    Ok(())
}

/// Keeps all that concerns one application, which may be named with or without its app.
fn select(list: &mut ServerList, wanted: &str) {
    let is_wanted =
        |app: &Option<String>, name: &str| name == wanted || in_app(app.as_deref(), name) == wanted;
    // A refusal or a finding without a name may concern any application.
    let may_concern = |app: &Option<String>, name: &Option<String>| {
        name.as_ref().is_none_or(|name| is_wanted(app, name))
    };

    list.applications
        .retain(|row| is_wanted(&row.app, &row.name));
    list.servers.retain(|row| is_wanted(&row.app, &row.group));
    list.ended.retain(|row| is_wanted(&row.app, &row.group));
    list.refused
        .retain(|row| may_concern(&row.app, &row.application));
    list.findings
        .retain(|row| may_concern(&row.app, &row.group));
}
