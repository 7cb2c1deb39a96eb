//! Replica: a copy of the directory in the memory of a gateway, which follows a watch and knows its
//! own age.
//!
//! *Modes.* A full replica holds all users and topics once it has loaded them. A partial one
//! (`lru:N`) holds the N users and the N topics that were looked up last, and its node leaves most
//! other changes out of the watch. Both kinds ask the node for a user or a topic that they do not
//! hold; a user who is held without connections is offline. A held topic has its sessions, and its
//! members if it is a presence channel. A pinned topic is held for as long as its pin lasts.
//!
//! Beside a node in the same process, the replica is partial, and reads go to the state of that
//! node: see [`own_node`].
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
mod own_node;
mod page_window;
mod requests;
mod store;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod user_count;
mod view;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use switchboard_api::{Backend, OwnNode};
use switchboard_deadline::Deadline;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub(super) use follow::WatchNews;
use health::ReplicaHealth;
use last_seen::LastSeenQueue;
use own_node::{NAMES_BESIDE_A_NODE, NodeSource, Source};
use requests::PendingRequests;
use store::{Store, Writer};
#[cfg(any(test, feature = "testing"))]
pub use testing::LoneReplica;
use topics::HeldTopics;
pub(super) use topics::MemberChange;
pub(super) use watcher::follow;

use crate::metrics::GatewayMetrics;
use crate::settings::ReplicaMode;
use switchboard_directory::{ConnectionId, Members, Revision};
#[cfg(test)]
use switchboard_directory::{Epoch, Session};
use switchboard_peer::Directory;
use switchboard_push::view::{
    Drains, FormerConnections, FreshnessError, NameChanges, Need, Reachability, View, Waiters,
};
use switchboard_runtime::clock;

/// Copy of the directory that follows a watch.
#[derive(Debug)]
pub struct Replica {
    store: ArcSwap<Store>,
    own_node: Option<NodeSource>,
    /// Whether the first snapshot is complete. Before that there is nothing to read.
    loaded: AtomicBool,
    revisions: watch::Sender<Revision>,
    /// Gateways that are drained.
    drains: watch::Sender<Drains>,
    reachability: Reachability,
    /// These two are unused beside an own node, which has them for all changes.
    departed: FormerConnections,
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
    pub(super) fn new(
        metrics: GatewayMetrics,
        mode: ReplicaMode,
        directory: Directory,
        own_node: Option<OwnNode>,
    ) -> Self {
        let own_node = own_node.map(NodeSource::new);
        let users_max = match mode {
            ReplicaMode::Full => own_node.is_some().then_some(NAMES_BESIDE_A_NODE),
            ReplicaMode::Lru(users) => Some(users),
        };
        let reachability = own_node.as_ref().map_or_else(Reachability::default, |own| {
            own.view().reachability().for_another_view()
        });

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
            own_node,
            loaded: AtomicBool::new(false),
            revisions: watch::Sender::new(0),
            drains: watch::Sender::default(),
            departed: FormerConnections::default(),
            reachability,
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

    /// State that answers a read now.
    fn source(&self) -> Source<'_> {
        match &self.own_node {
            Some(own) if self.is_loaded() => own.choose(|| self.followed()),
            _ => Source::Store,
        }
    }

    /// Own node, while it serves the watch.
    pub(super) fn watched_node(&self) -> Option<&dyn Backend> {
        let own = self.own_node.as_ref()?;
        own.is_watched().then(|| own.backend())
    }

    /// Whether there is an own node that can serve the watch.
    fn has_fit_node(&self) -> bool {
        let is_fit = |own: &NodeSource| own.is_fit(self.directory.cluster_id());
        self.own_node.as_ref().is_some_and(is_fit)
    }

    /// Revision up to which the gateway has got the news of its watch. Reads may show a later one.
    pub(super) fn followed(&self) -> Revision {
        self.store.load().revision()
    }

    /// Members of at least these presence channels, if the replica holds them.
    pub(super) fn held_members(&self, topics: &[Arc<str>]) -> Option<Members> {
        self.store.load().members(topics)
    }

    /// Members of at least these presence channels. `None` if that needs a node, and none answers.
    pub(super) async fn members(&self, topics: &[Arc<str>]) -> Option<Members> {
        if let Source::Node(node) = self.source() {
            return node.members(topics).await;
        }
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
        match self.source() {
            Source::Node(node) => node.occupied(prefix),
            Source::Store | Source::Neither(_) => self.store.load().occupied(prefix),
        }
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
        self.metrics.cache_users(match self.source() {
            Source::Node(node) => node.view().counts().value.users,
            Source::Store | Source::Neither(_) => self.store.load().users_held(),
        });
    }

    /// Makes the watch of a partial replica show the changes of these users, from the next lookup
    /// of each one on.
    pub(super) async fn pin(&self, users: &[Arc<str>]) -> Result<(), FreshnessError> {
        if self.users_max.is_none() {
            return Ok(());
        }
        self.requests.pin(users);

        // A read of the own node could overtake the pins. An empty lookup stays behind them.
        if self.watched_node().is_some() {
            self.ask(&[]).await?;
        }
        Ok(())
    }

    /// Ends [`Self::pin`] for the users that are no longer needed.
    pub(super) fn retain_pins(&self, is_needed: impl Fn(&str) -> bool) {
        self.requests.retain_pins(is_needed);
    }

    /// Waits until the replica no longer shows a connection. Returns `false` if that takes too
    /// long.
    pub(super) async fn is_forgotten(&self, id: ConnectionId, deadline: Deadline) -> bool {
        loop {
            let revision = self.revision();
            if self.connection(id).await.is_ok_and(|at| at.value.is_none()) {
                return true;
            }
            if deadline.has_passed() {
                return false;
            }
            // The next round checks the new revision.
            let _ = self.reach(revision + 1, deadline.left()).await;
        }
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
        Self::new(
            GatewayMetrics::new("test"),
            mode,
            Directory::new(nobody),
            None,
        )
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

    /// Number of a user's connections, by a lookup if necessary.
    pub(super) async fn find_count(&self, user: &str) -> Result<usize, FreshnessError> {
        if let Some(count) = self.count_of(user) {
            return Ok(count);
        }
        Ok(self.user(user).await?.value.len())
    }
}
