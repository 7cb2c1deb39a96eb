//! `switchboard history`: past connections of a user.

use std::collections::BTreeMap;

use clap::Args;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use switchboard_wire::http::{BannedBody, HistoryReport, LastEnd, LogoutAnswer};

use super::answer::Answer;
use super::details::Details;
use super::http::{ApiClient, encoded};
use super::phrases::labelled;
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, Exit, OutputOptions};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard history alice
  switchboard history alice --app shop -o wide"#;

/// Advice for an end of which an earlier release has only the event.
const UNKNOWN_CAUSE: &str = "The client has not returned since. Read its log, and that of its \
    gateway or server.";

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

impl Change {
    /// End of a connection, if this change is one.
    fn as_end(&self) -> Option<LastEnd> {
        if self.kind != "connection.closed" {
            return None;
        }

        Some(LastEnd {
            connection: self.connection.clone()?,
            gateway: self.gateway.clone()?,
            epoch: self.epoch?,
            at: self.at.clone()?,
            reason: self.reason.clone()?,
            cause: self.reason.clone()?,
            advice: UNKNOWN_CAUSE.to_owned(),
        })
    }
}

/// Reasons for which a user may be offline.
#[derive(Debug, Default, Serialize)]
pub(super) struct UserRecord {
    pub(super) last_end: Option<LastEnd>,
    pub(super) ban: Option<BannedBody>,
    pub(super) logout: Option<LogoutAnswer>,
}

impl UserRecord {
    /// One line for each reason.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(end) = &self.last_end {
            let cause = end.cause.replace('_', " ");
            let text = format!(
                "{cause} at {} ({} on {})",
                end.at, end.connection, end.gateway
            );
            lines.push(labelled("last end", &text));
        }

        if let Some(ban) = &self.ban {
            let until = ban.until.as_deref().unwrap_or("the ban is removed");
            let reason = ban.reason.as_ref().map(|reason| format!(" ({reason})"));
            let reason = reason.unwrap_or_default();
            lines.push(labelled("ban", &format!("banned until {until}{reason}")));
        }

        if let Some(logout) = &self.logout {
            let text = format!(
                "gateways refuse tokens issued before {}; your own servers don't check them",
                logout.issued_before
            );
            lines.push(labelled("logout", &text));
        }
        lines
    }
}

/// Retained past of a user.
pub(super) struct History {
    changes: Vec<Change>,
    oldest_revision: u64,
    pub(super) record: UserRecord,
    /// Whether the record would show a ban or a logout. That of an earlier release does not.
    pub(super) reports_bans: bool,
}

impl History {
    /// Reads the history as a detail of another answer.
    pub(super) async fn read(user: &str, details: Details<'_>) -> Result<Self, CommandError> {
        let what = "last end, ban and logout";
        Self::parse(&details.get(what, &path(user)).await?, what)
    }

    fn parse(answer: &Answer, what: &str) -> Result<Self, CommandError> {
        let report: HistoryReport = answer.parse(what)?;
        let fields: BTreeMap<String, IgnoredAny> = answer.parse(what)?;

        let changes = report
            .events
            .iter()
            .map(|event| serde_json::from_str(event.get()));
        let changes = changes
            .collect::<Result<Vec<Change>, _>>()
            .map_err(|error| {
                let message = format!("{what}: a change that can't be read ({error})");
                CommandError::new(Exit::Failed, message)
            })?;

        let last_event = changes.iter().rev().find_map(Change::as_end);
        Ok(Self {
            changes,
            oldest_revision: report.oldest_revision,
            record: UserRecord {
                last_end: report.last_end.or(last_event),
                ban: report.ban,
                logout: report.logout,
            },
            reports_bans: fields.contains_key("ban"),
        })
    }
}

fn path(user: &str) -> String {
    format!("/v1/users/{}/history", encoded(user))
}

/// Shows past connections of a user, as far back as they are retained. If there are none, the error
/// is "not found".
pub(super) async fn run(args: &HistoryArgs) -> Result<(), CommandError> {
    let answer = ApiClient::new(&args.api)?.get(&path(&args.user)).await?;
    args.api.output.body(&answer.body)?;

    let history = History::parse(&answer, &format!("history {}", args.user))?;
    let oldest_revision = history.oldest_revision;
    let with_record = |first: String| [vec![first], history.record.lines()].concat().join("\n");
    if history.changes.is_empty() {
        let message = with_record(format!(
            "nothing has happened to {} since revision {oldest_revision}, and what was before is not retained",
            args.user
        ));
        return Err(CommandError::new(Exit::NotFound, message));
    }

    if args.api.output.is_text() {
        show(history.changes, args.api.output)?;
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
