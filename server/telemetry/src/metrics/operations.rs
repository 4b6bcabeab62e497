//! Latency histograms by operation and outcome. As in etcd, a series only appears after its first observation.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus_client::metrics::histogram::Histogram;
use quorate_store::operation::Operation;

use super::families::{Buckets, Builder, HistogramFamily};

/// One histogram for each operation and result. After the first use, no lock is needed to find it.
pub struct OpHistograms<const N: usize> {
    family: HistogramFamily<N>,
    labels: fn(&'static str, bool) -> [(&'static str, String); N],
    series: [[OnceLock<Histogram>; 2]; Operation::COUNT],
}

impl<const N: usize> OpHistograms<N> {
    pub(super) fn new(
        b: &mut Builder,
        name: &'static str,
        help: &str,
        buckets: Buckets,
        labels: fn(&'static str, bool) -> [(&'static str, String); N],
    ) -> Self {
        Self { family: b.histograms(name, help, buckets), labels, series: Default::default() }
    }

    pub fn observe(&self, operation: Operation, success: bool, took: Duration) {
        // The types keep both indices in bounds.
        let series = &self.series[operation as usize][usize::from(success)];
        let create = || self.family.get_or_create_owned(&(self.labels)(operation.name(), success));
        series.get_or_init(create).observe(took.as_secs_f64());
    }
}
