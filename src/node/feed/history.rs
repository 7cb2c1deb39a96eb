//! History of a user: the retained changes about the user, as a feed would show them.

use std::sync::Arc;

use bytes::Bytes;
use switchboard_api::History;
use switchboard_directory::{Event, Revision, scope};
use switchboard_runtime::clock;
use switchboard_wire::http::EventLine;

use crate::changes::change::Change;
use crate::changes::closed_connections::RetainedSessionEnd;
use crate::changes::event_json;
use crate::changes::hub::WatchHub;
use crate::changes::user_index::EventPlace;
use crate::ends::last_end::{ConnectionEnd, EndExtent};

/// Maximum changes in one history. A longer history has only the newest, and says where it begins.
pub(crate) const CHANGES_MAX: usize = 10_000;

/// Changes that are encoded before other tasks get their turn, which takes some hundred
/// microseconds.
const SLICE: usize = 128;

/// Parts of a history, each with its revision.
#[derive(Default)]
struct HistoryParts {
    lines: Vec<(Revision, Bytes)>,
    last_end: Option<(Revision, ConnectionEnd)>,
}

/// Returns the history of a user, at least up to `revision`, which this node has applied, and the
/// last end of a connection in it.
pub(crate) async fn of(
    hub: &WatchHub,
    user: &str,
    revision: Revision,
) -> (History, Option<ConnectionEnd>) {
    hub.settled(revision).await;
    let mut places = hub.places(user).await;
    let cut = keep_newest(&mut places);

    let mut found = HistoryParts::default();
    let mut change: Option<(Arc<Change>, Arc<Vec<Event>>)> = None;
    for (index, place) in places.iter().enumerate() {
        if change
            .as_ref()
            .is_none_or(|(change, _)| change.revision != place.revision)
        {
            // Decoding a change takes up to a millisecond.
            tokio::task::yield_now().await;
            change = hub
                .change(place.revision)
                .map(|change| (Arc::clone(&change), change.events()));
        }

        if let Some((change, events)) = &change {
            append_lines(change, events, user, place, &mut found);
        }
        if index % SLICE == SLICE - 1 {
            tokio::task::yield_now().await;
        }
    }

    // Changes that were dropped meanwhile are left out in whole revisions, so that the history has
    // no gaps.
    let oldest_revision = cut.max(hub.floor());
    let start = oldest_revision.max(hub.start_of(scope::app_of(user)));
    found.lines.retain(|(revision, _)| *revision > start);
    let last_end = found.last_end.filter(|(revision, _)| *revision > start);

    let history = History {
        lines: found.lines.into_iter().map(|(_, line)| line).collect(),
        oldest_revision,
        ..History::default()
    };
    (history, last_end.map(|(_, end)| end))
}

/// Keeps the newest places, in whole revisions. Returns the newest revision that is left out, or 0.
fn keep_newest(places: &mut Vec<EventPlace>) -> Revision {
    let excess = places.len().saturating_sub(CHANGES_MAX);
    if excess == 0 {
        return 0;
    }

    let first = places[excess].revision;
    let from = places.partition_point(|place| place.revision < first);
    places
        .drain(..from)
        .next_back()
        .map_or(0, |last| last.revision)
}

fn append_lines(
    change: &Change,
    events: &[Event],
    user: &str,
    place: &EventPlace,
    found: &mut HistoryParts,
) {
    let at = clock::rfc3339(change.at_ms);
    let event = place.event as usize;
    let before = change.number(&events[..event]);

    let closed = place.row.and_then(|row| {
        let listed = change.end(event).and_then(RetainedSessionEnd::listed)?;
        let row = row as usize;
        Some((listed.event(row), listed.lines_before(row)))
    });
    let (event, first) = match &closed {
        // The line about the end of the session comes first.
        Some((closed, rows_before)) => (
            closed,
            before + event_json::count(&events[event]) + rows_before,
        ),
        None => (&events[event], before),
    };

    // The index knows users by their hashes.
    if event.user().is_none_or(|named| **named != *user) {
        return;
    }

    if let Some(end) = connection_end(change, event, place) {
        found.last_end = Some((change.revision, end));
    }

    let lines = event_json::lines(event, change.revision, &at);
    for (n, line) in (first..).zip(lines) {
        let json = event_json::encode(&EventLine { n: Some(n), ..line });
        found.lines.push((change.revision, json));
    }
}

fn connection_end(change: &Change, event: &Event, place: &EventPlace) -> Option<ConnectionEnd> {
    let Event::Closed {
        id,
        gateway,
        reason,
        ..
    } = event
    else {
        return None;
    };

    let extent = match change.server_cause(place.event as usize) {
        Some(cause) => EndExtent::Server(cause),
        None if place.row.is_some() => EndExtent::Gateway,
        None => EndExtent::Connection,
    };
    Some(ConnectionEnd {
        id: *id,
        gateway: Arc::clone(gateway),
        at_ms: change.at_ms,
        reason: *reason,
        extent,
    })
}
