//! `switchboard watch`: prints changes as they happen.

use std::time::Duration;

use axum::http::StatusCode;
use clap::Args;
use serde::Deserialize;
use switchboard_runtime::net::http::{ClientError, Response, ResponseStream, without_secrets};
use switchboard_runtime::random;
use switchboard_wire::http::Stats;
use tokio::time::sleep;

use super::http::{Answer, ApiClient, explain, query};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, Output, OutputOptions, print};

/// Pause before the first attempt to reopen a broken watch. It doubles with each attempt.
const WAIT_MIN: Duration = Duration::from_millis(200);

/// Maximum pause.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Maximum wait for the present revision.
const REVISION_WITHIN: Duration = Duration::from_secs(2);

/// Maximum bytes read of an error.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard watch --types user.online,user.offline --offline-after 10s
  switchboard watch --user alice -o json
  switchboard watch --from 905"#;

/// Arguments of `watch`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct WatchArgs {
    /// Start after this mark: a revision, or a change within it
    #[arg(long, value_name = "R[.n]")]
    pub from: Option<String>,
    /// Only changes of these types, separated by commas
    #[arg(long, value_name = "TYPES")]
    pub types: Option<String>,
    /// Only changes of this user
    #[arg(long)]
    pub user: Option<String>,
    /// Delay of `user.offline`, which is omitted if the user returns sooner. At most 5m
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub offline_after: Option<Duration>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Fields of a line that this verb uses.
#[derive(Debug, Deserialize)]
struct Change {
    revision: u64,
    n: Option<u32>,
    #[serde(rename = "type")]
    kind: String,
    user: Option<String>,
    connection: Option<String>,
    gateway: Option<String>,
    topic: Option<String>,
    reason: Option<String>,
    at: Option<String>,
    device: Option<String>,
    epoch: Option<u64>,
    /// Mark to resume after, if it differs from revision and number.
    mark: Option<String>,
}

/// Prints changes until interrupted.
///
/// A broken watch resumes after the last printed change, at another API if necessary. It is an
/// error if the first attempt fails.
pub(super) async fn run(args: &WatchArgs) -> Result<(), CommandError> {
    let caller = ApiClient::new(&args.api)?;
    let mut from = args.from.clone();
    let offline_after = args.offline_after.map(|time| time.as_millis().to_string());
    let mut opened = false;
    let mut wait = WAIT_MIN;
    loop {
        let path = query(&[
            ("from_revision", from.as_deref()),
            ("types", args.types.as_deref()),
            ("user", args.user.as_deref()),
            ("offline_after_ms", offline_after.as_deref()),
        ]);
        let why = match open(&caller, &format!("/v1/watch{path}")).await {
            Ok((api, mut stream)) => {
                // A watch that breaks before its first change goes on here.
                if from.is_none() {
                    from = revision(&caller, &api).await;
                }
                let marks = from.as_deref().map_or_else(
                    || String::from("from now on"),
                    |mark| format!("after {mark}"),
                );
                print::note(&format!(
                    "switchboard: connected to {}, changes {marks}",
                    without_secrets(&api)
                ));
                opened = true;
                match follow(&mut stream, args.api.output, &mut from, &mut wait).await? {
                    None => String::from("the watch ended"),
                    Some(error) => explain(&error).await,
                }
            }
            Err(OpenError::Later(failed)) if opened => failed.message,
            Err(OpenError::Later(failed) | OpenError::Never(failed)) => return Err(failed),
        };
        let going_on = from.as_deref().map_or_else(
            || String::from("from now on"),
            |mark| format!("after {mark}"),
        );
        print::note(&format!("switchboard: {why}; going on {going_on}"));
        sleep(random::jittered(wait, 0.3)).await;
        wait = (wait * 2).min(WAIT_MAX);
    }
}

/// Present revision. An open watch shows every change after it, because it has begun before. Some
/// keys may not read it.
async fn revision(caller: &ApiClient, api: &str) -> Option<String> {
    let answer = caller
        .get_at(api, "/v1/stats", REVISION_WITHIN)
        .await
        .ok()?;
    let stats: Stats = serde_json::from_slice(&answer.body)
        .ok()
        .filter(|_| answer.status.is_success())?;
    Some(stats.revision.to_string())
}

/// Reason why a watch could not be opened.
enum OpenError {
    /// A retry may succeed, at the same process or another one.
    Later(CommandError),
    /// Every attempt would be refused.
    Never(CommandError),
}

async fn open(caller: &ApiClient, path: &str) -> Result<(String, ResponseStream), OpenError> {
    let (api, stream) = caller.lines(path).await.map_err(OpenError::Later)?;
    if stream.status.is_success() {
        return Ok((api.to_owned(), stream));
    }
    let (status, headers) = (stream.status, stream.headers.clone());
    let body = stream.rest(ERROR_BYTES_MAX).await.unwrap_or_default();
    let failed = CommandError::of_answer(
        "watch",
        &Answer::new(
            api,
            Response {
                status,
                headers,
                body,
            },
        ),
    );
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        Err(OpenError::Later(failed))
    } else {
        Err(OpenError::Never(failed))
    }
}

/// Prints lines until the stream ends, and stores the mark of the last one in `from`.
async fn follow(
    stream: &mut ResponseStream,
    output: OutputOptions,
    from: &mut Option<String>,
    wait: &mut Duration,
) -> Result<Option<ClientError>, CommandError> {
    loop {
        let line = match stream.line().await {
            Ok(Some(line)) => line,
            Ok(None) => return Ok(None),
            Err(error) => return Ok(Some(error)),
        };
        if line.is_empty() {
            continue;
        }
        let change: Change = serde_json::from_slice(&line).map_err(|error| {
            CommandError::new(
                Exit::Failed,
                format!("watch: a line that can't be read ({error})"),
            )
        })?;
        output.next_body(&line)?;
        if output.is_text() && change.kind != "progress" {
            print::line(text(&change, output).as_bytes())?;
        }
        let plain = || {
            change.n.map_or_else(
                || change.revision.to_string(),
                |n| format!("{}.{n}", change.revision),
            )
        };
        *from = Some(change.mark.clone().unwrap_or_else(plain));
        *wait = WAIT_MIN;
    }
}

fn text(change: &Change, output: OutputOptions) -> String {
    let mark = format!("{}.{}", change.revision, change.n.unwrap_or(0));
    let mut text = format!(
        "{}  {mark:<10}  {:<18}",
        change.at.as_deref().unwrap_or("-"),
        change.kind
    );
    for part in [
        &change.user,
        &change.connection,
        &change.topic,
        &change.gateway,
        &change.reason,
    ]
    .into_iter()
    .flatten()
    {
        text.push_str("  ");
        text.push_str(&print::visible(part));
    }
    if output.format == Output::Wide {
        let facts = [
            ("device", change.device.clone()),
            ("epoch", change.epoch.map(|epoch| epoch.to_string())),
        ];
        for (name, value) in facts
            .into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
        {
            text.push_str(&format!("  {name}={}", print::visible(&value)));
        }
    }
    text
}
