//! Replacement for the crate `base2histogram`, with the part of its interface that openraft needs.
//!
//! openraft always records statistics, which only its feature `runtime-stats` makes readable. The
//! first real histogram builds tables for all precisions, and they keep 27 MB in every node. Remove
//! this crate when openraft or `base2histogram` no longer does that.

use std::fmt;
use std::marker::PhantomData;

/// Histogram that stays empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates the histogram.
    pub fn new() -> Self {
        Self(PhantomData)
    }

    /// Ignores a value.
    pub fn record(&mut self, _value: u64) {}

    /// Ignores several equal values.
    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Summary without samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// Summary of a histogram.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PercentileStats {
    /// Number of values.
    pub samples: u64,
    /// Median.
    pub p50: u64,
    /// 90th percentile.
    pub p90: u64,
    /// 99th percentile.
    pub p99: u64,
    /// 99.9th percentile.
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not recorded")
    }
}

/// Chart that stays empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates the chart.
    pub fn new() -> Self {
        Self
    }

    /// Ignores a histogram.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
