//! Watches: a snapshot, then every change, in order, at the watcher's own pace.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use metrics::Histogram;
use switchboard_client::wire::later::{
    APPS, APPS_FRAME, AppChanges, KEYS, KEYS_FRAME, KeyChange, KeyChanges, REVOCATIONS_FRAME, REVOKES, Revocations,
};
use switchboard_client::wire::peer::{LEADER_FRAME, LIVELY, Leader, Stamp, WatchFrame, WatchFrom};
use switchboard_deadline::Deadline;
use switchboard_directory::{Apps, ConnectionId, Directory, FORM_6, Revision, Revocation, Topic, scope};
use switchboard_raft::Raft;
use switchboard_runtime::net::framed::{self, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

use crate::app_secrets::AppSecrets;
use crate::changes::hub::{CompactedError, Position, WatchHub};
use crate::log::replicated::ReplicatedDirectory;
use crate::log::view::LastConfirmedRead;
use crate::metrics::WatchGauge;
use crate::requests::members;

/// Maximum connections, or topics, in one chunk of a snapshot.
const CHUNK: usize = 1024;

/// Maximum keys in one frame. With the longest patterns, they take a quarter of the largest frame.
const KEYS_CHUNK: usize = 64;

/// Maximum apps, and maximum memberships, in one frame. With the longest texts, they take about a
/// quarter of the largest frame.
const APPS_CHUNK: usize = 32;
const MEMBERSHIPS_CHUNK: usize = 256;

/// Maximum changes gathered into one write, by number and by bytes.
const GATHER: usize = 256;
const GATHER_BYTES: usize = 256 << 10;

/// Longest silence on a watch, so that the watcher can tell an idle stream from a dead one.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Pause after a read that was not confirmed.
const CONFIRM_PAUSE: Duration = Duration::from_millis(20);

/// Longest time for a write. A watcher that takes longer does not read. It loses only its stream,
/// and can come back.
const WRITE_STALL: Duration = Duration::from_secs(10);

/// Server of watches.
#[derive(Debug, Clone)]
pub(crate) struct Watches {
    pub(crate) raft: Raft,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) hub: Arc<WatchHub>,
    pub(crate) app_secrets: Arc<AppSecrets>,
    /// Longest time without a confirmed read. After that, the node does not know whether it still
    /// belongs to the group, and ends its watches.
    pub(crate) confirm_within: Duration,
    /// Start of the latest confirmed read.
    pub(crate) confirmed: Arc<LastConfirmedRead>,
    pub(crate) process: Arc<str>,
}

/// Linearizable read that was begun for a stamp. Resolves to the stamp and the revision that the
/// read saw.
type Confirmation = Pin<Box<dyn Future<Output = (u64, Option<Revision>)> + Send>>;

/// State of one watch.
struct Watcher<'a> {
    of: &'a Watches,
    writer: WriteHalf,
    /// Revision up to which everything was sent.
    cursor: Revision,
    position: watch::Receiver<Position>,
    restarts: u64,
    /// Time of the latest write.
    said: Instant,
    lag: Histogram,
    /// Token revocations, for a watcher that understands them.
    revocations: Option<broadcast::Receiver<(Arc<str>, Revocation)>>,
    /// Changes of keys, for a watcher that understands them.
    keys: Option<broadcast::Receiver<KeyChange>>,
    version: u8,
    /// Apps that were sent; `None` before the first frame about them.
    apps: Option<Apps>,
}

impl Watches {
    /// Serves one watch until its stream ends or this node can't go on.
    pub(crate) async fn serve(
        &self,
        start: WatchFrom,
        version: u8,
        mut stamps: FrameReader<ReadHalf>,
        writer: WriteHalf,
    ) -> io::Result<()> {
        let _watching = WatchGauge::begin(&self.process);
        let position = self.hub.follow();
        let restarts = position.borrow().restarts;
        let cursor = match start {
            WatchFrom::Snapshot | WatchFrom::Sessions => 0,
            WatchFrom::After(revision) => revision,
        };
        let lag = metrics::histogram!("switchboard_watch_lag_revisions", "process" => Arc::clone(&self.process));
        let (said, revocations, keys) = (Instant::now(), None, None);
        let mut watcher =
            Watcher { of: self, writer, cursor, position, restarts, said, lag, revocations, keys, version, apps: None };
        if version >= REVOKES {
            watcher.send_revocations().await?;
        }
        watcher.send_apps().await?;
        if version >= KEYS {
            watcher.send_keys().await?;
        }
        match start {
            WatchFrom::Snapshot => watcher.send_snapshot(true).await?,
            WatchFrom::Sessions => watcher.send_snapshot(false).await?,
            WatchFrom::After(_) => {}
        }
        watcher.follow(version, &mut stamps).await
    }
}

impl Watcher<'_> {
    /// Sends the current state from a frozen copy, in chunks, with or without the connections.
    async fn send_snapshot(&mut self, with_connections: bool) -> io::Result<()> {
        // A node that has just started may be far behind, but a snapshot must show a committed and
        // recent state.
        let confirmed = Deadline::after(self.of.confirm_within).limit(self.of.raft.read_index()).await;
        if !matches!(confirmed, Ok(Ok(_))) {
            return self.end("this node can't confirm what it knows").await;
        }
        let frozen = self.of.state.frozen();
        self.send_apps().await?;
        self.send(&sessions(&frozen)).await?;
        let mut of_topics = frozen.topics("");
        while let Some(chunk) = topics(&mut of_topics) {
            self.send(&chunk).await?;
        }
        drop(of_topics);
        let mut memberships =
            frozen.members().pairs().map(|(topic, epoch)| Topic { topic: Arc::clone(topic), sessions: vec![*epoch] });
        while self.version >= APPS
            && let Some(chunk) = topics(&mut memberships.by_ref().take(MEMBERSHIPS_CHUNK))
        {
            self.send(&chunk).await?;
        }
        let mut after = None;
        while with_connections && let Some((last, chunk)) = chunk(&frozen, after) {
            self.send(&chunk).await?;
            after = Some(last);
        }
        self.cursor = frozen.revision();
        self.send(&WatchFrame::SnapshotEnd { revision: self.cursor }).await
    }

    /// Sends changes as they come, and answers stamps.
    async fn follow(&mut self, version: u8, stamps: &mut FrameReader<ReadHalf>) -> io::Result<()> {
        let mut newest_stamp: Option<u64> = None;
        let mut confirming: Option<(Instant, Confirmation)> = None;
        let began = Instant::now();
        let mut status = self.of.raft.status_changes();
        status.mark_changed();
        let (mut known, mut leader) = (Vec::new(), None);
        loop {
            // A node that has just started gets the same time for its first confirmed read.
            if self.of.confirmed.age().unwrap_or_else(|| began.elapsed()) > self.of.confirm_within {
                return self.end("this node can't confirm what it knows").await;
            }
            if let Some(why) = self.send_changes().await? {
                return self.end(why).await;
            }
            if confirming.is_none() {
                confirming = newest_stamp.take().map(|stamp| (Instant::now(), self.confirm(stamp)));
            }
            tokio::select! {
                changed = self.position.changed() => {
                    if changed.is_err() {
                        return self.end("this node is shutting down").await;
                    }
                }
                changed = status.changed() => {
                    if changed.is_err() {
                        return self.end("this node is shutting down").await;
                    }
                    if let Some(why) = members::shut_out(&self.of.raft) {
                        return self.end(&why).await;
                    }
                    let members = members::addresses(&self.of.raft);
                    if members != known {
                        self.send(&WatchFrame::Members(members.clone())).await?;
                        known = members;
                    }
                    let leads = members::leader(&self.of.raft);
                    if version >= LIVELY && leads.is_some() && leads != leader {
                        leader = leads;
                        self.tell_leader(leader.as_ref()).await?;
                    }
                }
                stamp = stamps.next::<Stamp>() => match stamp? {
                    Some(Stamp(stamp)) => newest_stamp = Some(stamp),
                    None => return Ok(()),
                },
                (stamp, seen) = until_confirmed(&mut confirming) => {
                    let asked = confirming.take().map(|(asked, _)| asked);
                    if let (Some(asked), Some(seen)) = (asked, seen) {
                        self.of.confirmed.note(asked);
                        self.answer(stamp, seen).await?;
                    } else {
                        newest_stamp = newest_stamp.or(Some(stamp));
                    }
                }
                () = tokio::time::sleep_until(self.said + PROGRESS_EVERY) => self.progress(None).await?,
            }
        }
    }

    /// Begins a linearizable read for a stamp that has arrived.
    fn confirm(&self, stamp: u64) -> Confirmation {
        let raft = self.of.raft.clone();
        Box::pin(async move {
            let seen = raft.read_index().await.ok();
            if seen.is_none() {
                // An election may be under way.
                tokio::time::sleep(CONFIRM_PAUSE).await;
            }
            (stamp, seen)
        })
    }

    /// Echoes a stamp, after everything that its read saw has been sent.
    async fn answer(&mut self, stamp: u64, seen: Revision) -> io::Result<()> {
        if let Some(why) = self.send_changes().await? {
            return self.end(why).await;
        }
        debug_assert!(self.cursor >= seen, "a read index is applied before it is given");
        self.progress(Some(stamp)).await
    }

    /// Sends all revocations, and subscribes to later ones.
    async fn send_revocations(&mut self) -> io::Result<()> {
        self.revocations = Some(self.of.state.follow_revocations());
        let frozen = self.of.state.frozen();
        let mut all = frozen.revocations().map(|(user, revocation)| (Arc::clone(user), revocation));
        let mut anew = true;
        loop {
            let users: Vec<_> = all.by_ref().take(CHUNK).collect();
            if users.is_empty() && !anew {
                return Ok(());
            }
            self.tell_revocations(Revocations { anew, users }).await?;
            anew = false;
        }
    }

    /// Sends the revocations since the last call.
    async fn send_new_revocations(&mut self) -> io::Result<()> {
        let Some(revocations) = &mut self.revocations else { return Ok(()) };
        let mut users = Vec::new();
        loop {
            match revocations.try_recv() {
                Ok(revoked) => users.push(revoked),
                Err(broadcast::error::TryRecvError::Lagged(_)) => return self.send_revocations().await,
                Err(_) => break,
            }
        }
        if users.is_empty() { Ok(()) } else { self.tell_revocations(Revocations { anew: false, users }).await }
    }

    async fn tell_revocations(&mut self, revocations: Revocations) -> io::Result<()> {
        self.write(&mut BytesMut::from(&framed::encode(&(REVOCATIONS_FRAME, revocations))[..])).await
    }

    /// Sends all keys, and subscribes to later changes.
    async fn send_keys(&mut self) -> io::Result<()> {
        self.keys = Some(self.of.state.follow_keys());
        let mut changes: Vec<_> = self.of.state.read().keys().cloned().map(KeyChange::Put).collect();
        let mut anew = true;
        while anew || !changes.is_empty() {
            let rest = changes.split_off(changes.len().min(KEYS_CHUNK));
            self.tell_keys(KeyChanges { anew, more: !rest.is_empty(), changes }).await?;
            (changes, anew) = (rest, false);
        }
        Ok(())
    }

    /// Sends the changes of keys since the last call.
    async fn send_new_keys(&mut self) -> io::Result<()> {
        loop {
            let Some(keys) = &mut self.keys else { return Ok(()) };
            let mut changes = Vec::new();
            while changes.len() < KEYS_CHUNK {
                match keys.try_recv() {
                    Ok(change) => changes.push(change),
                    Err(broadcast::error::TryRecvError::Lagged(_)) => return self.send_keys().await,
                    Err(_) => break,
                }
            }
            if changes.is_empty() {
                return Ok(());
            }
            self.tell_keys(KeyChanges { anew: false, more: false, changes }).await?;
        }
    }

    async fn tell_keys(&mut self, mut changes: KeyChanges) -> io::Result<()> {
        if self.version < APPS {
            // A release without apps would give their keys the whole cluster.
            changes.changes.retain(|change| match change {
                KeyChange::Put(key) => scope::app_of(&key.name).is_none(),
                KeyChange::Removed(name) => scope::app_of(name).is_none(),
            });
        }
        self.write(&mut BytesMut::from(&framed::encode(&(KEYS_FRAME, changes))[..])).await
    }

    /// Sends all apps once the cluster has had one, and then their changes.
    async fn send_apps(&mut self) -> io::Result<()> {
        if self.version < APPS || self.of.state.read().form() < FORM_6 {
            return Ok(());
        }
        let (apps, revision) = self.of.app_secrets.plain_apps();
        let mut anew = self.apps.is_none();
        let mut changes = apps.changes_since(&self.apps.replace(apps.clone()).unwrap_or_default());
        if !anew && !changes.is_empty() {
            // An app may have been removed with its keys, and even made again.
            self.send_keys().await?;
        }
        while anew || !changes.is_empty() {
            let last = changes.split_off(changes.len().saturating_sub(APPS_CHUNK));
            let frame = AppChanges { anew, more: !changes.is_empty(), revision, changes: last };
            self.write(&mut BytesMut::from(&framed::encode(&(APPS_FRAME, frame))[..])).await?;
            anew = false;
        }
        Ok(())
    }

    /// Sends every retained change after the cursor. Returns a sentence if the watch can't go on.
    async fn send_changes(&mut self) -> io::Result<Option<&'static str>> {
        loop {
            let Position { applied, restarts } = *self.position.borrow_and_update();
            // Revocations and keys go first, so that a watcher at a revision knows all tokens and
            // keys revoked before it.
            self.send_new_revocations().await?;
            self.send_new_keys().await?;
            self.send_apps().await?;
            if restarts != self.restarts {
                return Ok(Some("this node installed a snapshot"));
            }
            if self.cursor >= applied {
                return Ok(None);
            }
            self.lag.record((applied - self.cursor) as f64);
            let changes = match self.of.hub.after(self.cursor, GATHER) {
                Ok(changes) => changes,
                Err(CompactedError { floor }) => {
                    self.send(&WatchFrame::Compacted { oldest: floor }).await?;
                    return Err(io::Error::other("the watcher needs changes that are no longer retained"));
                }
            };
            let mut gathered = BytesMut::new();
            let mut sent = None;
            for change in &changes {
                if gathered.len() > GATHER_BYTES {
                    break;
                }
                gathered.put(change.frame());
                sent = Some(change.revision);
            }
            if !gathered.is_empty() {
                self.write(&mut gathered).await?;
            }
            match sent {
                Some(revision) => self.cursor = revision,
                // The revisions up to the applied one changed nothing.
                None => self.cursor = applied,
            }
        }
    }

    async fn tell_leader(&mut self, leader: Option<&Leader>) -> io::Result<()> {
        self.write(&mut BytesMut::from(&framed::encode(&(LEADER_FRAME, leader))[..])).await
    }

    async fn progress(&mut self, stamp: Option<u64>) -> io::Result<()> {
        self.send(&WatchFrame::Progress { revision: self.cursor, stamp }).await
    }

    /// Ends the watch and tells the watcher the reason.
    async fn end(&mut self, why: &str) -> io::Result<()> {
        self.send(&WatchFrame::Ended { why: why.to_owned() }).await?;
        Err(io::Error::other(why.to_owned()))
    }

    async fn send(&mut self, frame: &WatchFrame) -> io::Result<()> {
        self.write(&mut BytesMut::from(&framed::encode(frame)[..])).await
    }

    async fn write(&mut self, bytes: &mut BytesMut) -> io::Result<()> {
        match Deadline::after(WRITE_STALL).limit(framed::write_out(&mut self.writer, bytes)).await {
            Ok(written) => {
                self.said = Instant::now();
                written
            }
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the watcher does not read")),
        }
    }
}

/// Waits for the read that was begun, if any. The read goes on if another event comes first.
async fn until_confirmed(confirming: &mut Option<(Instant, Confirmation)>) -> (u64, Option<Revision>) {
    match confirming {
        Some((_, confirmation)) => confirmation.await,
        None => std::future::pending().await,
    }
}

/// First chunk of a snapshot: sessions and drained gateways.
pub(crate) fn sessions(frozen: &Directory) -> WatchFrame {
    let sessions = frozen.sessions().map(|live| (live.epoch, Arc::clone(live.session))).collect();
    let drains = frozen.drains().map(|(gateway, mark)| (Arc::clone(gateway), mark.clone())).collect();
    WatchFrame::SnapshotChunk { sessions, drains, connections: Vec::new() }
}

/// Next chunk of topics, if any are left.
pub(crate) fn topics(from: &mut impl Iterator<Item = Topic>) -> Option<WatchFrame> {
    let topics: Vec<_> = from.take(CHUNK).map(|Topic { topic, sessions }| (topic, sessions)).collect();
    (!topics.is_empty()).then_some(WatchFrame::SnapshotTopics(topics))
}

/// Chunk of the connections after `after`, and the id of the last one.
pub(crate) fn chunk(frozen: &Directory, after: Option<ConnectionId>) -> Option<(ConnectionId, WatchFrame)> {
    let connections: Vec<_> =
        frozen.scan(after).take(CHUNK).map(|live| (live.id, Arc::clone(&live.connection))).collect();
    let last = connections.last()?.0;
    Some((last, WatchFrame::SnapshotChunk { sessions: Vec::new(), drains: Vec::new(), connections }))
}
