//! Position of a partition: everything before it has an outcome.
//!
//! A partition that was restored or created again can end before the position, and librdkafka then
//! reads from the oldest record. New records reuse offsets, so only their times set them apart.

use std::collections::BTreeSet;

/// Start of the metadata of a commit, before [`Position::time_ms`].
const TIME_PREFIX: &str = "switchboard time=";

/// Content of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    /// Unix time that no record before the offset exceeds.
    pub(super) time_ms: i64,
}

impl Position {
    /// Position in a commit; `None` if its metadata has no time.
    pub(super) fn parse(offset: i64, metadata: &str) -> Option<Self> {
        let time_ms = metadata.strip_prefix(TIME_PREFIX)?.parse().ok()?;
        Some(Self { offset, time_ms })
    }

    pub(super) fn metadata(self) -> String {
        format!("{TIME_PREFIX}{}", self.time_ms)
    }
}

/// Records of a partition that were read.
#[derive(Debug)]
pub(super) struct Offsets {
    /// Records without an outcome.
    open: BTreeSet<i64>,
    /// Position after the last new record.
    next: Position,
    /// Whether the last record was an old one.
    pub(super) is_skipping: bool,
    /// Whether the position needs a commit of its own. The periodic commits only move forwards, and
    /// only after an outcome.
    pub(super) needs_commit: bool,
}

impl Offsets {
    pub(super) fn new(start: Position) -> Self {
        Self {
            open: BTreeSet::new(),
            next: start,
            is_skipping: false,
            needs_commit: false,
        }
    }

    /// Offset of the next record, unless the partition has a gap or has lost its end.
    pub(super) fn expected(&self) -> i64 {
        self.next.offset
    }

    /// Notes that a record was read, and returns whether it is new.
    pub(super) fn begin(&mut self, offset: i64, time_ms: Option<i64>) -> bool {
        let is_behind = offset < self.next.offset;
        self.is_skipping = is_behind && time_ms.is_some_and(|time| time <= self.next.time_ms);
        if self.is_skipping {
            return false;
        }

        if is_behind {
            self.open.retain(|open| *open < offset);
            self.needs_commit = true;
        }
        self.open.insert(offset);
        self.next.offset = offset + 1;
        self.next.time_ms = self.next.time_ms.max(time_ms.unwrap_or_default());
        true
    }

    /// Passes offsets without a record, and returns the position if that has moved.
    pub(super) fn skip_to(&mut self, offset: i64) -> Option<Position> {
        self.next.offset = offset;
        self.open.is_empty().then_some(self.next)
    }

    /// Notes the outcome of a record, and returns the position if that has moved.
    pub(super) fn settle(&mut self, offset: i64) -> Option<Position> {
        let is_first = self.open.first() == Some(&offset);
        self.open.remove(&offset);
        is_first.then(|| self.position())
    }

    pub(super) fn position(&self) -> Position {
        let offset = self.open.first().copied().unwrap_or(self.next.offset);
        Position {
            offset,
            ..self.next
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Partition with the open records 5 to 8, from the times 50 to 80.
    fn partition() -> Offsets {
        let mut offsets = Offsets::new(Position {
            offset: 5,
            time_ms: 40,
        });
        for offset in 5..9 {
            assert!(offsets.begin(offset, Some(offset * 10)));
        }
        offsets
    }

    #[test]
    fn a_position_never_passes_a_record_without_an_outcome() {
        let mut offsets = partition();
        let positions = [6, 5, 8, 7].map(|offset| Some(offsets.settle(offset)?.offset));
        assert_eq!(positions, [None, Some(7), None, Some(9)]);
    }

    #[test]
    fn the_end_of_a_transaction_is_passed_only_after_its_records() {
        let mut offsets = partition();
        assert_eq!(offsets.skip_to(10), None);
        let positions = [5, 6, 7, 8].map(|offset| offsets.settle(offset).unwrap().offset);
        assert_eq!(positions, [6, 7, 8, 10]);
        assert_eq!(offsets.skip_to(12).unwrap().offset, 12);
    }

    #[test]
    fn a_shortened_partition_goes_on_at_its_first_newer_record() {
        let mut offsets = partition();
        assert!(!offsets.begin(0, Some(80)));
        assert!(!offsets.needs_commit);

        assert!(offsets.begin(1, Some(81)));
        assert!(offsets.begin(2, Some(3)), "it follows a new record");
        assert!(offsets.needs_commit);
        assert_eq!(offsets.settle(5), None, "an outcome from before");
        assert_eq!(
            offsets.settle(1),
            Some(Position {
                offset: 2,
                time_ms: 81
            })
        );
    }

    #[test]
    fn a_record_without_a_time_is_never_skipped() {
        assert!(partition().begin(0, None));
    }
}
