//! Backfill from a node before 0.6.0, so that the upgrade itself loses no change.
//!
//! Such a node sends no segments. Its watch for replicas has the events of each revision, and the
//! feeds of its apps have the rest: the connections of ended sessions, and the member events.

mod lines;

use std::io;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use switchboard_api::nodes::{NodeApi, NodeClients};
use switchboard_deadline::Deadline;
use switchboard_directory::{Apps, Revision};
use switchboard_peer::{Directory, Settings};
use switchboard_raft::Member;
use switchboard_runtime::net::http::ResponseStream;
use switchboard_wire::peer::{Purpose, WatchFrame, WatchFrom};
use switchboard_wire::versions::MEMBER_RULES;

use crate::changes::hub::Gap;
use crate::changes::segment::Segment;
use lines::{AppLines, FeedLines};

/// Longest time for all changes of a node. The newest ones come first.
const COPY_MAX: Duration = Duration::from_secs(60);

/// Revisions of the first segment. Each further one has twice as many.
const FIRST_SPAN: Revision = 8192;

/// Attempts to begin above the floor of a node. Its floor rises all the time once it is full.
const ATTEMPTS: u64 = 32;

/// Feeds that are read at once.
const FEEDS_AT_ONCE: usize = 32;

/// Longest silence of a feed, which has a line at least every 5 s.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Largest error body that is read, in bytes.
const ERROR_BYTES: usize = 4 << 10;

/// Types of events in 0.5.0. Those about members come only by name.
const ALL_TYPES: &str = "user.online,user.offline,connection.opened,connection.closed,\
    meta.changed,topic.joined,topic.left,gateway.up,gateway.down,gateway.draining,\
    gateway.undrained,member.joined,member.left,topic.occupied,topic.vacated";

/// Node of an earlier release, as a source of changes.
pub(super) struct LegacyNode {
    /// Client that knows only this node.
    directory: Directory,
    apis: Vec<NodeApi>,
    version: u8,
    apps: Apps,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("it retains only the changes after {0}")]
    Compacted(Revision),
    #[error(transparent)]
    Failed(#[from] io::Error),
}

#[derive(Deserialize)]
struct CompactedBody {
    oldest_revision: Revision,
}

impl LegacyNode {
    pub(super) fn new(others: &Directory, member: &Member, version: u8, apps: Apps) -> Self {
        let hello = others.hello(Purpose::Identify);
        let addresses = &member.addresses;
        let settings = Settings {
            cluster: hello.cluster,
            name: hello.from,
            nodes: vec![addresses.peer.clone()],
        };

        Self {
            directory: Directory::with_tls(settings, others.routes().tls().cloned()),
            apis: NodeClients::new(others.routes()).at(member.id, &addresses.peer, &addresses.api),
            version,
            apps,
        }
    }

    /// Fills a gap with all that the node has.
    pub(super) async fn copy(&self, gap: &mut Gap) -> io::Result<()> {
        let deadline = Deadline::after(COPY_MAX);
        let mut span = FIRST_SPAN;

        while let Some(until) = gap.wanted() {
            let Ok(read) = deadline.limit(self.segment(span, until)).await else {
                tracing::warn!(
                    oldest_revision = until,
                    "a node of an earlier release takes too long to hand over its older events; \
                     their readers get `compacted` from this node"
                );
                break;
            };
            let Some(segment) = read? else { break };

            let is_last = until - segment.after < span;
            gap.add(segment);
            if is_last {
                break;
            }
            span = span.saturating_mul(2);
        }
        Ok(())
    }

    /// Changes of up to `span` revisions that end with `until`, as far as the node has them.
    async fn segment(&self, span: Revision, until: Revision) -> io::Result<Option<Segment>> {
        let mut after = until.saturating_sub(span);
        for attempt in 0..ATTEMPTS {
            match self.read(after, until).await {
                Ok(segment) => return Ok((segment.after < until).then_some(segment)),
                Err(ReadError::Compacted(floor)) if floor >= until => break,
                Err(ReadError::Compacted(floor)) => {
                    after = floor + (until - floor) * attempt / ATTEMPTS;
                }
                Err(ReadError::Failed(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn read(&self, after: Revision, until: Revision) -> Result<Segment, ReadError> {
        let apps = self.apps.iter().map(|app| Some(&*app.id)).chain([None]);
        let feeds: Vec<_> = apps.map(|app| self.read_feed(app, after, until)).collect();
        let mut feeds = stream::iter(feeds).buffer_unordered(FEEDS_AT_ONCE);
        let mut lines = FeedLines::default();
        while let Some(of_app) = feeds.next().await {
            lines.add(of_app?);
        }

        let mut segment = lines.into_builder(after, until);
        let from = WatchFrom::After(after);
        let mut watch = self.directory.open_watch(from, false).await?;
        loop {
            match watch.next().await? {
                WatchFrame::Events { revision, .. } if revision > until => break,
                WatchFrame::Progress { revision, .. } if revision >= until => break,
                WatchFrame::Events {
                    revision,
                    at_ms,
                    events,
                } => segment.add(revision, at_ms, events),
                WatchFrame::Compacted { oldest } => return Err(ReadError::Compacted(oldest)),
                WatchFrame::Ended { why } => return Err(io::Error::other(why).into()),
                _ => {}
            }
            tokio::task::consume_budget().await;
        }
        Ok(segment.finish())
    }

    async fn read_feed(
        &self,
        app: Option<&str>,
        after: Revision,
        until: Revision,
    ) -> Result<AppLines, ReadError> {
        let mut lines = AppLines::new(app, until);
        let mut feed = self.open_feed(app, after).await?;
        match feed.status {
            StatusCode::OK => {}
            StatusCode::GONE => {
                let body = feed.rest(ERROR_BYTES).await.map_err(io::Error::other)?;
                let body: CompactedBody = serde_json::from_slice(&body).map_err(io::Error::from)?;
                return Err(ReadError::Compacted(body.oldest_revision));
            }
            // The app is disabled, or has just been removed.
            StatusCode::FORBIDDEN | StatusCode::NOT_FOUND if app.is_some() => return Ok(lines),
            status => return Err(io::Error::other(format!("it answered {status}")).into()),
        }

        while !lines.is_complete() {
            let line = feed.line().await.map_err(io::Error::other)?;
            lines.add(&line.ok_or_else(|| io::Error::other("its feed has ended"))?)?;
            tokio::task::consume_budget().await;
        }
        Ok(lines)
    }

    async fn open_feed(&self, app: Option<&str>, after: Revision) -> io::Result<ResponseStream> {
        let mut path = format!("/v1/watch?from_revision={after}");
        if let Some(app) = app {
            path += &format!("&app={app}");
        }
        if self.version >= MEMBER_RULES {
            path += &format!("&types={ALL_TYPES}");
        }

        let mut failure = io::Error::other("it has no API");
        for NodeApi { url, http } in &self.apis {
            let url = format!("{url}{path}");
            let lines = HeaderValue::from_static("application/x-ndjson");
            let headers = HeaderMap::from_iter([(header::ACCEPT, lines)]);
            match http.stream(&url, headers, SILENCE_MAX, SILENCE_MAX).await {
                Ok(feed) => return Ok(feed),
                Err(error) => failure = io::Error::other(error),
            }
        }
        Err(failure)
    }
}
