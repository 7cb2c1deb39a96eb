//! `switchboard push`: sends messages to clients.

use std::path::PathBuf;
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue};
use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};
use switchboard_runtime::clock;
use switchboard_wire::http::PushBody;
use switchboard_wire::http::{PushAnswer, PushOutcome};
use switchboard_wire::peer::{Ack, ReplyError};

use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::message_flags::{self, named};
use super::print::{self, or_none};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, OutputOptions};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard push user alice --event hello --data '{"n":1}'
  switchboard push user alice --device phone,watch --ttl 30s --data '"call"'
  switchboard push user alice --store --data '"your order has shipped"'
  switchboard push connection c-812-7 --ack client --timeout 5s --file message.json
  switchboard push topic room:7 --except c-812-7 --data '{"text":"hi"}'
  switchboard push all --ack none --rate 1000 --data '"maintenance at 8"'"#;

/// Arguments of `push`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct PushArgs {
    /// Target of the push.
    #[command(subcommand)]
    pub target: PushTarget,
}

/// Targets of a push.
#[derive(Debug, Clone, Subcommand)]
pub enum PushTarget {
    /// Push to every connection of a user
    User {
        /// The user
        user: String,
        /// Message and options.
        #[command(flatten)]
        message: MessageArgs,
    },
    /// Push to one connection
    Connection {
        /// Id of the connection
        id: String,
        /// Message and options.
        #[command(flatten)]
        message: MessageArgs,
    },
    /// Push to every subscriber of a topic
    Topic {
        /// The topic
        topic: String,
        /// Rate limit.
        #[command(flatten)]
        pace: RateArgs,
        /// Message and options.
        #[command(flatten)]
        message: MessageArgs,
    },
    /// Push to every connection of the cluster
    All {
        /// Rate limit.
        #[command(flatten)]
        pace: RateArgs,
        /// Message and options.
        #[command(flatten)]
        message: MessageArgs,
    },
}

impl PushTarget {
    fn message(&self) -> &MessageArgs {
        match self {
            Self::User { message, .. }
            | Self::Connection { message, .. }
            | Self::Topic { message, .. }
            | Self::All { message, .. } => message,
        }
    }

    fn pace(&self) -> RateArgs {
        match self {
            Self::User { .. } | Self::Connection { .. } => RateArgs::default(),
            Self::Topic { pace, .. } | Self::All { pace, .. } => *pace,
        }
    }
}

/// Rate limit of a push to many connections.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct RateArgs {
    /// Connections per second, with `--ack none`. 0 sets no limit
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub rate: u32,
}

/// Choice whether pushes are stored.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct StoreArgs {
    /// Store the message, which needs a rule. --store=false skips the rule of a topic
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub store: Option<bool>,
}

/// Default of the maximum wait for the condition of a push.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Message and options of a push. Its `--timeout` is the wait for the condition.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("timeout", |arg| arg.help("Maximum wait for the condition of --ack [default: 2s]")))]
pub struct MessageArgs {
    /// Message, any JSON value
    #[arg(
        long,
        value_name = "JSON",
        required_unless_present = "file",
        conflicts_with = "file"
    )]
    pub data: Option<String>,
    /// File with the message, any JSON value; `-` is stdin
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Name of the event, for the client program
    #[arg(long)]
    pub event: Option<String>,
    /// Condition for counting a push as delivered
    #[arg(long, value_enum, default_value_t)]
    pub ack: AckArg,
    /// Time for which the message waits for clients that lost their connection, such as 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub ttl: Option<Duration>,
    /// Choice about storing.
    #[command(flatten)]
    pub storing: StoreArgs,
    /// Only connections of these devices; without the flag, every device. Repeatable
    #[arg(long = "device", value_name = "NAME,…", value_delimiter = ',')]
    pub devices: Vec<String>,
    /// Not these connections. Repeatable
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    pub except: Vec<String>,
    /// Key that makes a repeated push take effect once
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Condition for counting a push as delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum AckArg {
    /// Queued for the connection
    None,
    /// Written to the socket
    #[default]
    Written,
    /// Acknowledged by the client
    Client,
}

impl From<AckArg> for Ack {
    fn from(ack: AckArg) -> Self {
        match ack {
            AckArg::None => Self::None,
            AckArg::Written => Self::Written,
            AckArg::Client => Self::Client,
        }
    }
}

/// Pushes a message. It is an error if the message is not stored and no target was reached.
pub(super) async fn run(args: &PushArgs) -> Result<(), CommandError> {
    let (receiver, path) = match &args.target {
        PushTarget::User { user, .. } => (&**user, format!("/v1/users/{}/push", encoded(user))),
        PushTarget::Connection { id, .. } => {
            (&**id, format!("/v1/connections/{}/push", encoded(id)))
        }
        PushTarget::Topic { topic, .. } => {
            print::warn_of_patterns(&[topic]);
            (&**topic, format!("/v1/topics/{}/push", encoded(topic)))
        }
        PushTarget::All { .. } => ("everybody", String::from("/v1/broadcast")),
    };
    let what = format!("push to {receiver}");

    let message = args.target.message();
    let body = PushBody {
        rate_per_s: args.target.pace().rate.into(),
        ..body(message)?
    };
    let body = serde_json::to_vec(&body).expect("a push has a JSON form");
    let key = message
        .idempotency_key
        .as_deref()
        .map(HeaderValue::try_from)
        .transpose();
    let key = key.map_err(|_| {
        CommandError::new(Exit::Usage, "--idempotency-key: a key is one line of text")
    })?;
    let key = key.map(|key| (HeaderName::from_static("idempotency-key"), key));

    // --timeout limits the wait of the API, so the request itself needs longer.
    let within = message.ack_limit() + ANSWER_TIMEOUT;
    let client = ApiClient::new(&message.api)?.with_timeout(None);
    let answer = client.post(&path, body.into(), key, within).await?;
    message.api.output.body(&answer.body)?;

    let pushed: PushAnswer = answer.parse(&what).map_err(|error| match args.target {
        PushTarget::User { .. } => error.with_whereis(),
        _ => error,
    })?;
    if message.api.output.is_text() {
        show(&pushed, message.api.output)?;
    }

    if pushed.position.is_none() && pushed.outcome == PushOutcome::Failed {
        let message = format!("{what}: no target was reached; try again");
        return Err(CommandError::new(Exit::Failed, message));
    }
    Ok(())
}

impl MessageArgs {
    fn ack_limit(&self) -> Duration {
        self.api.timeout.unwrap_or(ACK_TIMEOUT)
    }
}

fn body(message: &MessageArgs) -> Result<PushBody, CommandError> {
    let data = message_flags::data(message.data.as_deref(), message.file.as_deref())?;
    let data = data
        .ok_or_else(|| CommandError::new(Exit::Usage, "give the message with --data or --file"))?;

    Ok(PushBody {
        data: Some(data),
        event: message.event.clone(),
        ack: Ack::from(message.ack),
        timeout_ms: Some(clock::millis(message.ack_limit())),
        devices: named("--device", &message.devices)?,
        except: named("--except", &message.except)?.unwrap_or_default(),
        ttl_ms: message.ttl.map(clock::millis),
        store: message.storing.store,
        ..PushBody::default()
    })
}

fn show(pushed: &PushAnswer, output: OutputOptions) -> Result<(), CommandError> {
    let outcome = match pushed.outcome {
        PushOutcome::Partial => "partly delivered",
        outcome => outcome.as_str(),
    };
    let PushAnswer {
        id,
        delivered,
        failed,
        revision,
        ..
    } = pushed;
    print::line(
        format!("{id}   {outcome}: {delivered} reached, {failed} not   revision {revision}")
            .as_bytes(),
    )?;

    if let Some(position) = &pushed.position {
        let presence = match pushed.offline {
            Some(true) => "offline",
            Some(false) => "online",
            None => "not known whether anybody is online",
        };
        print::sentence(&format!("stored at position {position}   {presence}"))?;
    }
    for gateway in &pushed.unanswered {
        print::sentence(&format!(
            "{gateway} did not answer; its clients may not have received the message"
        ))?;
    }
    show_reply_errors(pushed)?;

    if pushed.position.is_some() && pushed.results.is_empty() {
        return Ok(());
    }

    let mut table = output.table(&["connection", "gateway", "status"], &["epoch", "reply"]);
    for target in &pushed.results {
        let status = serde_json::to_value(target.status).expect("a status has a JSON form");
        let status = status.as_str().unwrap_or_default().to_owned();
        let reply = target.reply.as_ref().map(|reply| reply.0.get());
        let wide = [target.epoch.to_string(), or_none(reply)];
        table.row(
            [target.connection.clone(), target.gateway.clone(), status],
            wide,
        );
    }
    table.show()
}

fn show_reply_errors(pushed: &PushAnswer) -> Result<(), CommandError> {
    let mut unlisted = pushed.reply_errors;
    for result in &pushed.results {
        let connection = &result.connection;
        let why = match &result.reply_error {
            None => continue,
            Some(ReplyError::ListenerFailed) => "its listener failed",
            Some(ReplyError::TooLarge) => "its reply is too large",
            Some(ReplyError::Invalid) => "its reply has no JSON form",
            Some(ReplyError::Dropped) => "this answer has no place for its reply",
            Some(_) => "its reply is missing",
        };
        print::sentence(&format!("{connection} acknowledged the message, but {why}"))?;
        unlisted = unlisted.saturating_sub(1);
    }

    if unlisted > 0 {
        print::sentence(&format!(
            "further acknowledgements that lack their reply: {unlisted}"
        ))?;
    }
    Ok(())
}
