//! Newest part of the log in memory, with the state of the whole log.
//!
//! The window runs ahead of the disk: an entry can be read here as soon as the writer has it.
//! Entries leave only after the engine has them, oldest first, when they exceed the size limit.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::EntryPayload;
use tokio::time::Instant;

use super::record::DiskLogId;
use crate::entry::{Entry, LogId, Vote};

/// Memory that an entry takes beyond its data: itself, its place in the queue, and the head of the
/// shared buffer.
const ENTRY_OVERHEAD_BYTES: usize = 160;

pub(super) struct Window {
    pub(super) vote: Option<Vote>,
    /// Time when openraft saved the vote; `None` if that was before the start.
    pub(super) voted: Option<Instant>,
    pub(super) committed: Option<LogId>,
    /// The same position until the writer has it.
    pub(super) unwritten_mark: Option<DiskLogId>,
    /// Index of the newest change of the members that was added.
    members_changed_at: Option<u64>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// Index of `entries[0]`, or of the next entry if there is none. Entries below are in the
    /// engine only.
    first: u64,
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
    /// The engine has every entry below this index.
    written: u64,
}

/// Part of the log: entries in the window, and the range before them that only the engine has.
pub(super) struct Part {
    pub(super) on_disk: Range<u64>,
    pub(super) entries: Vec<Entry>,
}

impl Window {
    pub(super) fn new(bytes_max: usize) -> Window {
        Window {
            vote: None,
            voted: None,
            committed: None,
            unwritten_mark: None,
            members_changed_at: None,
            purged: None,
            last: None,
            first: 0,
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            written: 0,
        }
    }

    fn next_after(id: Option<&LogId>) -> u64 {
        id.map_or(0, |id| id.index + 1)
    }

    /// Adds an entry that follows the last one.
    pub(super) fn push(&mut self, entry: Entry) {
        if self.entries.is_empty() {
            self.first = entry.log_id.index;
        }
        debug_assert_eq!(
            self.first + self.entries.len() as u64,
            entry.log_id.index,
            "entries have no gap"
        );

        self.bytes += cost(&entry);
        self.last = Some(entry.log_id);
        if matches!(entry.payload, EntryPayload::Membership(_)) {
            self.members_changed_at = Some(entry.log_id.index);
        }
        self.entries.push_back(entry);
    }

    /// Moves the commit mark. Returns whether it may have passed a change of the members.
    pub(super) fn commit(&mut self, committed: LogId) -> bool {
        let before = self.committed.replace(committed);
        self.unwritten_mark = Some((&committed).into());
        before.map(|id| id.index) < self.members_changed_at
    }

    /// Notes that the engine has every entry below `next`, so that entries beyond the size limit
    /// can go.
    pub(super) fn written_below(&mut self, next: u64) {
        self.written = self.written.max(next);
        while self.bytes > self.bytes_max && self.first < self.written {
            let Some(entry) = self.entries.pop_front() else {
                break;
            };
            self.bytes -= cost(&entry);
            self.first += 1;
        }
    }

    /// Whether the log holds a committed entry after `keep`.
    pub(super) fn commits_after(&self, keep: Option<LogId>) -> bool {
        let next = Window::next_after(keep.as_ref()).max(Window::next_after(self.purged.as_ref()));
        next < Window::next_after(self.committed.as_ref())
    }

    /// Removes the entries after `keep`.
    pub(super) fn truncate_after(&mut self, keep: Option<LogId>) {
        let next = Window::next_after(keep.as_ref()).max(Window::next_after(self.purged.as_ref()));
        while self
            .entries
            .back()
            .is_some_and(|entry| entry.log_id.index >= next)
        {
            let entry = self.entries.pop_back().expect("it was there a moment ago");
            self.bytes -= cost(&entry);
        }

        if self.entries.is_empty() {
            self.first = self.first.min(next);
        }
        self.written = self.written.min(next);
        if self.last > keep {
            self.last = keep.max(self.purged);
        }
    }

    /// Removes everything up to and including `upto`, which may lie beyond the last entry.
    pub(super) fn purge(&mut self, upto: LogId) {
        if self.purged >= Some(upto) {
            return;
        }

        self.purged = Some(upto);
        while self
            .entries
            .front()
            .is_some_and(|entry| entry.log_id.index <= upto.index)
        {
            let entry = self.entries.pop_front().expect("it was there a moment ago");
            self.bytes -= cost(&entry);
            self.first += 1;
        }

        self.first = self.first.max(upto.index + 1);
        self.written = self.written.max(upto.index + 1);
        if Window::next_after(self.last.as_ref()) <= upto.index + 1 {
            self.last = Some(upto);
        }
    }

    /// Entries of `range` that the log holds: no more than `bytes_max`, but at least one if there
    /// is one in memory.
    pub(super) fn part(&self, range: Range<u64>, bytes_max: usize) -> Part {
        let start = range.start.max(Window::next_after(self.purged.as_ref()));
        let end = range.end.min(Window::next_after(self.last.as_ref()));
        if start >= end {
            return Part {
                on_disk: 0..0,
                entries: Vec::new(),
            };
        }

        let on_disk = start..end.min(self.first).max(start);
        let from = (start.max(self.first) - self.first) as usize;
        let to = (end.max(self.first) - self.first) as usize;

        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += cost(entry);
            first || bytes <= bytes_max
        };
        let entries = self
            .entries
            .range(from.min(to)..to)
            .take_while(fits)
            .cloned()
            .collect();
        Part { on_disk, entries }
    }
}

/// Memory that an entry takes here, in bytes.
pub(super) fn cost(entry: &Entry) -> usize {
    ENTRY_OVERHEAD_BYTES + data_len(entry)
}

fn data_len(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => data.0.len(),
        EntryPayload::Blank => 0,
        // Rare, and about a hundred bytes for each member.
        EntryPayload::Membership(members) => members.nodes().count() * 128,
    }
}
