//! Frames of a watch since version 16. The released types of its frames can't gain a variant.

use std::sync::Arc;

use postcard::{Result, take_from_bytes, to_extend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use switchboard_directory::Revision;
use switchboard_runtime::net::framed::Frame;

use super::frames::WatchMessage;
use super::pages::{PackedPage, PageRequest};
use super::watch::WatchRequest;

/// First byte of a frame with a [`PageRequest`] or a [`PackedPage`]. [`WatchMessage`] uses all
/// higher ones.
const PAGE_FRAME: u8 = 120;

/// First byte of a frame with a [`LastSeenRequest`] or a [`LastSeenAnswer`].
const LAST_SEEN_FRAME: u8 = 119;

/// Maximum [`LastSeenRequest`]s of a watch that wait for their answer.
pub const LAST_SEEN_UNDER_WAY: usize = 16;

/// Stamp that a reader waits for, with users who are offline in the watcher's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSeenRequest {
    /// Stamp, as in [`WatchRequest::Stamp`].
    pub stamp: u64,
    /// Users whose last close is wanted.
    pub users: Vec<Arc<str>>,
}

/// Answer to the oldest [`LastSeenRequest`]. It precedes the echo of the stamp.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastSeenAnswer {
    /// Revision up to which all changes were sent. It covers the read for the stamp.
    pub revision: Revision,
    /// Time of the last close of each user in ms since 1970, as far as it is retained.
    pub times: Vec<Option<u64>>,
}

/// Frame in one direction of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Extended<T, P, S> {
    /// Frame that earlier versions have, too.
    Other(T),
    /// Frame of a load.
    Page(P),
    /// Frame about users who are offline.
    LastSeen(S),
}

/// Frame from a watcher to its node.
pub type WatcherFrame = Extended<WatchRequest, PageRequest, LastSeenRequest>;

/// Frame from a node to a watcher.
pub type NodeFrame = Extended<WatchMessage, PackedPage, LastSeenAnswer>;

impl<T, P, S> Frame for Extended<T, P, S>
where
    T: Frame,
    P: Serialize + DeserializeOwned,
    S: Serialize + DeserializeOwned,
{
    const STREAM: &'static str = T::STREAM;

    fn append_to(&self, bytes: Vec<u8>) -> Result<Vec<u8>> {
        match self {
            Self::Other(frame) => frame.append_to(bytes),
            Self::Page(page) => to_extend(&(PAGE_FRAME, page), bytes),
            Self::LastSeen(users) => to_extend(&(LAST_SEEN_FRAME, users), bytes),
        }
    }

    fn take_from(bytes: &[u8]) -> Result<(Self, &[u8])> {
        match bytes {
            [PAGE_FRAME, page @ ..] => {
                take_from_bytes(page).map(|(page, rest)| (Self::Page(page), rest))
            }
            [LAST_SEEN_FRAME, users @ ..] => {
                take_from_bytes(users).map(|(users, rest)| (Self::LastSeen(users), rest))
            }
            frame => T::take_from(frame).map(|(frame, rest)| (Self::Other(frame), rest)),
        }
    }
}
