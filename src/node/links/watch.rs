//! Watches: a snapshot, then every change, in order, at the watcher's own pace.
//!
//! *No copy goes back in time.* A watch sends nothing before a linearizable read that began after
//! the watcher connected. So all that it sends is at least as new as all that the watcher has from
//! other nodes: connections, keys, revocations, apps, rules, members and the leader.

mod access;
pub(crate) mod load;
pub(crate) mod lookups;
pub(crate) mod snapshot;
mod stamps;
mod writer;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use metrics::Histogram;
use switchboard_deadline::Deadline;
use switchboard_directory::Revision;
use switchboard_peer::InnerWatch;
use switchboard_raft::Raft;
use switchboard_runtime::net::framed::{Encoded, FrameReader};
use switchboard_runtime::net::{ReadHalf, Stream, WriteHalf};
use switchboard_wire::frames::{WatchMessage, WatcherFrame};
use switchboard_wire::peer::{FRAME_BYTES_MAX, Leader, WatchFrame, WatchFrom};
use switchboard_wire::watch::{
    LAST_SEEN_UNDER_WAY, LastSeenAnswer, LastSeenRequest, WatchAnswer, WatchRequest,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::app_secrets::AppSecrets;
use crate::changes::hub::{CompactedError, Position, WatchHub};
use crate::changes::interests::Interest;
use crate::log::replicated::ReplicatedDirectory;
use crate::log::view::LastConfirmedRead;
use crate::metrics::WatchGauge;
use crate::requests::members;
use access::SentAccess;
use load::{Load, PAGE_BYTES};
use stamps::PendingStamps;
use writer::WatchWriter;

/// Changes that are read from the hub at a time.
const CHANGES_PER_READ: usize = 256;

/// Maximum revisions that a watcher waits for. It learns of further ones with the next stamp.
const AWAITED_MAX: usize = 1024;

/// Longest silence on a watch, so that the watcher can tell an idle link from a dead one.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// Longest wait for the first request, which a watcher sends at once.
const BEGIN_WITHIN: Duration = Duration::from_secs(5);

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

/// State of one watch.
struct Watcher<'a> {
    watches: &'a Watches,
    writer: WatchWriter,
    /// Revision up to which everything was sent.
    cursor: Revision,
    /// Revisions of which the watcher wants to learn, even without a change.
    awaited: BTreeSet<Revision>,
    interest: Interest,
    stamps: PendingStamps,
    /// Requests that wait for the read of their stamp, in order.
    last_seen: VecDeque<LastSeenRequest>,
    load: Load,
    /// Members that the watcher knows.
    sent_members: Vec<String>,
    /// Leader that the watcher knows.
    sent_leader: Option<Leader>,
    position: watch::Receiver<Position>,
    restarts: u64,
    lag: Histogram,
    access: SentAccess,
}

impl Watches {
    /// Opens a watch for the gateway in this process.
    pub(crate) fn open_inner(&self, start: WatchFrom) -> InnerWatch {
        let (stream, own_end) = Stream::pipe();
        let (reader, writer) = own_end.into_split();
        let requests = FrameReader::new(reader, FRAME_BYTES_MAX);

        let watches = self.clone();
        let server = async move {
            let error = watches.serve(start, requests, writer).await.err();
            tracing::debug!(error = error.map(display), "the inner watch ended");
        };
        InnerWatch {
            stream,
            cluster: super::cluster_mark(&self.raft),
            server: Box::pin(server),
        }
    }

    /// Serves one watch until its link ends or this node can't go on.
    pub(crate) async fn serve(
        &self,
        start: WatchFrom,
        mut requests: FrameReader<ReadHalf>,
        writer: WriteHalf,
    ) -> io::Result<()> {
        let _watching = WatchGauge::begin(&self.process);
        let mut writer = WatchWriter::new(writer);
        self.catch_up(&mut writer).await?;
        read_begin(&mut requests).await?;

        let position = self.hub.follow();
        let restarts = position.borrow().restarts;
        let cursor = match start {
            WatchFrom::Sessions => 0,
            WatchFrom::After(revision) => revision,
        };
        let lag = metrics::histogram!(
            "switchboard_watch_lag_revisions",
            "process" => Arc::clone(&self.process)
        );
        let mut watcher = Watcher {
            watches: self,
            writer,
            cursor,
            awaited: BTreeSet::new(),
            interest: Interest::new(&self.hub.interests),
            stamps: PendingStamps::default(),
            last_seen: VecDeque::new(),
            load: Load::default(),
            sent_members: Vec::new(),
            sent_leader: None,
            position,
            restarts,
            lag,
            access: SentAccess::default(),
        };

        if start == WatchFrom::Sessions {
            watcher.send_snapshot().await?;
        }

        let ended = watcher.follow(&mut requests).await;
        // Dropping a large filter would forget all its names without a break for other tasks.
        while watcher.interest.forget_some() {
            tokio::task::yield_now().await;
        }
        ended
    }

    /// Waits until this node has applied all that was committed before the call. Ends the watch if
    /// that takes longer than an election.
    async fn catch_up(&self, writer: &mut WatchWriter) -> io::Result<()> {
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
            let next_heartbeat = deadline.min(Deadline::after(PROGRESS_EVERY));
            match next_heartbeat.limit(&mut confirmed).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(why)) => return writer.end(&why).await,
                Err(_) if deadline.has_passed() => return writer.end(UNCONFIRMED).await,
                // Heartbeats keep the watcher from taking the link for dead during the wait.
                Err(_) => {
                    writer.send_frame(&Encoded::HEARTBEAT).await?;
                    writer.flush().await?;
                }
            }
        }
    }
}

impl Watcher<'_> {
    /// Sends the sessions from a frozen copy of the state.
    async fn send_snapshot(&mut self) -> io::Result<()> {
        let frozen = self.watches.state.frozen();
        self.send_access().await?;
        self.writer
            .send(snapshot::sessions(&frozen, self.watches.state.urls()))
            .await?;
        if let Some(attachments) = snapshot::attachments(&frozen) {
            self.writer.send(attachments).await?;
        }

        self.cursor = frozen.revision();
        self.writer
            .send(WatchFrame::SnapshotEnd {
                revision: self.cursor,
            })
            .await
    }

    /// Sends changes as they come, and answers requests. All frames of one turn share a write.
    async fn follow(&mut self, requests: &mut FrameReader<ReadHalf>) -> io::Result<()> {
        let mut status = self.watches.raft.status_changes();
        // The watcher gets the members and the leader at once, without a change.
        status.mark_changed();
        let mut echo = None;
        let mut is_silent = false;

        loop {
            let age = self.watches.confirmed.age();
            if age.is_none_or(|age| age > self.watches.confirm_within) {
                return self.writer.end(UNCONFIRMED).await;
            }

            // Changes go first: the echo of a stamp says that the watcher has all up to its read.
            self.send_changes(Revision::MAX).await?;
            if let Some(stamp) = echo {
                self.send_last_seen(stamp).await?;
            }

            let is_awaited = self.awaited.extract_if(..=self.cursor, |_| true).count() > 0;
            if is_silent || is_awaited || echo.is_some() {
                is_silent = false;
                self.writer
                    .send(WatchFrame::Progress {
                        revision: self.cursor,
                        stamp: echo.take(),
                    })
                    .await?;
            }
            self.writer.flush().await?;

            // A watcher with a filter sleeps through the revisions that do not concern it.
            let follows_all = !self.interest.is_filtering() || !self.awaited.is_empty();
            tokio::select! {
                Ok(()) = self.position.changed(), if follows_all => {}
                () = self.interest.woken() => {}
                changed = status.changed() => match changed {
                    Ok(()) => self.send_group().await?,
                    Err(_) => return self.writer.end("this node is shutting down").await,
                },
                request = requests.next() => {
                    let Some(request) = request? else { return Ok(()) };
                    self.handle(request).await?;

                    // Requests that have arrived together are answered in one turn.
                    while let Some(request) = requests.buffered()?
                    {
                        self.handle(request).await?;
                        tokio::task::consume_budget().await;
                    }
                }
                () = tokio::task::yield_now(), if self.load.is_due() => self.send_page().await?,
                stamp = self.stamps.confirmed(self.watches) => echo = Some(stamp),
                () = tokio::time::sleep_until(self.writer.written_at() + PROGRESS_EVERY) => {
                    is_silent = true;
                }
            }
        }
    }

    /// Sends the changes of the members and of the leader.
    async fn send_group(&mut self) -> io::Result<()> {
        if let Some(why) = members::shut_out(&self.watches.raft) {
            return self.writer.end(&why).await;
        }

        let members = members::addresses(&self.watches.raft);
        if members != self.sent_members {
            self.writer
                .send(WatchFrame::Members(members.clone()))
                .await?;
            self.sent_members = members;
        }

        if let Some(leader) = members::leader(&self.watches.raft)
            && self.sent_leader.as_ref() != Some(&leader)
        {
            self.sent_leader = Some(leader.clone());
            self.writer.send(WatchMessage::Leader(leader)).await?;
        }
        Ok(())
    }

    async fn handle(&mut self, frame: WatcherFrame) -> io::Result<()> {
        let request = match frame {
            WatcherFrame::Request(request) => request,
            WatcherFrame::Page(request) => {
                self.load.grant(request);
                return Ok(());
            }
            WatcherFrame::LastSeen(_) if self.last_seen.len() == LAST_SEEN_UNDER_WAY => {
                return self.writer.end("too many stamps with users wait").await;
            }
            WatcherFrame::LastSeen(request) => {
                let stamp = WatchRequest::Stamp(request.stamp);
                self.last_seen.push_back(request);
                stamp
            }
        };

        let state = &self.watches.state;
        match request {
            WatchRequest::Stamp(stamp) => self.stamps.add(stamp, true),
            WatchRequest::IdleStamp(stamp) => self.stamps.add(stamp, false),
            WatchRequest::Reach(revision) => {
                self.awaited.insert(revision);
                if self.awaited.len() > AWAITED_MAX {
                    self.awaited.pop_last();
                }
            }
            WatchRequest::Find { whom, keep } => {
                let (found, gap) = lookups::answer(
                    &state.read(),
                    state.former_connections(),
                    whom,
                    keep.then_some(&mut self.interest),
                );
                if let Some(gap) = gap {
                    self.answer(WatchAnswer::FormerGap(gap)).await?;
                }
                self.answer(found).await?;
            }
            WatchRequest::FindTopics { topics, keep } => {
                let parts = lookups::topics(
                    &state.read(),
                    &state.reachability,
                    &topics,
                    keep.then_some(&mut self.interest),
                );
                for part in parts {
                    self.answer(part).await?;
                }
            }
            WatchRequest::Begin { .. } => {
                return self.writer.end("the watch has begun already").await;
            }
            WatchRequest::Keep(names) => self.interest.keep(&names),
            WatchRequest::Forget(names) => self.interest.forget(&names),
            WatchRequest::Filter(gateway) => self.interest.filter(gateway),
        }
        Ok(())
    }

    /// Sends an answer at its place among the changes.
    async fn answer(&mut self, answer: WatchAnswer) -> io::Result<()> {
        let revision = match &answer {
            WatchAnswer::FoundTopics { revision, .. } => *revision,
            WatchAnswer::Found { users, .. } => users.revision,
            WatchAnswer::TooMany | WatchAnswer::FormerGap(_) => self.cursor,
            WatchAnswer::Reserved0(none) | WatchAnswer::Reserved4(none) => match *none {},
        };

        self.move_to(revision).await?;
        self.writer.send(WatchMessage::Answer(answer)).await
    }

    /// Answers the requests whose stamps are confirmed with this one.
    async fn send_last_seen(&mut self, confirmed: u64) -> io::Result<()> {
        while let Some(request) = self.last_seen.pop_front_if(|next| next.stamp <= confirmed) {
            let users = Vec::from_iter(request.users.iter().map(|user| &**user));
            let answer = LastSeenAnswer {
                revision: self.cursor,
                // The watcher asks for missing times with a request, which can wait.
                times: self.watches.hub.final_last_seen(&users).unwrap_or_default(),
            };
            self.writer.send(WatchMessage::LastSeen(answer)).await?;
        }
        Ok(())
    }

    /// Sends the next page of the load at its place among the changes.
    async fn send_page(&mut self) -> io::Result<()> {
        let Some(page) = self
            .load
            .next_page(&self.watches.state.frozen(), PAGE_BYTES)
        else {
            return Ok(());
        };

        self.move_to(page.revision).await?;
        self.writer.send(WatchMessage::Page(page)).await
    }

    /// Sends the changes up to exactly this applied revision.
    async fn move_to(&mut self, revision: Revision) -> io::Result<()> {
        if revision < self.cursor {
            return self.writer.end("this node is behind the watcher").await;
        }

        if revision > self.cursor {
            self.watches.hub.reached(revision).await;
            self.send_changes(revision).await?;
        }
        Ok(())
    }

    /// Sends the changes of revocations, keys, apps and rules.
    async fn send_access(&mut self) -> io::Result<()> {
        self.access
            .update(
                &self.watches.state,
                &self.watches.app_secrets,
                &mut self.writer,
            )
            .await
    }

    /// Sends the changes after the cursor that are published now, up to `limit`.
    async fn send_changes(&mut self, limit: Revision) -> io::Result<()> {
        // A routed change wakes its watchers before it moves the position.
        let routed = if self.interest.is_filtering() {
            self.watches.hub.interests.latest()
        } else {
            0
        };
        let Position { applied, restarts } = *self.position.borrow_and_update();
        if restarts != self.restarts {
            return self.writer.end("this node installed a snapshot").await;
        }

        // Revocations and keys go first, so that a watcher at a revision knows all tokens and keys
        // revoked before it.
        self.send_access().await?;

        let until = applied.max(routed).min(limit);
        if self.cursor < until {
            self.lag.record((until - self.cursor) as f64);
        }
        while self.cursor < until {
            match self.interest.take(self.cursor, until) {
                Ok(wanted) => {
                    for change in wanted {
                        self.writer.send_frame(&change.into_frame()).await?;
                    }
                    self.cursor = until;
                }
                // The watcher has no filter, or its inbox begins after the cursor.
                Err(until) => self.send_retained(until).await?,
            }
        }
        Ok(())
    }

    /// Sends some of the retained changes after the cursor, up to `until`.
    async fn send_retained(&mut self, until: Revision) -> io::Result<()> {
        let hub = &self.watches.hub;
        let mut changes = match hub.for_replicas_after(self.cursor, CHANGES_PER_READ) {
            Ok(changes) => changes,
            Err(CompactedError { floor }) => {
                let why = "the watcher needs changes that are no longer retained";
                return self
                    .writer
                    .end_with(WatchFrame::Compacted { oldest: floor }, why)
                    .await;
            }
        };

        changes.retain(|change| change.revision <= until);
        for change in changes.iter().filter(|change| change.concerns_replicas()) {
            self.writer.send_frame(&change.frame()).await?;
        }

        // After a full read, more changes up to `until` may follow.
        self.cursor = changes
            .get(CHANGES_PER_READ - 1)
            .map_or(until, |last| last.revision);
        Ok(())
    }
}

/// Reads the first request of a watcher.
async fn read_begin(from: &mut FrameReader<ReadHalf>) -> io::Result<()> {
    let first = Deadline::after(BEGIN_WITHIN).limit(from.next()).await;
    match first.map_err(|_| io::ErrorKind::TimedOut)?? {
        Some(WatcherFrame::Request(WatchRequest::Begin {
            asks_for_topics: true,
        })) => Ok(()),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the watcher has not begun its watch",
        )),
    }
}
