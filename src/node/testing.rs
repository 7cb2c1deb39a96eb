//! Directory node without a log, for tests: state machine, retained changes, feeds and watches.
//! Tests drive each part step by step.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::changes::closed_connections::RetainedSessionEnd;
#[cfg(test)]
use crate::changes::hub::RetentionStats;
use crate::changes::hub::{Retention, WatchHub};
use crate::changes::interests::Interest;
use crate::changes::owners::Owners;
use crate::changes::segment::Segment;
use crate::feed::{Feeds, history};
use crate::links::watch::load::Load;
use crate::links::watch::{lookups, snapshot};
use switchboard_api::{Feed, FeedError, FeedRequest, History};
use switchboard_directory::{Applied, Directory, Entry, Revision};
use switchboard_push::view::{FormerConnections, Reachability};
use switchboard_wire::frames::WatchMessage;
use switchboard_wire::pages::{PackedPage, PageRequest};
use switchboard_wire::peer::WatchFrame;
use switchboard_wire::watch::{WatchAnswer, WatchRequest};

/// Longest time that the node serves feeds without a confirmed read.
pub(crate) const CONFIRM_WITHIN: Duration = Duration::from_secs(2);

/// Directory node without a log. With a small retention limit it compacts early.
pub struct LoneNode {
    pub directory: Directory,
    hub: Arc<WatchHub>,
    feeds: Arc<Feeds>,
}

/// Filter and load of a watch at a [`LoneNode`].
pub struct LoneFilter(Interest, Load);

impl LoneNode {
    pub fn new(retain_events: usize) -> Self {
        Self::with(Retention {
            events: retain_events,
            bytes: usize::MAX,
        })
    }

    /// Replaces the node by a new one that also limits retained changes to `bytes`.
    pub fn retaining_bytes(self, bytes: usize) -> Self {
        Self::with(Retention {
            bytes,
            ..self.hub.retention()
        })
    }

    fn with(retention: Retention) -> Self {
        let hub = Arc::new(WatchHub::new(retention));
        let feeds = Feeds {
            hub: Arc::clone(&hub),
            confirmed: Arc::default(),
            confirm_within: CONFIRM_WITHIN,
            process: "test".into(),
        };
        feeds.confirmed.note(Instant::now());

        Self {
            directory: Directory::new(),
            hub,
            feeds: Arc::new(feeds),
        }
    }

    pub fn apply(&mut self, revision: Revision, entry: &Entry) -> Applied {
        let applied = self.directory.apply(revision, entry);
        if entry.is_tick() {
            self.hub.retain_tick(revision, entry.at_ms);
        }
        self.hub.publish(
            revision,
            entry.at_ms,
            applied.events.clone(),
            RetainedSessionEnd::all(applied.ends.clone(), &[]),
            applied.member_events.clone(),
            Owners::default(),
        );
        applied
    }

    /// Like [`Self::apply`], without copies for the caller.
    pub fn publish_entry(&mut self, revision: Revision, entry: &Entry) {
        let applied = self.directory.apply(revision, entry);
        self.publish(revision, applied);
    }

    /// Publishes the result of an entry that the caller has applied.
    pub fn publish(&mut self, revision: Revision, applied: Applied) {
        let ends = RetainedSessionEnd::all(applied.ends, &[]);
        self.hub.publish(
            revision,
            1,
            applied.events,
            ends,
            applied.member_events,
            Owners::default(),
        );
    }

    /// Moves the node past an entry without a command.
    pub fn advance(&mut self, revision: Revision) {
        self.directory.advance(revision);
        self.hub.advance(revision);
    }

    /// Installs a snapshot.
    pub fn install(&mut self, state: Directory) {
        self.hub.restart(state.revision());
        self.hub.end_backfill(state.revision());
        self.directory = state;
    }

    /// Takes the changes before its snapshot from a node that has applied them.
    pub fn backfill_from(&self, other: &Self) {
        let mut gap = self.hub.gap();
        while let Some(until) = gap.wanted()
            && until <= other.directory.revision()
            && let Some(segment) = other.hub.segment(until.saturating_sub(5), until)
        {
            gap.add(Segment::decode(&segment.encode(), until).expect("it was just encoded"));
        }
        self.hub.fill(gap);
    }

    /// Records that a quorum confirmed a read now.
    pub fn confirm(&self) {
        self.feeds.confirmed.note(Instant::now());
    }

    /// Time since the last confirmed read.
    pub fn unconfirmed_for(&self) -> Duration {
        self.feeds.confirmed.age().expect("it began with one")
    }

    /// Completes the background work of the hub.
    pub async fn settle(&self) {
        self.hub.settle_all().await.expect("the runtime goes on");
    }

    /// Shared state of the node's feeds.
    #[cfg(test)]
    pub(super) fn feeds(&self) -> Arc<Feeds> {
        Arc::clone(&self.feeds)
    }

    pub fn feed(&self, request: FeedRequest) -> Result<Feed, FeedError> {
        self.feeds.open(request)
    }

    pub async fn history(&self, user: &str) -> History {
        let (history, _) = history::of(&self.hub, user, self.directory.revision()).await;
        history
    }

    pub fn last_seen(&self, user: &str) -> Option<u64> {
        self.hub.last_seen(&[user])[0]
    }

    /// Creates the filter of a new watch.
    pub fn filter(&self) -> LoneFilter {
        LoneFilter(Interest::new(&self.hub.interests), Load::default())
    }

    /// Watch frames with the changes after `cursor`, for at most `limit` retained revisions, and a
    /// progress frame if no later one has changes. The error is the floor: changes up to that
    /// revision are no longer retained.
    pub fn frames(
        &self,
        filter: &LoneFilter,
        cursor: Revision,
        limit: usize,
    ) -> Result<Vec<WatchFrame>, Revision> {
        let applied = self.directory.revision();
        if cursor >= applied {
            return Ok(Vec::new());
        }

        let (frames, until): (Vec<_>, _) = match filter.0.take(cursor, applied) {
            Ok(routed) => (
                routed
                    .into_iter()
                    .map(|change| change.into_frame())
                    .collect(),
                Some(applied),
            ),
            Err(until) => {
                let mut changes = self
                    .hub
                    .for_replicas_after(cursor, limit)
                    .map_err(|compacted| compacted.floor)?;
                changes.retain(|change| change.revision <= until);
                let progress = match changes.last() {
                    Some(last) if last.concerns_replicas() => None,
                    Some(last) => Some(last.revision),
                    None => Some(until),
                };

                changes.retain(|change| change.concerns_replicas());
                (
                    changes.iter().map(|change| change.frame()).collect(),
                    progress,
                )
            }
        };

        let frames = frames.iter().map(|frame| match frame.decoded() {
            WatchMessage::Directory(frame) => frame,
            other => unreachable!("a change is no {other:?}"),
        });
        Ok(frames
            .chain(until.map(|revision| WatchFrame::Progress {
                revision,
                stamp: None,
            }))
            .collect())
    }

    /// Frames of a snapshot, as a watch sends them.
    pub fn snapshot(&self) -> Vec<WatchFrame> {
        let urls = crate::log::url_cipher::UrlCipher::default();
        let revision = self.directory.revision();
        vec![
            snapshot::sessions(&self.directory, &urls),
            WatchFrame::SnapshotEnd { revision },
        ]
    }

    /// Carries out a request of a watcher.
    pub fn take(
        &self,
        LoneFilter(interest, _): &mut LoneFilter,
        request: WatchRequest,
    ) -> Vec<WatchAnswer> {
        match request {
            WatchRequest::Stamp(_)
            | WatchRequest::IdleStamp(_)
            | WatchRequest::Reach(_)
            | WatchRequest::Begin { .. } => {}
            WatchRequest::FindTopics { topics, keep } => {
                return lookups::topics(
                    &self.directory,
                    &Reachability::default(),
                    &topics,
                    keep.then_some(interest),
                );
            }
            WatchRequest::Find { whom, keep } => {
                let departed = FormerConnections::default();
                return vec![
                    lookups::answer(&self.directory, &departed, whom, keep.then_some(interest)).0,
                ];
            }
            WatchRequest::Keep(users) => interest.keep(&users),
            WatchRequest::Forget(users) => interest.forget(&users),
            WatchRequest::Filter(gateway) => interest.filter(gateway),
        }
        Vec::new()
    }

    /// Pages of about `bytes` bytes that answer a request.
    pub fn pages(
        &self,
        LoneFilter(_, load): &mut LoneFilter,
        request: PageRequest,
        bytes: usize,
    ) -> Vec<PackedPage> {
        load.grant(request);
        std::iter::from_fn(|| load.next_page(&self.directory, bytes)).collect()
    }

    #[cfg(test)]
    pub(super) fn retained(&self) -> RetentionStats {
        self.hub.retained()
    }

    pub fn oldest_retained(&self) -> Revision {
        self.hub.retained().floor
    }
}
