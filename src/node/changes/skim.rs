//! Check of a stored frame that allocates nothing for the frequent events. A start reads a million
//! retained events, and needs only their users.

use serde::Deserialize;
use switchboard_directory::{ConnectionId, Epoch, Event, Per, Reason, Revision};

use super::change::user_event;
use super::user_index::UserEvent;

/// First byte of a frame of events.
const EVENTS: u8 = 2;

/// First bytes of the frequent events.
const OPENED: u8 = 2;
const CLOSED: u8 = 3;
const TOPIC_JOINED: u8 = 6;
const TOPIC_LEFT: u8 = 7;

/// Fields of a frame of events, with the number of events in their place.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(super) struct FrameHead {
    pub(super) revision: Revision,
    pub(super) at_ms: u64,
    pub(super) len: usize,
}

#[derive(Deserialize)]
struct Opened<'a> {
    _id: ConnectionId,
    user: &'a str,
    _device: &'a str,
    _granted: Revision,
    _connected_at_ms: u64,
    _remote: Option<&'a str>,
    _meta: Option<&'a str>,
    _meta_version: u32,
    _claim: Option<Per>,
    _gateway: &'a str,
    _first: bool,
}

#[derive(Deserialize)]
struct Closed<'a> {
    _id: ConnectionId,
    user: &'a str,
    _gateway: &'a str,
    _granted: Revision,
    _reason: Reason,
    _last: bool,
}

#[derive(Deserialize)]
struct TopicChange<'a> {
    _topic: &'a str,
    _epoch: Epoch,
    _gateway: &'a str,
}

/// Visits the events of a frame. `None` unless the frame decodes as a frame of events.
pub(super) fn skim(
    frame: &[u8],
    mut visit: impl FnMut(Option<UserEvent<'_>>),
) -> Option<FrameHead> {
    let mut rest = frame.strip_prefix(&[EVENTS])?;
    let head: FrameHead = take(&mut rest)?;

    for _ in 0..head.len {
        let about = |user, is_close| Some(UserEvent { user, is_close });
        match rest.split_first()? {
            (&OPENED, fields) => {
                rest = fields;
                visit(about(take::<Opened<'_>>(&mut rest)?.user, false));
            }
            (&CLOSED, fields) => {
                rest = fields;
                visit(about(take::<Closed<'_>>(&mut rest)?.user, true));
            }
            (&TOPIC_JOINED | &TOPIC_LEFT, fields) => {
                rest = fields;
                take::<TopicChange<'_>>(&mut rest)?;
                visit(None);
            }
            _ => visit(user_event(&take::<Event>(&mut rest)?)),
        }
    }
    rest.is_empty().then_some(head)
}

fn take<'a, T: Deserialize<'a>>(rest: &mut &'a [u8]) -> Option<T> {
    let (value, after) = postcard::take_from_bytes(rest).ok()?;
    *rest = after;
    Some(value)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use switchboard_directory::Connection;
    use switchboard_wire::peer::WatchFrame;

    use super::*;

    type Summary = (FrameHead, Vec<Option<(String, bool)>>);

    fn owned(event: Option<UserEvent<'_>>) -> Option<(String, bool)> {
        event.map(|event| (event.user.to_owned(), event.is_close))
    }

    fn skimmed(frame: &[u8]) -> Option<Summary> {
        let mut users = Vec::new();
        let head = skim(frame, |event| users.push(owned(event)))?;
        Some((head, users))
    }

    fn decoded(frame: &[u8]) -> Option<Summary> {
        let (
            WatchFrame::Events {
                revision,
                at_ms,
                events,
            },
            [],
        ) = postcard::take_from_bytes(frame).ok()?
        else {
            return None;
        };

        let head = FrameHead {
            revision,
            at_ms,
            len: events.len(),
        };
        let users = events.iter().map(|event| owned(user_event(event)));
        Some((head, users.collect()))
    }

    fn sample_events() -> Vec<Event> {
        let id = ConnectionId {
            epoch: 3,
            serial: 300,
        };
        let connection = Connection {
            user: "änne".into(),
            device: "web".into(),
            granted: 7,
            connected_at_ms: 1 << 40,
            remote: Some("10.0.0.1:80".into()),
            meta: Some("{}".into()),
            meta_version: 2,
            claim: Some(Per::Device),
        };
        vec![
            Event::Opened {
                id,
                connection: Arc::new(connection),
                gateway: "g".into(),
                first: true,
            },
            Event::TopicJoined {
                topic: "room".into(),
                epoch: 3,
                gateway: "g".into(),
            },
            Event::MetaChanged {
                id,
                user: "änne".into(),
                gateway: "g".into(),
                granted: 7,
                meta: "{}".into(),
                version: 3,
            },
            Event::TopicLeft {
                topic: "room".into(),
                epoch: 3,
                gateway: "g".into(),
            },
            Event::Closed {
                id,
                user: "bob".into(),
                gateway: "g".into(),
                granted: 7,
                reason: Reason::Kicked,
                last: true,
            },
        ]
    }

    #[test]
    fn skimming_agrees_with_decoding_whichever_byte_changes() {
        let frame = postcard::to_allocvec(&WatchFrame::Events {
            revision: 9,
            at_ms: 1 << 40,
            events: sample_events(),
        })
        .unwrap();
        assert_eq!(skimmed(&frame).unwrap().1.len(), 5);

        for position in 1..frame.len() {
            assert_eq!(skimmed(&frame[..position]), None);
            for byte in 0..=u8::MAX {
                let mut changed = frame.clone();
                changed[position] = byte;
                assert_eq!(skimmed(&changed), decoded(&changed), "{changed:?}");
            }
        }
    }
}
