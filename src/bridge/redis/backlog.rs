//! Messages of a channel that have no outcome yet, at this bridge or at the one that reads it.
//!
//! Redis gives messages no ids, but all subscribers get them in one order. A *mark* is a random
//! text that a bridge publishes into that order. So the last mark, and the number of messages after
//! it, name a place that is the same for all bridges.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use switchboard_runtime::random;

use crate::delivery::DeliveryLimits;
use crate::message::Message;

/// Marks that are remembered. Each start and each end of a bridge makes one.
const MARKS_MAX: usize = 256;

/// Place after `count` messages that follow a mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BacklogPosition {
    pub(super) mark: String,
    pub(super) count: u64,
}

/// Start of a run of messages.
#[derive(Debug)]
struct Start {
    /// Mark; `None` for a new subscription, whose place is unknown.
    mark: Option<String>,
    number: u64,
}

#[derive(Debug)]
struct Entry {
    message: Arc<Message>,
    /// Whether other bridges know the message by the same identity.
    has_place: bool,
}

/// Messages without an outcome, by the number of their arrival.
#[derive(Debug)]
pub(super) struct Backlog {
    entries: BTreeMap<u64, Entry>,
    bytes: usize,
    limits: DeliveryLimits,
    /// Number of the next message.
    next: u64,
    starts: VecDeque<Start>,
    /// Whether this bridge pushes the messages.
    is_read: bool,
    /// Numbers of the messages that were evicted before another bridge reported their outcome.
    evicted: std::ops::Range<u64>,
}

impl Backlog {
    pub(super) fn new(limits: DeliveryLimits) -> Self {
        Self {
            entries: BTreeMap::new(),
            bytes: 0,
            limits,
            next: 0,
            starts: VecDeque::new(),
            is_read: false,
            evicted: 0..0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Number of the next message.
    pub(super) fn end(&self) -> u64 {
        self.next
    }

    /// Notes a mark, or with `None` a new subscription.
    pub(super) fn mark(&mut self, mark: Option<String>) {
        if self.starts.len() == MARKS_MAX {
            self.starts.pop_front();
        }
        self.starts.push_back(Start {
            mark,
            number: self.next,
        });
    }

    pub(super) fn has_mark(&self, mark: &str) -> bool {
        self.starts
            .iter()
            .any(|start| start.mark.as_deref() == Some(mark))
    }

    /// Counts a message that belongs to another source.
    pub(super) fn skip(&mut self) {
        self.next += 1;
    }

    /// Adds a message, and gives it its identity. Returns `false` if the message is dropped.
    pub(super) fn add(&mut self, mut message: Message) -> bool {
        let number = self.next;
        self.next += 1;

        while self.entries.len() >= self.limits.messages || self.bytes >= self.limits.bytes {
            // The reader is pushing the oldest messages. Its successor needs the newest ones.
            if self.is_read {
                return false;
            }
            let Some(&oldest) = self.entries.keys().next() else {
                return false;
            };
            self.settle(oldest);
            if self.evicted.is_empty() {
                self.evicted.start = oldest;
            }
            self.evicted.end = oldest + 1;
        }

        // After a mark, all bridges derive the same identity, and so the same idempotency key.
        let start = self
            .starts
            .back()
            .and_then(|start| Some((start.mark.as_ref()?, start.number)));
        message.identity = start.map_or_else(random::nonce, |(mark, first)| {
            format!("{mark}\n{}", number - first)
        });

        self.bytes += message.size();
        let entry = Entry {
            message: Arc::new(message),
            has_place: start.is_some(),
        };
        self.entries.insert(number, entry);
        true
    }

    /// Messages with these numbers.
    pub(super) fn messages(&self, numbers: std::ops::Range<u64>) -> Vec<(u64, Arc<Message>)> {
        self.entries
            .range(numbers)
            .map(|(number, entry)| (*number, Arc::clone(&entry.message)))
            .collect()
    }

    /// Removes a message that has an outcome.
    pub(super) fn settle(&mut self, number: u64) {
        if let Some(entry) = self.entries.remove(&number) {
            self.bytes -= entry.message.size();
        }
    }

    /// Place before which all messages have an outcome.
    pub(super) fn settled(&self) -> Option<BacklogPosition> {
        let number = self.entries.keys().next().copied().unwrap_or(self.next);
        let start = self.starts.iter().rfind(|start| start.number <= number)?;
        Some(BacklogPosition {
            mark: start.mark.clone()?,
            count: number - start.number,
        })
    }

    /// Removes the messages before a place that a reader has reported. A bridge that was frozen
    /// may still take itself for the reader.
    pub(super) fn settle_before(&mut self, place: &BacklogPosition) {
        let Some(at) = self
            .starts
            .iter()
            .position(|start| start.mark.as_ref() == Some(&place.mark))
        else {
            return;
        };

        // This bridge may have lost its subscription before the place.
        let end = self
            .starts
            .get(at + 1)
            .map_or(self.next, |start| start.number);
        self.remove_before(end.min(self.starts[at].number.saturating_add(place.count)));
    }

    fn remove_before(&mut self, end: u64) {
        while let Some(&oldest) = self.entries.keys().next().filter(|oldest| **oldest < end) {
            self.settle(oldest);
        }
        self.evicted.start = self.evicted.start.max(end);
    }

    /// Makes this bridge the reader. Returns the number of messages that it has removed, and that
    /// may not be pushed.
    pub(super) fn take_over(&mut self) -> u64 {
        self.is_read = true;

        // The former reader may have pushed these under other identities.
        let unplaced: Vec<u64> = self
            .entries
            .iter()
            .filter(|(_, entry)| !entry.has_place)
            .map(|(n, _)| *n)
            .collect();
        for number in &unplaced {
            self.settle(*number);
        }

        let evicted = std::mem::take(&mut self.evicted);
        evicted.end.saturating_sub(evicted.start) + unplaced.len() as u64
    }

    /// Leaves the messages to another bridge.
    pub(super) fn stand_by(&mut self) {
        self.is_read = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::tests::message;

    fn backlog(messages: usize, mark: &str) -> Backlog {
        let mut backlog = Backlog::new(DeliveryLimits {
            messages,
            bytes: 1 << 20,
        });
        backlog.mark(Some(mark.to_owned()));
        backlog
    }

    fn identities(backlog: &Backlog) -> Vec<String> {
        backlog
            .messages(0..u64::MAX)
            .iter()
            .map(|(_, message)| message.identity.clone())
            .collect()
    }

    #[test]
    fn a_successor_has_what_the_reader_has_not_settled_under_the_same_identities() {
        let mut reader = backlog(10, "a");
        let mut successor = backlog(10, "b");
        reader.take_over();
        reader.add(message("before"));
        reader.mark(Some("b".into()));
        for _ in 0..4 {
            assert!(reader.add(message("x")) && successor.add(message("x")));
        }
        successor.settle_before(&reader.settled().unwrap());
        assert_eq!(
            identities(&successor).len(),
            4,
            "the place is before its subscription"
        );
        for number in [0, 1, 2, 4] {
            reader.settle(number);
        }
        successor.settle_before(&reader.settled().unwrap());
        assert_eq!(successor.take_over(), 0);
        assert_eq!(
            (identities(&reader), identities(&successor)),
            (vec!["b\n2".into()], vec!["b\n2".into(), "b\n3".into()])
        );
    }

    #[test]
    fn a_reader_that_was_replaced_forgets_what_its_successor_has_pushed() {
        let mut frozen = backlog(10, "a");
        frozen.take_over();
        frozen.add(message("x"));
        frozen.settle_before(&BacklogPosition {
            mark: "a".into(),
            count: 1,
        });
        assert!(identities(&frozen).is_empty());
    }

    #[test]
    fn a_report_does_not_reach_into_a_later_subscription() {
        let mut backlog = backlog(10, "a");
        backlog.add(message("x"));
        backlog.mark(None);
        backlog.add(message("without a place"));
        backlog.mark(Some("b".into()));
        backlog.add(message("x"));
        backlog.settle_before(&BacklogPosition {
            mark: "a".into(),
            count: 50,
        });
        assert_eq!(backlog.take_over(), 1);
        assert_eq!(identities(&backlog), ["b\n0"]);
    }

    #[test]
    fn a_full_backlog_says_how_many_messages_are_lost() {
        let mut backlog = backlog(3, "a");
        assert!((0..10).all(|_| backlog.add(message("x"))));
        backlog.settle_before(&BacklogPosition {
            mark: "a".into(),
            count: 5,
        });
        assert_eq!((backlog.take_over(), identities(&backlog).len()), (2, 3));
        assert!(!backlog.add(message("x")));
        backlog.settle(8);
        assert!(
            backlog.add(message("x")),
            "one slow message takes one place"
        );
    }
}
