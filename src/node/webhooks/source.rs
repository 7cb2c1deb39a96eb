//! Source of the changes for one webhook receiver, as far as they are retained.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use switchboard_api::{FeedError, FeedRequest};
use switchboard_directory::{FeedPlace, Revision, Webhook};
use switchboard_runtime::clock;

use crate::feed::{FeedEntry, Feeds, Takeover};

/// Pause before a feed is opened again. A feed ends when this node can't go on, perhaps because it
/// no longer leads.
const REOPEN_AFTER: Duration = Duration::from_millis(200);

/// Reader of the changes for one receiver.
pub(super) struct Source {
    feeds: Arc<Feeds>,
    wanted: FeedRequest,
    /// Revision at which the webhook was registered.
    id: Revision,
    /// Progress of the former leader; `None` before the first read.
    takeover: Option<Takeover>,
    /// Place before which everything was read.
    read: FeedPlace,
    /// Place of the first offline user for whom the receiver's grace is not over.
    first_waiting: Option<FeedPlace>,
    feed: Option<BoxStream<'static, FeedEntry>>,
}

/// Next item of the source.
pub(super) enum SourceItem {
    /// Change.
    Line(FeedPlace, FeedEntry),
    /// No wanted change. [`Source::settled`] may have moved on.
    Nothing,
    /// A grace is over by the clock, and ends with the next log entry.
    NeedsTick,
    /// Changes up to this revision are no longer retained.
    Compacted(Revision),
}

impl Source {
    pub(super) fn new(
        feeds: Arc<Feeds>,
        id: Revision,
        webhook: &Webhook,
        offline_after: Duration,
        from: FeedPlace,
    ) -> Self {
        let text = |text: &Arc<str>| text.to_string();
        let wanted = FeedRequest {
            from: None,
            types: webhook.types.iter().map(text).collect(),
            user: webhook.user.as_ref().map(text),
            prefix: webhook.prefix.as_ref().map(text),
            topic: None,
            offline_after,
            settled: None,
            has_all_servers: false,
        };

        Self {
            feeds,
            wanted,
            id,
            takeover: None,
            read: from,
            first_waiting: None,
            feed: None,
        }
    }

    /// Place before which every change was returned or is not wanted.
    pub(super) fn settled(&self) -> FeedPlace {
        self.first_waiting.unwrap_or(self.read)
    }

    /// Whether a place is in the older half of the retained revisions, once the node drops any, or
    /// in the older half of their time.
    pub(super) fn is_expiring(&self, place: FeedPlace) -> bool {
        let floor = self.feeds.hub.floor();
        let is_displaced_soon = floor > 0 && place.revision <= floor.midpoint(self.read.revision);
        is_displaced_soon || self.feeds.hub.is_aging(place.revision)
    }

    /// Waits for the next item. Cancel-safe.
    pub(super) async fn next(&mut self) -> SourceItem {
        loop {
            if let Some(feed) = &mut self.feed {
                if let Some(entry) = feed.next().await {
                    self.read = FeedPlace::after(entry.item.mark);
                    self.first_waiting = entry.first_waiting;
                    if entry.needs_tick {
                        return SourceItem::NeedsTick;
                    }
                    return entry
                        .place
                        .filter(|place| self.takeover.is_none_or(|from| *place >= from.settled))
                        .map_or(SourceItem::Nothing, |place| SourceItem::Line(place, entry));
                }

                self.feed = None;
                tokio::time::sleep(REOPEN_AFTER).await;
            }

            // The log may have recorded a place that the hub reaches a moment later.
            self.feeds.hub.reached(self.read.mark().0).await;
            self.feeds.hub.backfilled().await;
            let takeover = match self.takeover {
                Some(takeover) => takeover,
                None => self.take_over(),
            };

            let request = FeedRequest {
                from: Some(self.read.mark()),
                settled: Some(self.settled().mark()),
                ..self.wanted.clone()
            };
            match self.feeds.follow(request, takeover) {
                Ok(feed) => self.feed = Some(feed),
                Err(FeedError::Compacted { oldest }) => {
                    // The absences that are still retained go on waiting.
                    let retained = FeedPlace::after((oldest, None));
                    self.read = self.read.max(retained);
                    self.first_waiting = self.first_waiting.map(|first| first.max(retained));
                    if retained > takeover.settled {
                        return SourceItem::Compacted(oldest);
                    }
                }
                Err(FeedError::Ahead { .. } | FeedError::Unavailable(_)) => {
                    tokio::time::sleep(REOPEN_AFTER).await
                }
            }
        }
    }

    /// Takes over from the former leader. The source goes back by one grace period, because a user
    /// who left then may have returned after the recorded place, which must stay hidden.
    fn take_over(&mut self) -> Takeover {
        let hub = &self.feeds.hub;
        let takeover = Takeover {
            settled: self.read,
            revision: hub.follow().borrow().applied,
        };
        self.takeover = Some(takeover);

        let grace_ms = clock::millis(self.wanted.offline_after);
        if grace_ms > 0 {
            let since = hub.since(self.read.revision, grace_ms).max(self.id);
            self.read = self.read.min(FeedPlace::after((since, None)));
        }
        takeover
    }

    /// Closes the feed, and so frees what it holds, while nothing is read.
    pub(super) fn rest(&mut self) {
        self.feed = None;
    }
}
