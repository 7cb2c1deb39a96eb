//! `switchboard apps`: tenants and their credentials.

mod flags;

use std::time::Duration;

use axum::http::Method;
use clap::{Args, Subcommand};
use serde::Serialize;
use switchboard_runtime::clock;
use switchboard_wire::http::{AppBody, AppDetails, AppId, AppList, RotateBody};

use self::flags::{AppFlags, SecretFlags};
use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::name_kind::NameKind;
use super::print::{self, or_none};
use super::servers::usage::Usage;
use super::{ApiOptions, CommandError, times};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard apps
  switchboard apps create shop >> .env
  switchboard apps create --pusher >> .env
  switchboard apps create 4711 --app-key key-4711 --app-secret-file pusher.secret
  switchboard apps update 4711 --connections-max 5000 --webhook https://example.com/pusher
  switchboard apps rotate 4711 --grace 10m
  switchboard apps remove 4711"#;

/// Arguments of `apps`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub struct AppsArgs {
    #[command(subcommand)]
    verb: Option<AppsVerb>,
    #[command(flatten)]
    list: ApiOptions,
}

#[derive(Debug, Clone, Subcommand)]
enum AppsVerb {
    /// List apps, without their secrets
    List {
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Create an app, and print its id and the secret that signs its tokens. The secret is not
    /// shown again
    Create {
        /// Unique id. By default, random digits
        id: Option<String>,
        #[command(flatten)]
        secret: SecretFlags,
        #[command(flatten)]
        flags: AppFlags,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Change the named settings of an app
    Update {
        /// Id of the app
        #[arg(add = NameKind::App)]
        id: String,
        #[command(flatten)]
        flags: AppFlags,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Replace the secret of an app, and print the new one
    Rotate {
        /// Id of the app
        #[arg(add = NameKind::App)]
        id: String,
        /// Time for which the previous secret stays valid; 0s ends it at once. By default, 1h
        #[arg(long, value_name = "TIME", value_parser = times::duration)]
        grace: Option<Duration>,
        #[command(flatten)]
        secret: SecretFlags,
        #[command(flatten)]
        api: ApiOptions,
    },
    /// Remove an app with its keys and webhooks, close its clients, and cut off its servers
    Remove {
        /// Id of the app
        #[arg(add = NameKind::App)]
        id: String,
        #[command(flatten)]
        api: ApiOptions,
    },
}

/// Lists or changes apps.
pub(super) async fn run(args: &AppsArgs) -> Result<(), CommandError> {
    match &args.verb {
        None => list(&args.list).await,
        Some(AppsVerb::List { api }) => list(api).await,
        Some(AppsVerb::Create {
            id,
            secret,
            flags,
            api,
        }) => {
            let body = AppBody {
                id: id.clone().map(AppId::Text),
                secret: secret.read()?,
                ..flags.body(&[])
            };
            change("apps create", Method::POST, "/v1/apps", &body, api).await
        }
        Some(AppsVerb::Update { id, flags, api }) => update(id, flags, api).await,
        Some(AppsVerb::Rotate {
            id,
            grace,
            secret,
            api,
        }) => {
            let body = RotateBody {
                secret: secret.read()?,
                grace_ms: grace.map(clock::millis),
            };
            let path = format!("{}/rotate", path(id));
            change("apps rotate", Method::POST, &path, &body, api).await
        }
        Some(AppsVerb::Remove { id, api }) => remove(id, api).await,
    }
}

fn path(id: &str) -> String {
    format!("/v1/apps/{}", encoded(id))
}

async fn list(api: &ApiOptions) -> Result<(), CommandError> {
    let answer = ApiClient::new(api)?.get("/v1/apps").await?;
    api.output.body(&answer.body)?;

    let list: AppList = answer.parse("apps list")?;
    if api.output.is_text() {
        table(list.apps, api)
    } else {
        Ok(())
    }
}

fn table(apps: Vec<AppDetails>, api: &ApiOptions) -> Result<(), CommandError> {
    let columns = [
        "id",
        "key",
        "enabled",
        "client events",
        "connections max",
        "webhooks",
        "fixed",
    ];
    let mut table = api.output.table(
        &columns,
        &["presence grace", "previous secret until", "created"],
    );

    let yes_or_no = |is_on| String::from(if is_on { "yes" } else { "no" });
    for app in apps {
        let settings = app.settings;
        let limit = Some(settings.connections_max).filter(|max| *max > 0);
        let cells = [
            app.id,
            or_none(app.key),
            yes_or_no(settings.enabled),
            yes_or_no(settings.client_events),
            or_none(limit),
            app.webhooks.len().to_string(),
            yes_or_no(app.fixed),
        ];
        let wide_cells = [
            format!("{}ms", settings.presence_grace_ms),
            or_none(app.previous_secret_expires),
            app.created,
        ];
        table.row(cells, wide_cells);
    }

    table.show()
}

async fn change(
    what: &str,
    method: Method,
    path: &str,
    body: &impl Serialize,
    api: &ApiOptions,
) -> Result<(), CommandError> {
    let body = serde_json::to_vec(body).expect("a body of ours has a JSON form");
    let answer = ApiClient::new(api)?
        .send(method, path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    api.output.body(&answer.body)?;

    let app: AppDetails = answer.parse(what)?;
    if !api.output.is_text() {
        return Ok(());
    }

    let AppDetails {
        id,
        key,
        secret: Some(secret),
        ..
    } = &app
    else {
        return table(vec![app], api);
    };

    // The variables stand alone on stdout, so that a script can append them to a `.env` file.
    let variables = match key {
        Some(key) => {
            format!("PUSHER_APP_ID={id}\nPUSHER_APP_KEY={key}\nPUSHER_APP_SECRET={secret}")
        }
        None => format!("SWITCHBOARD_APP_ID={id}\nSWITCHBOARD_APP_SECRET={secret}"),
    };
    print::line(variables.as_bytes())?;

    let previous = app
        .previous_secret_expires
        .map(|until| format!(". The previous one is valid until {until}"));
    print::note(&format!(
        "the secret is not shown again{}",
        previous.unwrap_or_default()
    ));
    Ok(())
}

async fn update(id: &str, flags: &AppFlags, api: &ApiOptions) -> Result<(), CommandError> {
    let mut former = Vec::new();
    if flags.keeps_webhooks() {
        let answer = ApiClient::new(api)?.get(&path(id)).await?;
        if !answer.status.is_success() {
            api.output.body(&answer.body)?;
        }
        former = answer.parse::<AppDetails>("apps update")?.webhooks;
    }

    let body = &flags.body(&former);
    let usage = if body.enabled == Some(false) {
        Some(Usage::read_anywhere(&ApiClient::new(api)?).await)
    } else {
        None
    };

    change("apps update", Method::PATCH, &path(id), body, api).await?;
    if let Some(usage) = usage {
        usage.warn_of_ended_app(id);
    }
    Ok(())
}

async fn remove(id: &str, api: &ApiOptions) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    let usage = Usage::read_anywhere(&client).await;

    let answer = client.delete(&path(id)).await?;
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer("apps remove", &answer));
    }

    usage.warn_of_ended_app(id);
    if api.output.is_text() {
        print::line(format!("the app {id} is removed").as_bytes())
    } else {
        Ok(())
    }
}
