//! Recovery of stored messages for one client: the start of its streams, and the checks of its
//! cursors, which run beside the socket.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use switchboard_directory::scope;
use switchboard_wire::peer::TopicDecision;

use super::recovery_request::RecoveryRequest;
use crate::connection::decisions::take_unknown_topics;
use crate::connection::handle::Handle;
use crate::peers::context::PeerContext;
use crate::recovery::cursors::{
    Check, CheckResult, CursorPlace, INBOX, NoticeKind, Start, StreamNotice, StreamOpening,
};
use crate::recovery::resume::ResumableClient;
use crate::recovery::streams::StoredStreams;
use crate::transport::labels::StreamKey;
use crate::transport::sse::event_id::EventId;

/// Streams of one client that ask the store at the same time.
const CHECKS_MAX: usize = 16;

/// Question of a cursor with its answer.
pub(super) struct AnsweredCheck {
    check: Check,
    finding: CheckResult,
}

/// Checks that are under way. An idle client has none, and no memory for them.
#[derive(Default)]
pub(super) struct Checks(Option<Box<FuturesUnordered<BoxFuture<'static, Box<AnsweredCheck>>>>>);

impl Checks {
    fn has_room(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|running| running.len() < CHECKS_MAX)
    }

    /// Begins the checks that are due. Ready with an answer when the socket has taken the messages
    /// of the one before.
    pub(super) fn poll(
        &mut self,
        streams: &Arc<StoredStreams>,
        handle: &Arc<Handle>,
        cx: &mut Context<'_>,
    ) -> Poll<Box<AnsweredCheck>> {
        while self.has_room()
            && let Some(check) = handle.next_check()
        {
            let streams = Arc::clone(streams);
            let handle = Arc::clone(handle);
            self.0.get_or_insert_default().push(Box::pin(async move {
                let finding = streams.answer(&handle, &check).await;
                Box::new(AnsweredCheck { check, finding })
            }));
        }

        let Some(running) = &mut self.0 else {
            return Poll::Pending;
        };
        if handle.is_catching_up() {
            return Poll::Pending;
        }

        let Poll::Ready(Some(answered)) = running.poll_next_unpin(cx) else {
            return Poll::Pending;
        };
        if running.is_empty() {
            self.0 = None;
        }
        Poll::Ready(answered)
    }
}

/// Applies the answer to a check, and returns the notices for the client.
pub(super) fn apply(
    peers: &PeerContext,
    handle: &Handle,
    answered: AnsweredCheck,
) -> Vec<StreamNotice> {
    let AnsweredCheck { check, finding } = answered;

    // A service may have unsubscribed the client during the read.
    let finding = if peers.streams.is_subscribed(handle, &check.name) {
        finding
    } else {
        CheckResult::Left
    };
    if let CheckResult::Messages(messages, _) = &finding {
        peers
            .connection_context
            .metrics
            .recovered(messages.iter().filter(|(_, is_meant)| *is_meant).count());
    }

    let notices = handle.apply(&check, finding);
    for notice in &notices {
        if let NoticeKind::Gap(reason) = notice.kind {
            peers.connection_context.metrics.stream_gap(reason.word());
        }
    }
    notices
}

/// Streams that a client has had before this connection.
#[derive(Debug)]
pub(super) enum PastStreams {
    /// The client is new.
    Nothing,
    /// The inbox, and the topics with these stored names.
    Known(BTreeSet<Arc<str>>),
    /// Any stream: a resume has failed, now or before.
    Unknown,
}

impl PastStreams {
    /// Past of a client that resumes a connection.
    pub(super) fn of(earlier: &mut ResumableClient) -> Self {
        if take_unknown_topics(&mut earlier.decisions) {
            return Self::Unknown;
        }

        let decided = |wanted| {
            earlier
                .decisions
                .iter()
                .filter(move |(_, decision)| **decision == wanted)
        };
        let of_services = decided(TopicDecision::Subscribed).map(|(topic, _)| topic);
        let mut topics: BTreeSet<_> = earlier.topics.iter().chain(of_services).cloned().collect();
        for (topic, _) in decided(TopicDecision::Unsubscribed) {
            topics.remove(topic);
        }
        Self::Known(topics)
    }

    fn may_have(&self, topic: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::Known(topics) => topics.contains(topic),
            Self::Unknown => true,
        }
    }

    /// Whether the client may have had other topics than these.
    pub(super) fn exceeds(&self, topics: &[Arc<str>]) -> bool {
        match self {
            Self::Nothing => false,
            Self::Known(former) => former.iter().any(|topic| !topics.contains(topic)),
            Self::Unknown => true,
        }
    }
}

/// Begins the streams of a new connection. A stream that the client may have had begins at its
/// position, or with a gap.
pub(super) async fn begin(
    streams: &StoredStreams,
    handle: &Handle,
    request: &RecoveryRequest,
    topics: &[Arc<str>],
    past: &PastStreams,
    id: Option<&mut EventId>,
) {
    handle.follow_all_streams();

    let start = |start, had_it| {
        if had_it {
            request.on_return(start)
        } else {
            start
        }
    };
    let of_topics = topics.iter().map(|topic| {
        let name = scope::bare(topic);
        (
            name.into(),
            start(request.start_of_topic(name), past.may_have(topic)),
        )
    });
    let had_inbox = !matches!(past, PastStreams::Nothing);
    let of_inbox = (INBOX.into(), start(request.start_of_inbox(), had_inbox));
    let openings = streams
        .openings(handle, of_topics.chain([of_inbox]).collect())
        .await;

    keep_spare_positions(handle, request, topics, id.as_deref());

    // With these places in the id of its `welcome`, a client that leaves at once needs no gap.
    if let Some(id) = id {
        for opening in &openings {
            if let CursorPlace::At(position) = &opening.place {
                let topic = Some(&*opening.name).filter(|name| *name != INBOX);
                id.set_position(StreamKey::of(topic), Some(*position));
            }
        }
    }

    handle.open_first_streams(openings);
}

/// Keeps the positions that a client has brought for other topics than its first ones.
fn keep_spare_positions(
    handle: &Handle,
    request: &RecoveryRequest,
    topics: &[Arc<str>],
    id: Option<&EventId>,
) {
    let named = request.since.iter().filter(|(name, _)| !name.is_empty());
    let named =
        named.filter_map(|(name, position)| Some((StreamKey::of(Some(name)), (*position)?)));
    let mut spare: Vec<_> = named
        .chain(id.into_iter().flat_map(EventId::positions).copied())
        .collect();

    let decisions = handle.decisions();
    let ended = decisions
        .iter()
        .filter(|(_, decision)| **decision == TopicDecision::Unsubscribed);
    let settled = topics
        .iter()
        .chain(ended.map(|(topic, _)| topic))
        .map(|topic| StreamKey::of(Some(scope::bare(topic))));
    let settled: Vec<_> = settled.chain([StreamKey::INBOX]).collect();
    spare.retain(|(key, _)| !settled.contains(key));

    if !spare.is_empty() {
        spare.shrink_to_fit();
        handle.keep_spare_positions(spare);
    }
}

/// Finds the places at which the topics of a `subscribe` frame begin. A stream that the client
/// follows already goes on, unless the frame names a start.
pub(super) async fn openings(
    streams: &StoredStreams,
    handle: &Handle,
    request: &RecoveryRequest,
    topics: &[Arc<str>],
) -> Vec<StreamOpening> {
    let is_plain = !request.names_a_start && !handle.follows_all_streams();
    if is_plain || topics.len() > handle.subscriptions_max() {
        return Vec::new();
    }

    let start = |topic: &Arc<str>| {
        let name = scope::bare(topic);
        let start = match (request.start_of_topic(name), request.returning) {
            (Start::Now, _) if streams.is_subscribed(handle, name) => {
                if handle.follows_stream(name) {
                    return None;
                }
                Start::AfterGap(None)
            }
            (Start::Now, None) => handle.usual_start(topic),
            (Start::Now, Some(true)) => handle.usual_start(topic).on_return(),
            (start, Some(true)) => start.on_return(),
            (start, _) => start,
        };
        Some((name.into(), start))
    };

    streams
        .openings(handle, topics.iter().filter_map(start).collect())
        .await
}

/// Encodes the frame `synced`, `gap` or `position`.
pub(super) fn frame(notice: &StreamNotice) -> String {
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

    let (r#type, recovered, reason) = match notice.kind {
        NoticeKind::Synced { recovered } => ("synced", Some(recovered), None),
        NoticeKind::Gap(reason) => ("gap", None, Some(reason.word())),
        NoticeKind::Moved => ("position", None, None),
    };

    serde_json::to_string(&Frame {
        r#type,
        topic: notice.topic.as_deref(),
        position: notice.position.map(|position| position.to_string()),
        recovered,
        reason,
    })
    .expect("every frame has a JSON form")
}
