//! `switchboard keys`: keys of services for the API.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_runtime::clock;
use switchboard_wire::http::{InApp, KeyBody, KeyCreated, KeyDetails, KeyList};

use super::answer::Answer;
use super::details::Details;
use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::name_kind::NameKind;
use super::phrases::in_app;
use super::print::{self, or_none};
use super::servers::usage::{self, Usage};
use super::{ApiOptions, CommandError, Exit, OutputOptions, times};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard keys
  switchboard keys create chat --role push,read --for 90d > chat.key
  switchboard keys revoke chat"#;

/// Arguments of `keys`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct KeysArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<KeysVerb>,
    /// Arguments of `list`.
    #[command(flatten)]
    pub list: ApiOptions,
}

/// Subcommands of `keys`.
#[derive(Debug, Clone, Subcommand)]
pub enum KeysVerb {
    /// List keys without their texts, and the servers that use them
    List {
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Create a key, and print it on stdout. It is not shown again
    Create(Box<CreateArgs>),
    /// Revoke a key. Requests with it are refused from then on, and its servers are cut off
    Revoke {
        /// Name of the key
        #[arg(add = NameKind::Key)]
        name: String,
        /// Revoke the last admin key without a question. Only a terminal gets the question
        #[arg(long)]
        yes: bool,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Settings of a new key.
#[derive(Debug, Clone, Args)]
pub struct CreateArgs {
    /// Unique name, such as that of the service
    pub name: String,
    /// Roles: read, push, control, gateway, admin. Repeatable
    #[arg(
        long = "role",
        value_name = "ROLE,…",
        value_delimiter = ',',
        required = true
    )]
    pub roles: Vec<String>,
    /// Users that the key reaches: * matches any characters. Repeatable. By default, all users,
    /// but none in a key with --topic
    #[arg(long = "user", value_name = "PATTERN")]
    pub users: Vec<String>,
    /// Topics that the key reaches: * matches any characters. Repeatable. By default, all topics,
    /// but none in a key with --user
    #[arg(long = "topic", value_name = "PATTERN")]
    pub topics: Vec<String>,
    /// Maximum requests per second, at each process. 0 is no limit
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub rate: u32,
    /// End of the key: a date such as 2030-01-31, or a time such as 2030-01-31T12:00:00Z. By
    /// default, the key never ends
    #[arg(long, value_name = "TIME", value_parser = times::moment)]
    pub until: Option<String>,
    /// Duration of the key, such as 12h or 90d
    #[arg(long = "for", value_name = "TIME", value_parser = times::duration, conflicts_with = "until")]
    pub lasts: Option<Duration>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Lists or changes keys.
pub(super) async fn run(args: &KeysArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(KeysVerb::List { api }) => list(api).await,
        Some(KeysVerb::Create(args)) => create(args).await,
        Some(KeysVerb::Revoke { name, yes, api }) => revoke(name, *yes, api).await,
    }
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    let answer = client.get("/v1/keys").await?;
    let list: KeyList<InApp<KeyDetails>> = match answer.parse("keys list") {
        Ok(list) => list,
        Err(error) => {
            api.output.body(&answer.body)?;
            return Err(error);
        }
    };

    let usage = Usage::read(Details::at(&client, answer.url())).await;
    if let Some(gap) = usage.gap() {
        print::note(&format!("not known: {gap}"));
    }
    if api.output.is_text() {
        return show(list.keys, &usage, api.output);
    }

    let mut body: Value = answer.parse("keys list")?;
    for (index, key) in list.keys.iter().enumerate() {
        let name = in_app(key.app.as_deref(), &key.value.name);
        body["keys"][index]["used_by"] = json!(usage.of_key(&name));
    }
    api.output.value(&body)
}

fn show(
    keys: Vec<InApp<KeyDetails>>,
    usage: &Usage,
    output: OutputOptions,
) -> Result<(), CommandError> {
    let columns = [
        "name",
        "roles",
        "users",
        "topics",
        "rate",
        "until",
        "created",
        "used by servers",
    ];
    let mut table = output.table(&columns, &[]);
    let shown = |patterns: &[String], of_other_kind: &[String]| match patterns {
        [] if of_other_kind.is_empty() => String::from("all"),
        [] => String::from("none"),
        _ => patterns.join(","),
    };

    for InApp { app, value: key } in keys {
        let rate = Some(key.rate_per_second)
            .filter(|rate| *rate > 0)
            .map(|rate| format!("{rate}/s"));
        let users = shown(&key.users, &key.topics);
        let topics = shown(&key.topics, &key.users);
        let roles = key.roles.join(",");
        let name = in_app(app.as_deref(), &key.name);
        let used_by = match usage.of_key(&name) {
            Some(dependents) => or_none(usage::summary(&dependents)),
            None => String::from("unknown"),
        };
        table.row(
            [
                name,
                roles,
                users,
                topics,
                or_none(rate),
                or_none(key.expires),
                key.created,
                used_by,
            ],
            [],
        );
    }
    table.show()
}

async fn create(args: &CreateArgs) -> Result<(), CommandError> {
    let CreateArgs {
        name,
        roles,
        users,
        topics,
        rate,
        until,
        lasts,
        api,
    } = args;
    let body = KeyBody {
        name: name.clone(),
        roles: roles.iter().map(|role| role.trim().to_owned()).collect(),
        expires: until.clone(),
        ttl: lasts.map(|time| format!("{}ms", time.as_millis())),
        rate_per_second: *rate,
        users: Some(users.clone()),
        topics: Some(topics.clone()),
    };

    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");
    let answer = ApiClient::new(api)?
        .post("/v1/keys", body.into(), None, ANSWER_TIMEOUT)
        .await?;
    api.output.body(&answer.body)?;

    let KeyCreated { key, details, .. } = answer.parse("keys create")?;
    if api.output.is_text() {
        // The key stands alone on stdout, so that a script can write it to a file.
        print::line(key.as_bytes())?;
        let until = details
            .expires
            .map_or_else(String::new, |until| format!(" until {until}"));
        let roles = details.roles.join(", ");
        print::note(&format!(
            "{} has the roles {roles}{until}. The key is not shown again",
            details.name
        ));
    }
    Ok(())
}

/// Whether a key is the only one that can create other keys.
fn is_last_admin(name: &str, keys: &Answer) -> bool {
    let Ok(list) = serde_json::from_slice::<KeyList<InApp<KeyDetails>>>(&keys.body) else {
        return false;
    };

    let is_admin = |InApp { app, value: key }: &&InApp<KeyDetails>| {
        let has_ended = key
            .expires
            .as_deref()
            .and_then(clock::wall_ms_of)
            .is_some_and(|ms| ms <= clock::wall_ms());
        let is_unlimited = app.is_none() && key.users.is_empty() && key.topics.is_empty();
        is_unlimited && !has_ended && key.roles.iter().any(|role| role == "admin")
    };

    let admins = list.keys.iter().filter(is_admin);
    admins.map(|key| &key.value.name).eq([name])
}

/// Warns before the last admin key ends, and asks a person at a terminal. Scripts go on.
fn confirm_last_admin(name: &str, yes: bool) -> Result<(), CommandError> {
    print::note(&format!(
        "switchboard: warning: {name} is the last admin key. To get another one afterwards, restart the directory nodes \
         with a new key in --first-key-file"
    ));
    if yes || !(std::io::stdin().is_terminal() && std::io::stderr().is_terminal()) {
        return Ok(());
    }

    print::note("Revoke it? [y/N]");
    let answer = std::io::stdin()
        .lines()
        .next()
        .and_then(Result::ok)
        .unwrap_or_default();
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CommandError::new(
            Exit::Failed,
            format!("{name} stays valid"),
        )),
    }
}

async fn revoke(name: &str, yes: bool, api: &ApiOptions) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    let keys = client.get("/v1/keys").await?;
    if is_last_admin(name, &keys) {
        confirm_last_admin(name, yes)?;
    }

    // After the revocation, the servers are gone.
    let usage = Usage::read(Details::at(&client, keys.url())).await;

    let path = format!("/v1/keys/{}", encoded(name));
    let answer = client.delete(&path).await?;
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer("keys revoke", &answer));
    }

    let app = api.app().filter(|id| *id != DEFAULT_APP);
    usage.warn_of_ended_key(&in_app(app, name));

    // The answer of this route has no body.
    if api.output.is_text() {
        print::sentence(&format!("{name} is revoked"))
    } else {
        Ok(())
    }
}
