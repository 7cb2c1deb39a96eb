//! `switchboard webhooks`: receivers of changes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Deserialize;
use switchboard_runtime::secret_file::read_secret;
use switchboard_wire::http::{DeadLetters, WebhookAnswer, WebhookBody, WebhookList};

use super::answer::Answer;
use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::name_kind::NameKind;
use super::print::{self, or_none};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard webhooks
  switchboard webhooks add https://example.com/in --name users --types user.online,user.offline
  switchboard webhooks add https://hooks.example.com/rooms --types topic.occupied,topic.vacated
  switchboard webhooks dead w-12
  switchboard webhooks resume
  switchboard webhooks remove w-12"#;

/// Arguments of `webhooks`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct WebhooksArgs {
    /// Subcommand. The default is `list`.
    #[command(subcommand)]
    pub verb: Option<WebhooksVerb>,
    /// Arguments of `list`.
    #[command(flatten)]
    pub list: ApiOptions,
}

/// Subcommands of `webhooks`.
#[derive(Debug, Clone, Subcommand)]
pub enum WebhooksVerb {
    /// List webhooks with their progress and errors
    List {
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Post all further changes to a URL
    Add(WebhookArgs),
    /// Remove a webhook
    Remove {
        /// Name of the webhook, or its id, such as w-12
        #[arg(add = NameKind::Webhook)]
        id: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Show the dead letters of a webhook, the newest first: changes that it refused for too long
    Dead {
        /// Name of the webhook, or its id, such as w-12
        #[arg(add = NameKind::Webhook)]
        id: String,
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Let a restored cluster post to the webhooks of its backup, and to those of apps
    Resume {
        /// API and output format.
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Settings of a new webhook.
#[derive(Debug, Clone, Args)]
pub struct WebhookArgs {
    /// URL of the receiver
    pub url: String,
    /// Name that no other webhook of the app has
    #[arg(long)]
    pub name: Option<String>,
    /// Only changes of these types, such as `user.online,user.offline`. By default, all but those
    /// about members
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',')]
    pub types: Vec<String>,
    /// Only changes of this user
    #[arg(long)]
    pub user: Option<String>,
    /// Only changes of users with this prefix
    #[arg(long)]
    pub prefix: Option<String>,
    /// Delay of `user.offline`, which is omitted if the user returns sooner. At most 5m
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub offline_after: Option<Duration>,
    /// File with the secret that signs requests. By default, a new secret is created and printed
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Lists or changes webhooks.
pub(super) async fn run(args: &WebhooksArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(WebhooksVerb::List { api }) => list(api).await,
        Some(WebhooksVerb::Add(args)) => add(args).await,
        Some(WebhooksVerb::Remove { id, api }) => remove(id, api).await,
        Some(WebhooksVerb::Dead { id, api }) => dead(id, api).await,
        Some(WebhooksVerb::Resume { api }) => resume(api).await,
    }
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?.get("/v1/webhooks").await?;
    api.output.body(&answer.body)?;

    let list: WebhookList = answer.parse("webhooks list")?;
    if !api.output.is_text() {
        return Ok(());
    }

    let columns = [
        "id",
        "url",
        "types",
        "delivered",
        "dead",
        "up to",
        "failing since",
        "error",
        "name",
    ];
    let mut table = api.output.table(&columns, &["user", "prefix", "signed"]);

    for webhook in list.webhooks {
        let types = Some(webhook.types.join(",")).filter(|types| !types.is_empty());
        let (since, error) = webhook
            .failing
            .map(|failing| (failing.since, failing.error))
            .unzip();
        let cells = [
            webhook.id,
            webhook.url,
            types.unwrap_or_else(|| String::from("all")),
            webhook.delivered.to_string(),
            webhook.dead.to_string(),
            webhook.mark,
            or_none(since),
            or_none(error.or_else(|| webhook.paused.then(|| String::from("paused")))),
            or_none(webhook.name),
        ];
        table.row(
            cells,
            [
                or_none(webhook.user),
                or_none(webhook.prefix),
                webhook.signed.to_string(),
            ],
        );
    }
    table.show()?;

    if list.paused {
        print::note(
            "webhooks are paused since the restore; `switchboard webhooks resume` ends that",
        );
    }
    Ok(())
}

async fn resume(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?
        .post(
            "/v1/webhooks:resume",
            Vec::new().into(),
            None,
            ANSWER_TIMEOUT,
        )
        .await?;
    confirm("webhooks resume", &answer, "no webhook is paused", api)
}

async fn add(args: &WebhookArgs) -> Result<(), CommandError> {
    let WebhookArgs {
        url,
        name,
        types,
        user,
        prefix,
        offline_after,
        secret_file,
        api,
    } = args;

    let secret = secret_file.as_deref().map(secret_in).transpose()?;
    let offline_after = offline_after.unwrap_or_default().as_millis();
    let offline_after_ms = u32::try_from(offline_after).unwrap_or(u32::MAX);
    let body = WebhookBody {
        name: name.clone(),
        url: url.clone(),
        types: types.clone(),
        user: user.clone(),
        prefix: prefix.clone(),
        offline_after_ms,
        secret,
        ..WebhookBody::default()
    };
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");

    let answer = ApiClient::new(api)?
        .post("/v1/webhooks", body.into(), None, ANSWER_TIMEOUT)
        .await?;
    api.output.body(&answer.body)?;

    let added: WebhookAnswer = answer.parse("webhooks add")?;
    if api.output.is_text() {
        print::line(
            format!(
                "{} receives all changes after revision {}",
                added.id, added.revision
            )
            .as_bytes(),
        )?;
        if let Some(secret) = added.secret {
            print::line(
                format!("requests are signed with {secret}, which is not shown again").as_bytes(),
            )?;
        }
    }
    Ok(())
}

fn secret_in(file: &Path) -> Result<String, CommandError> {
    read_secret(file).map_err(|error| {
        CommandError::new(
            Exit::Usage,
            format!("--secret-file: {error}; give a file with a secret"),
        )
    })
}

async fn remove(id: &str, api: &ApiOptions) -> Result<(), CommandError> {
    let path = format!("/v1/webhooks/{}", encoded(id));
    let answer = ApiClient::new(api)?.delete(&path).await?;
    confirm("webhooks remove", &answer, &format!("{id} is removed"), api)
}

/// Reports the result of a route whose success has no body.
fn confirm(verb: &str, answer: &Answer, done: &str, api: &ApiOptions) -> Result<(), CommandError> {
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer(verb, answer));
    }

    if api.output.is_text() {
        print::line(done.as_bytes())
    } else {
        Ok(())
    }
}

/// Fields of a change that the table shows.
#[derive(Deserialize)]
struct ChangeSummary {
    #[serde(rename = "type")]
    kind: String,
    revision: Option<u64>,
    n: Option<u32>,
    user: Option<String>,
    topic: Option<String>,
}

async fn dead(id: &str, api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?
        .get(&format!("/v1/webhooks/{}/dead", encoded(id)))
        .await?;
    api.output.body(&answer.body)?;

    let list: DeadLetters = answer.parse("webhooks dead")?;
    if !api.output.is_text() {
        return Ok(());
    }

    let mut table = api.output.table(
        &["mark", "type", "user", "given up at", "attempts", "error"],
        &["topic"],
    );
    let shown = list.letters.len() as u64;

    for letter in list.letters {
        let line: ChangeSummary = serde_json::from_str(letter.event.get()).map_err(|error| {
            CommandError::new(
                Exit::Failed,
                format!("webhooks dead: a change can't be read ({error}); see -o json"),
            )
        })?;
        let mark = line
            .revision
            .zip(line.n)
            .map(|(revision, n)| format!("{revision}.{n}"));
        let attempts = letter.attempts.to_string();
        table.row(
            [
                or_none(mark),
                line.kind,
                or_none(line.user),
                letter.at,
                attempts,
                letter.error,
            ],
            [or_none(line.topic)],
        );
    }
    table.show()?;

    if list.dead > shown {
        print::note(&format!(
            "{} were given up in all; the newest are kept",
            list.dead
        ));
    }
    Ok(())
}
