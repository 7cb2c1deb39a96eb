//! `switchboard bridge`: a process that connects Redis or Kafka to the API.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use switchboard_bridge::api::WatchFilter;
use switchboard_bridge::changes::ChangesRequest;
use switchboard_bridge::health::Health;
use switchboard_bridge::listener::MetricsListener;
use switchboard_bridge::message::Selector;
use switchboard_bridge::redis::{RedisServer, RedisSettings};
use switchboard_bridge::rules::{Format, Rules};
use switchboard_bridge::{Bridge, Broker};
use switchboard_runtime::{clock, net};
use switchboard_wire::peer::Ack;

use super::http;
use super::push::{AckArg, StoreArgs};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, KeyText, print};
use crate::housekeeping::housekeeping;
use crate::shutdown::Shutdown;
use crate::start_files;

/// Interval of the checks whether the bridge is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum channels, streams and topics of one bridge. Each channel and stream has connections of
/// its own.
const SOURCES_MAX: usize = 64;

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard bridge redis --redis redis://10.0.0.9 --stream pushes --user-from field:user
  switchboard bridge kafka --brokers 10.0.0.9:9092 --topic pushes --user-from key"#;

/// Arguments of `bridge`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct BridgeArgs {
    /// Broker.
    #[command(subcommand)]
    pub broker: BrokerArgs,
}

/// Broker, with its settings.
#[derive(Debug, Clone, Subcommand)]
pub enum BrokerArgs {
    /// Push messages of Redis channels and streams, and write changes into a stream
    Redis(Box<RedisArgs>),
    /// Push records of Kafka topics, and write changes into a topic
    Kafka(Box<KafkaArgs>),
}

/// Arguments of `bridge redis`.
#[derive(Debug, Clone, Args)]
pub struct RedisArgs {
    /// Redis server: redis://USER:PASSWORD@HOST:PORT/DATABASE, rediss:// for an encrypted
    /// connection, unix:///PATH, or redis+sentinel://HOST:PORT,HOST:PORT/MASTER
    #[arg(
        long,
        value_name = "URL",
        env = "SWITCHBOARD_REDIS_URL",
        hide_env_values = true
    )]
    pub redis: KeyText,
    /// Certificate that the bridge presents to Redis
    #[arg(long, value_name = "FILE", requires = "redis_key_file")]
    pub redis_cert_file: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "redis_cert_file")]
    pub redis_key_file: Option<PathBuf>,
    /// Channel to read, or a pattern such as `user:*`. Repeatable
    #[arg(long = "channel", value_name = "NAME")]
    pub channels: Vec<String>,
    /// Stream to read. Repeatable
    #[arg(long = "stream", value_name = "KEY")]
    pub streams: Vec<String>,
    /// Maximum entries in each stream that the bridge writes
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub max_entries: u64,
    /// Settings for every broker.
    #[command(flatten)]
    pub common: CommonArgs,
}

/// Arguments of `bridge kafka`.
#[derive(Debug, Clone, Args)]
pub struct KafkaArgs {
    /// Addresses of some brokers, separated by commas
    #[arg(long, value_name = "HOST:PORT,…")]
    pub brokers: String,
    /// Topic to read, or a regular expression that begins with ^. Repeatable
    #[arg(long = "topic", value_name = "NAME")]
    pub topics: Vec<String>,
    /// File with properties of librdkafka, such as `security.protocol=SASL_SSL`
    #[arg(long, value_name = "FILE")]
    pub kafka_config: Option<PathBuf>,
    /// Settings for every broker.
    #[command(flatten)]
    pub common: CommonArgs,
}

/// Settings for every broker.
#[derive(Debug, Clone, Args)]
pub struct CommonArgs {
    /// Part of a message that names its user: key, header:NAME, field:NAME, field:OUTER.INNER,
    /// channel:PATTERN. Repeatable, the first one with a value counts
    #[arg(long, value_name = "PART")]
    pub user_from: Vec<Selector>,
    /// Part of a message that names its topic, if it has no user. Repeatable
    #[arg(long, value_name = "PART")]
    pub topic_from: Vec<Selector>,
    /// Part of a message that names its event
    #[arg(long, value_name = "PART")]
    pub event_from: Option<Selector>,
    /// Part of a message that is pushed. By default, the whole message
    #[arg(long, value_name = "PART")]
    pub data_from: Option<Selector>,
    /// Part of a message that names connections which don't get it, by their ID or Pusher socket ID
    #[arg(long, value_name = "PART")]
    pub except_from: Option<Selector>,
    /// Form of the messages
    #[arg(long, value_enum, default_value_t, ignore_case = true)]
    pub message_format: FormatArg,
    /// Push all payloads as binary data
    #[arg(long, conflicts_with = "message_format")]
    pub binary: bool,
    /// Condition for counting a push as delivered
    #[arg(long, value_enum, default_value_t)]
    pub ack: AckArg,
    /// Time for which a push waits for clients that lost their connection
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub ttl: Option<Duration>,
    /// Choice about storing.
    #[command(flatten)]
    pub storing: StoreArgs,
    /// Consumer group. Bridges of one group share the work, and need the same rules for a source
    #[arg(long, value_name = "NAME", default_value = "switchboard")]
    pub group: String,
    /// Begin a new consumer group with the oldest message instead of the next
    #[arg(long)]
    pub from_start: bool,
    /// Stream or topic for messages that can't be delivered [default: `{switchboard:GROUP}:dead` in
    /// Redis, `switchboard-dead-GROUP` in Kafka]
    #[arg(long, value_name = "NAME")]
    pub dead_letters: Option<String>,
    /// Changes.
    #[command(flatten)]
    pub changes: ChangesArgs,
    /// Address for metrics and readiness
    #[arg(long, value_name = "HOST:PORT")]
    pub listen_metrics: Option<String>,
    /// API.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Value of `--message-format`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum FormatArg {
    /// JSON, text or binary data, by the content
    #[default]
    Auto,
    /// Payloads are texts, also those that look like JSON
    Text,
    /// Packets of socket.io's Redis emitter
    #[value(name = "socket.io")]
    SocketIo,
    /// Records that goim's logic writes to Kafka
    Goim,
}

/// Changes that the bridge writes.
#[derive(Debug, Clone, Args)]
pub struct ChangesArgs {
    /// Stream or topic for changes, such as `user.online`
    #[arg(long, value_name = "NAME")]
    pub changes_to: Option<String>,
    /// Mark after which new changes begin, if there are none yet. By default, now
    #[arg(long, value_name = "R[.n]", requires = "changes_to")]
    pub changes_from: Option<String>,
    /// Only changes of these types, separated by commas
    #[arg(long, value_name = "TYPES", requires = "changes_to")]
    pub types: Option<String>,
    /// Only changes of this user
    #[arg(long, requires = "changes_to")]
    pub user: Option<String>,
    /// Only changes of users whose ID starts with this text
    #[arg(long, value_name = "TEXT", requires = "changes_to")]
    pub prefix: Option<String>,
    /// Delay of `user.offline`, which is omitted if the user returns sooner. At most 5m
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "changes_to")]
    pub offline_after: Option<Duration>,
}

/// Runs a bridge until a signal ends it.
pub(super) async fn run(args: &BridgeArgs) -> Result<(), CommandError> {
    let (common, broker) = match &args.broker {
        BrokerArgs::Redis(args) => (&args.common, redis(args)?),
        BrokerArgs::Kafka(args) => (&args.common, kafka(args)?),
    };

    // Each push that waits for its client has a connection to the API.
    net::raise_open_files_limit();

    let client = http::for_bridge(&common.api)?;
    let bridge = Bridge::new(
        client,
        common.api.app(),
        common.rules(),
        common.changes.request(),
    );

    let shutdown = Shutdown::default();
    let mut tasks = housekeeping(&shutdown);

    let mut metrics = None;
    if let Some(address) = &common.listen_metrics {
        let listener = MetricsListener::bind(address).await;
        let listener =
            listener.map_err(|error| CommandError::new(Exit::Usage, error.to_string()))?;
        metrics = Some(listener.address().to_string());
        tasks.spawn(listener.serve(bridge.health().clone(), shutdown.stop.clone()));
    }
    tasks.spawn(report(bridge.health().clone(), metrics));

    tokio::select! {
        done = bridge.run(broker, shutdown.stop.clone()) => done.map_err(|error| {
            let exit = if error.is_about_settings() { Exit::Usage } else { Exit::Failed };
            CommandError::new(exit, error.to_string())
        }),
        () = shutdown.kill.cancelled() => Ok(()),
    }
}

/// Prints a line with the address for metrics, and another one when the bridge is ready.
async fn report(health: Health, metrics: Option<String>) {
    let print_state = |ready: bool| {
        let line = json!({ "ready": ready, "role": "bridge", "metrics": metrics });
        // A reader may close the pipe after the first line.
        let _ = print::line(line.to_string().as_bytes());
    };

    print_state(false);
    while health.check().is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    print_state(true);
}

fn refused(why: impl Into<String>) -> CommandError {
    CommandError::new(Exit::Usage, why)
}

fn redis(args: &RedisArgs) -> Result<Broker, CommandError> {
    let RedisArgs {
        redis,
        redis_cert_file,
        redis_key_file,
        channels,
        streams,
        max_entries,
        common,
    } = args;
    common.check(&[("--channel", channels.len()), ("--stream", streams.len())])?;

    let mut server: RedisServer = redis
        .reveal()
        .parse()
        .map_err(|why| refused(format!("--redis: {why}")))?;
    if let Some((certificate, key)) = redis_cert_file.clone().zip(redis_key_file.clone()) {
        start_files::note("--redis-cert-file", &certificate);
        start_files::note("--redis-key-file", &key);
        server = server
            .with_certificate(certificate, key)
            .map_err(|why| refused(format!("--redis-cert-file: {why}")))?;
    }

    Ok(Broker::Redis(RedisSettings {
        server,
        channels: channels.clone(),
        streams: streams.clone(),
        group: common.group.clone(),
        from_start: common.from_start,
        dead_letters: common.dead_letters.clone(),
        changes_to: common.changes.changes_to.clone(),
        entries_max: *max_entries,
    }))
}

#[cfg(not(feature = "kafka"))]
fn kafka(_: &KafkaArgs) -> Result<Broker, CommandError> {
    Err(refused(
        "this program was built without Kafka; build it with `cargo build --profile dist --locked --features kafka`",
    ))
}

#[cfg(feature = "kafka")]
fn kafka(args: &KafkaArgs) -> Result<Broker, CommandError> {
    let KafkaArgs {
        brokers,
        topics,
        kafka_config,
        common,
    } = args;
    common.check(&[("--topic", topics.len())])?;

    let properties = match kafka_config {
        None => Vec::new(),
        Some(file) => {
            start_files::note("--kafka-config", file);
            let unusable =
                |why: String| refused(format!("--kafka-config {}: {why}", file.display()));
            let text = net::read_text(file).map_err(|error| unusable(error.to_string()))?;
            switchboard_bridge::kafka::properties(&text).map_err(unusable)?
        }
    };

    Ok(Broker::Kafka(switchboard_bridge::kafka::KafkaSettings {
        brokers: brokers.clone(),
        topics: topics.clone(),
        group: common.group.clone(),
        from_start: common.from_start,
        dead_letters: common.dead_letters.clone(),
        changes_to: common.changes.changes_to.clone(),
        properties,
    }))
}

impl CommonArgs {
    /// Checks that there is work, and that messages have receivers. `sources` are counts of flags.
    fn check(&self, sources: &[(&str, usize)]) -> Result<(), CommandError> {
        let flags: Vec<&str> = sources.iter().map(|(flag, _)| *flag).collect();
        let count: usize = sources.iter().map(|(_, count)| count).sum();
        let has_receivers = !self.user_from.is_empty()
            || !self.topic_from.is_empty()
            || self.message_format == FormatArg::Goim;

        if count == 0 && self.changes.changes_to.is_none() {
            return Err(refused(format!(
                "name what to read with {}, or --changes-to",
                flags.join(" or ")
            )));
        }
        if count > 0 && !has_receivers {
            return Err(refused(
                "name the part of a message that is its receiver with --user-from or --topic-from",
            ));
        }
        if self.storing.store.is_some() && self.message_format == FormatArg::Goim {
            return Err(refused(
                "--store: the routes of goim have no such option; omit it with this --message-format",
            ));
        }
        if count > SOURCES_MAX {
            return Err(refused(format!(
                "{}: at most {SOURCES_MAX} together; start several bridges",
                flags.join(", ")
            )));
        }
        Ok(())
    }

    fn rules(&self) -> Rules {
        let format = match self.message_format {
            _ if self.binary => Format::Binary,
            FormatArg::Auto => Format::Auto,
            FormatArg::Text => Format::Text,
            FormatArg::SocketIo => Format::SocketIo,
            FormatArg::Goim => Format::Goim,
        };
        let usual =
            |name: &str| (format == Format::SocketIo).then(|| Selector::Field(name.to_owned()));

        Rules {
            users: self.user_from.clone(),
            topics: self.topic_from.clone(),
            event: self.event_from.clone().or_else(|| usual("event")),
            data: self.data_from.clone().or_else(|| usual("data")),
            except: self.except_from.clone().or_else(|| usual("except")),
            format,
            ack: Ack::from(self.ack),
            ttl_ms: self.ttl.map(clock::millis),
            store: self.storing.store,
        }
    }
}

impl ChangesArgs {
    fn request(&self) -> ChangesRequest {
        let Self {
            types,
            user,
            prefix,
            offline_after,
            changes_from,
            ..
        } = self.clone();
        ChangesRequest {
            filter: WatchFilter {
                types,
                user,
                prefix,
                offline_after,
            },
            from: changes_from,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(subcommand)]
        broker: BrokerArgs,
    }

    fn broker(line: &str) -> Result<Broker, String> {
        let line = Line::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?;
        let broker = match &line.broker {
            BrokerArgs::Redis(args) => redis(args),
            BrokerArgs::Kafka(args) => kafka(args),
        };
        broker.map_err(|error| error.message)
    }

    #[test]
    fn a_bridge_needs_something_to_read_and_its_receiver() {
        let parsed = broker("x redis --redis host --stream a --user-from field:user --group g");
        assert!(matches!(parsed, Ok(Broker::Redis(RedisSettings { group, .. })) if group == "g"));
        assert!(broker("x redis --redis host --changes-to a --types user.online").is_ok());
        for (line, why) in [
            (
                "x redis --redis host",
                "--channel or --stream, or --changes-to",
            ),
            (
                "x redis --redis host --stream a",
                "--user-from or --topic-from",
            ),
            (
                "x redis --redis host --stream a --user-from user",
                "there are key, ",
            ),
            (
                "x redis --redis host --stream a --user-from key --types a",
                "--changes-to",
            ),
            (
                "x redis --redis http://:hush@host --changes-to a",
                "the scheme is redis",
            ),
        ] {
            let refused = broker(line).unwrap_err();
            assert!(
                refused.contains(why) && !refused.contains("hush"),
                "{line}: {refused}"
            );
        }
    }

    #[cfg(not(feature = "kafka"))]
    #[test]
    fn without_kafka_the_verb_says_how_to_get_it() {
        let refused = broker("x kafka --brokers host:9092 --topic a --user-from key").unwrap_err();
        assert!(refused.contains("--features kafka"), "{refused}");
    }
}
