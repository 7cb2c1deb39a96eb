//! Directory node without a log, for tests: state machine, retained changes, feeds and watches.
//! Tests drive each part step by step.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

#[cfg(test)]
use crate::changes::hub::RetentionStats;
use crate::changes::hub::{Retention, WatchHub};
use crate::feed::{Feeds, history};
use crate::requests::find::find;
use crate::streams::watch;
use switchboard_api::{Feed, FeedError, FeedRequest, History};
use switchboard_directory::{Applied, Directory, Entry, Revision};
use switchboard_wire::peer::{FoundUsers, WatchFrame, Who};

/// Longest time that the node serves feeds without a confirmed read.
pub(crate) const CONFIRM_WITHIN: Duration = Duration::from_secs(2);

/// Directory node without a log. With a small retention limit it compacts early.
pub struct LoneNode {
    pub directory: Directory,
    hub: Arc<WatchHub>,
    feeds: Arc<Feeds>,
}

impl LoneNode {
    pub fn new(retain_events: usize) -> Self {
        Self::with(Retention { events: retain_events, bytes: usize::MAX })
    }

    /// Replaces the node by a new one that also limits retained changes to `bytes`.
    pub fn retaining_bytes(self, bytes: usize) -> Self {
        Self::with(Retention { bytes, ..self.hub.retention() })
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
        Self { directory: Directory::new(), hub, feeds: Arc::new(feeds) }
    }

    pub fn apply(&mut self, revision: Revision, entry: &Entry) -> Applied {
        let applied = self.directory.apply(revision, entry);
        self.hub.publish(revision, entry.at_ms, applied.events.clone(), applied.ends.clone());
        applied
    }

    /// Publishes the result of an entry that the caller has applied.
    pub fn publish(&self, revision: Revision, applied: Applied) {
        self.hub.publish(revision, 1, applied.events, applied.ends);
    }

    /// Moves the node past an entry without a command.
    pub fn advance(&mut self, revision: Revision) {
        self.directory.advance(revision);
        self.hub.advance(revision);
    }

    /// Installs a snapshot.
    pub fn install(&mut self, state: Directory) {
        self.hub.restart(state.revision());
        self.directory = state;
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
        history::of(&self.hub, user, self.directory.revision()).await
    }

    pub fn last_seen(&self, user: &str) -> Option<u64> {
        self.hub.last_seen(&[user])[0]
    }

    /// Watch frames with the changes after `cursor`, for at most `limit` revisions. If the later
    /// revisions changed nothing, a progress frame. The error is the floor: changes up to that
    /// revision are no longer retained.
    pub fn frames(&self, cursor: Revision, limit: usize) -> Result<Vec<WatchFrame>, Revision> {
        let applied = self.directory.revision();
        if cursor >= applied {
            return Ok(Vec::new());
        }
        let changes = self.hub.after(cursor, limit).map_err(|compacted| compacted.floor)?;
        if changes.is_empty() {
            return Ok(vec![WatchFrame::Progress { revision: applied, stamp: None }]);
        }
        Ok(changes.iter().map(|change| postcard::from_bytes(&change.frame()[4..]).expect("it was encoded")).collect())
    }

    /// Frames of a snapshot, as a watch sends them.
    pub fn snapshot(&self, with_connections: bool) -> Vec<WatchFrame> {
        let mut frames = vec![watch::sessions(&self.directory, &crate::log::url_cipher::UrlCipher::default())];
        let mut topics = self.directory.topics("");
        frames.extend(std::iter::from_fn(|| watch::topics(&mut topics)));
        let mut after = None;
        while with_connections && let Some((last, chunk)) = watch::chunk(&self.directory, after) {
            frames.push(chunk);
            after = Some(last);
        }
        frames.push(WatchFrame::SnapshotEnd { revision: self.directory.revision() });
        frames
    }

    /// Answer of a node with this state to a lookup.
    pub fn find(state: &Directory, whom: &[Who]) -> FoundUsers {
        find(state, whom).expect("there are few")
    }

    #[cfg(test)]
    pub(super) fn retained(&self) -> RetentionStats {
        self.hub.retained()
    }

    pub fn oldest_retained(&self) -> Revision {
        self.hub.retained().floor
    }
}
