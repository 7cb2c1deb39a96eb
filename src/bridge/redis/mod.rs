//! Bridge of Redis: streams and channels as pushes, and changes into a stream.
//!
//! - `server`: URLs and connections; `leases`: the one reader of each source
//! - `group`, `stream`: what every bridge knows of a stream, and its reader
//! - `subscription`, `backlog`, `glob`, `channel`: the same for a channel
//! - `change_stream`: changes of the directory

mod backlog;
mod change_stream;
mod channel;
mod glob;
mod group;
mod leases;
mod server;
mod stream;
mod subscription;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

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
use crate::delivery::{DeadLetter, DeadLetterFn, Deliveries, DeliveryLimits, Sink};
use crate::error::{BrokerError, Conflict, explained};
use crate::fingerprint::{ConflictWait, Fingerprint};
use crate::health::PartHealth;
use crate::message::Content;
use crate::tasks::{Tasks, supervise};
use crate::{Bridge, DRAIN_TIMEOUT};
use change_stream::ChangeStream;
use channel::ChannelReader;
use group::Group;
use leases::{LEASE, Leases, RENEW_EVERY, Share, SourceUse};
use server::Connection;
use subscription::Subscription;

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
    /// Stream for dead letters, instead of the group's own.
    pub dead_letters: Option<String>,
    /// Stream for changes.
    pub changes_to: Option<String>,
    /// Maximum entries of the streams that the bridge writes.
    pub entries_max: u64,
}

/// One thing that a bridge reads, or the stream that it writes.
#[derive(Debug)]
enum Source {
    Channel(Arc<Subscription>),
    Stream(Arc<Group>),
    Changes(String),
}

impl Source {
    fn name(&self) -> String {
        match self {
            Self::Channel(subscription) => format!("channel {}", subscription.name),
            Self::Stream(group) => format!("stream {}", group.stream),
            Self::Changes(key) => format!("changes to {key}"),
        }
    }
}

impl RedisSettings {
    fn limits(&self) -> DeliveryLimits {
        DeliveryLimits::shared(self.channels.len() + self.streams.len())
    }

    fn sources(&self) -> BTreeMap<String, Source> {
        let subscription = |name| {
            Subscription::new(
                self.server.clone(),
                &self.group,
                name,
                &self.channels,
                self.limits(),
            )
        };
        let channels = self
            .channels
            .iter()
            .map(|name| Source::Channel(Arc::new(subscription(name))));
        let streams = self
            .streams
            .iter()
            .map(|key| Source::Stream(Arc::new(Group::new(key, &self.group, self.from_start))));

        let all = channels
            .chain(streams)
            .chain(self.changes_to.iter().cloned().map(Source::Changes));
        all.map(|source| (source.name(), source)).collect()
    }

    /// Stream of dead letters. The default is among the keys that the bridge needs anyway.
    fn dead_letter_key(&self) -> String {
        let default = || format!("{{switchboard:{}}}:dead", self.group);
        self.dead_letters.clone().unwrap_or_else(default)
    }

    /// Function that stores dead letters.
    fn dead_letter_fn(&self) -> DeadLetterFn {
        let key: Arc<str> = self.dead_letter_key().into();
        let connection = Arc::<Mutex<Option<Connection>>>::default();
        // Each letter is repeated by itself, and a server that is out of memory refuses all of
        // them.
        let attempts = Arc::<AttemptLimit<String>>::default();
        let server = self.server.clone();
        let entries_max = self.entries_max;

        Arc::new(move |letter| {
            let key = Arc::clone(&key);
            let connection = Arc::clone(&connection);
            let server = server.clone();
            let attempts = Arc::clone(&attempts);

            let stored = async move {
                let mut connection = connection.lock().await;
                let own = server.reuse(&mut connection).await?;
                own.send::<Value>(&letter_command(&key, entries_max, &letter))
                    .await?;
                *connection = Some(own);
                Ok(())
            };
            async move { Ok(server::limited(&attempts, stored).await?) }.boxed()
        })
    }
}

/// Command that appends a dead letter: its reason and origin, then the message as it was.
fn letter_command(
    key: &str,
    entries_max: u64,
    DeadLetter { message, reason }: &DeadLetter,
) -> redis::Cmd {
    let mut command = cmd("XADD");
    command
        .arg(key)
        .arg("MAXLEN")
        .arg("~")
        .arg(entries_max)
        .arg("*");
    command
        .arg("dead:reason")
        .arg(reason)
        .arg("dead:channel")
        .arg(&*message.channel);
    command.arg("dead:id").arg(&message.place);

    match &message.content {
        Content::Payload(payload) => {
            command.arg("payload").arg(payload);
        }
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
    sources: BTreeMap<String, ReaderHandle>,
}

struct ReaderHandle {
    /// Lets the reader settle what it has read, and end.
    stop: CancellationToken,
    task: AbortHandle,
}

impl SourceReaders {
    /// Removes sources that have ended. Returns whether one of them has panicked.
    fn reap(&mut self) -> bool {
        let mut has_panicked = false;
        while let Some(ended) = self.tasks.try_join_next() {
            if let Err(error) = ended
                && error.is_panic()
            {
                tracing::error!(%error, "a source panicked, and begins again");
                has_panicked = true;
            }
        }

        self.sources.retain(|_, reader| !reader.task.is_finished());
        has_panicked
    }

    /// Aborts the readers of sources that another bridge reads now.
    fn abort_lost(&mut self, share: &Share) {
        self.sources.retain(|name, reader| {
            let is_own = share.own.contains(name);
            if !is_own {
                reader.task.abort();
            }
            is_own
        });
    }

    /// Starts the readers that the share lacks, each with the work that `read` returns.
    fn start_own(
        &mut self,
        sources: &BTreeMap<String, Source>,
        share: &Share,
        read: impl Fn(&Source, CancellationToken) -> BoxFuture<'static, ()>,
    ) {
        for (name, source) in sources {
            let is_own = share.own.contains(name);
            if is_own && !self.sources.contains_key(name) {
                let stop = CancellationToken::new();
                let task = self.tasks.spawn(read(source, stop.clone()));
                self.sources
                    .insert(name.clone(), ReaderHandle { stop, task });
            }
            if let Source::Stream(group) = source {
                group.is_read.store(is_own, Ordering::Relaxed);
            }
        }
    }

    /// Stops one reader if this bridge has too many, so that a new bridge gets a part of the work.
    fn shed(&self, share: &Share) {
        let mut staying = self
            .sources
            .values()
            .filter(|reader| !reader.stop.is_cancelled());
        if staying.clone().count() > share.fair
            && let Some(reader) = staying.next_back()
        {
            reader.stop.cancel();
        }
    }

    /// Lets the sources settle what they have read, within [`DRAIN_TIMEOUT`].
    async fn finish(&mut self) {
        for reader in self.sources.values() {
            reader.stop.cancel();
        }

        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if Deadline::after(DRAIN_TIMEOUT).limit(ended).await.is_err() {
            tracing::warn!("some messages are not pushed yet, and are left to the next bridge");
        }
        self.tasks.shutdown().await;
    }
}

/// Runs the bridge until `stop`, and finishes what is under way.
pub(crate) async fn run(
    settings: RedisSettings,
    bridge: Bridge,
    stop: CancellationToken,
) -> Result<(), BrokerError> {
    let dead_letters = settings.dead_letter_key();
    if settings.streams.contains(&dead_letters) {
        return Err(BrokerError::ReadsDeadLetters(dead_letters));
    }

    let health = bridge.health.part(format!("Redis {}", settings.server));
    let sources = Arc::new(settings.sources());
    let observing = observe(&settings.server, &sources, &bridge);
    let Some(mut observers) = stop.run_until_cancelled(observing).await else {
        return Ok(());
    };

    let reading = read_share(&settings, &sources, &bridge, &health, &stop);
    Ok(supervise(&mut observers, reading).await??)
}

/// Reads the sources for which this bridge has the lease until `stop`, and then hands them over.
///
/// # Errors
/// When a bridge with other rules stays in the group.
async fn read_share(
    settings: &RedisSettings,
    sources: &BTreeMap<String, Source>,
    bridge: &Bridge,
    health: &PartHealth,
    stop: &CancellationToken,
) -> Result<(), Conflict> {
    let names: Vec<String> = sources.keys().cloned().collect();
    let mut leases = Leases::new(settings.server.clone(), &settings.group, &names);
    let sink = bridge.sink(&settings.dead_letter_key(), settings.dead_letter_fn());
    let mut conflict = ConflictWait::new(LEASE);
    let mut running = SourceReaders {
        tasks: JoinSet::new(),
        sources: BTreeMap::new(),
    };
    let mut used = Vec::new();

    while let Some(destination) = stop.run_until_cancelled(bridge.api.destination()).await {
        let has_panicked = running.reap();
        gauge!("switchboard_bridge_sources")
            .set(u32::try_from(running.sources.len()).unwrap_or(u32::MAX));

        used = uses(settings, sources, bridge, &running, destination.as_deref());
        match leases.renew(&used).await {
            Ok(share) => {
                running.abort_lost(&share);
                leases.extend(&share);
                running.start_own(sources, &share, |source, stop| {
                    run_source(settings, source, bridge, sink.clone(), &leases, stop)
                });
                running.shed(&share);

                if let Some(subject) = share.contested {
                    let group = settings.group.clone();
                    health.fails(&conflict.note(Conflict { group, subject })?);
                } else if has_panicked {
                    health.fails("a source has panicked");
                } else {
                    conflict.end();
                    health.works();
                }
            }
            Err(error) => health.fails(&explained(&error)),
        }

        stop.run_until_cancelled(tokio::time::sleep(RENEW_EVERY))
            .await;
    }

    running.finish().await;
    // Without this answer others wait for the end of the lease.
    let has_successor = leases.leave(&used).await.unwrap_or(false);
    if !has_successor {
        report_backlogs(sources);
    }
    Ok(())
}

fn report_backlogs(sources: &BTreeMap<String, Source>) {
    for subscription in subscriptions(sources) {
        let count = subscription.backlog.lock().len();
        if count > 0 {
            tracing::warn!(
                channel = subscription.name,
                count,
                "messages are lost, because no other bridge runs"
            );
        }
    }
}

fn subscriptions(sources: &BTreeMap<String, Source>) -> impl Iterator<Item = &Arc<Subscription>> {
    sources.values().filter_map(|source| {
        if let Source::Channel(channel) = source {
            Some(channel)
        } else {
            None
        }
    })
}

/// Starts the tasks that follow all sources, also those that other bridges read. It returns after
/// their first attempts, because other bridges hand sources over as soon as this one has a lease.
async fn observe(
    server: &RedisServer,
    sources: &Arc<BTreeMap<String, Source>>,
    bridge: &Bridge,
) -> Tasks {
    let mut tasks = JoinSet::new();
    for subscription in subscriptions(sources) {
        let health = bridge.health.part(format!("channel {}", subscription.name));
        tasks.spawn(Arc::clone(subscription).run(health).map(Ok));
    }

    let groups = sources.values().filter_map(|source| {
        if let Source::Stream(group) = source {
            Some(group)
        } else {
            None
        }
    });
    let server = server.clone();
    let groups = groups.cloned().collect::<Vec<_>>();
    let mut connection = None;
    // The lease reports a server that fails.
    let _ = group::survey_all(&server, &mut connection, &groups).await;
    tasks.spawn(async move {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            let _ = group::survey_all(&server, &mut connection, &groups).await;
        }
    });

    for subscription in subscriptions(sources) {
        subscription.attempted.notified().await;
    }
    tasks
}

fn uses<'a>(
    settings: &RedisSettings,
    sources: &'a BTreeMap<String, Source>,
    bridge: &Bridge,
    running: &SourceReaders,
    destination: Option<&str>,
) -> Vec<SourceUse<'a>> {
    let rules = bridge.rules.description(&settings.dead_letter_key());
    let of_messages = Fingerprint::new(&rules, destination);
    let of_changes = Fingerprint::new(&bridge.changes.filter.description(), destination);

    let source_use = |(name, source): (&'a String, &Source)| SourceUse {
        name,
        is_read: running.sources.contains_key(name),
        fingerprint: match source {
            Source::Channel(_) | Source::Stream(_) => of_messages.clone(),
            Source::Changes(_) => of_changes.clone(),
        },
    };
    sources.iter().map(source_use).collect()
}

/// Work of one source until `stop`.
fn run_source(
    settings: &RedisSettings,
    source: &Source,
    bridge: &Bridge,
    sink: Sink,
    leases: &Leases,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let server = settings.server.clone();
    let limits = settings.limits();

    match source {
        Source::Channel(subscription) => {
            let reader = ChannelReader::new(Arc::clone(subscription), leases.end.clone());
            reader.run(Deliveries::new(sink, limits), stop).boxed()
        }
        Source::Stream(group) => {
            let health = bridge.health.part(source.name());
            stream::run(
                server,
                Arc::clone(group),
                Deliveries::new(sink, limits),
                health,
                stop,
            )
            .boxed()
        }
        Source::Changes(key) => {
            let health = bridge.health.part(source.name());
            let log = ChangeStream::new(server, key, settings.entries_max);
            let api = Arc::clone(&bridge.api);
            let request = Arc::clone(&bridge.changes);
            async move { changes::copy(log, &api, &request, health, stop).await }.boxed()
        }
    }
}
