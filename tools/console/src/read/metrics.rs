//! Scrapes the Prometheus metrics that the Overview page shows.

use quorate_client as client;
use quorate_client::globals::Globals;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Metrics {
    pub memory_bytes: Option<f64>,
    /// etcd has neither this nor the next two.
    pub budget_bytes: Option<f64>,
    pub bytes_by_part: Vec<(String, f64)>,
    /// The requests that wait for memory.
    pub waiting_by_client: Vec<(String, f64)>,
    pub quota_bytes: Option<f64>,
    /// Sum, in seconds, and count of the WAL fsync histogram.
    pub fsyncs: Option<(f64, f64)>,
}

impl Metrics {
    /// Scrapes a member. All values are `None` if its client URL serves no metrics.
    pub(super) async fn scrape(globals: &Globals, address: &str) -> Self {
        client::scrape_metrics(globals, address).await.map(|text| Self::parse(&text)).unwrap_or_default()
    }

    pub(crate) fn parse(text: &str) -> Self {
        let find = |name| quorate_rpc::metrics::value(text, name);
        Self {
            memory_bytes: find("process_resident_memory_bytes"),
            budget_bytes: find("quorate_memory_budget_bytes").filter(|bytes| *bytes > 0.0),
            bytes_by_part: by_label(text, "quorate_memory_used_bytes"),
            waiting_by_client: by_label(text, "quorate_memory_waiting_by_client"),
            quota_bytes: find("etcd_server_quota_backend_bytes"),
            fsyncs: find("etcd_disk_wal_fsync_duration_seconds_sum")
                .zip(find("etcd_disk_wal_fsync_duration_seconds_count")),
        }
    }

    /// Returns the mean WAL fsync latency since the `earlier` scrape.
    pub(super) fn fsync_ms(&self, earlier: &Self) -> Option<f64> {
        let ((seconds, count), (seconds_before, count_before)) = self.fsyncs.zip(earlier.fsyncs)?;
        (count > count_before).then(|| (seconds - seconds_before) / (count - count_before) * 1000.0)
    }
}

/// Returns the positive values of a metric with one label, largest first.
fn by_label(text: &str, name: &str) -> Vec<(String, f64)> {
    let parse = |line: &str| {
        let (label, value) = line.strip_prefix(name)?.strip_prefix('{')?.split_once('"')?.1.split_once("\"} ")?;
        Some((label.to_owned(), value.parse::<f64>().ok().filter(|value| *value > 0.0)?))
    };
    let mut values: Vec<_> = text.lines().filter_map(parse).collect();
    values.sort_by(|one, other| other.1.total_cmp(&one.1).then(one.0.cmp(&other.0)));
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fsync_latency_is_mean_since_previous_scrape() {
        let text = "# TYPE x y\nprocess_resident_memory_bytes \
                    2.5e+07\netcd_disk_wal_fsync_duration_seconds_bucket{le=\"1\"} \
                    3\netcd_disk_wal_fsync_duration_seconds_sum 0.5\netcd_disk_wal_fsync_duration_seconds_count 100\n";
        let metrics = Metrics::parse(text);
        assert_eq!(
            (metrics.memory_bytes, metrics.quota_bytes, metrics.fsyncs),
            (Some(2.5e7), None, Some((0.5, 100.0)))
        );
        let later = Metrics { fsyncs: Some((0.75, 200.0)), ..metrics.clone() };
        assert_eq!((later.fsync_ms(&metrics), metrics.fsync_ms(&metrics)), (Some(2.5), None));
    }
}
