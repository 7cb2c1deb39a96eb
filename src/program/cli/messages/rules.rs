//! `switchboard messages rules`: users and topics with stored messages.

use std::time::Duration;

use axum::http::Method;
use clap::{Args, Subcommand};
use switchboard_directory::limits::{RETAINED_AGE_S, RETAINED_BYTES};
use switchboard_wire::http::{MessageRuleBody, MessageRuleDetails, MessageRuleList};

use crate::cli::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use crate::cli::print::or_none;
use crate::cli::rules::{remove, trimmed};
use crate::cli::{ApiOptions, CommandError, times};
use crate::config::units::{size, size_text};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard messages rules
  switchboard messages rules set inboxes --users '*' --age 7d --unconfirmed-after 30s
  switchboard messages rules remove inboxes"#;

/// Arguments of `messages rules`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct RulesArgs {
    #[command(subcommand)]
    verb: Option<RulesVerb>,
    #[command(flatten)]
    list: ApiOptions,
}

/// Subcommands of `messages rules`. The default is `list`.
#[derive(Debug, Clone, Subcommand)]
enum RulesVerb {
    /// List the rules of an app
    List {
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Create a rule, or change the rule with this name. It keeps what is not given
    Set(Box<SetRuleArgs>),
    /// Remove a rule. Its messages stay until they expire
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
    /// Topics whose messages are stored: * matches any characters. Repeatable, or with commas
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = trimmed)]
    topics: Vec<String>,
    /// Users who have an inbox: * matches any characters. Repeatable, or with commas
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', value_parser = trimmed)]
    users: Vec<String>,
    /// One pattern of topics, which may contain commas. Repeatable
    #[arg(long, value_name = "PATTERN")]
    topic: Vec<String>,
    /// One pattern of users, which may contain commas. Repeatable
    #[arg(long, value_name = "PATTERN")]
    user: Vec<String>,
    /// Take all patterns of topics out of the rule
    #[arg(long, conflicts_with_all = ["topics", "topic"])]
    no_topics: bool,
    /// Take all patterns of users out of the rule
    #[arg(long, conflicts_with_all = ["users", "user"])]
    no_users: bool,
    /// Maximum number of messages for each user or topic. In a new rule, 1000
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Maximum age of a message, such as 10m or 7d. In a new rule, 1d
    #[arg(long, value_name = "TIME", value_parser = age_s)]
    age: Option<u64>,
    /// Maximum size of the messages for each user or topic. In a new rule, 1MiB
    #[arg(long, value_name = "SIZE", value_parser = retained_bytes)]
    bytes: Option<u64>,
    /// Time after which a message that no client has confirmed causes the event inbox.unconfirmed.
    /// 0s turns these events off
    #[arg(long, value_name = "TIME", value_parser = delay_s)]
    unconfirmed_after: Option<u64>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Parses an age into seconds.
fn age_s(text: &str) -> Result<u64, String> {
    let age = times::duration(text)?;
    let most = *RETAINED_AGE_S.end();
    let is_valid = age.subsec_nanos() == 0
        && (Duration::from_secs(1)..=Duration::from_secs(most.into())).contains(&age);

    if is_valid {
        Ok(age.as_secs())
    } else {
        Err(format!(
            "an age is 1s to {}, in whole seconds",
            age_text(most)
        ))
    }
}

fn delay_s(text: &str) -> Result<u64, String> {
    let delay = times::duration(text)?;
    if delay.subsec_nanos() > 0 {
        return Err(String::from("give whole seconds"));
    }
    Ok(delay.as_secs())
}

/// Age in the largest unit that divides it.
fn age_text(seconds: u32) -> String {
    let whole = [(86_400, 'd'), (3600, 'h'), (60, 'm')]
        .into_iter()
        .find(|(unit, _)| seconds.is_multiple_of(*unit));
    whole.map_or_else(
        || format!("{seconds}s"),
        |(unit, letter)| format!("{}{letter}", seconds / unit),
    )
}

fn retained_bytes(text: &str) -> Result<u64, String> {
    let bytes = size(text)?;
    let most = u64::from(*RETAINED_BYTES.end());
    if (1..=most).contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!("a size is 1B to {}", size_text(most)))
    }
}

/// Lists or changes rules.
pub(super) async fn run(args: &RulesArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(RulesVerb::List { api }) => list(api).await,
        Some(RulesVerb::Set(args)) => set(args).await,
        Some(RulesVerb::Remove { name, api }) => {
            remove("messages rules remove", &path_of(name), name, api).await
        }
    }
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?.get("/v1/message-rules").await?;
    api.output.body(&answer.body)?;
    let list: MessageRuleList = answer.parse("messages rules list")?;
    show(list.rules, api)
}

fn show(rules: Vec<MessageRuleDetails>, api: &ApiOptions) -> Result<(), CommandError> {
    if !api.output.is_text() {
        return Ok(());
    }

    let columns = [
        "name",
        "topics",
        "users",
        "count",
        "age",
        "bytes",
        "unconfirmed",
    ];
    let mut table = api.output.table(&columns, &[]);
    let joined = |patterns: &[String]| or_none((!patterns.is_empty()).then(|| patterns.join(" ")));
    for rule in rules {
        let cells = [
            rule.name,
            joined(&rule.topics),
            joined(&rule.users),
            rule.count.to_string(),
            age_text(rule.age_s),
            size_text(rule.bytes.into()),
            or_none(rule.unconfirmed_after_s.map(age_text)),
        ];
        table.row(cells, []);
    }
    table.show()
}

fn path_of(name: &str) -> String {
    format!("/v1/message-rules/{}", encoded(name))
}

async fn set(args: &SetRuleArgs) -> Result<(), CommandError> {
    let SetRuleArgs {
        name,
        topics,
        users,
        topic,
        user,
        no_topics,
        no_users,
        count,
        age,
        bytes,
        unconfirmed_after,
        api,
    } = args.clone();

    let topics = [topics, topic].concat();
    let users = [users, user].concat();
    let body = MessageRuleBody {
        topics: (no_topics || !topics.is_empty()).then_some(topics),
        users: (no_users || !users.is_empty()).then_some(users),
        count,
        age_s: age,
        bytes,
        unconfirmed_after_s: unconfirmed_after,
    };
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");

    let answer = ApiClient::new(&api)?
        .send(
            Method::PUT,
            &path_of(&name),
            body.into(),
            None,
            ANSWER_TIMEOUT,
        )
        .await?;
    api.output.body(&answer.body)?;
    show(vec![answer.parse("messages rules set")?], &api)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_sizes_have_units_and_limits() {
        assert_eq!(
            ["1s", "90m", "36h", "366d"]
                .map(|text| age_text(age_s(text).unwrap().try_into().unwrap())),
            ["1s", "90m", "36h", "366d"]
        );
        assert!(
            age_s("1y").is_ok()
                && ["0s", "1500ms", "367d", "60"]
                    .iter()
                    .all(|text| age_s(text).is_err())
        );
        assert_eq!(retained_bytes("1GiB"), Ok(1 << 30));
        assert!(
            ["0B", "2GiB", "100"]
                .iter()
                .all(|text| retained_bytes(text).is_err())
        );
    }
}
