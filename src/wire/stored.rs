//! Stored messages: positions, and the requests and answers of a store.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::Stream;

use crate::inbox::Confirmed;

/// Separator of the parts that the id of a stored message ends with. Other ids have none.
const ID_SEPARATOR: char = '.';

/// Place in a stream: after one message, or after a loss. Users see it as opaque text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Number that grows along the stream. It stays below 2^53, which Lua counts exactly.
    pub offset: u64,
    /// Random number. It tells two histories apart that have reached the same offset.
    pub tag: u32,
}

/// Text that no store has given out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a position; use the `position` of a stored message unchanged")]
pub struct NotAPosition;

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:08x}", self.offset, self.tag)
    }
}

impl FromStr for Position {
    type Err = NotAPosition;

    fn from_str(text: &str) -> Result<Self, NotAPosition> {
        let (offset, tag) = text.trim().split_once('-').ok_or(NotAPosition)?;
        let offset = u64::from_str_radix(offset, 16)
            .ok()
            .filter(|offset| *offset < 1 << 53);

        Ok(Self {
            offset: offset.ok_or(NotAPosition)?,
            tag: tag_of(tag).ok_or(NotAPosition)?,
        })
    }
}

impl Position {
    /// Parses a position, or takes it from the id of a stored message. Own servers get only the id.
    ///
    /// # Errors
    /// If the text is neither.
    pub fn of_message(text: &str) -> Result<Self, NotAPosition> {
        text.split(ID_SEPARATOR).nth(1).unwrap_or(text).parse()
    }
}

pub(crate) fn tag_of(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 16)
        .ok()
        .filter(|_| text.len() == 8)
}

/// Position of a message, and the tag of the position before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Position after the message.
    pub position: Position,
    /// Tag of the head that the message was appended to.
    pub previous_tag: u32,
}

impl Link {
    /// Position right before the message.
    pub fn previous(&self) -> Position {
        Position {
            offset: self.position.offset.saturating_sub(1),
            tag: self.previous_tag,
        }
    }

    /// Id of the stored message. Custom gateways have the link only there.
    pub fn message_id(&self, plain_id: &str) -> String {
        format!(
            "{plain_id}{ID_SEPARATOR}{}{ID_SEPARATOR}{:08x}",
            self.position, self.previous_tag
        )
    }
}

/// Bits of an account that stand for the rule.
const RULE_BITS: u32 = 12;

/// Account of the messages of one sender under one rule, from the digests of their names. Never 0.
pub fn account(sender: u32, rule: u32) -> u32 {
    (sender_of(sender).max(1) << RULE_BITS) | (rule % (1 << RULE_BITS))
}

/// Part of an account that all accounts of its sender share; 0 if unknown.
pub fn sender_of(account: u32) -> u32 {
    account >> RULE_BITS
}

/// Message for the end of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    /// Stream with its limits.
    pub stream: Stream,
    /// Encoded message, at most [`Retention::bytes`](switchboard_directory::Retention) long.
    pub body: Bytes,
    /// Set if the sender may repeat the message.
    pub key: Option<AppendKey>,
    /// Result of [`account`]; 0 if unknown. Each has a share of its app's room. It travels in
    /// [`StoreOperation::Append`](crate::store_link::StoreOperation).
    #[serde(skip)]
    pub account: u32,
    /// For an inbox: seconds after which the message is overdue. It travels like `account`.
    #[serde(skip)]
    pub unconfirmed_after_s: Option<u32>,
}

/// Message that a store has taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendedMessage {
    /// Place in the stream.
    pub link: Link,
    /// As in [`Entry::at_ms`]; `None` if the store knows only the key of a repeated message.
    pub at_ms: Option<u64>,
}

/// Idempotency key of a message, valid within its stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendKey {
    /// Id that all repetitions share: ASCII, at most 64 bytes.
    pub id: Arc<str>,
    /// Digest of the content, equal in all processes.
    pub digest: u64,
    /// Time for which the store remembers the key, in seconds.
    pub memory_s: u32,
}

/// Request for a part of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// Stream with its limits.
    pub stream: Stream,
    /// First wanted message.
    pub from: ReadFrom,
    /// Maximum number of messages; 0 asks only for the bounds.
    pub count_max: u32,
    /// Maximum size of the bodies, in bytes. The first message comes whatever its size.
    pub bytes_max: u32,
}

/// Start of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadFrom {
    /// First retained message with a larger offset.
    After(u64),
    /// Oldest of this many newest messages.
    Last(u32),
    /// First retained message of an inbox that is not confirmed.
    Confirmed,
    /// Oldest message from which on all that precede this offset fit into the page.
    Before(u64),
}

/// Stored message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Place in the stream.
    pub link: Link,
    /// Time of the append on the store's clock, in ms since 1970.
    pub at_ms: u64,
    /// Body of the [`Append`].
    pub body: Bytes,
}

impl Entry {
    /// Whether the message was deleted. It keeps its link, so that readers pass it without a gap.
    pub fn is_deleted(&self) -> bool {
        self.body.is_empty()
    }
}

/// Part of a stream, with the bounds of the stream at the same moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Position before the oldest retained message; `head` if there is none.
    pub oldest: Position,
    /// Position that the next message will follow.
    pub head: Position,
    /// Retained messages from the start of the read on, ordered by offset, none left out.
    pub entries: Vec<Entry>,
    /// Number that changes with each deletion of a single message.
    pub deletions: u32,
    /// Confirmations, if the stream is an inbox.
    pub confirmed: Option<Confirmed>,
}

impl Page {
    /// Page with only these bounds.
    pub fn empty(oldest: Position, head: Position) -> Self {
        Self {
            oldest,
            head,
            entries: Vec::new(),
            deletions: 0,
            confirmed: None,
        }
    }

    /// Confirmations of an inbox. A stream without any counts as confirmed up to its end.
    pub fn confirmed(&self) -> Confirmed {
        self.confirmed.unwrap_or(Confirmed {
            position: self.head,
            unconfirmed: 0,
        })
    }
}

/// Use of a store's room.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Size that counts against the limit, in bytes.
    pub bytes: u64,
    /// Limit of that size, if there is one.
    pub bytes_max: Option<u64>,
    /// Cause and remedy, while the store refuses messages for lack of room.
    pub refusal: Option<String>,
    /// Ids of the apps whose shares refuse messages, ordered. The default app has the id `default`.
    pub full_apps: Vec<String>,
}

/// Failure of a store. The texts are sentences for operators, without secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StoreError {
    /// The store can't be used now. Nothing was changed.
    #[error("{0}")]
    Unavailable(String),
    /// The store did not answer. The change may have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The store has no room. Nothing was changed.
    #[error("{0}")]
    Full(String),
    /// The key came with another digest before. Nothing was changed.
    #[error("the key was used for another message")]
    KeyReused,
    /// This node does not serve the embedded store, but it or another one soon may. Nothing was
    /// changed.
    #[error("{0}")]
    NotServing(String),
}

impl StoreError {
    /// Refusal by a node that has lost the leadership.
    pub fn no_leader(node: u64) -> Self {
        Self::NotServing(format!(
            "the message store needs a leader with a majority of the directory nodes, and node {node} is none"
        ))
    }
}
