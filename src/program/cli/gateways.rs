//! `switchboard gateways`: list and maintenance of gateways.

use clap::{Args, Subcommand};
use switchboard_wire::http::GatewayList;

use super::drain::{self, DrainArgs};
use super::http::ApiClient;
use super::name_kind::NameKind;
use super::print::{self, or_none};
use super::{ApiOptions, CommandError};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard gateways
  switchboard gateways drain gw-1 --deadline 60s
  switchboard gateways undrain gw-1"#;

/// Arguments of `gateways`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct GatewaysArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<GatewaysVerb>,
    /// Arguments of `list`.
    #[command(flatten)]
    pub list: ApiOptions,
}

/// Subcommands of `gateways`.
#[derive(Debug, Clone, Subcommand)]
pub enum GatewaysVerb {
    /// List gateways with a live session
    List {
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Send the clients of a gateway to others, accept no new ones, and wait until all have left
    Drain(DrainArgs),
    /// Make a drained gateway accept clients again
    Undrain {
        /// Name of the gateway
        #[arg(add = NameKind::Gateway)]
        name: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Lists, drains or undrains gateways.
pub(super) async fn run(args: &GatewaysArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(GatewaysVerb::List { api }) => list(api).await,
        Some(GatewaysVerb::Drain(args)) => drain::drain(args).await,
        Some(GatewaysVerb::Undrain { name, api }) => drain::undrain(name, api).await,
    }
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?.get("/v1/gateways").await?;
    api.output.body(&answer.body)?;

    let GatewayList {
        list,
        drained_absent,
    } = answer.parse("gateways list")?;
    if !api.output.is_text() {
        return Ok(());
    }

    let columns = [
        "gateway",
        "epoch",
        "connections",
        "weight",
        "lease left",
        "draining",
        "url",
        "api",
    ];
    let mut table = api.output.table(&columns, &[]);
    for gateway in list.gateways {
        let cells = [
            gateway.id,
            gateway.epoch.to_string(),
            gateway.connections.to_string(),
            format!("{:.2}", gateway.weight),
            or_none(gateway.lease_remaining_ms.map(|ms| format!("{ms} ms"))),
            String::from(if gateway.draining { "yes" } else { "no" }),
            or_none(gateway.url),
            or_none(gateway.api),
        ];
        table.row(cells, []);
    }
    table.show()?;

    if !drained_absent.is_empty() {
        print::note(&format!(
            "drained and not running: {}",
            drained_absent.join(", ")
        ));
    }
    Ok(())
}
