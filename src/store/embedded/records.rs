//! Stored form of the embedded store: one table of bytes, whose keys begin with their kind.
//!
//! Values are postcard. Numbers in keys are big-endian, so that keys sort by them.

use redb::{ReadableTable, TableDefinition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use switchboard_directory::Revision;
use switchboard_wire::stored::{Entry, Link, Position};
use switchboard_wire::tagged::is_default;

/// Version of the records. A file of a later version is left alone.
pub(super) const FORMAT: u32 = 3;

/// Oldest version whose records are valid ones of [`FORMAT`].
pub(super) const FORMAT_OLDEST: u32 = 2;

/// Type of keys and values. One type keeps the generic code of redb small.
pub(super) type Raw = &'static [u8];

pub(super) const TABLE: TableDefinition<'_, Raw, Raw> = TableDefinition::new("records");

/// Key of [`FORMAT`].
pub(super) const FORMAT_KEY: &[u8] = b"F";

/// Key of the [`FileState`].
pub(super) const STATE_KEY: &[u8] = b"S";

/// First byte of the key of a [`Head`].
pub(super) const HEAD: u8 = b'H';

/// First byte of the key of a message.
pub(super) const MESSAGE: u8 = b'M';

/// Length of the part of a [`due_key`] or a [`timer_key`] before the key of its record.
pub(super) const DUE_PREFIX: usize = 9;

/// State of the whole file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileState {
    pub(super) era: u64,
    /// Size of all records of streams.
    pub(super) bytes: u64,
    /// Largest value of `bytes` so far. The file has room for about that much.
    pub(super) bytes_peak: u64,
    /// Number of heads that were ever created.
    pub(super) streams: u64,
    /// Creation time of the file in the file system, in ns. A copy has another one.
    pub(super) created_ns: Option<u64>,
    /// Cluster whose log the writes came from.
    pub(super) cluster_id: u64,
    /// Entry of that log with the latest writes.
    pub(super) revision: Revision,
}

/// End of a stream, with a summary of its messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// Short name of the stream in the keys of its other records.
    pub(super) number: u64,
    pub(super) position: Position,
    /// Era of the latest access.
    pub(super) era: u64,
    pub(super) oldest: Option<OldestMessage>,
    pub(super) count: u64,
    /// Size of all bodies.
    pub(super) bytes: u64,
    /// Age limit of the latest access, for sweeps.
    pub(super) age_s: u32,
    pub(super) expires_ms: u64,
    /// Time in the [`due_key`] of this head.
    pub(super) due_ms: u64,
    #[serde(deserialize_with = "or_default")]
    pub(super) extra: HeadExtra,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "is_default")]
    pub(super) marks: HeadMarks,
}

impl Head {
    /// Position before the retained messages.
    pub(super) fn start(&self) -> Position {
        self.oldest.map_or(self.position, |oldest| oldest.previous)
    }
}

/// Last part of a [`Head`], since format 3. Most topics have none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeadMarks {
    /// Number of single messages that were deleted.
    pub(super) deletions: u32,
    /// Set by the first append to an inbox.
    pub(super) inbox: Option<Inbox>,
}

/// Confirmations of an inbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Inbox {
    pub(super) confirmed: Position,
    /// Number of retained messages after that position, without the deleted ones.
    pub(super) unconfirmed: u64,
    /// Offset up to which unconfirmed messages have been reported.
    pub(super) reported: u64,
    /// Delay of the latest append that had one.
    pub(super) delay_s: u32,
    /// Time in the [`timer_key`] of this inbox.
    pub(super) due_ms: Option<u64>,
}

impl Inbox {
    /// Inbox that is confirmed up to its head.
    pub(super) fn at(head: Position) -> Self {
        Self {
            confirmed: head,
            unconfirmed: 0,
            reported: 0,
            delay_s: 0,
            due_ms: None,
        }
    }

    /// Offset up to which no message needs a report.
    pub(super) fn settled(&self) -> u64 {
        self.confirmed.offset.max(self.reported)
    }
}

/// Facts about a stored [`Entry`] that need no copy of its body.
pub(super) struct MessageSummary {
    pub(super) link: Link,
    pub(super) at_ms: u64,
    pub(super) is_deleted: bool,
}

impl MessageSummary {
    pub(super) fn of(record: &[u8]) -> Result<Self, redb::Error> {
        let (link, at_ms, body_bytes) = decode::<(Link, u64, usize)>(record)?;
        Ok(Self {
            link,
            at_ms,
            is_deleted: body_bytes == 0,
        })
    }
}

/// Oldest message of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OldestMessage {
    /// Position before the message.
    pub(super) previous: Position,
    pub(super) at_ms: u64,
}

impl OldestMessage {
    pub(super) fn of(entry: &Entry) -> Self {
        Self {
            previous: entry.link.previous(),
            at_ms: entry.at_ms,
        }
    }
}

/// Part of a [`Head`]. Release 0.3.0 ignores these bytes, and writes heads without them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeadExtra {
    /// Account of the latest message; 0 if unknown.
    pub(super) account: u32,
    /// Size of the records of the stream's idempotency keys.
    pub(super) key_bytes: u64,
    /// Number of the latest access that wrote the head, counted over all streams.
    pub(super) stamp: u64,
}

/// Reads a last part of a record, which an earlier format lacks.
fn or_default<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(from).unwrap_or_default())
}

/// Idempotency key of a stored message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyRecord {
    pub(super) digest: u64,
    pub(super) link: Link,
    pub(super) expires_ms: u64,
}

pub(super) fn head_key(stream: &str) -> Vec<u8> {
    [&[HEAD], stream.as_bytes()].concat()
}

/// Key of the stream in a [`head_key`].
pub(super) fn stream_key(head_key: &[u8]) -> &str {
    str::from_utf8(&head_key[1..]).unwrap_or_default()
}

/// Keys and heads of the streams that begin with `prefix`, from the [`head_key`] `from` on.
pub(super) fn heads<'t>(
    table: &'t impl ReadableTable<Raw, Raw>,
    prefix: &str,
    from: &[u8],
) -> Result<impl Iterator<Item = Result<(Vec<u8>, Head), redb::Error>> + 't, redb::Error> {
    let first = head_key(prefix);
    // UTF-8 never has this byte.
    let end = [&first[..], &[0xff]].concat();

    let range: redb::Range<'t, Raw, Raw> =
        table.range(from.clamp(&first[..], &end[..])..&end[..])?;
    Ok(range.map(|found| {
        let (key, value) = found?;
        Ok((key.value().to_vec(), decode(value.value())?))
    }))
}

/// Key of an `Entry`.
pub(super) fn message_key(stream: u64, offset: u64) -> Vec<u8> {
    [&[MESSAGE][..], &stream.to_be_bytes(), &offset.to_be_bytes()].concat()
}

/// Key that precedes all messages of the stream that a [`message_key`] belongs to.
pub(super) fn first_message_key(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(size_of::<u64>())]
}

/// Whether a record belongs to a stream. The others describe the file.
pub(super) fn is_of_stream(key: &[u8]) -> bool {
    key != FORMAT_KEY && key != STATE_KEY
}

/// Key of a [`KeyRecord`].
pub(super) fn idempotency_key(stream: u64, id: &str) -> Vec<u8> {
    [&b"K"[..], &stream.to_be_bytes(), id.as_bytes()].concat()
}

/// Key that tells sweeps when to look at a head or an idempotency key. For the latter, its value is
/// the [`head_key`] of the stream, or empty if release 0.3.0 wrote it.
pub(super) fn due_key(due_ms: u64, record: &[u8]) -> Vec<u8> {
    [&b"D"[..], &due_ms.to_be_bytes(), record].concat()
}

/// Key of the timer of the inbox with this [`head_key`]. Its value is the position of the message
/// that it runs for.
pub(super) fn timer_key(due_ms: u64, name: &[u8]) -> Vec<u8> {
    [&b"T"[..], &due_ms.to_be_bytes(), name].concat()
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("every record has a postcard form")
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, redb::Error> {
    postcard::from_bytes(bytes)
        .map_err(|error| redb::Error::Corrupted(format!("a record is unreadable: {error}")))
}

pub(super) fn get<T: DeserializeOwned>(
    table: &impl ReadableTable<Raw, Raw>,
    key: &[u8],
) -> Result<Option<T>, redb::Error> {
    table
        .get(key)?
        .map(|value| decode(value.value()))
        .transpose()
}
