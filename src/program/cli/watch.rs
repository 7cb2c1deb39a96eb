//! `switchboard watch`: prints changes as they happen.

use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use clap::Args;
use serde::Deserialize;
use switchboard_client::apis::{AnswerStream, NoAnswer, Response, WATCH_SILENCE_MAX};
use switchboard_deadline::Backoff;
use switchboard_runtime::net::http::without_secrets;
use switchboard_runtime::random;
use switchboard_wire::http::Stats;
use tokio::time::sleep;

use super::answer::Answer;
use super::http::{ApiClient, explain, query};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, Output, OutputOptions, print};

/// Pause before the first attempt to reopen a broken watch. It doubles with each attempt.
const WAIT_MIN: Duration = Duration::from_millis(200);

/// Maximum pause.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Maximum wait for the present revision.
const REVISION_WITHIN: Duration = Duration::from_secs(2);

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard watch --types user.online,user.offline --offline-after 10s
  switchboard watch --user alice -o json
  switchboard watch --types member.joined,member.left --topic 'room:*'
  switchboard watch --from 905"#;

/// Arguments of `watch`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct WatchArgs {
    /// Start after this mark: a revision, or a change within it
    #[arg(long, value_name = "R[.n]")]
    pub from: Option<String>,
    /// Only changes of these types, separated by commas. By default, all but those about members
    #[arg(long, value_name = "TYPES")]
    pub types: Option<String>,
    /// Only changes of this user
    #[arg(long)]
    pub user: Option<String>,
    /// Only changes of this topic, or of the topics that fit a pattern with *
    #[arg(long, value_name = "PATTERN")]
    pub topic: Option<String>,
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
    let client = ApiClient::new(&args.api)?;
    let mut from = args.from.clone();
    let offline_after = args.offline_after.map(|time| time.as_millis().to_string());
    let mut opened = false;
    let mut backoff = Backoff::new(WAIT_MIN, WAIT_MAX);

    loop {
        let path = query(&[
            ("from_revision", from.as_deref()),
            ("types", args.types.as_deref()),
            ("user", args.user.as_deref()),
            ("topic", args.topic.as_deref()),
            ("offline_after_ms", offline_after.as_deref()),
        ]);
        let why = match open(&client, &format!("/v1/watch{path}")).await {
            Ok((api, mut stream)) => {
                // A watch that breaks before its first change goes on here.
                if from.is_none() {
                    from = revision(&client, &api).await;
                }
                print::note(&format!(
                    "switchboard: connected to {}, changes {}",
                    without_secrets(&api),
                    start_text(from.as_deref())
                ));
                opened = true;

                match follow(&mut stream, args.api.output, &mut from, &mut backoff).await? {
                    None => String::from("the watch ended"),
                    Some(error) => explain(&error).await,
                }
            }
            Err(OpenError::Transient(failed)) if opened => failed.message,
            Err(OpenError::Transient(failed) | OpenError::Permanent(failed)) => return Err(failed),
        };

        let going_on = start_text(from.as_deref());
        print::note(&format!("switchboard: {why}; going on {going_on}"));
        sleep(random::jittered(backoff.next_pause(), 0.3)).await;
    }
}

/// Start of a watch, for a note.
fn start_text(from: Option<&str>) -> String {
    match from {
        Some(mark) => format!("after {mark}"),
        None => String::from("from now on"),
    }
}

/// Present revision. An open watch shows every change after it, because it has begun before. Some
/// keys may not read it.
async fn revision(client: &ApiClient, api: &str) -> Option<String> {
    let answer = client
        .get_at(api, "/v1/stats", REVISION_WITHIN)
        .await
        .ok()?;
    if !answer.status.is_success() {
        return None;
    }

    let stats: Stats = serde_json::from_slice(&answer.body).ok()?;
    Some(stats.revision.to_string())
}

/// Reason why a watch could not be opened.
enum OpenError {
    /// A retry may succeed, at the same process or another one.
    Transient(CommandError),
    /// Every attempt would be refused.
    Permanent(CommandError),
}

async fn open(client: &ApiClient, path: &str) -> Result<(String, AnswerStream), OpenError> {
    let (api, answer) = client.lines(path).await.map_err(OpenError::Transient)?;
    let status = answer.status;
    if status.is_success() {
        return Ok((api.to_owned(), answer.into_stream(WATCH_SILENCE_MAX)));
    }

    // The status decides about a retry, also if the body is lost.
    let response = answer.read().await.unwrap_or_else(|_| Response {
        status,
        headers: HeaderMap::new(),
        body: Bytes::new(),
    });
    let failed = CommandError::of_answer("watch", &Answer::new(api, response));

    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        Err(OpenError::Transient(failed))
    } else {
        Err(OpenError::Permanent(failed))
    }
}

/// Prints lines until the stream ends, and stores the mark of the last one in `from`.
async fn follow(
    stream: &mut AnswerStream,
    output: OutputOptions,
    from: &mut Option<String>,
    backoff: &mut Backoff,
) -> Result<Option<NoAnswer>, CommandError> {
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

        *from = Some(match (change.mark, change.n) {
            (Some(mark), _) => mark,
            (None, Some(n)) => format!("{}.{n}", change.revision),
            (None, None) => change.revision.to_string(),
        });
        backoff.reset();
    }
}

fn text(change: &Change, output: OutputOptions) -> String {
    let mark = format!("{}.{}", change.revision, change.n.unwrap_or(0));
    let mut text = format!(
        "{}  {mark:<10}  {:<18}",
        change.at.as_deref().unwrap_or("-"),
        change.kind
    );

    let parts = [
        &change.user,
        &change.connection,
        &change.topic,
        &change.gateway,
        &change.reason,
    ];
    for part in parts.into_iter().flatten() {
        text.push_str("  ");
        text.push_str(&print::visible(part));
    }

    if output.format == Output::Wide {
        if let Some(device) = &change.device {
            text.push_str(&format!("  device={}", print::visible(device)));
        }
        if let Some(epoch) = change.epoch {
            text.push_str(&format!("  epoch={epoch}"));
        }
    }
    text
}
