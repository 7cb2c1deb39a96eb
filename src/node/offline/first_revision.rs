//! First revision of a restored cluster.
//!
//! The revision has to exceed those of all earlier clusters, also of clusters that were restored
//! after the backup was made. No file knows these, so the revision is the time of the restore, in
//! microseconds since 1970: no cluster commits a million entries a second, and so none overtakes
//! the clock. That lasts until the year 2255.

use switchboard_directory::{RESTORE_DISTANCE, REVISION_MAX, Revision};

/// Earliest time that a clock which was set can show: the start of 2025, in microseconds.
const CLOCK_MIN: Revision = 1_735_689_600_000_000;

/// Revision at which a new cluster begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FirstRevision {
    pub(super) revision: Revision,
    /// Whether the revision is the time. Otherwise the clock is wrong, or an earlier one was.
    pub(super) is_from_clock: bool,
}

impl FirstRevision {
    /// Chooses a revision above `known`, the largest one that is known to be used.
    pub(super) fn new(known: Revision, now_ms: u64) -> Self {
        let now = now_ms.saturating_mul(1000);
        let is_from_clock =
            now > known && (CLOCK_MIN..REVISION_MAX - RESTORE_DISTANCE).contains(&now);

        Self {
            revision: if is_from_clock {
                now
            } else {
                known.saturating_add(RESTORE_DISTANCE)
            },
            is_from_clock,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn every_restore_begins_above_all_earlier_clusters_whichever_backup_it_takes() {
        let mut rng = fastrand::Rng::with_seed(1);
        // An earlier release restored the second backup.
        let mut backups = vec![500, 500 + RESTORE_DISTANCE];
        let mut now_ms = NOW_MS;
        let mut used = backups[1];
        for _ in 0..10_000 {
            let first = FirstRevision::new(backups[rng.usize(..backups.len())], now_ms);
            assert!(first.is_from_clock && first.revision > used);
            let lives_ms = rng.u64(1..100_000_000);
            used = first.revision + lives_ms * 200;
            backups.push(rng.u64(first.revision..=used));
            now_ms += lives_ms;
        }
        assert!(used < REVISION_MAX);
    }

    #[test]
    fn with_a_wrong_clock_the_cluster_begins_far_above_the_known_revision() {
        for (known, now_ms) in [(500, 1000), (500, u64::MAX), (NOW_MS * 1000, NOW_MS)] {
            let expected = FirstRevision {
                revision: known + RESTORE_DISTANCE,
                is_from_clock: false,
            };
            assert_eq!(FirstRevision::new(known, now_ms), expected);
        }
    }
}
