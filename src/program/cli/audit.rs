//! `switchboard audit`: control and admin requests with their callers.

use clap::Args;
use switchboard_wire::http::{AuditEntry, AuditList, InApp};

use super::http::{ApiClient, query};
use super::name_kind::NameKind;
use super::print::{self, or_none};
use super::{ApiOptions, CommandError};

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard audit --limit 20
  switchboard audit --by ops --user alice"#;

/// Arguments of `audit`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct AuditArgs {
    /// Only requests with the key of this name
    #[arg(long, value_name = "NAME", add = NameKind::Key)]
    pub by: Option<String>,
    /// Only requests about this user
    #[arg(long)]
    pub user: Option<String>,
    /// Maximum number of requests in the list
    #[arg(long, default_value_t = 100)]
    pub limit: u32,
    /// Continue after the previous page of the list
    #[arg(long)]
    pub cursor: Option<String>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Lists the newest requests first.
pub(super) async fn run(args: &AuditArgs) -> Result<(), CommandError> {
    let AuditArgs {
        by,
        user,
        limit,
        cursor,
        api,
    } = args;

    let limit = limit.to_string();
    let query = query(&[
        ("limit", Some(limit.as_str())),
        ("cursor", cursor.as_deref()),
        ("key", by.as_deref()),
        ("user", user.as_deref()),
    ]);
    let answer = ApiClient::new(api)?
        .get(&format!("/v1/audit{query}"))
        .await?;
    api.output.body(&answer.body)?;

    let list: AuditList<InApp<AuditEntry>> = answer.parse("audit")?;
    if !api.output.is_text() {
        return Ok(());
    }

    let columns = ["at", "key", "from", "process", "action", "target", "status"];
    let mut table = api.output.table(&columns, &["request"]);
    for InApp { app, value: entry } in list.entries {
        let target = app
            .map(|app| format!("{app}/{}", entry.target))
            .unwrap_or(entry.target);
        let key = or_none(entry.key);
        let status = entry.status.to_string();
        table.row(
            [
                entry.at,
                key,
                entry.from,
                entry.process,
                entry.action,
                target,
                status,
            ],
            [entry.request_id],
        );
    }
    table.show()?;

    if let Some(cursor) = list.next_cursor {
        print::note(&format!("there are more: --cursor {cursor}"));
    }
    Ok(())
}
