//! Feeds of member events, each shared by the session streams of one app. The `table` decides which
//! watch gets what, and this file reads the feed and writes the frames.

mod table;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use serde::Deserialize;
use switchboard_deadline::{Backoff, Deadline};
use switchboard_directory::{FeedPlace, scope};
use switchboard_push::carrier::CarriedStream;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::random;
use switchboard_wire::session_stream::{MemberChange, MemberNotice};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::{Backend, Feed, FeedError, FeedRequest};
pub(crate) use table::{Refusal, WATCHES_MAX, WatchTable};
use table::{StreamKey, WatchId};

/// Pauses before a feed is opened again, or a list is read again.
pub(crate) const RETRIES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Interval at which quiet watches learn the position of the feed. The next carrier of a stream
/// reads the events of this time again.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// Feeds of this carrier, by app. Each lasts as long as its streams.
#[derive(Default)]
pub(crate) struct RoomFeeds(Lock<HashMap<Option<Arc<str>>, Weak<RoomFeed>>>);

struct RoomFeed {
    watches: Arc<Watches>,
    _task: JoinSet<()>,
}

/// Watches of an app, and their streams.
#[derive(Default)]
struct Watches {
    state: Lock<State>,
    /// Wakes the reader when the feed has to begin at another position.
    rewound: Notify,
}

#[derive(Default)]
struct State {
    table: WatchTable,
    streams: HashMap<StreamKey, Arc<CarriedStream>>,
    latest_key: StreamKey,
}

/// Place of a stream among the watches of its app. Dropping it ends the watches of the stream.
pub(crate) struct Subscription {
    feed: Arc<RoomFeed>,
    key: StreamKey,
}

/// Line of the feed about a member.
#[derive(Deserialize)]
struct MemberLine {
    #[serde(rename = "type")]
    change: MemberChange,
    topic: String,
    user: String,
}

impl RoomFeeds {
    /// Adds a stream to the feed of its app.
    pub(crate) fn subscribe(
        &self,
        backend: &Arc<dyn Backend>,
        app: Option<&str>,
        stream: &Arc<CarriedStream>,
    ) -> Subscription {
        let feed = self.of(backend, app);
        let key = {
            let state = &mut *feed.watches.state.lock();
            state.latest_key += 1;
            state.streams.insert(state.latest_key, Arc::clone(stream));
            state.latest_key
        };
        Subscription { feed, key }
    }

    fn of(&self, backend: &Arc<dyn Backend>, app: Option<&str>) -> Arc<RoomFeed> {
        let app = app.map(Arc::from);
        let feeds = &mut *self.0.lock();
        if let Some(feed) = feeds.get(&app).and_then(Weak::upgrade) {
            return feed;
        }

        let watches = Arc::<Watches>::default();
        let mut task = JoinSet::new();
        task.spawn(follow(
            Arc::clone(backend),
            app.clone(),
            Arc::clone(&watches),
        ));

        let feed = Arc::new(RoomFeed {
            watches,
            _task: task,
        });
        feeds.retain(|_, feed| feed.strong_count() > 0);
        feeds.insert(app, Arc::downgrade(&feed));
        feed
    }
}

impl Subscription {
    /// Changes the watch with this number.
    pub(crate) fn change<T>(
        &self,
        number: u64,
        change: impl FnOnce(&mut WatchTable, WatchId) -> T,
    ) -> T {
        let id = WatchId {
            stream: self.key,
            number,
        };

        let watches = &self.feed.watches;
        watches.change(|table| {
            let result = change(table, id);
            if table.is_rewound() {
                watches.rewound.notify_one();
            }
            result
        })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let state = &mut *self.feed.watches.state.lock();
        state.table.remove_stream(self.key);
        state.streams.remove(&self.key);
    }
}

impl Watches {
    /// Changes the table, and queues the resulting frames under the same lock, to keep their order.
    fn change<T>(&self, change: impl FnOnce(&mut WatchTable) -> T) -> T {
        let State { table, streams, .. } = &mut *self.state.lock();
        let result = change(table);

        while let Some((key, notice)) = table.next_notice() {
            let stream = &streams[&key];
            if notice.error.is_none() && stream.is_overrun() {
                let watches = table.end_stream(key);
                let epoch = stream.id.epoch;
                tracing::warn!(
                    epoch,
                    watches,
                    "a server reads no events; its rooms get `missed`"
                );
            } else {
                stream.tell(frame_of(&notice));
            }
        }
        result
    }

    /// Passes the lines of a feed on, until it ends or is of no more use. Returns whether it has
    /// ended.
    async fn read(&self, mut feed: Feed) -> bool {
        let mut progress = Deadline::after(PROGRESS_EVERY);
        loop {
            let item = tokio::select! {
                biased;
                () = self.rewound.notified() => None,
                item = feed.next() => match item {
                    Some(item) => Some(item),
                    None => return true,
                },
            };

            let goes_on = self.change(|table| {
                let Some(item) = item.filter(|_| !table.is_rewound()) else {
                    return !table.is_rewound();
                };

                let place = FeedPlace::after(item.mark);
                match serde_json::from_slice::<MemberLine>(&item.json) {
                    Ok(line) => table.event(place, &line.topic, line.change, &line.user),
                    // The line has only its mark.
                    Err(_) => table.advance(place),
                }

                if !progress.has_passed() {
                    return true;
                }
                progress = Deadline::after(PROGRESS_EVERY);
                table.report_progress();
                !table.rest_if_empty()
            });
            if !goes_on {
                return false;
            }
        }
    }

    fn end_if(&self, is_lost: impl Fn(FeedPlace) -> bool, app: Option<&str>, error: &FeedError) {
        let watches = self.change(|table| table.end_if(is_lost));
        tracing::warn!(app, watches, %error, "rooms can't continue, and get `missed`");
    }
}

/// Keeps a feed open at the position of the table.
async fn follow(backend: Arc<dyn Backend>, app: Option<Arc<str>>, watches: Arc<Watches>) {
    let app = app.as_deref();
    let mut backoff = RETRIES;

    loop {
        let Some(place) = watches.change(WatchTable::begin_feed) else {
            watches.rewound.notified().await;
            continue;
        };

        let has_failed = match backend.feed(request(app, place)).await {
            Ok(feed) => {
                backoff.reset();
                watches.read(feed).await
            }
            Err(error @ FeedError::Compacted { oldest }) => {
                watches.end_if(|at| at < FeedPlace::after((oldest, None)), app, &error);
                true
            }
            Err(error @ FeedError::Ahead { now, .. }) => {
                watches.end_if(|at| at > FeedPlace::after((now, None)), app, &error);
                true
            }
            Err(FeedError::Unavailable(_)) => true,
        };

        if has_failed {
            tokio::time::sleep(random::jittered(backoff.next_pause(), 0.5)).await;
        }
    }
}

fn request(app: Option<&str>, place: FeedPlace) -> FeedRequest {
    FeedRequest {
        from: Some(place.mark()),
        types: vec!["member.joined".to_owned(), "member.left".to_owned()],
        prefix: app.map(|app| scope::stored(Some(app), "").to_string()),
        ..FeedRequest::default()
    }
}

fn frame_of(notice: &MemberNotice) -> Vec<u8> {
    let mut frame = br#"{"type":"member","body":"#.to_vec();
    serde_json::to_writer(&mut frame, notice).expect("bodies of ours have a JSON form");
    frame.push(b'}');
    frame
}
