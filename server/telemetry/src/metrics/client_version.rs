//! Request counters by client API version.

use std::collections::HashMap;

use parking_lot::RwLock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use super::families::{Builder, Labels};

/// Cardinality limit for the version label. Clients may send any string, and series are never removed.
const MAX_VERSIONS: usize = 64;
/// Maximum length of a version. Longer ones are counted as `OTHER`.
const MAX_VERSION_BYTES: usize = 64;
/// Label for all versions that exceed one of these limits.
const OTHER: &str = "other";
/// Label for clients that send no version, as in etcd.
const UNKNOWN: &str = "unknown";

/// `etcd_server_client_requests_total`.
pub struct ClientVersions {
    family: Family<Labels<2>, Counter>,
    by_version: RwLock<HashMap<String, RequestCounters>>,
}

#[derive(Clone, Default)]
struct RequestCounters {
    unary: Counter,
    stream: Counter,
}

impl ClientVersions {
    pub(super) fn new(b: &mut Builder) -> Self {
        let family = b.counters("etcd_server_client_requests_total", "Client requests by client version");
        Self { family, by_version: RwLock::default() }
    }

    /// Counts a call when it starts.
    pub fn count(&self, version: Option<&str>, streams: bool) {
        let version = version.filter(|version| !version.is_empty()).unwrap_or(UNKNOWN);
        if let Some(calls) = self.by_version.read().get(version) {
            return calls.count(streams);
        }
        self.add(version).count(streams);
    }

    fn add(&self, version: &str) -> RequestCounters {
        let mut by_version = self.by_version.write();
        let is_other = version.len() > MAX_VERSION_BYTES
            || (by_version.len() >= MAX_VERSIONS && !by_version.contains_key(version));
        let version = if is_other { OTHER } else { version };
        let counter = |kind: &str| {
            let labels = [("type", kind.to_owned()), ("client_api_version", version.to_owned())];
            self.family.get_or_create(&labels).clone()
        };
        by_version
            .entry(version.to_owned())
            .or_insert_with(|| RequestCounters { unary: counter("unary"), stream: counter("stream") })
            .clone()
    }
}

impl RequestCounters {
    fn count(&self, streams: bool) {
        if streams {
            self.stream.inc()
        } else {
            self.unary.inc()
        };
    }
}

#[cfg(test)]
mod tests {
    use crate::metrics::Metrics;

    fn lines(metrics: &Metrics) -> Vec<String> {
        let text = metrics.render();
        let lines = text.lines().filter(|line| line.starts_with("etcd_server_client_requests_total{"));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn requests_are_counted_by_client_version_and_type() {
        let metrics = Metrics::new(false);
        metrics.server.client_versions.count(Some("3.7.3"), false);
        metrics.server.client_versions.count(Some("3.7.3"), true);
        metrics.server.client_versions.count(None, false);
        let mut found = lines(&metrics);
        found.retain(|line| !line.ends_with(" 0"));
        found.sort();
        assert_eq!(
            found,
            [
                r#"etcd_server_client_requests_total{type="stream",client_api_version="3.7.3"} 1"#,
                r#"etcd_server_client_requests_total{type="unary",client_api_version="3.7.3"} 1"#,
                r#"etcd_server_client_requests_total{type="unary",client_api_version="unknown"} 1"#,
            ]
        );
    }

    #[test]
    fn client_version_label_cardinality_is_bounded() {
        let metrics = Metrics::new(false);
        for number in 0..1000 {
            metrics.server.client_versions.count(Some(&format!("3.7.{number}")), false);
        }
        metrics.server.client_versions.count(Some(&"9".repeat(4096)), false);
        let found = lines(&metrics);
        assert!(found.len() <= 2 * (super::MAX_VERSIONS + 1), "{}", found.len());
        let other = r#"etcd_server_client_requests_total{type="unary",client_api_version="other"} 937"#;
        assert!(found.iter().any(|line| line == other), "{found:?}");
    }
}
