//! Plain forms of appends and reads, without times and confirmations. They are all that a store
//! offers until the nodes have replicated it.

use serde::{Deserialize, Serialize};

use super::{StoreOperation, StoreOutcome};
use crate::stored::{AppendedMessage, Entry, Page, Position, Read, ReadFrom};

/// Plain form of a [`Page`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainPage {
    /// As in [`Page::oldest`].
    pub oldest: Position,
    /// As in [`Page::head`].
    pub head: Position,
    /// As in [`Page::entries`].
    pub entries: Vec<Entry>,
}

impl StoreOperation {
    /// Whether only a replicated store takes the operation in this form.
    pub fn needs_replicas(&self) -> bool {
        matches!(
            self,
            Self::Append(_)
                | Self::Read(_)
                | Self::Confirm(_)
                | Self::DeleteMessage(..)
                | Self::Overdue { .. }
                | Self::MarkReported(_)
        )
    }

    /// Whether the operation has a plain form, and so wants a plain outcome.
    pub fn is_plain(&self) -> bool {
        matches!(self, Self::PlainAppend(_) | Self::PlainRead(_))
    }

    /// Plain form; `None` if the operation has none.
    pub fn plain(self) -> Option<Self> {
        match self {
            Self::Append(appends) => Some(Self::PlainAppend(appends)),
            Self::Read(read) => match read.from {
                ReadFrom::After(_) | ReadFrom::Last(_) => Some(Self::PlainRead(read)),
                // Such a store counts all messages as confirmed.
                ReadFrom::Confirmed => Some(Self::PlainRead(Read {
                    from: ReadFrom::Last(0),
                    ..read
                })),
                ReadFrom::Before(_) => None,
            },
            _ => None,
        }
    }

    /// Operation that a plain form stands for.
    #[must_use]
    pub fn full(self) -> Self {
        match self {
            Self::PlainAppend(appends) => Self::Append(appends),
            Self::PlainRead(read) => Self::Read(read),
            other => other,
        }
    }
}

impl StoreOutcome {
    /// Plain form.
    #[must_use]
    pub fn plain(self) -> Self {
        match self {
            Self::Appended(results) => {
                let links = results.into_iter().map(|result| Ok(result?.link));
                Self::PlainAppended(links.collect())
            }
            Self::Read(page) => Self::PlainRead(page.map(|page| PlainPage {
                oldest: page.oldest,
                head: page.head,
                entries: page.entries,
            })),
            other => other,
        }
    }

    /// Outcome that a plain form stands for.
    #[must_use]
    pub fn full(self) -> Self {
        match self {
            Self::PlainAppended(links) => {
                let untimed = |link| AppendedMessage { link, at_ms: None };
                Self::Appended(links.into_iter().map(|link| link.map(untimed)).collect())
            }
            Self::PlainRead(page) => Self::Read(page.map(|page| Page {
                entries: page.entries,
                ..Page::empty(page.oldest, page.head)
            })),
            other => other,
        }
    }
}
