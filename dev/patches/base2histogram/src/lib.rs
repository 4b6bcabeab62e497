//! Takes the place of the crate `base2histogram` in openraft, and records nothing.
//!
//! openraft counts the sizes of its batches in histograms, which a program can read only with the feature
//! `runtime-stats`. The server doesn't use that feature. But the first histogram of the real crate fills tables for all
//! 16 precisions, which take 26 MB: more than all other memory that an empty member allocates.
//!
//! This crate has only the names that openraft needs to compile. Remove it when the real crate fills only the table
//! that is used.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that stays empty.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self(PhantomData)
    }

    pub fn record(&mut self, _value: u64) {}

    pub fn record_n(&mut self, _value: u64, _count: u64) {}

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// Percentiles of an empty histogram.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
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
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("not recorded")
    }
}

/// A chart of empty histograms. openraft only draws it with `runtime-stats`, so that feature doesn't compile with this
/// crate.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    pub fn new() -> Self {
        Self
    }

    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
