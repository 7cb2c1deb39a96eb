//! `switchboard history`: past connections of a user.

use clap::Args;
use serde::Deserialize;
use switchboard_wire::http::HistoryBody;

use super::http::{ApiClient, encoded};
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, Exit};

/// Arguments of `history`.
#[derive(Debug, Clone, Args)]
pub struct HistoryArgs {
    /// The user
    pub user: String,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Fields of a change that the table shows.
#[derive(Debug, Deserialize)]
struct Change {
    revision: u64,
    n: u32,
    #[serde(rename = "type")]
    kind: String,
    connection: Option<String>,
    gateway: Option<String>,
    reason: Option<String>,
    at: Option<String>,
    device: Option<String>,
    epoch: Option<u64>,
    granted: Option<u64>,
}

/// Shows past connections of a user, as far back as they are retained. If there are none, the error
/// is "not found".
pub(super) async fn run(args: &HistoryArgs) -> Result<(), CommandError> {
    let what = format!("history {}", args.user);
    let answer = ApiClient::new(&args.api)?
        .get(&format!("/v1/users/{}/history", encoded(&args.user)))
        .await?;
    args.api.output.body(&answer.body)?;

    let HistoryBody {
        events,
        oldest_revision,
    } = answer.parse(&what)?;
    if events.is_empty() {
        let message = format!(
            "nothing has happened to {} since revision {oldest_revision}, and what was before is not retained",
            args.user
        );
        return Err(CommandError::new(Exit::NotFound, message));
    }
    if !args.api.output.is_text() {
        return Ok(());
    }

    let columns = [
        "when",
        "revision.n",
        "what",
        "connection",
        "gateway",
        "reason",
    ];
    let mut table = args
        .api
        .output
        .table(&columns, &["device", "epoch", "granted"]);
    for event in &events {
        let change: Change = serde_json::from_str(event.get()).map_err(|error| {
            CommandError::new(
                Exit::Failed,
                format!("{what}: a change that can't be read ({error})"),
            )
        })?;
        let cells = [
            or_none(change.at),
            format!("{}.{}", change.revision, change.n),
            change.kind,
            or_none(change.connection),
            or_none(change.gateway),
            or_none(change.reason),
        ];
        table.row(
            cells,
            [
                or_none(change.device),
                or_none(change.epoch),
                or_none(change.granted),
            ],
        );
    }
    table.show()?;

    print::note(&format!(
        "everything since revision {oldest_revision}; what was before is not retained"
    ));
    Ok(())
}
