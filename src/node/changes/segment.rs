//! Segment: all changes of a range of revisions, as a node stores them and sends them to another.
//!
//! ```text
//! "SWBEVTS" format       8 bytes
//! crc32(u32 LE)          of all that follows
//! length(u32 LE)         of the record
//! bytes                  a `SegmentRecord` in postcard, as one LZ4 block
//! ```
//! In format 2, the events about inboxes follow that record. A segment without any has format 1.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use switchboard_directory::{InboxEvent, Revision};

use super::change::{Change, ChangeRecord};
use super::compression::decompress;
use super::erasure::LiveApps;
use super::user_index::{IndexKey, Tag, UserEvent};

const MAGIC: &[u8; 7] = b"SWBEVTS";
const FORMAT: u8 = 1;
const FORMAT_WITH_INBOXES: u8 = 2;

/// Events about inboxes, by revision.
type InboxEvents = BTreeMap<Revision, Vec<InboxEvent>>;

/// All changes after the revision `after`, up to and including `until`.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) after: Revision,
    pub(crate) until: Revision,
    /// Revisions up to which the changes under the id of an app belong to a removed app.
    pub(crate) app_starts: BTreeMap<Arc<str>, Revision>,
    /// Changes, in order.
    pub(crate) changes: Vec<Arc<Change>>,
    /// Tags of the events of each change, if the segment was decoded for the index of a hub.
    pub(crate) tags: Vec<Box<[Tag]>>,
}

#[derive(Serialize, Deserialize)]
struct SegmentRecord {
    after: Revision,
    until: Revision,
    app_starts: BTreeMap<Arc<str>, Revision>,
    changes: Vec<ChangeRecord>,
}

impl Segment {
    /// Erases the names and texts of removed apps, and returns whether there were any. Blocks.
    pub(super) fn erase(&mut self, live: &LiveApps) -> bool {
        let mut has_erased = false;
        for change in &mut self.changes {
            if let Some(erased) = change.without_removed(live) {
                *change = erased;
                has_erased = true;
            }
        }
        has_erased
    }

    /// Encodes the segment. Blocks, because it may have to list the connections of a session.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let record = SegmentRecord {
            after: self.after,
            until: self.until,
            app_starts: self.app_starts.clone(),
            changes: self.changes.iter().map(|change| change.record()).collect(),
        };
        let with_inboxes = self.changes.iter().filter(|it| !it.inboxes().is_empty());
        let inboxes: InboxEvents = with_inboxes
            .map(|it| (it.revision, it.inboxes().to_vec()))
            .collect();

        let (format, bytes) = if inboxes.is_empty() {
            (FORMAT, postcard::to_allocvec(&record))
        } else {
            (
                FORMAT_WITH_INBOXES,
                postcard::to_allocvec(&(record, inboxes)),
            )
        };
        seal(format, &bytes.expect("a segment has a binary form"))
    }

    /// Decodes and checks a segment that has the revision `until`, and cuts later changes off.
    ///
    /// # Errors
    /// `InvalidData` with the reason.
    pub(crate) fn decode(bytes: &[u8], until: Revision) -> io::Result<Self> {
        Self::decode_for(bytes, until, None)
    }

    /// Like [`Self::decode`]. With the key of a hub, that hub need not decode the events again.
    pub(super) fn decode_for(
        bytes: &[u8],
        until: Revision,
        key: Option<IndexKey>,
    ) -> io::Result<Self> {
        let (format, plain) = unseal(bytes)?;
        let decoded = match format {
            FORMAT => postcard::from_bytes(&plain).map(|record| (record, InboxEvents::new())),
            _ => postcard::from_bytes(&plain),
        };
        let (record, mut inboxes): (SegmentRecord, _) = decoded.map_err(invalid)?;
        if until <= record.after || until > record.until {
            return Err(invalid(format!("it lacks the revision {until}")));
        }

        let mut changes = Vec::with_capacity(record.changes.len());
        let mut tags = Vec::new();
        let mut previous = record.after;
        for stored in record.changes {
            let mut of_change = Vec::new();
            let tag =
                |event: Option<UserEvent<'_>>| of_change.extend(key.map(|key| key.tag(event)));
            let change = Change::from_record(stored, tag)
                .filter(|change| change.revision > previous)
                .ok_or_else(|| invalid(format!("the change after {previous} is invalid")))?;
            if change.revision > until {
                break;
            }

            previous = change.revision;
            let of_inboxes = inboxes.remove(&change.revision).unwrap_or_default();
            changes.push(Arc::new(change.with_inboxes(of_inboxes)));
            if key.is_some() {
                tags.push(of_change.into());
            }
        }

        Ok(Self {
            after: record.after,
            until,
            app_starts: record.app_starts,
            changes,
            tags,
        })
    }
}

/// Compresses a record, and puts the head before it.
pub(super) fn seal(format: u8, record: &[u8]) -> Vec<u8> {
    let compressed = lz4_flex::compress_prepend_size(record);
    let checksum = crc32fast::hash(&compressed).to_le_bytes();
    [&MAGIC[..], &[format], &checksum, &compressed].concat()
}

/// Checks the head, and returns the format and the record behind it.
pub(super) fn unseal(bytes: &[u8]) -> io::Result<(u8, Vec<u8>)> {
    let (format, body) = match bytes.strip_prefix(MAGIC) {
        Some([format @ (FORMAT | FORMAT_WITH_INBOXES), body @ ..]) => (*format, body),
        Some([format, ..]) => {
            return Err(invalid(format!(
                "it has format {format}, and this release reads up to {FORMAT_WITH_INBOXES}"
            )));
        }
        _ => return Err(invalid("it is no file of events")),
    };

    body.split_first_chunk()
        .filter(|(checksum, rest)| u32::from_le_bytes(**checksum) == crc32fast::hash(rest))
        .and_then(|(_, compressed)| Some((format, decompress(compressed)?)))
        .ok_or_else(|| invalid("it is damaged"))
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
