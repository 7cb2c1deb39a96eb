//! `switchboard history`: past connections of a user.

use clap::Args;
use serde::Deserialize;
use switchboard_api::diagnosis::UserRecord;
use switchboard_wire::http::HistoryBody;

use super::http::{ApiClient, encoded};
use super::phrases::labelled;
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, Exit, OutputOptions};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard history alice
  switchboard history alice --app shop -o wide"#;

/// Arguments of `history`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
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

/// One line for each reason for which a user may be offline.
pub(super) fn lines(record: &UserRecord) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(end) = &record.last_end {
        let cause = record
            .last_close
            .as_ref()
            .unwrap_or(&end.cause)
            .replace('_', " ");
        let text = format!(
            "{cause} at {} ({} on {})",
            end.at, end.connection, end.gateway
        );
        lines.push(labelled("last end", &text));
    }

    if let Some(ban) = &record.ban {
        let until = ban.until.as_deref().unwrap_or("the ban is removed");
        let reason = ban.reason.as_ref().map(|reason| format!(" ({reason})"));
        let reason = reason.unwrap_or_default();
        lines.push(labelled("ban", &format!("banned until {until}{reason}")));
    }

    if let Some(logout) = &record.logout {
        let text = format!(
            "gateways refuse tokens issued before {}; your own servers don't check them",
            logout.issued_before
        );
        lines.push(labelled("logout", &text));
    }
    lines
}

/// Shows past connections of a user, as far back as they are retained. If there are none, the error
/// is "not found".
pub(super) async fn run(args: &HistoryArgs) -> Result<(), CommandError> {
    let path = format!("/v1/users/{}/history", encoded(&args.user));
    let answer = ApiClient::new(&args.api)?.get(&path).await?;
    args.api.output.body(&answer.body)?;

    let what = format!("history {}", args.user);
    let unreadable = |error| {
        let message = format!("{what}: a change that can't be read ({error})");
        CommandError::new(Exit::Failed, message)
    };
    let report: HistoryBody = answer.parse(&what)?;
    let record = UserRecord::of_history(&answer.body).map_err(unreadable)?;
    let changes = report
        .events
        .iter()
        .map(|it| serde_json::from_str(it.get()));
    let changes = changes
        .collect::<Result<Vec<Change>, _>>()
        .map_err(unreadable)?;

    let oldest_revision = report.oldest_revision;
    let with_record = |first: String| [vec![first], lines(&record)].concat().join("\n");
    if changes.is_empty() {
        let message = with_record(format!(
            "nothing has happened to {} since revision {oldest_revision}, and what was before is not retained",
            args.user
        ));
        return Err(CommandError::new(Exit::NotFound, message));
    }

    if args.api.output.is_text() {
        show(changes, args.api.output)?;
        print::note(&with_record(format!(
            "everything since revision {oldest_revision}; what was before is not retained"
        )));
    }
    Ok(())
}

fn show(changes: Vec<Change>, output: OutputOptions) -> Result<(), CommandError> {
    let columns = [
        "when",
        "revision.n",
        "what",
        "connection",
        "gateway",
        "reason",
    ];
    let mut table = output.table(&columns, &["device", "epoch", "granted"]);
    for change in changes {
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
    table.show()
}
