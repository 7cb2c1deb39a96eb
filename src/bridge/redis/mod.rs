//! Bridge of Redis: streams and channels as pushes, and changes into a stream.

mod change_stream;
mod channel;
mod leases;
mod server;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use metrics::gauge;
use redis::{Value, cmd};
use switchboard_deadline::Deadline;
use switchboard_runtime::net::attempts::AttemptLimit;
use tokio::sync::Mutex;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

pub use server::RedisServer;

use crate::changes;
use crate::delivery::{BuryFn, DeadLetter, Deliveries, DeliveryLimits};
use crate::message::Content;
use crate::{Bridge, DRAIN};
use change_stream::ChangeStream;
use channel::ChannelSource;
use leases::{Leases, RENEW_EVERY, SourceUse};
use server::Connection;
use stream::StreamSource;

/// Sources and targets in Redis.
#[derive(Debug, Clone)]
pub struct RedisSettings {
    /// Server.
    pub server: RedisServer,
    /// Channels, and patterns of channels, to read.
    pub channels: Vec<String>,
    /// Streams to read.
    pub streams: Vec<String>,
    /// Consumer group. Bridges of one group share the work.
    pub group: String,
    /// Whether a new consumer group begins with the oldest entry instead of the next.
    pub from_start: bool,
    /// Stream for dead letters.
    pub dead_letters: Option<String>,
    /// Stream for changes.
    pub changes_to: Option<String>,
    /// Maximum entries of the streams that the bridge writes.
    pub entries_max: u64,
}

/// One thing that a bridge reads, or the stream that it writes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    Channel(String),
    Stream(String),
    Changes(String),
}

impl Source {
    fn name(&self) -> String {
        match self {
            Self::Channel(name) => format!("channel {name}"),
            Self::Stream(key) => format!("stream {key}"),
            Self::Changes(key) => format!("changes to {key}"),
        }
    }
}

impl RedisSettings {
    fn sources(&self) -> BTreeMap<String, Source> {
        let channels = self.channels.iter().cloned().map(Source::Channel);
        let streams = self.streams.iter().cloned().map(Source::Stream);
        let all = channels.chain(streams).chain(self.changes_to.iter().cloned().map(Source::Changes));
        all.map(|source| (source.name(), source)).collect()
    }

    /// Function that stores dead letters.
    fn bury(&self) -> Option<BuryFn> {
        let key: Arc<str> = self.dead_letters.as_deref()?.into();
        let connection = Arc::<Mutex<Option<Connection>>>::default();
        // Each letter is repeated by itself, and a server that is out of memory refuses all of
        // them.
        let attempts = Arc::<AttemptLimit<String>>::default();
        let (server, entries_max) = (self.server.clone(), self.entries_max);
        Some(Arc::new(move |letter| {
            let (key, connection, server) = (Arc::clone(&key), Arc::clone(&connection), server.clone());
            let attempts = Arc::clone(&attempts);
            let stored = async move {
                let mut connection = connection.lock().await;
                let own = match connection.take() {
                    Some(own) => own,
                    None => server.connect().await?,
                };
                own.send::<Value>(&letter_command(&key, entries_max, &letter)).await?;
                *connection = Some(own);
                Ok(())
            };
            async move { server::limited(&attempts, stored).await.map_err(|error| error.to_string()) }.boxed()
        }))
    }
}

/// Command that appends a dead letter: its reason and origin, then the message as it was.
fn letter_command(key: &str, entries_max: u64, DeadLetter { message, reason }: &DeadLetter) -> redis::Cmd {
    let mut command = cmd("XADD");
    command.arg(key).arg("MAXLEN").arg("~").arg(entries_max).arg("*");
    command.arg("dead:reason").arg(reason).arg("dead:channel").arg(&*message.channel);
    command.arg("dead:id").arg(&message.place);
    match &message.content {
        Content::Payload(payload) => drop(command.arg("payload").arg(payload)),
        Content::Fields(fields) => {
            for (name, value) in fields {
                command.arg(name).arg(value);
            }
        }
    }
    command
}

/// Sources that this bridge reads.
struct SourceReaders {
    tasks: JoinSet<()>,
    sources: BTreeMap<String, (CancellationToken, AbortHandle)>,
}

impl SourceReaders {
    /// Removes sources that have ended.
    fn reap(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            if let Err(error) = ended
                && error.is_panic()
            {
                tracing::error!(%error, "a source panicked, and begins again");
            }
        }
        self.sources.retain(|_, (_, task)| !task.is_finished());
    }

    /// Lets the sources settle what they have read, within [`DRAIN`].
    async fn finish(&mut self) {
        self.sources.values().for_each(|(stop, _)| stop.cancel());
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if Deadline::after(DRAIN).limit(ended).await.is_err() {
            tracing::warn!("some messages are not pushed yet; a stream gives them to the next bridge");
        }
        self.tasks.shutdown().await;
    }
}

/// Runs the bridge until `stop`, and finishes what is under way.
pub(crate) async fn run(settings: RedisSettings, bridge: Bridge, stop: CancellationToken) {
    let sources = settings.sources();
    let names: Vec<String> = sources.keys().cloned().collect();
    let mut leases = Leases::new(settings.server.clone(), &settings.group, &names);
    let health = bridge.health.part(format!("Redis {}", settings.server));
    let bury = settings.bury();
    let mut running = SourceReaders { tasks: JoinSet::new(), sources: BTreeMap::new() };
    loop {
        running.reap();
        gauge!("switchboard_bridge_sources").set(u32::try_from(running.sources.len()).unwrap_or(u32::MAX));
        let used = uses(&names, &running);
        match leases.renew(&used).await {
            Ok(share) => {
                health.works();
                // Another bridge reads these now.
                running.sources.retain(|name, (_, task)| {
                    share.own.contains(name) || {
                        task.abort();
                        false
                    }
                });
                for name in &share.own {
                    if !running.sources.contains_key(name) {
                        let own = CancellationToken::new();
                        let work = begin(&settings, &sources[name], &bridge, bury.clone(), &leases, own.clone());
                        let task = running.tasks.spawn(work);
                        running.sources.insert(name.clone(), (own, task));
                    }
                }
                // A new bridge gets a part of the work, one source after the other.
                let mut staying = running.sources.values().filter(|(own, _)| !own.is_cancelled());
                if staying.clone().count() > share.fair
                    && let Some((own, _)) = staying.next_back()
                {
                    own.cancel();
                }
            }
            Err(error) => health.fails(&error.to_string()),
        }
        if stop.run_until_cancelled(tokio::time::sleep(RENEW_EVERY)).await.is_none() {
            break;
        }
    }
    running.finish().await;
    // Without this answer others wait for the end of the lease.
    let _ = leases.leave(&uses(&names, &running)).await;
}

fn uses<'a>(names: &'a [String], running: &SourceReaders) -> Vec<SourceUse<'a>> {
    names.iter().map(|name| (name.as_str(), running.sources.contains_key(name))).collect()
}

/// Work of one source until `stop`.
fn begin(
    settings: &RedisSettings,
    source: &Source,
    bridge: &Bridge,
    bury: Option<BuryFn>,
    leases: &Leases,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let health = bridge.health.part(source.name());
    let limits = DeliveryLimits::shared(settings.channels.len() + settings.streams.len());
    let (server, outlet) = (settings.server.clone(), bridge.outlet(bury));
    match source {
        Source::Channel(name) => {
            let source = ChannelSource { server, name: name.clone(), lease: leases.end.clone() };
            channel::run(source, Deliveries::new(outlet, limits), health, stop).boxed()
        }
        Source::Stream(key) => {
            let (key, group) = (key.as_str().into(), settings.group.as_str().into());
            let source = StreamSource { server, key, group, from_start: settings.from_start };
            stream::run(source, Deliveries::new(outlet, limits), health, stop).boxed()
        }
        Source::Changes(key) => {
            let log = ChangeStream::new(server, key, settings.entries_max);
            let (api, request) = (Arc::clone(&bridge.api), Arc::clone(&bridge.changes));
            async move { changes::copy(log, &api, &request, health, stop).await }.boxed()
        }
    }
}
