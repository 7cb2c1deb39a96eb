//! Pages of the state for a gateway's copy. Neither end allocates anything for a single record.
//!
//! A page is a sequence of postcard records, without a head:
//!
//! ```text
//! connections    id, connection             as in a snapshot, ordered by id
//! topics         name, count, count epochs  memberships and then topics, ordered by name
//! ```

use std::sync::Arc;

use serde::Deserialize;

use super::ids::{ConnectionId, Epoch};
use super::packed::{ConnectionRef, put_varint};
use super::snapshot;
use super::state::Directory;

/// Error for a page with a record that can't be read, or that exceeds a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a page of the directory is invalid")]
pub struct InvalidPage;

/// Connections with borrowed texts.
#[derive(Debug)]
pub struct ConnectionList<'a>(pub(super) Vec<(ConnectionId, ConnectionRef<'a>)>);

impl<'a> ConnectionList<'a> {
    /// Reads a page of [`Directory::pack_connections`].
    ///
    /// # Errors
    /// If the page is invalid.
    pub fn read(mut page: &'a [u8]) -> Result<Self, InvalidPage> {
        let mut connections = Vec::new();
        while !page.is_empty() {
            let (id, connection): (_, ConnectionRef<'_>) = take(&mut page)?;
            if !connection.is_within_limits() {
                return Err(InvalidPage);
            }
            connections.push((id, connection));
        }
        Ok(Self(connections))
    }

    /// Id of the last connection.
    pub fn last_id(&self) -> Option<ConnectionId> {
        self.0.last().map(|(id, _)| *id)
    }
}

/// Reads a page of [`Directory::pack_topics`] as pairs of name and session.
///
/// # Errors
/// If the page is invalid.
pub fn read_topics(mut page: &[u8]) -> Result<Vec<(&str, Epoch)>, InvalidPage> {
    let mut pairs = Vec::new();
    while !page.is_empty() {
        let (name, count): (&str, u64) = take(&mut page)?;
        for _ in 0..count {
            pairs.push((name, take(&mut page)?));
        }
    }
    Ok(pairs)
}

impl Directory {
    /// Appends the live connections after `after` to a page, until the page has `bytes` bytes.
    /// Returns the last of them, unless they have run out before that.
    pub fn pack_connections(
        &self,
        after: Option<ConnectionId>,
        bytes: usize,
        page: &mut Vec<u8>,
    ) -> Option<ConnectionId> {
        for (epoch, _) in self.sessions.range(after.map_or(0, |id| id.epoch)..) {
            let after = after.filter(|id| id.epoch == *epoch).map(|id| id.serial);
            for (id, connection) in self.pages.scan(*epoch, after) {
                connection.write_with_id(id, page);
                if page.len() >= bytes {
                    return Some(id);
                }
            }
        }
        None
    }

    /// Like [`Self::pack_connections`], for memberships and then topics.
    pub fn pack_topics(
        &self,
        after: Option<&str>,
        bytes: usize,
        page: &mut Vec<u8>,
    ) -> Option<Arc<str>> {
        let live = Vec::from_iter(self.sessions.keys().copied());
        let first = after.unwrap_or_default();
        let topics = self.topics.pairs_from(first);
        let topics = topics.filter(|pair| live.binary_search(&pair.number).is_ok());
        let mut pairs = self
            .members
            .pairs
            .pairs_from(first)
            .chain(topics)
            .skip_while(|pair| Some(pair.bytes) == after.map(str::as_bytes))
            .peekable();

        let mut epochs = Vec::new();
        while let Some(first) = pairs.next() {
            epochs.push(first.number);
            while let Some(next) = pairs.next_if(|next| next.bytes == first.bytes) {
                epochs.push(next.number);
            }

            put_varint(page, first.bytes.len() as u64);
            page.extend_from_slice(first.bytes);
            put_varint(page, epochs.len() as u64);
            for epoch in epochs.drain(..) {
                put_varint(page, epoch);
            }

            if page.len() >= bytes {
                return Some(first.name().into());
            }
        }
        None
    }
}

fn take<'a, T: Deserialize<'a>>(rest: &mut &'a [u8]) -> Result<T, InvalidPage> {
    snapshot::take(rest).map_err(|_| InvalidPage)
}
