//! Replica: a copy of the directory in the memory of a gateway, which follows a watch and knows its
//! own age.
//!
//! *Modes.* A full replica holds all users. A partial one (`lru:N`) holds at most N users, the most
//! recently looked up. It finds any other user by a linearizable read at a directory node, and
//! keeps that user up to date by the same watch from then on. A user who is missing in a partial
//! replica may be online; a user who is held without connections is offline. Both kinds hold all
//! topics with the sessions that have subscribers, because there are few of them compared with
//! connections.
//!
//! *Freshness.* A stamp is an increasing number from this process's clock. The gateway sends stamps
//! along the watch. For each stamp, the node starts a linearizable read, sends all changes up to
//! that read, and then echoes the stamp. So after the echo, reads show everything that was
//! acknowledged anywhere before the stamp was taken.

pub(super) mod follow;
mod health;
mod lookups;
mod lru;
mod members;
mod routes;
mod store;
#[cfg(any(test, feature = "testing"))]
mod testing;
#[cfg(test)]
mod tests;
mod user_connections;
mod user_count;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use switchboard_deadline::Deadline;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub(super) use follow::{WatchNews, follow};
use health::ReplicaHealth;
use lookups::UserLookups;
pub(super) use members::MemberChange;
use store::{Store, Writer};
#[cfg(any(test, feature = "testing"))]
pub use testing::LoneReplica;

use crate::metrics::GatewayMetrics;
use crate::settings::ReplicaMode;
use switchboard_directory::{ConnectionId, Epoch, Members, Revision, Session};
use switchboard_peer::Directory;
use switchboard_push::view::{
    AtRevision, ConnectionCounts, Drains, FormerConnections, FreshnessError, LINEARIZE_MAX, LocatedConnection, Outage,
    Reachability, View,
};
use switchboard_runtime::clock;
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
    members: ArcSwap<Members>,
    /// Start time on tokio's clock, and on the clock that also counts sleep.
    started: (Instant, Duration),
    /// Last stamp that was taken.
    stamped: AtomicU64,
    /// Newest stamp that came back.
    echoed: watch::Sender<u64>,
    /// Notified when a reader needs a new stamp.
    wanted: Notify,
    /// Lookups of users that a partial replica does not hold.
    asked: Option<UserLookups>,
    pub(super) health: ReplicaHealth,
    directory: Directory,
    meters: GatewayMetrics,
}

impl Replica {
    pub(super) fn new(meters: GatewayMetrics, mode: ReplicaMode, directory: Directory) -> Self {
        let asked = match mode {
            ReplicaMode::Full => None,
            ReplicaMode::Lru(users) => Some(UserLookups::new(directory.clone(), users)),
        };
        Self {
            store: ArcSwap::default(),
            loaded: AtomicBool::new(false),
            revisions: watch::Sender::new(0),
            drains: watch::Sender::default(),
            departed: FormerConnections::default(),
            reachability: Reachability::default(),
            members: ArcSwap::default(),
            started: (Instant::now(), clock::boottime()),
            stamped: AtomicU64::new(0),
            echoed: watch::Sender::new(0),
            wanted: Notify::new(),
            asked,
            health: ReplicaHealth::default(),
            directory,
            meters,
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

    /// Members of all presence channels.
    pub(super) fn members(&self) -> Members {
        Members::clone(&self.members.load())
    }

    /// Topics with this prefix and with subscribers.
    pub(super) fn occupied(&self, prefix: &str) -> Vec<Arc<str>> {
        self.store.load().occupied(prefix)
    }

    /// Creates an empty state, to be filled before readers see it or shown at once.
    fn empty(&self) -> Writer {
        Writer::new(self.asked.as_ref().map(UserLookups::users_max))
    }

    /// Updates the gauges of the replica.
    pub(super) fn show_figures(&self) {
        if let Some(age) = self.staleness() {
            self.meters.cache_staleness(age);
        }
        self.meters.cache_users(self.store.load().users_held());
    }

    /// Whether the directory has this connection of this gateway. A partial replica may not know
    /// connections of other gateways.
    fn shows(&self, id: ConnectionId) -> bool {
        self.store.load().connection(id).is_some_and(|at| at.value.is_some())
    }

    /// Waits until the replica no longer shows a connection. Returns `false` if that takes too
    /// long.
    pub(super) async fn is_forgotten(&self, id: ConnectionId, deadline: Deadline) -> bool {
        while self.shows(id) {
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
        let (running, booted) = self.started;
        let age = running.elapsed().max(clock::boottime().saturating_sub(booted));
        u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Takes a stamp that is larger than all earlier ones.
    fn take_stamp(&self) -> u64 {
        let now = self.now();
        let before = self.stamped.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |last| Some(now.max(last + 1)));
        now.max(before.expect("the update always succeeds") + 1)
    }

    fn echo(&self, stamp: u64) {
        self.health.note_echo();
        self.echoed.send_if_modified(|echoed| std::mem::replace(echoed, stamp.max(*echoed)) < stamp);
    }

    /// Creates a replica without a directory node to ask.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn alone(mode: ReplicaMode) -> Self {
        let nobody = switchboard_peer::Settings { cluster: "test".into(), name: "a test".into(), nodes: Vec::new() };
        Self::new(GatewayMetrics::new("test"), mode, Directory::new(nobody))
    }

    /// Shows an empty directory.
    #[cfg(test)]
    pub(super) fn load_nothing(&self) {
        self.show(&Arc::default());
    }

    /// Shows a gateway with this session and this URL for clients.
    #[cfg(test)]
    pub(super) fn load_gateway(&self, epoch: Epoch, gateway: &str, url: &str) {
        let addresses = switchboard_directory::GatewayAddresses { url: Some(url.into()), ..Default::default() };
        let (gateway, nonce) = (gateway.into(), "n".into());
        let session = Session { gateway, nonce, attempt: 1, lease_ms: 3000, addresses };
        let mut writer = self.empty();
        writer.load(vec![(epoch, Arc::new(session))], Vec::new(), Vec::new());
        self.show(&writer.store);
    }

    fn show(&self, store: &Arc<Store>) {
        self.store.store(Arc::clone(store));
        self.loaded.store(true, Ordering::Release);
    }

    fn tell_drains(&self, drains: &Drains) {
        self.drains.send_if_modified(|told| !Arc::ptr_eq(&std::mem::replace(told, Arc::clone(drains)), drains));
    }

    /// Subscribes to changes of the drained gateways.
    pub(super) fn follow_drains(&self) -> watch::Receiver<Drains> {
        self.drains.subscribe()
    }

    fn tell_revision(&self, revision: Revision) {
        self.revisions.send_if_modified(|shown| std::mem::replace(shown, revision) != revision);
    }
}

impl Replica {
    fn look(&self, store: &Store, user: &str) -> AtRevision<Vec<LocatedConnection>> {
        let at = store.user(user).expect("a full replica holds everybody");
        self.meters.looked_up(!at.value.is_empty());
        at
    }
}

impl View for Replica {
    fn users<'a>(
        &'a self,
        users: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<AtRevision<Vec<LocatedConnection>>>, FreshnessError>> {
        Box::pin(async move {
            let store = self.store.load_full();
            let Some(asked) = &self.asked else {
                return Ok(users.iter().map(|user| self.look(&store, user)).collect());
            };
            let mut found: Vec<_> = users.iter().map(|user| store.user(user)).collect();
            let missing: Vec<usize> = (0..users.len()).filter(|at| found[*at].is_none()).collect();
            found.iter().for_each(|found| self.meters.looked_up(found.is_some()));
            let whom: Vec<Who> = missing.iter().map(|at| Who::User(users[*at].into())).collect();
            if whom.is_empty() {
                return Ok(found.into_iter().flatten().collect());
            }
            for (at, answer) in missing.into_iter().zip(Box::pin(asked.find(&whom)).await?) {
                found[at] = Some(answer);
            }
            Ok(found.into_iter().map(|found| found.expect("all that were missing were asked for")).collect())
        })
    }

    fn connection(
        &self,
        id: ConnectionId,
    ) -> BoxFuture<'_, Result<AtRevision<Option<LocatedConnection>>, FreshnessError>> {
        Box::pin(async move {
            let found = self.store.load().connection(id);
            let held = found.as_ref().is_some_and(|at| self.asked.is_some() || at.value.is_some());
            self.meters.looked_up(held);
            match (found, &self.asked) {
                (Some(at), _) => Ok(at),
                (None, Some(asked)) => {
                    let answers = Box::pin(asked.find(&[Who::Holder(id)])).await?;
                    let AtRevision { value, revision } = answers.into_iter().next().ok_or(FreshnessError::NoQuorum)?;
                    Ok(AtRevision { value: value.into_iter().find(|found| found.id == id), revision })
                }
                (None, None) => Ok(AtRevision { value: None, revision: self.revision() }),
            }
        })
    }

    fn holds_all(&self) -> bool {
        self.asked.is_none()
    }

    fn scan(&self, after: Option<ConnectionId>, limit: usize) -> AtRevision<Vec<LocatedConnection>> {
        self.store.load().scan(after, limit)
    }

    fn sessions(&self) -> AtRevision<Vec<(Epoch, Arc<Session>, u64)>> {
        self.store.load().sessions()
    }

    fn drains(&self) -> Drains {
        self.store.load().drains()
    }

    fn departed(&self) -> &FormerConnections {
        &self.departed
    }

    fn reachability(&self) -> &Reachability {
        &self.reachability
    }

    fn subscribed(&self, topic: &str) -> AtRevision<Vec<(Epoch, Arc<Session>)>> {
        self.store.load().subscribed(topic)
    }

    fn counts(&self) -> AtRevision<ConnectionCounts> {
        self.store.load().counts()
    }

    fn revision(&self) -> Revision {
        self.store.load().revision()
    }

    fn staleness(&self) -> Option<Duration> {
        let echoed = *self.echoed.borrow();
        (self.is_loaded() && echoed > 0).then(|| Duration::from_nanos(self.now().saturating_sub(echoed)))
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            // Any larger stamp is taken, and so sent, after this call.
            let before = self.stamped.load(Ordering::SeqCst);
            let mut echoed = self.echoed.subscribe();
            self.wanted.notify_one();
            match Deadline::after(LINEARIZE_MAX).limit(echoed.wait_for(|echoed| *echoed > before)).await {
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

    fn reach(&self, revision: Revision, within: Duration) -> BoxFuture<'_, Result<(), FreshnessError>> {
        Box::pin(async move {
            if self.revision() >= revision {
                return Ok(());
            }
            let mut shown = self.revisions.subscribe();
            match Deadline::after(within).limit(shown.wait_for(|shown| *shown >= revision)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) | Err(_) => Err(FreshnessError::Timeout),
            }
        })
    }
}
