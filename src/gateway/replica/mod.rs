//! Replica: a copy of the directory in the memory of a gateway, which follows a watch and knows its
//! own age.
//!
//! *Modes.* A full replica holds all users and topics once it has loaded them. A partial one
//! (`lru:N`) holds the N users and the N topics that were looked up last, and its node leaves most
//! other changes out of the watch. Both kinds ask the node for a user or a topic that they do not
//! hold; a user who is held without connections is offline. A held topic has its sessions, and its
//! members if it is a presence channel. A pinned topic is held for as long as its pin lasts.
//!
//! *Freshness.* A stamp is an increasing number from this process's clock. The gateway sends stamps
//! along the watch. For each stamp, the node starts a linearizable read, sends all changes up to
//! that read, and then echoes the stamp. So after the echo, reads show everything that was
//! acknowledged anywhere before the stamp was taken.

mod follow;
mod health;
mod last_seen;
mod lookups;
mod lru;
mod page_window;
mod requests;
mod store;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod user_count;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub(super) use follow::WatchNews;
use health::ReplicaHealth;
use last_seen::LastSeenQueue;
use requests::PendingRequests;
use store::{Store, Writer};
#[cfg(any(test, feature = "testing"))]
pub use testing::LoneReplica;
use topics::HeldTopics;
pub(super) use topics::MemberChange;
pub(super) use watcher::follow;

use crate::metrics::GatewayMetrics;
use crate::settings::ReplicaMode;
use switchboard_directory::{
    ConnectionId, ConnectionVisitor, Epoch, Members, MessageRules, Revision, Session, StoreChoice,
    Stream, StreamKind,
};
use switchboard_peer::Directory;
use switchboard_push::view::{
    AtRevision, ConnectionCounts, Drains, Endpoints, FormerConnections, FreshnessError,
    LINEARIZE_MAX, LocatedConnection, NameChanges, Need, Outage, Reachability, SessionLoad,
    Sessions, View, Waiters,
};
use switchboard_runtime::clock;
use switchboard_wire::delivery::SmallList;
use switchboard_wire::peer::Who;

/// Copy of the directory that follows a watch.
#[derive(Debug)]
pub struct Replica {
    store: ArcSwap<Store>,
    /// Whether the first snapshot is complete. Before that there is nothing to read.
    loaded: AtomicBool,
    revisions: watch::Sender<Revision>,
    /// Gateways that are drained.
    drains: watch::Sender<Drains>,
    departed: FormerConnections,
    reachability: Reachability,
    waiters: Waiters,
    /// Waiters for topics, each of which pins its topic.
    topic_waiters: Waiters,
    /// Start time on tokio's clock.
    started: Instant,
    /// Start time on the clock that also counts sleep.
    started_boottime: Duration,
    /// Last stamp that was taken.
    stamped: AtomicU64,
    /// Newest stamp that came back.
    echoed: watch::Sender<u64>,
    /// The same stamp for readers that must not take a lock.
    last_echo: AtomicU64,
    /// Notified when a reader needs a new stamp.
    wanted: Notify,
    last_seen: LastSeenQueue,
    requests: Arc<PendingRequests>,
    /// Number of users, and of topics, that a partial replica may hold.
    users_max: Option<usize>,
    pub(super) health: ReplicaHealth,
    directory: Directory,
    metrics: GatewayMetrics,
}

impl Replica {
    pub(super) fn new(metrics: GatewayMetrics, mode: ReplicaMode, directory: Directory) -> Self {
        let users_max = match mode {
            ReplicaMode::Full => None,
            ReplicaMode::Lru(users) => Some(users),
        };

        let requests = Arc::<PendingRequests>::default();
        let waiters = users_max.map_or_else(Waiters::default, |_| {
            let requests = Arc::clone(&requests);
            Waiters::with_interest(Box::new(move |user, is_awaited| {
                requests.set_awaited(user, is_awaited)
            }))
        });
        let pins = Arc::clone(&requests);
        let topic_waiters = Waiters::with_interest(Box::new(move |topic, is_pinned| {
            pins.set_topic_pin(topic, is_pinned)
        }));

        Self {
            store: ArcSwap::default(),
            loaded: AtomicBool::new(false),
            revisions: watch::Sender::new(0),
            drains: watch::Sender::default(),
            departed: FormerConnections::default(),
            reachability: Reachability::default(),
            waiters,
            topic_waiters,
            started: Instant::now(),
            started_boottime: clock::boottime(),
            stamped: AtomicU64::new(0),
            echoed: watch::Sender::new(0),
            last_echo: AtomicU64::new(0),
            wanted: Notify::new(),
            last_seen: LastSeenQueue::default(),
            requests,
            users_max,
            health: ReplicaHealth::default(),
            directory,
            metrics,
        }
    }

    /// Call that takes the outcome of each renewal of the lease.
    pub(super) fn renewal_observer(self: &Arc<Self>) -> Box<dyn Fn(bool) + Send + Sync> {
        let replica = Arc::clone(self);
        Box::new(move |has_succeeded| replica.health.note_renewal(has_succeeded))
    }

    /// Client for the directory.
    pub(super) fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Members of at least these presence channels, if the replica holds them.
    pub(super) fn held_members(&self, topics: &[Arc<str>]) -> Option<Members> {
        self.store.load().members(topics)
    }

    /// Members of at least these presence channels. `None` if that needs a node, and none answers.
    pub(super) async fn members(&self, topics: &[Arc<str>]) -> Option<Members> {
        if let held @ Some(_) = self.held_members(topics) {
            return held;
        }

        let mut found = HeldTopics::default();
        let list = self.find_topics(topics, Need::Recurring).await?.list;
        found.load(&topics::pairs_of(&list));
        Some(found.members)
    }

    /// Topics with this prefix and with subscribers. `None` unless the replica holds all topics.
    pub(super) fn occupied(&self, prefix: &str) -> Option<Vec<Arc<str>>> {
        self.store.load().occupied(prefix)
    }

    /// Pins a topic. The pin reports its changes, and that the replica has begun to hold it.
    pub(super) fn pin_topic(&self, topic: &Arc<str>) -> NameChanges {
        self.topic_waiters.follow(Arc::clone(topic))
    }

    /// Waits until the replica holds a pinned topic.
    pub(super) async fn until_held(&self, pin: &mut NameChanges) {
        while !self.store.load().holds_topic(&pin.name) {
            pin.next().await;
        }
    }

    /// Creates an empty state, to be filled before readers see it or shown at once.
    fn empty(&self) -> Writer {
        Writer::new(self.users_max)
    }

    /// Updates the gauges of the replica.
    pub(super) fn update_gauges(&self) {
        if let Some(age) = self.staleness() {
            self.metrics.cache_staleness(age);
        }
        self.metrics.cache_stale(self.health.is_stale());
        self.metrics.cache_users(self.store.load().users_held());
    }

    /// Makes the watch of a partial replica show the changes of these users, from the next lookup
    /// of each one on.
    pub(super) fn pin(&self, users: &[Arc<str>]) {
        if self.users_max.is_some() {
            self.requests.pin(users);
        }
    }

    /// Ends [`Self::pin`] for the users that are no longer needed.
    pub(super) fn retain_pins(&self, is_needed: impl Fn(&str) -> bool) {
        self.requests.retain_pins(is_needed);
    }

    /// Waits until the replica no longer shows a connection. Returns `false` if that takes too
    /// long.
    pub(super) async fn is_forgotten(&self, id: ConnectionId, deadline: Deadline) -> bool {
        while self
            .connection(id)
            .await
            .map_or(true, |at| at.value.is_some())
        {
            if deadline.has_passed() {
                return false;
            }
            // The loop condition checks the new revision.
            let _ = self.reach(self.revision() + 1, deadline.left()).await;
        }
        true
    }

    /// Whether there is a state to read, of any age.
    pub fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    /// Nanoseconds since the replica was created, on the clock that is ahead. Only one clock counts
    /// the time of a suspended machine; only the other one follows a test that moves time.
    fn now(&self) -> u64 {
        let with_sleep = clock::boottime().saturating_sub(self.started_boottime);
        let age = self.started.elapsed().max(with_sleep);
        u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Takes a stamp that is larger than all earlier ones.
    fn take_stamp(&self) -> u64 {
        let now = self.now();
        let before = self
            .stamped
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |last| {
                Some(now.max(last + 1))
            });
        now.max(before.expect("the update always succeeds") + 1)
    }

    fn echo(&self, stamp: u64) {
        self.health.note_echo();
        self.last_echo.fetch_max(stamp, Ordering::SeqCst);
        self.echoed.send_if_modified(|echoed| {
            let is_newer = stamp > *echoed;
            if is_newer {
                *echoed = stamp;
            }
            is_newer
        });
    }

    /// Creates a replica without a directory node to ask.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn alone(mode: ReplicaMode) -> Self {
        let nobody = switchboard_peer::Settings {
            cluster: "test".into(),
            name: "a test".into(),
            nodes: Vec::new(),
        };
        Self::new(GatewayMetrics::new("test"), mode, Directory::new(nobody))
    }

    /// Shows an empty directory.
    #[cfg(test)]
    pub(super) fn load_nothing(&self) {
        let mut writer = self.empty();
        writer.end_topics();
        writer.end_load();
        self.show(&writer.store);
    }

    /// Acts as if the directory had echoed a stamp.
    #[cfg(test)]
    pub(crate) fn confirm(&self) {
        self.echo(self.take_stamp());
    }

    /// Shows a gateway with this session and this URL for clients.
    #[cfg(test)]
    pub(super) fn load_gateway(&self, epoch: Epoch, gateway: &str, url: &str) {
        let addresses = switchboard_directory::GatewayAddresses {
            url: Some(url.into()),
            ..Default::default()
        };
        self.load_session(epoch, gateway, addresses);
    }

    /// Shows the drain mark of `gw-1`, and `gw-2` as a gateway at which clients can resume.
    #[cfg(test)]
    pub(super) fn load_shutdown(&self) {
        let addresses = switchboard_directory::GatewayAddresses {
            peer: Some("127.0.0.1:0".into()),
            ..Default::default()
        };
        self.load_session(1, "gw-2", addresses);

        let mark = switchboard_directory::DrainMark {
            since: 1,
            session: None,
            plan: switchboard_directory::DrainPlan::default(),
        };
        self.publish_drains(&Arc::new([("gw-1".into(), mark)].into()));
    }

    #[cfg(test)]
    fn load_session(
        &self,
        epoch: Epoch,
        gateway: &str,
        addresses: switchboard_directory::GatewayAddresses,
    ) {
        let session = Session {
            gateway: gateway.into(),
            nonce: "n".into(),
            attempt: 1,
            lease_ms: 3000,
            addresses,
            attachment: None,
        };

        let mut writer = self.empty();
        writer.load_sessions(vec![(epoch, Arc::new(session))], Vec::new());
        writer.end_topics();
        writer.end_load();
        self.show(&writer.store);
    }

    fn show(&self, store: &Arc<Store>) {
        self.store.store(Arc::clone(store));
        self.loaded.store(true, Ordering::Release);
    }

    fn publish_drains(&self, drains: &Drains) {
        self.drains.send_if_modified(|shown| {
            let is_new = !Arc::ptr_eq(shown, drains);
            *shown = Arc::clone(drains);
            is_new
        });
    }

    /// Subscribes to changes of the drained gateways.
    pub(super) fn follow_drains(&self) -> watch::Receiver<Drains> {
        self.drains.subscribe()
    }

    fn publish_revision(&self, revision: Revision) {
        self.revisions
            .send_if_modified(|shown| std::mem::replace(shown, revision) != revision);
    }

    /// Number of a user's connections. Guests share one user, so a list can have thousands.
    pub(super) async fn count_of(&self, user: &str) -> Result<usize, FreshnessError> {
        if let Some(count) = self.store.load().count_of(user) {
            return Ok(count);
        }
        Ok(self.user(user).await?.value.len())
    }

    /// Connections of a user, if the replica holds the user.
    fn look(&self, user: &str) -> Option<AtRevision<Vec<LocatedConnection>>> {
        let found = self.store.load().user(user);
        let is_hit = found
            .as_ref()
            .is_some_and(|at| self.users_max.is_some() || !at.value.is_empty());
        self.metrics.looked_up(is_hit);
        found
    }
}

impl View for Replica {
    fn visit_users(&self, users: &[&str], visit: &mut ConnectionVisitor<'_>) -> Option<Revision> {
        let mut online = 0;
        let mut latest = None;
        let revision = self
            .store
            .load()
            .visit_users(users, &mut |position, connection| {
                online += usize::from(latest.replace(position) != Some(position));
                visit(position, connection);
            })?;

        let hits = self.users_max.map_or(online, |_| users.len());
        self.metrics.looked_up_many(hits, users.len() - hits);
        Some(revision)
    }

    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>> {
        Box::pin(async move {
            let mut found: Vec<_> = users.iter().map(|user| self.look(user)).collect();
            let missing: Vec<usize> = (0..users.len()).filter(|at| found[*at].is_none()).collect();
            if !missing.is_empty() {
                let whom: Vec<Who> = missing
                    .iter()
                    .map(|at| Who::User(users[*at].into()))
                    .collect();
                for (at, answer) in missing.into_iter().zip(Box::pin(self.find(&whom)).await?) {
                    found[at] = Some(answer);
                }
            }

            Ok(found
                .into_iter()
                .map(|found| found.expect("all that were missing were asked for"))
                .collect())
        })
    }

    fn user<'a>(
        &'a self,
        user: &'a str,
    ) -> BoxFuture<'a, Result<AtRevision<Vec<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            match self.look(user) {
                Some(found) => Ok(found),
                None => Box::pin(self.find(&[Who::User(user.into())]))
                    .await?
                    .pop()
                    .ok_or(FreshnessError::NoQuorum),
            }
        })
    }

    fn endpoints(&self, whom: &mut dyn Iterator<Item = Who>) -> Option<SmallList<Endpoints>> {
        let all = self.store.load().endpoints(whom)?;
        for at in &all {
            self.metrics
                .looked_up(self.users_max.is_some() || !at.value.is_empty());
        }
        Some(all)
    }

    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            let found = self.store.load().connection(id);
            self.metrics.looked_up(
                found
                    .as_ref()
                    .is_some_and(|at| self.users_max.is_some() || at.value.is_some()),
            );
            if let Some(found) = found {
                return Ok(found);
            }

            let found = Box::pin(self.find(&[Who::Holder(id)])).await?.pop();
            let AtRevision { value, revision } = found.ok_or(FreshnessError::NoQuorum)?;
            Ok(AtRevision {
                value: value.into_iter().find(|found| found.id == id),
                revision,
            })
        })
    }

    fn holds_all(&self) -> bool {
        self.store.load().is_whole()
    }

    fn scan(
        &self,
        after: Option<ConnectionId>,
        limit: usize,
    ) -> AtRevision<Vec<LocatedConnection>> {
        self.store.load().scan(after, limit)
    }

    fn sessions(&self) -> AtRevision<Vec<SessionLoad>> {
        self.store.load().sessions()
    }

    fn session(&self, epoch: Epoch) -> AtRevision<Option<Arc<Session>>> {
        self.store.load().session(epoch)
    }

    fn drains(&self) -> Drains {
        self.store.load().drains()
    }

    fn former_connections(&self) -> &FormerConnections {
        &self.departed
    }

    fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    fn subscribed(&self, topic: &Arc<str>) -> Option<AtRevision<Sessions>> {
        self.store.load().subscribed(topic)
    }

    fn holds_all_topics(&self) -> bool {
        self.store.load().has_all_topics()
    }

    fn look_up_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
        need: Need,
    ) -> BoxFuture<'a, Option<Vec<AtRevision<Sessions>>>> {
        Box::pin(async move { Some(self.find_topics(topics, need).await?.sessions) })
    }

    fn message_rules(&self) -> Arc<MessageRules> {
        Arc::clone(&self.directory.rules().current())
    }

    fn stream(&self, kind: StreamKind, name: &str) -> Option<Stream> {
        self.directory.rules().current().stream(kind, name)
    }

    fn store_choice(&self) -> Option<StoreChoice> {
        self.directory.rules().current().store()
    }

    fn counts(&self) -> AtRevision<ConnectionCounts> {
        self.store.load().counts()
    }

    fn revision(&self) -> Revision {
        self.store.load().revision()
    }

    fn staleness(&self) -> Option<Duration> {
        let echoed = self.last_echo.load(Ordering::SeqCst);
        (self.is_loaded() && echoed > 0)
            .then(|| Duration::from_nanos(self.now().saturating_sub(echoed)))
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            // Any larger stamp is taken, and so sent, after this call.
            let before = self.stamped.load(Ordering::SeqCst);
            let mut echoed = self.echoed.subscribe();
            self.wanted.notify_one();

            match Deadline::after(LINEARIZE_MAX)
                .limit(echoed.wait_for(|echoed| *echoed > before))
                .await
            {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(self.obstacle()),
            }
        })
    }

    fn outage(&self) -> &Outage {
        &self.health.outage
    }

    fn obstacle(&self) -> FreshnessError {
        self.health.obstacle()
    }

    fn reach(
        &self,
        revision: Revision,
        within: Duration,
    ) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            if self.revision() >= revision {
                return Ok(());
            }
            if self.users_max.is_some() {
                self.requests.reach(revision);
            }

            let mut shown = self.revisions.subscribe();
            match Deadline::after(within)
                .limit(shown.wait_for(|shown| *shown >= revision))
                .await
            {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(FreshnessError::Timeout),
            }
        })
    }
}
