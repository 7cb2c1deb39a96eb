//! Position of a partition: everything before it has an outcome.

use std::collections::BTreeSet;

/// Records of a partition that were read.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    /// Records without an outcome.
    open: BTreeSet<i64>,
    /// Offset after the last record that was read.
    next: i64,
}

impl Offsets {
    /// Notes that a record was read.
    pub(super) fn begin(&mut self, offset: i64) {
        if offset < self.next {
            // The partition came back from another bridge, which has committed less, so its records
            // are read again. Their first outcome counts.
            self.open.clear();
        }
        self.open.insert(offset);
        self.next = offset + 1;
    }

    /// Notes the outcome of a record, and returns the position.
    pub(super) fn settle(&mut self, offset: i64) -> i64 {
        self.open.remove(&offset);
        self.open.first().copied().unwrap_or(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_never_passes_a_record_without_an_outcome() {
        let mut offsets = Offsets::default();
        for offset in 5..9 {
            offsets.begin(offset);
        }
        assert_eq!(
            [6, 5, 8, 7].map(|offset| offsets.settle(offset)),
            [5, 7, 7, 9]
        );
    }

    #[test]
    fn a_partition_that_comes_back_goes_on_where_it_was_committed() {
        let mut offsets = Offsets::default();
        for offset in 5..9 {
            offsets.begin(offset);
        }
        offsets.begin(6);
        assert_eq!(offsets.settle(8), 6, "an outcome from before");
        offsets.begin(7);
        assert_eq!([6, 7].map(|offset| offsets.settle(offset)), [7, 8]);
    }
}
