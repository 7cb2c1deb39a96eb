//! Frames with which a full replica loads the directory, since version 16. The watcher asks for
//! several pages ahead, so a load does not wait a round trip for each.

use std::sync::Arc;

use bytes::Bytes;
use postcard::{Result, take_from_bytes, to_extend};
use serde::{Deserialize, Serialize};
use switchboard_directory::{ConnectionId, Revision};
use switchboard_runtime::net::framed::Frame;

use super::frames::WatchMessage;
use super::watch::WatchRequest;

/// First byte of a frame with a [`PageRequest`] or a [`PackedPage`].
const PAGE_FRAME: u8 = 120;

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

/// Frame of a watch: one of the released type `T`, which can't gain a variant, or one of a load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WithPages<T, P> {
    /// Frame that earlier versions have, too.
    Other(T),
    /// Frame of a load.
    Page(P),
}

/// Frame from a watcher to its node.
pub type WatcherFrame = WithPages<WatchRequest, PageRequest>;

/// Frame from a node to a watcher.
pub type NodeFrame = WithPages<WatchMessage, PackedPage>;

impl<T: Frame, P: Serialize + for<'a> Deserialize<'a>> Frame for WithPages<T, P> {
    const STREAM: &'static str = T::STREAM;

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        match self {
            Self::Other(frame) => frame.append_to(bytes),
            Self::Page(page) => to_extend(&(PAGE_FRAME, page), bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        match bytes {
            [PAGE_FRAME, page @ ..] => {
                take_from_bytes(page).map(|(page, rest)| (Self::Page(page), rest))
            }
            frame => T::take_from(frame).map(|(frame, rest)| (Self::Other(frame), rest)),
        }
    }
}
