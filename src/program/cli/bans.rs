//! `switchboard bans`: banned users.

use std::time::Duration;

use axum::http::Method;
use clap::{Args, Subcommand};
use switchboard_wire::http::{BanAnswer, BanBody, BanList};

use super::http::{ANSWER_TIMEOUT, ApiClient, encoded, query};
use super::print::{self, or_none};
use super::{ApiOptions, CommandError, kick, times};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard bans
  switchboard bans add mallory --for 7d --reason spam
  switchboard bans remove mallory"#;

/// Arguments of `bans`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BansArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<BansVerb>,
    /// Arguments of `list`.
    #[command(flatten)]
    pub list: ListBansArgs,
}

/// Arguments of `bans list`.
#[derive(Debug, Clone, Args)]
pub struct ListBansArgs {
    /// Maximum number of bans in the list
    #[arg(long, default_value_t = 100)]
    pub limit: u32,
    /// Continue after the previous page of the list
    #[arg(long)]
    pub cursor: Option<String>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Subcommands of `bans`.
#[derive(Debug, Clone, Subcommand)]
pub enum BansVerb {
    /// List banned users
    List(ListBansArgs),
    /// Close the connections of a user, and refuse new ones
    Add {
        /// The user
        user: String,
        /// End of the ban: a date such as 2030-01-31, or a time such as 2030-01-31T12:00:00Z. By
        /// default, the ban never ends
        #[arg(long, value_name = "TIME", value_parser = times::moment)]
        until: Option<String>,
        /// Duration of the ban, such as 90m, 1h or 7d, by the clock of this machine
        #[arg(long = "for", value_name = "TIME", value_parser = times::duration, conflicts_with = "until")]
        lasts: Option<Duration>,
        /// Reason, also shown to the closed clients
        #[arg(long)]
        reason: Option<String>,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Allow a user to connect again
    Remove {
        /// The user
        user: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Lists or changes bans.
pub(super) async fn run(args: &BansArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(BansVerb::List(args)) => list(args).await,
        Some(BansVerb::Add {
            user,
            until,
            lasts,
            reason,
            api,
        }) => {
            let ban = BanBody {
                until: lasts.map(times::from_now).or_else(|| until.clone()),
                reason: reason.clone(),
                timeout_ms: None,
            };
            add(user, ban, api).await
        }
        Some(BansVerb::Remove { user, api }) => remove(user, api).await,
    }
}

async fn list(args: &ListBansArgs) -> Result<(), CommandError> {
    let ListBansArgs { limit, cursor, api } = args;
    let query = query(&[
        ("limit", Some(&limit.to_string())),
        ("cursor", cursor.as_deref()),
    ]);
    let answer = ApiClient::new(api)?
        .get(&format!("/v1/bans{query}"))
        .await?;
    api.output.body(&answer.body)?;

    let list: BanList = answer.parse("bans list")?;
    if !api.output.is_text() {
        return Ok(());
    }

    let mut table = api
        .output
        .table(&["user", "until", "since revision", "reason"], &[]);
    for ban in list.bans {
        table.row(
            [
                ban.user,
                or_none(ban.until),
                ban.revision.to_string(),
                or_none(ban.reason),
            ],
            [],
        );
    }
    table.show()?;

    if let Some(cursor) = list.next_cursor {
        print::note(&format!("there are more: --cursor {cursor}"));
    }
    Ok(())
}

async fn add(user: &str, ban: BanBody, api: &ApiOptions) -> Result<(), CommandError> {
    let body = serde_json::to_vec(&ban).expect("a body of ours has a JSON form");
    let path = format!("/v1/bans/{}", encoded(user));
    let answer = ApiClient::new(api)?
        .send(Method::PUT, &path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    api.output.body(&answer.body)?;

    let BanAnswer {
        ban,
        disconnected,
        pending,
    } = answer.parse("bans add")?;
    if api.output.is_text() {
        let until = ban.until.map_or_else(
            || String::from("for ever"),
            |until| format!("until {until}"),
        );
        let closed = if disconnected == 0 {
            String::from("no connection had to be closed")
        } else {
            kick::closed(disconnected, &pending)
        };
        print::sentence(&format!("{user} is banned {until}; {closed}"))?;
    }
    Ok(())
}

async fn remove(user: &str, api: &ApiOptions) -> Result<(), CommandError> {
    let path = format!("/v1/bans/{}", encoded(user));
    let answer = ApiClient::new(api)?.delete(&path).await?;
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer("bans remove", &answer));
    }

    // The answer of this route has no body.
    if api.output.is_text() {
        print::sentence(&format!("{user} may connect again"))
    } else {
        Ok(())
    }
}
