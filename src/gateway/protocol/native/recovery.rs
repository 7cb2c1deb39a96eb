//! Recovery of stored messages for one client: the start of its streams, and the checks of its
//! cursors, which run beside the socket.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use switchboard_directory::scope;

use super::recovery_request::RecoveryRequest;
use crate::connection::cursors::{Check, Finding, INBOX, NoticeKind, Opening, Start, StreamNotice};
use crate::connection::handle::Handle;
use crate::peers::context::PeerContext;
use crate::peers::resume::ResumableClient;
use crate::streams::Streams;

/// Streams of one client that ask the store at the same time.
const CHECKS_MAX: usize = 16;

/// Question of a cursor with its answer.
pub(super) type Answered = Box<(Check, Finding)>;

/// Checks that are under way. An idle client has none, and no memory for them.
#[derive(Default)]
pub(super) struct Checks(Option<Box<FuturesUnordered<BoxFuture<'static, Answered>>>>);

impl Checks {
    /// Begins the checks that are due. Ready with an answer when the socket has taken the messages
    /// of the one before.
    pub(super) fn poll(
        &mut self,
        streams: &Arc<Streams>,
        handle: &Arc<Handle>,
        cx: &mut Context<'_>,
    ) -> Poll<Answered> {
        while self.0.as_ref().is_none_or(|running| running.len() < CHECKS_MAX)
            && let Some(check) = handle.next_check()
        {
            let (streams, handle) = (Arc::clone(streams), Arc::clone(handle));
            self.0.get_or_insert_default().push(Box::pin(async move {
                let finding = streams.answer(&handle, &check).await;
                Box::new((check, finding))
            }));
        }
        let Some(running) = self.0.as_mut().filter(|_| !handle.is_catching_up()) else { return Poll::Pending };
        let Poll::Ready(Some(answered)) = running.poll_next_unpin(cx) else { return Poll::Pending };
        self.0.take_if(|running| running.is_empty());
        Poll::Ready(answered)
    }
}

/// Applies the answer to a check, and returns the notices for the client.
pub(super) fn apply(peers: &PeerContext, handle: &Handle, (check, finding): (Check, Finding)) -> Vec<StreamNotice> {
    // A service may have unsubscribed the client during the read.
    let finding = if peers.streams.is_subscribed(handle, &check.name) { finding } else { Finding::Left };
    if let Finding::Messages(messages, _) = &finding {
        peers.common.meters.recovered(messages.iter().filter(|(_, is_meant)| *is_meant).count());
    }
    let notices = handle.apply(&check, finding);
    for notice in &notices {
        if let NoticeKind::Gap(reason) = notice.kind {
            peers.common.meters.stream_gap(reason.word());
        }
    }
    notices
}

/// Begins the streams of a new connection. A client that resumes without a position may lack
/// messages, so such a stream begins with a gap.
pub(super) async fn begin(
    streams: &Streams,
    handle: &Handle,
    request: &RecoveryRequest,
    topics: &[Arc<str>],
    earlier: Option<&ResumableClient>,
) {
    handle.follow_all_streams();
    let topics = topics.iter().map(|topic| {
        let had_it = earlier.is_some_and(|earlier| earlier.topics.contains(topic));
        (scope::bare(topic), request.start_of_topic(scope::bare(topic)), had_it)
    });
    let (mut starts, mut openings) = (Vec::new(), Vec::new());
    for (name, start, had_it) in topics.chain([(INBOX, request.start_of_inbox(), earlier.is_some())]) {
        match start {
            Start::Now if had_it => openings.extend(streams.opening_with_gap(handle, name.into())),
            start => starts.push((name.into(), start)),
        }
    }
    openings.extend(streams.openings(handle, starts).await);
    handle.open_first_streams(openings);
}

/// Finds the places at which the topics of a `subscribe` frame begin. A topic that the client has
/// already goes on, unless the frame names a start.
pub(super) async fn openings(
    streams: &Streams,
    handle: &Handle,
    request: &RecoveryRequest,
    topics: &[Arc<str>],
) -> Vec<Opening> {
    let is_plain = !request.names_a_start && !handle.follows_all_streams();
    if is_plain || topics.len() > handle.subscriptions_max() {
        return Vec::new();
    }
    let starts = topics.iter().map(|topic| scope::bare(topic)).map(|name| (name, request.start_of_topic(name)));
    let starts = starts.filter(|(name, start)| *start != Start::Now || !streams.is_subscribed(handle, name));
    streams.openings(handle, starts.map(|(name, start)| (name.into(), start)).collect()).await
}

/// Encodes the frame `synced`, `gap` or `position`.
pub(super) fn frame(StreamNotice { topic, position, kind }: &StreamNotice) -> String {
    #[derive(Serialize)]
    struct Frame<'a> {
        r#type: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        topic: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        position: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        recovered: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<&'static str>,
    }
    let (r#type, recovered, reason) = match *kind {
        NoticeKind::Synced { recovered } => ("synced", Some(recovered), None),
        NoticeKind::Gap(reason) => ("gap", None, Some(reason.word())),
        NoticeKind::Moved => ("position", None, None),
    };
    let (topic, position) = (topic.as_deref(), position.map(|position| position.to_string()));
    serde_json::to_string(&Frame { r#type, topic, position, recovered, reason }).expect("every frame has a JSON form")
}
