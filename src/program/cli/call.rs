//! `switchboard call`: asks one client, and prints its answer.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{Applied, CallBody, CallResponse, ErrorBody, ErrorCode, HandlerError};

use super::answer::Answer;
use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::message_flags::{self, named};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, print};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard call user charger-7 --event status
  switchboard call user charger-7 --event reset --data '{"hard":true}' --wait 15s
  switchboard call connection c-812-7 --event run --file job.json --timeout 5m

Only after the exit code 5 is it unknown whether the client has carried out the call."#;

/// Arguments of `call`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct CallArgs {
    #[command(subcommand)]
    receiver: Receiver,
}

#[derive(Debug, Clone, Subcommand)]
enum Receiver {
    /// Call the one connection of a user
    User {
        /// The user
        user: String,
        /// Only a connection of these devices; without the flag, of any. Repeatable
        #[arg(long = "device", value_name = "NAME,…", value_delimiter = ',')]
        devices: Vec<String>,
        /// Maximum wait for the user to connect, up to 5m [default: none]
        #[arg(long, value_name = "TIME", value_parser = duration)]
        wait: Option<Duration>,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Call a connection
    Connection {
        /// Id of the connection
        id: String,
        #[command(flatten)]
        request: RequestArgs,
    },
}

#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
#[command(mut_arg("timeout", |arg| arg.help("Maximum wait for the answer, up to 5m [default: 30s]")))]
struct RequestArgs {
    /// Name of the event, by which the client finds its handler
    #[arg(long)]
    event: String,
    /// Data for the handler, any JSON value [default: null]
    #[arg(long, value_name = "JSON", conflicts_with = "file")]
    data: Option<String>,
    /// File with the data, any JSON value; `-` is stdin
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Calls a client. An error of its handler is an error of the verb.
pub(super) async fn run(args: &CallArgs) -> Result<(), CommandError> {
    let mut body = CallBody::default();
    let (name, kind, request) = match &args.receiver {
        Receiver::User {
            user,
            devices,
            wait,
            request,
        } => {
            body.devices = named("--device", devices)?;
            body.wait_ms = wait.map(millis);
            (user, "users", request)
        }
        Receiver::Connection { id, request } => (id, "connections", request),
    };
    body.event = request.event.clone();
    body.timeout_ms = request.api.timeout.map(millis);
    body.data = message_flags::data(request.data.as_deref(), request.file.as_deref())?;

    let wait_ms = body.wait_ms.unwrap_or(0);
    let timeout_ms = body.timeout_ms.unwrap_or(CallBody::TIMEOUT_MS);
    let call_ms = wait_ms.min(CallBody::MS_MAX) + timeout_ms.min(CallBody::MS_MAX);
    let within = Duration::from_millis(call_ms) + ANSWER_TIMEOUT;

    let what = format!("call to {name}");
    let path = format!("/v1/{kind}/{}/call", encoded(name));
    let body = serde_json::to_vec(&body).expect("a call has a JSON form");
    // --timeout limits the wait of the API, and is part of `within` already.
    let client = ApiClient::new(&request.api)?
        .with_timeout(None)
        .with_exit_after_loss(Exit::Timeout);
    let answer = client.post(&path, body.into(), None, within).await?;

    request.api.output.body(&answer.body)?;
    if !answer.status.is_success() {
        let error = refusal(&what, &answer);
        return Err(match args.receiver {
            Receiver::User { .. } => error.with_whereis(),
            Receiver::Connection { .. } => error,
        });
    }

    let CallResponse {
        reply,
        error,
        connection,
        ..
    } = answer.parse(&what)?;
    if let Some(HandlerError {
        code,
        message,
        data,
        ..
    }) = error
    {
        let data = data.map(|data| format!(" {data}")).unwrap_or_default();
        let why = format!("{what}: {connection} answered with the error {code}: {message}{data}");
        return Err(CommandError::new(Exit::Failed, print::visible(&why)));
    }

    // JSON has line breaks and tabs only between its tokens.
    let reply = reply
        .unwrap_or_default()
        .get()
        .replace(['\n', '\r', '\t'], " ");
    if request.api.output.is_text() {
        print::sentence(&reply)
    } else {
        Ok(())
    }
}

/// Error for an answer without success. It never advises to repeat a call that may have run.
fn refusal(what: &str, answer: &Answer) -> CommandError {
    let error = serde_json::from_slice(&answer.body)
        .ok()
        .map(|body: ErrorBody| body.error);
    let is_unavailable = error
        .as_ref()
        .is_some_and(|error| error.code == ErrorCode::Unavailable);

    match error {
        Some(error) if error.applied == Some(Applied::Unknown) => {
            CommandError::new(Exit::Timeout, format!("{what}: {}", error.message))
        }
        // The route itself is missing, which says nothing about the receiver.
        Some(error) if error.code == ErrorCode::NotFound => {
            CommandError::new(Exit::Failed, format!("{what}: {}", error.message))
        }
        _ if answer.status.is_server_error() && !is_unavailable => {
            let why = format!(
                "{what}: {} answered {}; the client may have carried out the call",
                answer.api(),
                answer.status
            );
            CommandError::new(Exit::Timeout, why)
        }
        Some(error) if is_unavailable => CommandError::new(
            Exit::NoQuorum,
            format!("{what}: {}; it was not carried out", error.message),
        ),
        _ => CommandError::of_answer(what, answer),
    }
}
