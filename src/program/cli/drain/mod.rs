//! `switchboard gateways drain` and `undrain`: maintenance of gateways and servers.

mod load;

use std::io::{self, IsTerminal};
use std::time::Duration;

use axum::http::StatusCode;
use clap::Args;
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{DrainAnswer, DrainBody};
use tokio::time::{Instant, sleep};

use self::load::Load;
use super::answer::Answer;
use super::first_commands::quoted;
use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::name_kind::NameKind;
use super::phrases::counted;
use super::sessions::Sessions;
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, print};

/// Interval between checks of the remaining clients and streams.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Additional wait after the deadline, for the last close frames and unregistrations.
const SLACK: Duration = Duration::from_secs(10);

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard gateways drain gw-1                 # the exit code is 0 when gw-1 may stop
  switchboard gateways drain gw-1 --rate 100 --deadline 5m --redirect gw-2,gw-3
  switchboard gateways drain chat-web3-4711-9f2c  # a name from `switchboard servers processes`"#;

/// Arguments of `gateways drain`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct DrainArgs {
    /// Name of the gateway or server
    #[arg(add = NameKind::Gateway)]
    pub name: String,
    /// Clients per second that are told to leave. 0 tells all at once
    #[arg(long, value_name = "N", default_value_t = DrainBody::default().rate_per_s)]
    pub rate: u32,
    /// Time after which the remaining clients are closed
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    pub deadline: Duration,
    /// Time over which the reconnects of clients are spread at random
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub jitter: Duration,
    /// Gateways to which clients are sent, in turn. By default, all others that accept clients
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', add = NameKind::Gateway)]
    pub redirect: Vec<String>,
    /// Return without waiting until all clients and streams have left
    #[arg(long)]
    pub no_wait: bool,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Drains a gateway or a server, and waits until its clients and streams have left.
pub(super) async fn drain(args: &DrainArgs) -> Result<(), CommandError> {
    let body = DrainBody {
        rate_per_s: args.rate,
        deadline_ms: millis(args.deadline),
        redirect_to: args.redirect.clone(),
        jitter_ms: millis(args.jitter.min(args.deadline)),
    };
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");

    let client = ApiClient::new(&args.api)?;
    let path = format!("/v1/gateways/{}/drain", encoded(&args.name));
    let answer = client
        .post(&path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    args.api.output.body(&answer.body)?;

    let report: DrainAnswer = answer.parse("gateways drain")?;
    let name = &report.gateway;
    if args.api.output.is_text() && is_ended_server(&client, &report).await {
        return print::sentence(&format!("{name} has ended, so there is nothing to drain"));
    }

    let outcome = if !report.live {
        "has no session now, and will accept no clients when it is back"
    } else if args.no_wait {
        outcome_at_start(&client, &report).await
    } else {
        outcome_at_end(&client, &report, args.deadline).await?
    };

    if args.api.output.is_text() {
        let undrain = format!("switchboard gateways undrain {}", quoted(name));
        print::sentence(&format!(
            "{name} {outcome}; to let it take clients again: {undrain}"
        ))?;
    }
    Ok(())
}

/// Whether the drain has found no session and left no mark. A gateway keeps its mark.
async fn is_ended_server(client: &ApiClient, report: &DrainAnswer) -> bool {
    if report.live {
        return false;
    }

    let name = &report.gateway;
    let answer = list_sessions(client, report).await;
    let sessions = answer.and_then(|answer| answer.parse::<Sessions>("gateways list"));
    sessions.is_ok_and(|all| all.named(name).is_none() && !all.drained_absent.contains(name))
}

/// Describes a drain that has begun, and warns if it can't finish.
async fn outcome_at_start(client: &ApiClient, report: &DrainAnswer) -> &'static str {
    let load = read_load(client, report).await.unwrap_or_default();
    if let Some(dead_end) = load.dead_end(&report.gateway) {
        print::note(&format!("switchboard: warning: {dead_end}"));
        "accepts no new clients and streams"
    } else if load.is_of_server() {
        "is asked to send its clients away"
    } else if load.streams > 0 {
        "sends its clients and streams to other gateways"
    } else {
        "sends its clients to other gateways"
    }
}

/// Waits for the end of a drain. It is an error if clients or streams remain.
async fn outcome_at_end(
    client: &ApiClient,
    report: &DrainAnswer,
    deadline: Duration,
) -> Result<&'static str, CommandError> {
    let load = wait(client, report, deadline).await?;
    let problems = load.problems(&report.gateway);
    if !problems.is_empty() {
        return Err(CommandError::new(Exit::Failed, problems.join("\n")));
    }

    if load.is_of_server() {
        Ok("is drained: all clients have left, and the mark ends with its session")
    } else {
        Ok("is drained: all clients have left, and no stream remains")
    }
}

/// Waits until the load is final or the deadline has passed, and shows the progress on a terminal.
/// Returns the latest known load.
async fn wait(
    client: &ApiClient,
    report: &DrainAnswer,
    deadline: Duration,
) -> Result<Load, CommandError> {
    let name = &report.gateway;
    let shows_progress = io::stderr().is_terminal();
    let until = Instant::now() + deadline + SLACK;

    let mut load = read_load(client, report).await;
    loop {
        if shows_progress {
            show_progress(name, load.as_ref().ok());
        }
        if load.as_ref().is_ok_and(Load::is_final) || Instant::now() >= until {
            break;
        }

        sleep(POLL_INTERVAL).await;
        // The request fails during a change of leader, which is temporary.
        load = read_load(client, report).await.or(load);
    }

    if shows_progress {
        print::note("");
    }
    load.map_err(|error| {
        let message = format!("{name} may still have clients or streams: {error}");
        CommandError::new(Exit::Failed, message)
    })
}

async fn list_sessions(client: &ApiClient, report: &DrainAnswer) -> Result<Answer, CommandError> {
    let revision = report.revision;
    let path = format!("/v1/gateways?all_apps=true&min_revision={revision}");
    client.get(&path).await
}

async fn read_load(client: &ApiClient, report: &DrainAnswer) -> Result<Load, CommandError> {
    let answer = list_sessions(client, report).await?;
    if answer.status == StatusCode::FORBIDDEN
        && let Some(load) = Load::of_idle(report)
    {
        return Ok(load);
    }

    let sessions: Sessions = answer.parse("gateways list")?;
    Ok(Load::of(&report.gateway, &sessions))
}

fn show_progress(name: &str, load: Option<&Load>) {
    let left = match load {
        Some(load) => format!(
            "{} and {}",
            counted(load.clients, "client"),
            counted(load.streams, "stream")
        ),
        None => String::from("an unknown number of clients"),
    };
    print::progress(&print::visible(&format!(
        "{name} is being drained: {left} left"
    )));
}

/// Makes a drained gateway accept clients again.
pub(super) async fn undrain(name: &str, api: &ApiOptions) -> Result<(), CommandError> {
    let path = format!("/v1/gateways/{}/drain", encoded(name));
    let answer = ApiClient::new(api)?.delete(&path).await?;
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer("gateways undrain", &answer));
    }

    // The answer of this route has no body.
    if api.output.is_text() {
        print::sentence(&format!("{name} takes clients"))
    } else {
        Ok(())
    }
}
