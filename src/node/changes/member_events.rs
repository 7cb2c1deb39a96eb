//! Member events of one revision. They are retained beside its frame, because no replica gets them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::MemberEvent;

use super::compression::decompress;

/// Estimated overhead of two allocations.
const OVERHEAD_BYTES: usize = 32;

/// [`MemberEvent`] with borrowed names, so that a reader passes over it without an allocation.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct MemberRecord<'a> {
    /// Stored name of the topic.
    pub(crate) topic: &'a str,
    /// User without the app.
    pub(crate) user: &'a str,
    pub(crate) is_join: bool,
    /// Whether the user is the first or the last member of the topic.
    pub(crate) is_alone: bool,
}

/// Compressed records of one revision.
#[derive(Debug)]
pub(super) struct RetainedMembers {
    compressed: Box<[u8]>,
    len: usize,
}

/// Copy of the records for one reader, with its position.
#[derive(Debug)]
pub(crate) struct MemberCursor {
    records: Vec<u8>,
    offset: usize,
}

impl RetainedMembers {
    pub(super) fn new(events: Vec<MemberEvent>) -> Self {
        let len = events.len();
        let mut records = Vec::<u8>::new();
        for event in events {
            let record = MemberRecord {
                topic: &event.topic,
                user: &event.user,
                is_join: event.is_join,
                is_alone: event.is_alone,
            };
            records = postcard::to_extend(&record, records).expect("a record has a binary form");
        }

        // A copy, because an allocator may shrink the larger buffer without freeing any of it.
        let compressed = Box::from(lz4_flex::compress_prepend_size(&records).as_slice());
        Self { compressed, len }
    }

    /// Stored form.
    pub(super) fn record(&self) -> Bytes {
        Bytes::copy_from_slice(&self.compressed)
    }

    /// Checks a stored form; `None` if it is invalid.
    pub(super) fn from_record(compressed: &[u8]) -> Option<Self> {
        let records = decompress(compressed)?;
        let mut unread = records.as_slice();
        let mut len = 0;
        while !unread.is_empty() {
            (_, unread) = postcard::take_from_bytes::<MemberRecord<'_>>(unread).ok()?;
            len += 1;
        }

        Some(Self {
            compressed: compressed.into(),
            len,
        })
    }

    /// Events, in order.
    pub(super) fn events(&self) -> Vec<MemberEvent> {
        let mut cursor = self.cursor();
        let mut events = Vec::with_capacity(self.len);
        while let Some(record) = cursor.next_record() {
            events.push(MemberEvent {
                topic: record.topic.into(),
                user: record.user.into(),
                is_join: record.is_join,
                is_alone: record.is_alone,
            });
        }
        events
    }

    /// Number of events.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Estimated memory.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + OVERHEAD_BYTES + self.compressed.len()
    }

    pub(super) fn cursor(&self) -> MemberCursor {
        let records = lz4_flex::decompress_size_prepended(&self.compressed)
            .expect("this process has compressed it");
        MemberCursor { records, offset: 0 }
    }
}

impl MemberCursor {
    /// Reads the next record; `None` after the last.
    pub(crate) fn next_record(&mut self) -> Option<MemberRecord<'_>> {
        let unread = &self.records[self.offset..];
        if unread.is_empty() {
            return None;
        }

        let (record, rest) =
            postcard::take_from_bytes(unread).expect("this process has encoded it");
        self.offset = self.records.len() - rest.len();
        Some(record)
    }
}
