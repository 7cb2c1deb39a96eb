//! Source of the changes for one webhook receiver, as far as they are retained.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use switchboard_api::{FeedError, FeedRequest};
use switchboard_directory::{FeedPlace, Revision, Webhook};

use crate::feed::{FeedEntry, Feeds};

/// Pause before a feed is opened again. A feed ends when this node can't go on, perhaps because it
/// no longer leads.
const REOPEN_AFTER: Duration = Duration::from_millis(200);

/// Reader of the changes for one receiver.
pub(super) struct Source {
    feeds: Arc<Feeds>,
    wanted: FeedRequest,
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
    /// Changes up to this revision are no longer retained.
    Compacted(Revision),
}

impl Source {
    pub(super) fn new(
        feeds: Arc<Feeds>,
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
        };

        Self {
            feeds,
            wanted,
            read: from,
            first_waiting: None,
            feed: None,
        }
    }

    /// Place before which every change was returned or is not wanted.
    pub(super) fn settled(&self) -> FeedPlace {
        self.first_waiting.unwrap_or(self.read)
    }

    /// Waits for the next item. Cancel-safe.
    pub(super) async fn next(&mut self) -> SourceItem {
        loop {
            if let Some(feed) = &mut self.feed {
                if let Some(entry) = feed.next().await {
                    self.read = FeedPlace::after(entry.item.mark);
                    self.first_waiting = entry.first_waiting;
                    return entry
                        .place
                        .map_or(SourceItem::Nothing, |place| SourceItem::Line(place, entry));
                }

                self.feed = None;
                tokio::time::sleep(REOPEN_AFTER).await;
            }

            let from = self.read.mark();
            // The log may have recorded a place that the hub reaches a moment later.
            self.feeds.hub.reached(from.0).await;

            let request = FeedRequest {
                from: Some(from),
                settled: Some(self.settled().mark()),
                ..self.wanted.clone()
            };
            match self.feeds.follow(request) {
                Ok(feed) => self.feed = Some(feed),
                Err(FeedError::Compacted { oldest }) => {
                    self.read = self.read.max(FeedPlace::after((oldest, None)));
                    self.first_waiting = None;
                    return SourceItem::Compacted(oldest);
                }
                Err(FeedError::Ahead { .. } | FeedError::Unavailable(_)) => {
                    tokio::time::sleep(REOPEN_AFTER).await
                }
            }
        }
    }

    /// Closes the feed, and so frees what it holds, while nothing is read.
    pub(super) fn rest(&mut self) {
        self.feed = None;
    }
}
