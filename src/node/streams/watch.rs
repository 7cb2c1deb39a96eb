//! Watches: a snapshot, then every change, in order, at the watcher's own pace.
//!
//! *No copy goes back in time.* A watch sends nothing before a linearizable read that began after
//! the watcher connected. So all that it sends is at least as new as all that the watcher has from
//! other nodes: connections, keys, revocations, apps, members and the leader.

mod access;
mod writer;

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use metrics::Histogram;
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Directory, Revision, Topic};
use switchboard_raft::Raft;
use switchboard_runtime::net::framed::{Encoded, FrameReader};
use switchboard_runtime::net::{ReadHalf, WriteHalf};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::peer::{LIVELY, Stamp, WatchFrame, WatchFrom};
use switchboard_wire::versions::APPS;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::app_secrets::AppSecrets;
use crate::changes::hub::{CompactedError, Position, WatchHub};
use crate::log::replicated::ReplicatedDirectory;
use crate::log::url_cipher::UrlCipher;
use crate::log::view::LastConfirmedRead;
use crate::metrics::WatchGauge;
use crate::requests::members;
use access::SentAccess;
use writer::WatchWriter;

/// Maximum connections, or topics, in one chunk of a snapshot.
const CHUNK: usize = 1024;

/// Maximum memberships in one frame. With the longest texts, they take about a quarter of the
/// largest frame.
const MEMBERSHIPS_CHUNK: usize = 256;

/// Maximum changes gathered into one write, by number and by bytes.
const GATHER: usize = 256;
const GATHER_BYTES: usize = 256 << 10;

/// Longest silence on a watch, so that the watcher can tell an idle stream from a dead one.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Pause after a read that was not confirmed.
const CONFIRM_PAUSE: Duration = Duration::from_millis(20);

/// Reason for the end of a watch at a node without a majority.
const UNCONFIRMED: &str = "this node can't confirm what it knows";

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
    writer: WatchWriter,
    /// Revision up to which everything was sent.
    cursor: Revision,
    position: watch::Receiver<Position>,
    restarts: u64,
    lag: Histogram,
    version: u8,
    access: SentAccess,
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
        let mut writer = WatchWriter::new(writer);
        self.catch_up(version, &mut writer).await?;
        let position = self.hub.follow();
        let restarts = position.borrow().restarts;
        let cursor = match start {
            WatchFrom::Snapshot | WatchFrom::Sessions => 0,
            WatchFrom::After(revision) => revision,
        };
        let lag = metrics::histogram!("switchboard_watch_lag_revisions", "process" => Arc::clone(&self.process));
        let access = SentAccess::new(version);
        let mut watcher = Watcher { of: self, writer, cursor, position, restarts, lag, version, access };
        match start {
            WatchFrom::Snapshot => watcher.send_snapshot(true).await?,
            WatchFrom::Sessions => watcher.send_snapshot(false).await?,
            WatchFrom::After(_) => {}
        }
        watcher.follow(&mut stamps).await
    }

    /// Waits until this node has applied all that was committed before the call. Ends the watch if
    /// that takes longer than an election.
    async fn catch_up(&self, version: u8, writer: &mut WatchWriter) -> io::Result<()> {
        let deadline = Deadline::after(self.confirm_within);
        let confirmed = async {
            loop {
                let began = Instant::now();
                if self.raft.read_index().await.is_ok() {
                    self.confirmed.note(began);
                    return Ok(());
                }
                if let Some(why) = members::shut_out(&self.raft) {
                    return Err(why);
                }
                tokio::time::sleep(CONFIRM_PAUSE).await;
            }
        };
        tokio::pin!(confirmed);
        loop {
            match deadline.min(Deadline::after(PROGRESS_EVERY)).limit(&mut confirmed).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => return writer.end(&why).await,
                Err(_) if deadline.has_passed() => return writer.end(UNCONFIRMED).await,
                Err(_) if version >= LIVELY => writer.write([&Encoded::HEARTBEAT]).await?,
                Err(_) => {}
            }
        }
    }
}

impl Watcher<'_> {
    /// Sends the current state from a frozen copy, in chunks, with or without the connections.
    async fn send_snapshot(&mut self, with_connections: bool) -> io::Result<()> {
        let frozen = self.of.state.frozen();
        self.send_access().await?;
        self.writer.send(sessions(&frozen, self.of.state.urls())).await?;
        let mut of_topics = frozen.topics("");
        while let Some(chunk) = topics(&mut of_topics) {
            self.writer.send(chunk).await?;
        }
        drop(of_topics);
        let mut memberships =
            frozen.members().pairs().map(|(topic, epoch)| Topic { topic: Arc::clone(topic), sessions: vec![*epoch] });
        while self.version >= APPS
            && let Some(chunk) = topics(&mut memberships.by_ref().take(MEMBERSHIPS_CHUNK))
        {
            self.writer.send(chunk).await?;
        }
        let mut after = None;
        while with_connections && let Some((last, chunk)) = chunk(&frozen, after) {
            self.writer.send(chunk).await?;
            after = Some(last);
        }
        self.cursor = frozen.revision();
        self.writer.send(WatchFrame::SnapshotEnd { revision: self.cursor }).await
    }

    /// Sends changes as they come, and answers stamps.
    async fn follow(&mut self, stamps: &mut FrameReader<ReadHalf>) -> io::Result<()> {
        let mut newest_stamp: Option<u64> = None;
        let mut confirming: Option<(Instant, Confirmation)> = None;
        let mut status = self.of.raft.status_changes();
        status.mark_changed();
        let (mut known, mut leader) = (Vec::new(), None);
        loop {
            if self.of.confirmed.age().is_none_or(|age| age > self.of.confirm_within) {
                return self.writer.end(UNCONFIRMED).await;
            }
            if let Some(why) = self.send_changes().await? {
                return self.writer.end(why).await;
            }
            if confirming.is_none() {
                confirming = newest_stamp.take().map(|stamp| (Instant::now(), self.confirm(stamp)));
            }
            tokio::select! {
                changed = self.position.changed() => {
                    if changed.is_err() {
                        return self.writer.end("this node is shutting down").await;
                    }
                }
                changed = status.changed() => {
                    if changed.is_err() {
                        return self.writer.end("this node is shutting down").await;
                    }
                    if let Some(why) = members::shut_out(&self.of.raft) {
                        return self.writer.end(&why).await;
                    }
                    let members = members::addresses(&self.of.raft);
                    if members != known {
                        self.writer.send(WatchFrame::Members(members.clone())).await?;
                        known = members;
                    }
                    if let Some(leads) = members::leader(&self.of.raft)
                        && self.version >= LIVELY
                        && leader.as_ref() != Some(&leads)
                    {
                        leader = Some(leads.clone());
                        self.writer.send(WatchMessage::Leader(leads)).await?;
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
                () = tokio::time::sleep_until(self.writer.written_at() + PROGRESS_EVERY) => self.progress(None).await?,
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
            return self.writer.end(why).await;
        }
        debug_assert!(self.cursor >= seen, "a read index is applied before it is given");
        self.progress(Some(stamp)).await
    }

    /// Sends the changes of revocations, keys and apps.
    async fn send_access(&mut self) -> io::Result<()> {
        self.access.update(&self.of.state, &self.of.app_secrets, &mut self.writer).await
    }

    /// Sends every retained change after the cursor. Returns a sentence if the watch can't go on.
    async fn send_changes(&mut self) -> io::Result<Option<&'static str>> {
        loop {
            let Position { applied, restarts } = *self.position.borrow_and_update();
            // Revocations and keys go first, so that a watcher at a revision knows all tokens and
            // keys revoked before it.
            self.send_access().await?;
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
                    self.writer.send(WatchFrame::Compacted { oldest: floor }).await?;
                    return Err(io::Error::other("the watcher needs changes that are no longer retained"));
                }
            };
            let mut bytes = 0;
            let fit = changes.iter().take_while(|change| {
                let has_room = bytes <= GATHER_BYTES;
                bytes += if has_room { change.frame().len() } else { 0 };
                has_room
            });
            let gathered = &changes[..fit.count()];
            let Some(last) = gathered.last() else {
                // The revisions up to the applied one changed nothing.
                self.cursor = applied;
                continue;
            };
            let frames: Vec<_> = gathered.iter().map(|change| change.frame()).collect();
            self.writer.write(frames).await?;
            self.cursor = last.revision;
        }
    }

    async fn progress(&mut self, stamp: Option<u64>) -> io::Result<()> {
        self.writer.send(WatchFrame::Progress { revision: self.cursor, stamp }).await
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
pub(crate) fn sessions(frozen: &Directory, urls: &UrlCipher) -> WatchFrame {
    let sessions = frozen.sessions().map(|live| (live.epoch, urls.plain_session(live.session))).collect();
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
