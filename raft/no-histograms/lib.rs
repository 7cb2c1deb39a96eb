//! Replacement for the crate `base2histogram`, with the part of its interface that openraft and
//! `chunked-wal` need.
//!
//! The latter, under `raft-log`, always records the times of its flushes, which Switchboard never
//! reads. The first real histogram builds tables for all precisions, and they keep 27 MB in every
//! node. Remove this crate when `chunked-wal` or `base2histogram` stops doing that.

use std::fmt;

/// Histogram that stays empty.
#[derive(Debug, Default)]
pub struct Histogram;

impl Histogram {
    /// Ignores a value.
    pub fn record(&mut self, _value: u64) {}

    /// Summary without samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// Summary of a histogram, with its percentiles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of the real crate")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}
