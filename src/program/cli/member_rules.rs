//! `switchboard member-rules`: topics whose members the directory records.

use std::time::Duration;

use axum::http::Method;
use clap::{Args, Subcommand};
use switchboard_directory::limits::PRESENCE_GRACE_MS_MAX;
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{MemberRuleBody, MemberRuleInfo, MemberRuleList};

use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::rules::{remove, trimmed};
use super::{ApiOptions, CommandError, times};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard member-rules list
  switchboard member-rules set rooms --topics 'room:*' --grace 5s
  switchboard member-rules remove rooms"#;

/// Arguments of `member-rules`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct MemberRulesArgs {
    #[command(subcommand)]
    verb: Option<MemberRulesVerb>,
    #[command(flatten)]
    list: ApiOptions,
}

/// Subcommands of `member-rules`. The default is `list`.
#[derive(Debug, Clone, Subcommand)]
enum MemberRulesVerb {
    /// List the member rules of an app
    List {
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Create a rule, or change the rule with this name. It keeps what is not given
    Set(Box<SetRuleArgs>),
    /// Remove a rule. Its members leave, and their subscriptions stay
    Remove {
        /// Name of the rule
        name: String,
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Settings of a rule.
#[derive(Debug, Clone, Args)]
struct SetRuleArgs {
    /// Name of the rule
    name: String,
    /// Topics that report their members: * matches any characters. Repeatable, or with commas
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = trimmed)]
    topics: Vec<String>,
    /// One pattern of topics, which may contain commas. Repeatable
    #[arg(long, value_name = "PATTERN")]
    topic: Vec<String>,
    /// Time for which a user stays a member after the last subscription. In a new rule, 1500ms
    #[arg(long, value_name = "TIME", value_parser = grace_ms)]
    grace: Option<u64>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Parses a grace into milliseconds.
fn grace_ms(text: &str) -> Result<u64, String> {
    let grace = times::duration(text)?;
    if grace > Duration::from_millis(PRESENCE_GRACE_MS_MAX.into()) {
        let most = grace_text(PRESENCE_GRACE_MS_MAX);
        return Err(format!("a grace is 0s to {most}"));
    }
    Ok(millis(grace))
}

fn grace_text(ms: u32) -> String {
    if ms.is_multiple_of(1000) {
        format!("{}s", ms / 1000)
    } else {
        format!("{ms}ms")
    }
}

/// Lists or changes rules.
pub(super) async fn run(args: &MemberRulesArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(MemberRulesVerb::List { api }) => list(api).await,
        Some(MemberRulesVerb::Set(args)) => set(args).await,
        Some(MemberRulesVerb::Remove { name, api }) => {
            remove("member-rules remove", &path_of(name), name, api).await
        }
    }
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?.get("/v1/member-rules").await?;
    api.output.body(&answer.body)?;
    let list: MemberRuleList = answer.parse("member-rules list")?;
    show(list.rules, api)
}

async fn set(args: &SetRuleArgs) -> Result<(), CommandError> {
    let topics: Vec<String> = args.topics.iter().chain(&args.topic).cloned().collect();
    let body = MemberRuleBody {
        topics: (!topics.is_empty()).then_some(topics),
        grace_ms: args.grace,
    };
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");

    let path = path_of(&args.name);
    let answer = ApiClient::new(&args.api)?
        .send(Method::PUT, &path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    args.api.output.body(&answer.body)?;
    show(vec![answer.parse("member-rules set")?], &args.api)
}

fn show(rules: Vec<MemberRuleInfo>, api: &ApiOptions) -> Result<(), CommandError> {
    if !api.output.is_text() {
        return Ok(());
    }

    let mut table = api.output.table(&["name", "topics", "grace"], &[]);
    for rule in rules {
        let cells = [rule.name, rule.topics.join(" "), grace_text(rule.grace_ms)];
        table.row(cells, []);
    }
    table.show()
}

fn path_of(name: &str) -> String {
    format!("/v1/member-rules/{}", encoded(name))
}
