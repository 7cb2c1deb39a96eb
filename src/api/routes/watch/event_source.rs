//! Watches for `EventSource`, which gives up permanently after any status except 200. So errors are
//! events of the stream, and the stream continues when possible.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use switchboard_push::shares::SharePermit;
use switchboard_runtime::random;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{HEARTBEAT, WatchFormat};
use crate::{Api, Error, Feed, FeedError, FeedRequest, marks};

/// Pause before a feed is opened again, and before a browser reconnects after the end of its
/// stream.
const RETRY: Duration = Duration::from_secs(2);

/// Reconnect delay for a browser that exceeds the limit of watches.
const RETRY_LATER: Duration = Duration::from_secs(15);

/// Time without a feed after which the stream ends. The browser then reconnects, maybe to another
/// process.
const ENDS_AFTER: Duration = Duration::from_secs(60);

/// State of one stream.
struct EventStream {
    api: Api,
    /// Request for the next feed, which continues after the last sent change.
    request: FeedRequest,
    feed: Option<Feed>,
    /// Start of the time without any line from a feed.
    down_since: Option<Instant>,
    /// Whether the stream has reported this problem.
    is_reported: bool,
    stop: CancellationToken,
    _permit: SharePermit,
}

/// Stream of frames for the body of the answer. It ends when the listener shuts down, or when this
/// process has had no feed for a long time.
pub(super) fn frames(
    api: Api,
    request: FeedRequest,
    stop: CancellationToken,
    permit: SharePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    let events = EventStream {
        api,
        request,
        feed: None,
        down_since: None,
        is_reported: false,
        stop,
        _permit: permit,
    };

    let all = stream::unfold(events, |mut events| async move {
        let stop = events.stop.clone();
        let frame = stop.run_until_cancelled(events.next()).await??;
        Some((Ok(frame), events))
    });
    stream::iter([Ok(retry(RETRY))]).chain(all)
}

/// Complete body for a request that must be repeated later.
pub(super) fn refusal(error: Error) -> impl Stream<Item = Result<Bytes, Infallible>> + Send {
    stream::iter([Ok(retry(RETRY_LATER)), Ok(event(error, None))])
}

impl EventStream {
    /// Next frame; `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
        let Some(feed) = &mut self.feed else {
            return self.open().await;
        };

        let silence = sleep_until(Instant::now() + HEARTBEAT);
        let item = tokio::select! {
            biased;
            item = feed.next() => item,
            () = silence => return Some(WatchFormat::ServerSentEvents.heartbeat()),
        };
        let Some(item) = item else {
            // Either the process can't continue the feed, or this reader fell behind. The next
            // attempt gives the reason.
            self.feed = None;
            return Some(WatchFormat::ServerSentEvents.heartbeat());
        };

        self.down_since = None;
        self.is_reported = false;
        let (from, settled) = item
            .resume
            .as_deref()
            .and_then(marks::read)
            .unwrap_or((item.mark, None));
        self.request.from = Some(from);
        self.request.settled = settled;
        Some(WatchFormat::ServerSentEvents.frame(&item))
    }

    /// Opens the feed, or reports the reason for a failure.
    async fn open(&mut self) -> Option<Bytes> {
        if let Some(since) = self.down_since {
            if since.elapsed() >= ENDS_AFTER {
                return None;
            }
            sleep(random::jittered(RETRY, 0.3)).await;
        }

        match self.api.backend.feed(self.request.clone()).await {
            Ok(feed) => {
                self.feed = Some(feed);
                // If this feed ends before its first line, the next attempt follows after a pause.
                self.down_since.get_or_insert_with(Instant::now);
                Some(WatchFormat::ServerSentEvents.heartbeat())
            }
            Err(refused) => Some(self.refused(refused)),
        }
    }

    fn refused(&mut self, refused: FeedError) -> Bytes {
        if let FeedError::Compacted { oldest } | FeedError::Ahead { oldest, .. } = refused {
            // The stream continues with the oldest retained change, also after a reconnect. A
            // second error in a row is followed by a pause.
            if std::mem::replace(&mut self.is_reported, true) {
                self.down_since.get_or_insert_with(Instant::now);
            }
            self.request.from = Some((oldest, None));
            self.request.settled = None;
            return event(refused.into(), Some(&marks::text((oldest, None))));
        }

        self.down_since.get_or_insert_with(Instant::now);
        if std::mem::replace(&mut self.is_reported, true) {
            return WatchFormat::ServerSentEvents.heartbeat();
        }
        event(refused.into(), None)
    }
}

/// Sets the reconnect delay of the browser. The line is a part of the next event.
fn retry(after: Duration) -> Bytes {
    format!("retry: {}\n", after.as_millis()).into()
}

/// Event of the type `error` with the body of the equivalent error answer. `id` is the mark to
/// resume after.
fn event(error: Error, id: Option<&str>) -> Bytes {
    let body = serde_json::to_string(&error.into_body()).expect("an error has a JSON form");
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    format!("{id}event: error\ndata: {body}\n\n").into()
}
