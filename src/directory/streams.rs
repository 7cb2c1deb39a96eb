//! Streams of stored messages: their limits and their store. The directory holds no messages.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Kind of name that a stream has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// Messages to a user.
    Inbox,
    /// Messages to a topic.
    Topic,
}

/// Limits of one stream. The oldest messages give way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Maximum number of messages.
    pub count: u32,
    /// Maximum age of a message, in seconds.
    pub age_s: u32,
    /// Maximum size of all messages, in bytes.
    pub bytes: u32,
}

impl Retention {
    /// Limits of a rule that names none.
    pub const DEFAULT: Self = Self {
        count: 1000,
        age_s: 24 * 3600,
        bytes: 1 << 20,
    };
}

/// Stream that a rule covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// Name in the store. It differs between kinds, apps and clusters, and between an app and a
    /// removed one with the same id.
    pub key: Arc<str>,
    /// Limits from the rule.
    pub retention: Retention,
}

/// Parts of the key of a [`Stream`]. Stores have these keys on their disks, so the form never
/// changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamName<'a> {
    /// Generation of the app.
    pub generation: u64,
    /// Kind of the name.
    pub kind: StreamKind,
    /// User or topic, without its app.
    pub name: &'a str,
}

impl<'a> StreamName<'a> {
    /// Parts of a key.
    pub fn parse(key: &'a str) -> Option<Self> {
        let (app, rest) = key.split_once(':')?;
        let (kind, name) = match rest.split_once(':')? {
            ("u", name) => (StreamKind::Inbox, name),
            ("t", name) => (StreamKind::Topic, name),
            _ => return None,
        };

        Some(Self {
            generation: Self::generation_of(app)?,
            kind,
            name,
        })
    }

    /// Key of the stream.
    pub fn key(&self) -> Arc<str> {
        let letter = if self.kind == StreamKind::Inbox {
            'u'
        } else {
            't'
        };
        format!("{:016x}:{letter}:{}", self.generation, self.name).into()
    }

    /// Text before the first colon in the keys of an app.
    pub fn app_part(generation: u64) -> String {
        format!("{generation:016x}")
    }

    /// Generation in an [`app_part`](Self::app_part).
    pub fn generation_of(app_part: &str) -> Option<u64> {
        if app_part.len() != 16 {
            return None;
        }
        u64::from_str_radix(app_part, 16).ok()
    }
}

/// Store of the cluster, as the leader has recorded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreChoice {
    /// Directory node that serves the embedded store, or [`Self::NOBODY`].
    pub node: u64,
    /// Whether the cluster uses Redis instead.
    pub is_external: bool,
    /// Number of times that the store has begun anew without its messages. Stores put it
    /// into their keys, so that a store that is chosen again does not look continuous. The state
    /// machine counts it.
    pub generation: u32,
}

impl StoreChoice {
    /// Node of an embedded store that has no messages yet, and that no leader has begun to serve.
    pub const NOBODY: u64 = 0;

    /// Store of a cluster that had none.
    pub const fn new(node: u64, is_external: bool) -> Self {
        Self {
            node,
            is_external,
            generation: 0,
        }
    }

    /// The same store with the generation that it has after the `current` one.
    pub fn after(self, current: Option<Self>) -> Self {
        let generation = current.map_or(0, |current| {
            let is_move = current.is_external != self.is_external
                || (!self.is_external && current.node != self.node);
            current.generation.wrapping_add(is_move.into())
        });
        Self { generation, ..self }
    }
}
