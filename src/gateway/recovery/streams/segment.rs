//! Part of a stream, encoded once for all of its clients.

use std::sync::Arc;

use switchboard_directory::{ConnectionId, Revision};
use switchboard_push::storage::message::StoredMessage;
use switchboard_wire::client::PushTail;
use switchboard_wire::delivery::Message;
use switchboard_wire::stored::{Entry, Link, Page, Position};

use crate::recovery::cursors::CheckResult;

/// Message from the store.
#[derive(Debug)]
pub(super) struct RecoveredMessage {
    pub(super) tail: Arc<PushTail>,
    pub(super) devices: Vec<Arc<str>>,
    pub(super) except: Vec<ConnectionId>,
    /// Whether only the link is left.
    is_deleted: bool,
}

/// Retained messages after an offset, up to the size of a page.
#[derive(Debug)]
pub(super) struct Segment {
    after: u64,
    head: Position,
    /// As in [`Page::deletions`].
    pub(super) deletions: u32,
    /// Messages in order; `None` for one that can't be decoded.
    messages: Vec<(Link, Option<RecoveredMessage>)>,
}

impl Segment {
    /// Encodes the page after an offset, of the topic with this stored name or of an inbox.
    pub(super) fn new(after: u64, page: &Page, topic: Option<&Arc<str>>) -> Self {
        let encode = |entry: &Entry| {
            let StoredMessage {
                id,
                event,
                data,
                devices,
                except,
            } = if entry.is_deleted() {
                StoredMessage::default()
            } else {
                StoredMessage::of(entry)?
            };
            let tail = PushTail::of(&Message {
                id: (*id).into(),
                topic: topic.cloned(),
                event,
                data,
                link: Some(entry.link),
                stored_ms: Some(entry.at_ms),
                ..Message::default()
            });

            // No sender has resolved this copy, so it is due at every connection.
            let tail = if topic.is_some() {
                tail.shared(Revision::MAX)
            } else {
                tail
            };
            Some(RecoveredMessage {
                tail: Arc::new(tail),
                devices,
                except,
                is_deleted: entry.is_deleted(),
            })
        };

        let messages = page
            .entries
            .iter()
            .map(|entry| (entry.link, encode(entry)))
            .collect();
        Self {
            after,
            head: page.head,
            deletions: page.deletions,
            messages,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.messages
            .iter()
            .filter_map(|(_, message)| Some(message.as_ref()?.tail.bytes()))
            .sum()
    }

    /// Whether the segment shows what follows this offset, however old the segment is.
    pub(super) fn covers(&self, offset: u64) -> bool {
        let end = self
            .messages
            .last()
            .map_or(self.head.offset, |(link, _)| link.position.offset);
        (self.after..end).contains(&offset)
    }

    /// Finds what follows a position. The segment covers the position, or is newer than the cursor.
    pub(super) fn after(
        &self,
        position: Position,
        is_meant: impl Fn(&RecoveredMessage) -> bool,
    ) -> CheckResult {
        let passed = self
            .messages
            .partition_point(|(link, _)| link.position.offset <= position.offset);
        let rest = &self.messages[passed..];
        match rest.first() {
            None if self.head == position => return CheckResult::Current,
            None => return CheckResult::Gap(self.head),
            Some((link, _)) if link.previous() != position => {
                return CheckResult::Gap(link.previous());
            }
            Some((link, None)) => return CheckResult::Gap(link.position),
            Some(_) => {}
        }

        let mut cursor = position;
        let mut chain = Vec::new();
        for (link, message) in rest {
            let Some(message) = message else { break };
            if link.previous() != cursor {
                break;
            }

            let is_due = !message.is_deleted && is_meant(message);
            chain.push((Arc::clone(&message.tail), is_due));
            cursor = link.position;
        }
        CheckResult::Messages(chain, self.head.offset)
    }
}
