//! Pages of stored messages for services: the request to the store, and the gaps in its answer.

use serde_json::value::RawValue;
use switchboard_directory::Stream;
use switchboard_push::storage::message::StoredMessage;
use switchboard_runtime::clock;
use switchboard_wire::http::{MessagePage, RawValueEq, StoredMessageBody};
use switchboard_wire::peer::Payload;
use switchboard_wire::stored::{Entry, Page, Position, Read, ReadFrom};

/// Maximum size of the messages of a page, in bytes. It bounds the memory of a request.
const PAGE_BYTES_MAX: u32 = 1 << 20;

/// Start of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// Oldest retained message.
    Oldest,
    /// First message after a position.
    Since(Position),
    /// Oldest of this many newest messages, at least 1.
    Last(u32),
    /// First message of an inbox that is not confirmed.
    Confirmed,
    /// Newest messages before the one at a position, and at most this many.
    Before(Position, Option<u32>),
    /// End of the stream.
    Now,
}

impl Start {
    pub(super) fn new(since: Option<Position>, last: Option<u32>) -> Self {
        match (since, last) {
            (Some(position), _) => Self::Since(position),
            (None, Some(0)) => Self::Now,
            (None, Some(count)) => Self::Last(count),
            (None, None) => Self::Oldest,
        }
    }

    /// Number of messages that the start itself asks for.
    pub(super) fn count(self) -> Option<usize> {
        if let Self::Last(count) | Self::Before(_, Some(count)) = self {
            usize::try_from(count).ok()
        } else {
            None
        }
    }

    /// Request for at most `limit` messages.
    pub(super) fn read(self, stream: Stream, limit: usize) -> Read {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let (from, count_max) = match self {
            Self::Oldest => (ReadFrom::After(0), limit),
            Self::Since(position) => (ReadFrom::After(position.offset), limit),
            Self::Last(count) => (ReadFrom::Last(count), limit),
            Self::Confirmed => (ReadFrom::Confirmed, limit),
            Self::Before(position, count) => (
                ReadFrom::Before(position.offset),
                count.map_or(limit, |count| count.min(limit)),
            ),
            Self::Now => (ReadFrom::After(0), 0),
        };
        Read {
            stream,
            from,
            count_max,
            bytes_max: PAGE_BYTES_MAX,
        }
    }

    /// Answer for the page that [`Self::read`] got.
    pub(super) fn answer(self, page: &Page) -> MessagePage {
        let mut answer = match self {
            Self::Before(position, _) => backwards(page, position),
            Self::Since(position) => forwards(page, Some(position)),
            Self::Confirmed => forwards(page, Some(page.confirmed().position)),
            Self::Oldest | Self::Last(_) | Self::Now => forwards(page, None),
        };

        // Each entry names the one before it, so a break in this chain is a gap.
        let is_linked = |pair: &[Entry]| pair[0].link.position == pair[1].link.previous();
        answer.recovered &= page.entries.windows(2).all(is_linked);

        for entry in page.entries.iter().filter(|entry| !entry.is_deleted()) {
            match body_of(entry) {
                Some(message) => answer.messages.push(message),
                None => answer.recovered = false,
            }
        }
        answer
    }
}

/// Bounds of a page that follows a position. Only a page without entries moves the position to the
/// head, because the store may have left later entries out of any other page.
fn forwards(page: &Page, since: Option<Position>) -> MessagePage {
    let start = page
        .entries
        .first()
        .map_or(page.head, |first| first.link.previous());
    let end = page
        .entries
        .last()
        .map_or(page.head, |last| last.link.position);

    let mut answer = MessagePage::default();
    answer.position = end.to_string();
    answer.more = end != page.head;
    answer.recovered = since.is_none_or(|since| since == start);
    answer
}

/// Bounds of a page that precedes the message at a position.
fn backwards(page: &Page, before: Position) -> MessagePage {
    let first = page.entries.first().map(|first| first.link);
    let is_adjacent = |last: &Entry| last.link.position.offset + 1 == before.offset;

    let mut answer = MessagePage::default();
    answer.position = first.map_or(before, |first| first.position).to_string();
    answer.more = first.is_some_and(|first| first.previous() != page.oldest);
    answer.recovered = page.entries.last().is_none_or(is_adjacent);
    answer
}

/// Message of an entry; `None` if the entry is damaged or of a later release.
fn body_of(entry: &Entry) -> Option<StoredMessageBody> {
    let StoredMessage {
        id,
        event,
        data,
        devices,
        ..
    } = StoredMessage::of(entry)?;

    let text = |bytes: &[u8]| str::from_utf8(bytes).ok().map(str::to_owned);
    let (data, data_b64) = match &data {
        Payload::Json(json) => (
            Some(RawValueEq::from(RawValue::from_string(text(json)?).ok()?)),
            None,
        ),
        binary => (None, Some(binary.text().into_owned())),
    };

    let mut body = StoredMessageBody::default();
    body.id = id.to_string();
    body.position = entry.link.position.to_string();
    body.at = clock::rfc3339(entry.at_ms);
    body.event = event.as_deref().map(str::to_owned);
    body.data = data;
    body.data_b64 = data_b64;
    body.devices = devices.iter().map(ToString::to_string).collect();
    Some(body)
}

#[cfg(test)]
mod tests {
    use switchboard_wire::stored::Link;

    use super::*;

    fn at(offset: u32) -> Position {
        Position {
            offset: offset.into(),
            tag: offset,
        }
    }

    fn entry(offset: u32, json: &str) -> Entry {
        let data = Payload::Json(json.to_owned().into());
        let message = StoredMessage {
            id: "m".into(),
            event: None,
            data,
            devices: Vec::new(),
            except: Vec::new(),
        };
        Entry {
            link: Link {
                position: at(offset),
                previous_tag: offset - 1,
            },
            at_ms: 0,
            body: message.body(),
        }
    }

    /// Follows a stream with these offsets in pages of 2. Returns the payloads, and `gap` ahead of
    /// each page that reports one.
    fn followed(mut start: Start, offsets: &[u32], head: u32) -> String {
        let mut seen = Vec::new();
        for _ in 0..10 {
            let after = if let Start::Since(position) = start {
                position.offset
            } else {
                0
            };
            let later = offsets
                .iter()
                .filter(|offset| u64::from(**offset) > after)
                .take(2);
            let entries = later
                .map(|offset| entry(*offset, &offset.to_string()))
                .collect();
            let page = start.answer(&Page {
                entries,
                ..Page::empty(at(0), at(head))
            });
            seen.extend((!page.recovered).then(|| String::from("gap")));
            seen.extend(
                page.messages
                    .iter()
                    .map(|message| message.data.as_ref().unwrap().0.to_string()),
            );
            if !page.more {
                assert_eq!(page.position, at(head).to_string());
                return seen.join(" ");
            }
            start = Start::Since(page.position.parse().unwrap());
        }
        panic!("the pages do not end: {seen:?}");
    }

    #[test]
    fn a_reader_sees_each_message_once_and_each_gap_once() {
        let of_another_history = Start::Since(Position { tag: 99, ..at(5) });
        for (start, offsets, head, seen) in [
            (Start::Oldest, &[5, 6, 7][..], 7, "5 6 7"),
            (Start::Oldest, &[], 7, ""),
            (Start::Since(at(4)), &[5, 6, 7], 7, "5 6 7"),
            (Start::Since(at(7)), &[5, 6, 7], 7, ""),
            (Start::Since(at(7)), &[], 7, ""),
            (Start::Since(at(3)), &[5, 6, 7], 7, "gap 5 6 7"),
            (Start::Since(at(6)), &[], 7, "gap"),
            (Start::Since(at(9)), &[5, 6, 7], 7, "gap"),
            (of_another_history, &[5, 6, 7], 7, "gap 6 7"),
            (of_another_history, &[5], 5, "gap"),
            (Start::Oldest, &[5, 6, 21, 22, 23], 23, "5 6 gap 21 22 23"),
            (Start::Oldest, &[5, 21, 22], 22, "gap 5 21 22"),
            (Start::Since(at(4)), &[5], 20, "5 gap"),
        ] {
            assert_eq!(
                followed(start, offsets, head),
                seen,
                "{start:?} {offsets:?}"
            );
        }
    }

    #[test]
    fn an_unreadable_entry_is_a_gap_that_the_position_passes() {
        for unreadable in [
            Entry {
                body: "\u{2}".into(),
                ..entry(6, "6")
            },
            entry(6, "{"),
        ] {
            let page = Page {
                entries: vec![entry(5, "5"), unreadable],
                ..Page::empty(at(4), at(7))
            };
            let MessagePage {
                messages,
                position,
                more,
                recovered,
                ..
            } = Start::Since(at(4)).answer(&page);
            assert_eq!(
                (messages.len(), position, more, recovered),
                (1, at(6).to_string(), true, false)
            );
        }
    }
}
