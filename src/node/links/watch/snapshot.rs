//! Parts of a frozen state, each of which fits into a frame. Watchers of version 16 take only the
//! sessions from here, and the rest from a [load](super::load).

use std::sync::Arc;

use switchboard_directory::scope::Membership;
use switchboard_directory::{Connection, ConnectionId, Directory, Topic};
use switchboard_wire::peer::WatchFrame;
use switchboard_wire::watch::{TopicList, WatchAnswer};

use crate::log::url_cipher::UrlCipher;

/// Maximum connections, or topics, in one frame. A gateway stores that many in about a millisecond.
const CHUNK: usize = 1024;

/// Bytes of texts after which a frame takes no further connection or topic.
const CHUNK_TEXT_BYTES: usize = 256 << 10;

/// First chunk of a snapshot: sessions and drained gateways.
pub(crate) fn sessions(frozen: &Directory, urls: &UrlCipher) -> WatchFrame {
    let sessions = frozen
        .sessions()
        .map(|live| (live.epoch, urls.plain_session(live.session)))
        .collect();
    let drains = frozen
        .drains()
        .map(|(gateway, mark)| (Arc::clone(gateway), mark.clone()))
        .collect();

    WatchFrame::SnapshotChunk {
        sessions,
        drains,
        connections: Vec::new(),
    }
}

/// Attachments of the sessions, if there are any.
pub(crate) fn attachments(frozen: &Directory) -> Option<WatchFrame> {
    let all: Vec<_> = frozen
        .attachments()
        .map(|(epoch, attachment)| (epoch, Arc::clone(attachment)))
        .collect();
    (!all.is_empty()).then_some(WatchFrame::SnapshotAttachments(all))
}

/// Next topics that fit into a frame; none if none are left.
pub(crate) fn topics(from: &mut impl Iterator<Item = Topic>) -> TopicList {
    let mut topics = Vec::new();
    let mut bytes = 0;

    while topics.len() < CHUNK
        && bytes <= CHUNK_TEXT_BYTES
        && let Some(Topic { topic, sessions }) = from.next()
    {
        bytes += topic.len() + size_of_val(&*sessions);
        topics.push((topic, sessions));
    }
    topics
}

/// Frames of a snapshot with all topics, and with the memberships if the watcher knows them.
pub(crate) fn all_topics(
    frozen: &Directory,
    with_members: bool,
) -> impl Iterator<Item = WatchFrame> {
    let mut all = frozen
        .topics_and_members(None)
        .filter(move |of| with_members || Membership::of(&of.topic).is_none());
    std::iter::repeat_with(move || topics(&mut all))
        .take_while(|some| !some.is_empty())
        .map(WatchFrame::SnapshotTopics)
}

/// Page of the memberships and topics after `after`. `limit` can make it shorter.
pub(crate) fn topic_page(
    frozen: &Directory,
    after: Option<&Arc<str>>,
    limit: usize,
) -> WatchAnswer {
    let mut all = frozen.topics_and_members(after);
    let topics = topics(&mut all.by_ref().take(limit));
    WatchAnswer::TopicPage {
        revision: frozen.revision(),
        topics,
        more: all.next().is_some(),
    }
}

/// Chunk of the connections after `after`, and the id of the last one.
pub(crate) fn chunk(
    frozen: &Directory,
    after: Option<ConnectionId>,
) -> Option<(ConnectionId, WatchFrame)> {
    let (connections, _) = connections(frozen, after, CHUNK);
    let last = connections.last()?.0;

    let frame = WatchFrame::SnapshotChunk {
        sessions: Vec::new(),
        drains: Vec::new(),
        connections,
    };
    Some((last, frame))
}

/// Page of the connections after `after`. `limit` can make it shorter.
pub(crate) fn page(frozen: &Directory, after: Option<ConnectionId>, limit: usize) -> WatchAnswer {
    let (connections, more) = connections(frozen, after, limit.min(CHUNK));
    WatchAnswer::Page {
        revision: frozen.revision(),
        connections,
        more,
    }
}

/// Next connections, and whether more follow.
fn connections(
    frozen: &Directory,
    after: Option<ConnectionId>,
    limit: usize,
) -> (Vec<(ConnectionId, Arc<Connection>)>, bool) {
    let mut connections = Vec::new();
    let mut bytes = 0;

    for live in frozen.scan(after) {
        if connections.len() == limit || bytes > CHUNK_TEXT_BYTES {
            return (connections, true);
        }

        let texts = live.connection.meta.iter().chain(&live.connection.remote);
        bytes += texts.map(|text| text.len()).sum::<usize>();
        connections.push((live.id, live.connection));
    }
    (connections, false)
}
