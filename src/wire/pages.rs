//! Frames with which a full replica loads the directory. The watcher asks for
//! several pages ahead, so a load does not wait a round trip for each.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use switchboard_directory::{ConnectionId, Revision};

/// Position in a load, which has the connections first and then the topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadPosition {
    /// After this connection, or before the first one.
    Connections(Option<ConnectionId>),
    /// After this membership or topic, or before the first one.
    Topics(Option<Arc<str>>),
}

/// Request for pages. A node sends none after the last page of topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// Start of the load; `None` continues it.
    pub start: Option<LoadPosition>,
    /// Number of further pages that the node may send.
    pub pages: u32,
}

/// Kind of the records in a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageKind {
    /// Live connections.
    Connections,
    /// Memberships and topics.
    Topics,
}

/// Next page of a load. It follows all changes up to its revision, and precedes all later ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedPage {
    /// Revision of the page.
    pub revision: Revision,
    /// Kind of its records.
    pub kind: PageKind,
    /// Whether another page of this kind follows.
    pub more: bool,
    /// Records, as [`switchboard_directory::copy`] defines them.
    pub records: Bytes,
}
