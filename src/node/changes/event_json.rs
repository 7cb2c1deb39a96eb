//! JSON objects of a change, as feeds and histories show them.

use bytes::Bytes;
use switchboard_api::FeedRequest;
use switchboard_directory::scope::{Membership, bare};
use switchboard_directory::{ConnectionId, Event, InboxEvent, Revision};
use switchboard_wire::http::EventLine;

use super::member_events::MemberRecord;

/// Type of the line about the first connection of a user.
pub(crate) const ONLINE: &str = "user.online";

/// Type of the line about the end of a user's last connection.
pub(crate) const OFFLINE: &str = "user.offline";

/// Encodes a line.
pub(crate) fn encode(line: &EventLine<'_>) -> Bytes {
    serde_json::to_vec(line)
        .expect("a line has a JSON form")
        .into()
}

/// Progress line: everything up to `revision` was read.
pub(crate) fn progress(revision: Revision) -> EventLine<'static> {
    EventLine {
        kind: "progress",
        ..blank(revision)
    }
}

/// Offline line of a user who left at this time, in this revision.
pub(crate) fn offline<'a>(user: &'a str, revision: Revision, at: &'a str) -> EventLine<'a> {
    EventLine {
        kind: OFFLINE,
        user: Some(bare(user)),
        at: Some(at),
        ..blank(revision)
    }
}

/// Whether the event closes a connection.
pub(super) fn is_close(event: &Event) -> bool {
    matches!(event, Event::Closed { .. })
}

/// Number of lines that [`lines`] returns, at a much lower cost.
pub(crate) fn count(event: &Event) -> u32 {
    match event {
        Event::Opened { first: both, .. } | Event::Closed { last: both, .. } => {
            1 + u32::from(*both)
        }
        Event::ReleaseAsked { .. } | Event::Attached { .. } => 0,
        Event::TopicJoined { topic, .. } | Event::TopicLeft { topic, .. } => {
            Membership::of(topic).is_none().into()
        }
        _ => 1,
    }
}

/// Lines of one event, in order. The end of a session has one line; the lines of its connections
/// follow separately.
#[expect(clippy::too_many_lines, reason = "one arm for each variant")]
pub(crate) fn lines<'a>(event: &'a Event, revision: Revision, at: &'a str) -> Vec<EventLine<'a>> {
    let of_gateway = |kind, gateway: &'a str, epoch| EventLine {
        kind,
        gateway: Some(gateway),
        epoch: Some(epoch),
        at: Some(at),
        ..blank(revision)
    };
    let of_connection =
        |kind, id: &ConnectionId, user: &'a str, gateway: &'a str, granted| EventLine {
            user: Some(bare(user)),
            connection: Some(id.to_string()),
            granted: Some(granted),
            ..of_gateway(kind, gateway, id.epoch)
        };
    let of_user = |kind, user: &'a str| EventLine {
        kind,
        user: Some(bare(user)),
        at: Some(at),
        ..blank(revision)
    };

    match event {
        Event::SessionOpened { epoch, session } => {
            vec![of_gateway("gateway.up", &session.gateway, *epoch)]
        }
        Event::SessionEnded {
            epoch,
            gateway,
            reason,
        } => {
            vec![EventLine {
                reason: Some(*reason),
                ..of_gateway("gateway.down", gateway, *epoch)
            }]
        }
        Event::Opened {
            id,
            connection,
            gateway,
            first,
        } => {
            let user = &connection.user;
            let device = Some(&*connection.device).filter(|device| !device.is_empty());
            let opened = of_connection("connection.opened", id, user, gateway, connection.granted);

            let mut lines = vec![EventLine { device, ..opened }];
            if *first {
                lines.push(of_user(ONLINE, user));
            }
            lines
        }
        Event::Closed {
            id,
            user,
            gateway,
            granted,
            reason,
            last,
        } => {
            let closed = of_connection("connection.closed", id, user, gateway, *granted);
            let mut lines = vec![EventLine {
                reason: Some(*reason),
                ..closed
            }];
            if *last {
                lines.push(of_user(OFFLINE, user));
            }
            lines
        }
        // Nothing has changed yet. The gateway's reaction is an event of its own.
        Event::ReleaseAsked { .. } => Vec::new(),
        // No connection changes with its carrier.
        Event::Attached { .. } => Vec::new(),
        Event::TopicJoined { topic, .. } | Event::TopicLeft { topic, .. }
            if Membership::of(topic).is_some() =>
        {
            Vec::new()
        }
        Event::TopicJoined {
            topic,
            epoch,
            gateway,
        } => {
            vec![EventLine {
                topic: Some(bare(topic)),
                ..of_gateway("topic.joined", gateway, *epoch)
            }]
        }
        Event::TopicLeft {
            topic,
            epoch,
            gateway,
        } => {
            vec![EventLine {
                topic: Some(bare(topic)),
                ..of_gateway("topic.left", gateway, *epoch)
            }]
        }
        Event::Drained {
            gateway,
            epoch,
            mark,
        } => {
            let kind = if mark.is_some() {
                "gateway.draining"
            } else {
                "gateway.undrained"
            };
            vec![EventLine {
                kind,
                gateway: Some(gateway),
                epoch: *epoch,
                at: Some(at),
                ..blank(revision)
            }]
        }
        Event::MetaChanged {
            id,
            user,
            gateway,
            granted,
            meta,
            version,
        } => {
            let changed = of_connection("meta.changed", id, user, gateway, *granted);
            vec![EventLine {
                meta: serde_json::from_str(meta).ok(),
                meta_version: Some(*version),
                ..changed
            }]
        }
    }
}

/// Lines of one member event, in order.
pub(crate) fn member_lines<'a>(
    record: MemberRecord<'a>,
    revision: Revision,
    at: &'a str,
) -> impl Iterator<Item = EventLine<'a>> {
    let topic = bare(record.topic);
    let line = |kind: &'a str, user: Option<&'a str>| EventLine {
        kind,
        user,
        topic: Some(topic),
        at: Some(at),
        ..blank(revision)
    };
    let of_user = |kind: &'a str| Some(line(kind, Some(record.user)));
    let of_topic = |kind: &'a str| record.is_alone.then(|| line(kind, None));

    let lines = if record.is_join {
        [of_topic("topic.occupied"), of_user("member.joined")]
    } else {
        [of_user("member.left"), of_topic("topic.vacated")]
    };
    lines.into_iter().flatten()
}

/// Line about an inbox with overdue messages.
pub(crate) fn inbox_line<'a>(
    event: &'a InboxEvent,
    revision: Revision,
    at: &'a str,
) -> EventLine<'a> {
    EventLine {
        kind: FeedRequest::INBOX_TYPE,
        user: Some(bare(&event.user)),
        position: Some(&event.position),
        count: Some(event.count),
        at: Some(at),
        ..blank(revision)
    }
}

fn blank(revision: Revision) -> EventLine<'static> {
    EventLine {
        revision,
        n: None,
        kind: "",
        user: None,
        connection: None,
        gateway: None,
        epoch: None,
        granted: None,
        topic: None,
        device: None,
        meta: None,
        meta_version: None,
        reason: None,
        position: None,
        count: None,
        at: None,
        mark: None,
        cause: None,
    }
}
