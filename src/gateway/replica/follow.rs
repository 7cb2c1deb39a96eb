//! Follower of a watch: applies its frames, sends stamps, and asks another node after a failure.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Event, Members, Revision};
use switchboard_peer::{Directory, WatchStream};
use switchboard_push::view::View;
use switchboard_runtime::chance;
use switchboard_wire::peer::{FoundUser, FoundUsers, Stamp, WatchFrame, WatchFrom};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::lru::RecentChanges;
use super::store::Writer;
use super::{MemberChange, Replica};

/// Interval between stamps. It limits how precisely a cached read knows its age.
const STAMP_EVERY: Duration = Duration::from_millis(200);

/// Stamps in flight at most. Further callers share the next one.
const STAMPS_UNDER_WAY: usize = 4;

/// Connections of ended sessions that are freed between two frames: well under a millisecond of
/// work.
const RECLAIM_SLICE: usize = 512;

/// Answers that are newer than the shown state and wait for it. Further users are looked up again.
const EARLY_MAX: usize = 1024;

/// First and longest pause before another node is asked.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// Reason why a watch ended.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WatchEnd {
    #[error("what was asked for is no longer held; starting again with a snapshot")]
    Compacted,
    #[error("{0}")]
    Node(String),
}

/// News of the directory for the rest of the gateway.
#[derive(Debug)]
pub(crate) enum WatchNews<'a> {
    /// Changes at this revision. They may be repeated.
    Changes(Revision, &'a [Event]),
    /// A snapshot replaced the state, so changes may have been missed.
    Gap,
    /// New members of presence channels, with the changes that led to them, unless a snapshot did.
    Members(&'a Members, Option<&'a [MemberChange]>),
}

/// Call that passes news on, before the replica shows the changes.
type Tell = Box<dyn Fn(WatchNews<'_>) + Send + Sync>;

/// Applies the frames of a watch to the replica. A snapshot is built aside. Readers see it when it
/// is complete and not older than the shown state, so that reads never go back.
pub(super) struct WatchFollower {
    replica: Arc<Replica>,
    shown: Writer,
    aside: Option<PendingSnapshot>,
    /// Answers to the lookups of a partial replica that are newer than the shown state. `recent`
    /// has the users of the latest changes.
    early: VecDeque<FoundUsers>,
    recent: RecentChanges,
    needs_snapshot: bool,
    under_way: VecDeque<u64>,
    /// Learns the addresses of the directory nodes.
    directory: Directory,
    tell: Option<Tell>,
}

#[derive(Debug)]
struct PendingSnapshot {
    writer: Writer,
    complete: bool,
}

impl WatchFollower {
    pub(super) fn new(replica: Arc<Replica>, directory: Directory) -> Self {
        Self {
            shown: replica.empty(),
            replica,
            aside: None,
            early: VecDeque::new(),
            recent: RecentChanges::default(),
            needs_snapshot: true,
            under_way: VecDeque::new(),
            directory,
            tell: None,
        }
    }

    /// Calls `tell` with all news.
    fn telling(self, tell: impl Fn(WatchNews<'_>) + Send + Sync + 'static) -> Self {
        Self { tell: Some(Box::new(tell)), ..self }
    }

    /// Position at which the next watch begins.
    pub(super) fn begin(&mut self) -> WatchFrom {
        self.under_way.clear();
        match &self.aside {
            Some(aside) if aside.complete => return WatchFrom::After(aside.writer.store.revision()),
            _ => self.aside = None,
        }
        match self.needs_snapshot {
            true if self.replica.holds_all() => WatchFrom::Snapshot,
            true => WatchFrom::Sessions,
            false => WatchFrom::After(self.shown.store.revision()),
        }
    }

    /// Takes the next frame of the watch.
    pub(super) fn take(&mut self, frame: WatchFrame) -> Result<(), WatchEnd> {
        match frame {
            WatchFrame::SnapshotChunk { sessions, drains, connections } => {
                self.aside().writer.load(sessions, drains, connections);
            }
            WatchFrame::SnapshotTopics(topics) => self.aside().writer.load_topics(topics),
            WatchFrame::SnapshotEnd { revision } => {
                let aside = self.aside();
                aside.writer.advance(revision);
                aside.complete = true;
                self.recent.begin(revision);
                self.needs_snapshot = false;
                self.replica.reachability.note_gap();
                self.show_if_newer();
                self.tell(WatchNews::Gap);
            }
            WatchFrame::Events { revision, events, .. } => {
                self.tell(WatchNews::Changes(revision, &events));
                if revision > self.writer().store.revision() {
                    self.replica.departed.note(&events);
                    self.replica.reachability.note(&events);
                    self.note(revision, &events);
                    self.writer().apply(revision, events);
                }
                self.show_if_newer();
            }
            WatchFrame::Progress { revision, stamp } => {
                self.writer().advance(revision);
                self.show_if_newer();
                if let (Some(stamp), None) = (stamp, &self.aside) {
                    self.under_way.retain(|sent| *sent > stamp);
                    self.replica.echo(stamp);
                }
            }
            WatchFrame::Compacted { .. } => {
                self.needs_snapshot = true;
                self.aside = None;
                return Err(WatchEnd::Compacted);
            }
            WatchFrame::Ended { why } => return Err(WatchEnd::Node(why)),
            WatchFrame::Members(nodes) => self.directory.learn(nodes),
        }
        self.take_answers();
        Ok(())
    }

    fn tell(&self, news: WatchNews<'_>) {
        if let Some(tell) = &self.tell {
            tell(news);
        }
    }

    fn note(&mut self, revision: Revision, events: &[Event]) {
        if !self.replica.holds_all() {
            events.iter().filter_map(Event::user).for_each(|user| self.recent.note(revision, user));
        }
    }

    /// Stores the answers to lookups. An answer shows the state at its revision. So it is stored
    /// when the replica shows that revision, unless the user has changed since. Its asker has
    /// received it in any case.
    pub(super) fn take_answers(&mut self) {
        let Some(asked) = &self.replica.asked else { return };
        self.early.extend(asked.take());
        if self.early.is_empty() || self.aside.is_some() {
            self.early.truncate(EARLY_MAX);
            return;
        }
        let shown = self.shown.store.revision();
        let (due, early): (VecDeque<_>, _) =
            std::mem::take(&mut self.early).into_iter().partition(|answer| answer.revision <= shown);
        self.early = early;
        self.early.truncate(EARLY_MAX);
        for FoundUsers { revision, users, .. } in due {
            // The answer is too old. Its users are looked up again if they are still wanted.
            let Some(changed) = self.recent.changed_after(revision) else { continue };
            for FoundUser { user, connections } in users {
                if let Some(user) = user.filter(|user| !changed.contains(&**user)) {
                    self.shown.hold(&user, &connections);
                }
            }
        }
    }

    fn aside(&mut self) -> &mut PendingSnapshot {
        let replica = &self.replica;
        self.aside.get_or_insert_with(|| PendingSnapshot { writer: replica.empty(), complete: false })
    }

    /// Frees at most `limit` connections of ended sessions.
    pub(super) fn reclaim(&mut self, limit: usize) {
        self.shown.reclaim(limit);
    }

    fn writer(&mut self) -> &mut Writer {
        match &mut self.aside {
            Some(aside) => &mut aside.writer,
            None => &mut self.shown,
        }
    }

    fn show_if_newer(&mut self) {
        let shown = self.shown.store.revision();
        if let Some(aside) = self.aside.take_if(|aside| aside.complete && aside.writer.store.revision() >= shown) {
            self.shown = aside.writer;
            self.shown.presence.changes = None;
            self.show_members(None);
            self.replica.show(&self.shown.store);
        } else if let Some(changes) = self.shown.presence.changes.take() {
            self.show_members(Some(&changes));
        }
        self.replica.tell_drains(&self.shown.store.drains());
        self.replica.tell_revision(self.shown.store.revision());
    }

    fn show_members(&self, changes: Option<&[MemberChange]>) {
        let members = &self.shown.presence.members;
        self.replica.members.store(Arc::new(members.clone()));
        self.tell(WatchNews::Members(members, changes));
    }

    async fn run(&mut self, mut watch: WatchStream) -> Result<(), WatchEnd> {
        let lost = |error: std::io::Error| WatchEnd::Node(error.to_string());
        let stamper = watch.stamper();
        let mut beat = interval(chance::jittered(STAMP_EVERY, 0.1));
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let replica = Arc::clone(&self.replica);
        let answered = async || match &replica.asked {
            Some(asked) => asked.answered.notified().await,
            None => std::future::pending().await,
        };
        loop {
            let wants_stamp = tokio::select! {
                frame = watch.next() => {
                    self.take(frame.map_err(lost)?)?;
                    while let Some(frame) = watch.buffered().map_err(lost)? {
                        self.take(frame)?;
                        tokio::task::consume_budget().await;
                    }
                    false
                }
                _ = beat.tick() => true,
                () = answered() => {
                    self.take_answers();
                    false
                }
                () = replica.wanted.notified(), if self.under_way.len() < STAMPS_UNDER_WAY => true,
                () = replica.reachability.read_is_due(), if self.under_way.len() < STAMPS_UNDER_WAY => true,
                () = tokio::task::yield_now(), if self.shown.holds_dead() => {
                    self.reclaim(RECLAIM_SLICE);
                    false
                }
            };
            if wants_stamp {
                let stamp = replica.take_stamp();
                if stamper.try_send(Stamp(stamp)) {
                    self.under_way.push_back(stamp);
                    // Without a quorum no stamp comes back, and only the newest ones matter.
                    while self.under_way.len() > 2 * STAMPS_UNDER_WAY {
                        self.under_way.pop_front();
                    }
                }
            }
        }
    }
}

/// Follows the directory until `stop`, from one node after another. Calls `tell` with all news.
pub(crate) async fn follow(
    replica: Arc<Replica>,
    directory: Directory,
    tell: impl Fn(WatchNews<'_>) + Send + Sync + 'static,
    stop: CancellationToken,
) {
    let mut follower = WatchFollower::new(replica, directory.clone()).telling(tell);
    let mut pause = PAUSE.0;
    let endless = async {
        loop {
            let (before, began) = (follower.replica.revision(), Instant::now());
            match directory.watch(follower.begin()).await {
                Ok(watch) => {
                    let node = watch.node().to_owned();
                    let ended = follower.run(watch).await;
                    let why = ended.err().map_or_else(String::new, |ended| ended.to_string());
                    let revision = follower.replica.revision();
                    follower.replica.health.note_trouble(format!("its latest watch, at {node}, ended: {why}"));
                    // Without a quorum one watch after another ends, and /readyz shows why.
                    if revision > before {
                        tracing::info!(%node, %why, revision, "a watch ended; asking another node");
                    } else {
                        tracing::debug!(%node, %why, revision, "a watch ended without a change; asking another node");
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "a directory node does not offer a watch");
                    follower
                        .replica
                        .health
                        .note_trouble(format!("the last node that it asked offers no watch: {error}"));
                }
            }
            // A node without a majority holds a watch for a while, and serves it as soon as it can.
            let is_worth_it = follower.replica.revision() > before || began.elapsed() >= PAUSE.1;
            pause = if is_worth_it { PAUSE.0 } else { (pause * 2).min(PAUSE.1) };
            tokio::time::sleep(chance::jittered(pause, 0.5)).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = endless => {}
    }
}
