//! Metrics of the server under etcd's names, so that dashboards and alerts for etcd work unchanged.
//!
//! Frequent operations hold handles to their metrics: counting is one atomic operation. Labels are looked up when a
//! handle is created, not for each request. Values that another module already keeps are copied by closures at scrape
//! time ([`Metrics::on_scrape`]).

mod audit;
mod client_version;
mod families;
mod memory;
mod operations;
mod peer;
mod process;
mod rpc;
mod takeover;
mod tenants;
mod text;

use std::sync::atomic::AtomicU64;

pub use audit::Audit;
pub use client_version::ClientVersions;
use families::Builder;
pub use families::{HistogramFamily, Labels};
pub use memory::Memory;
pub use operations::OpHistograms;
use parking_lot::Mutex;
pub use peer::{Peer, Peers};
use process::Process;
pub use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
pub use rpc::{Kind, Rpc, Rpcs};
pub use takeover::Takeover;
pub use tenants::Tenants;
pub use text::CONTENT_TYPE;

type Hook = Box<dyn Fn(&Metrics) + Send + Sync>;

/// All metrics of the process, which has one instance and shares it by `Arc`.
pub struct Metrics {
    pub server: Server,
    pub network: Network,
    pub disk: Disk,
    pub mvcc: Mvcc,
    pub lease: Lease,
    pub watch_send_loop: WatchSendLoop,
    pub proxy: Proxy,
    pub rpcs: Rpcs,
    pub peers: Peers,
    pub takeover: Takeover,
    pub audit: Audit,
    pub tenants: Tenants,
    pub memory: Memory,
    process: Process,
    text: text::TextEncoder,
    hooks: Mutex<Vec<Hook>>,
}

/// `etcd_server_*`, `etcd_cluster_*` and the health checks.
pub struct Server {
    pub has_leader: Gauge,
    pub is_leader: Gauge,
    pub is_learner: Gauge,
    pub waiting_voters: Gauge,
    pub last_entry_term: Gauge,
    pub last_entry_index: Gauge,
    pub has_corrupt_wal: Gauge,
    /// Unix time in seconds, or 0.
    pub store_rebuilt_at: Gauge,
    pub leader_changes: Counter,
    /// The commit index. A gauge despite its name, as in etcd.
    pub proposals_committed: Gauge,
    /// The applied index. A gauge despite its name, as in etcd.
    pub proposals_applied: Gauge,
    pub proposals_pending: Gauge,
    pub proposals_failed: Counter,
    pub quota_backend_bytes: Gauge,
    pub heartbeat_send_failures: Counter,
    pub slow_apply: Counter,
    pub slow_read_indexes: Counter,
    pub read_indexes_failed: Counter,
    pub snapshot_apply_in_progress: Gauge,
    pub learner_promote_successes: Counter,
    pub learner_promote_failures: Family<Labels<1>, Counter>,
    pub health_success: Counter,
    pub health_failures: Counter,
    pub alarms: Family<Labels<2>, Gauge>,
    /// End-to-end latency of reads and writes.
    pub request_duration: OpHistograms<2>,
    pub apply_duration: OpHistograms<3>,
    pub range_duration: OpHistograms<1>,
    pub client_versions: ClientVersions,
    healthcheck: Family<Labels<2>, Gauge>,
    healthchecks: Family<Labels<3>, Counter>,
    version: Family<Labels<1>, Gauge>,
    build_info: Family<Labels<2>, Gauge>,
    id: Family<Labels<1>, Gauge>,
    timeline: Family<Labels<1>, Gauge>,
    cluster_version: Family<Labels<1>, Gauge>,
    feature_enabled: Family<Labels<2>, Gauge>,
}

/// The `etcd_network_*` metrics that don't concern a single peer.
pub struct Network {
    pub client_grpc_sent_bytes: Counter,
    pub client_grpc_received_bytes: Counter,
    /// `Type` is `send` or `receive`, `API` is `watch` or `lease-keepalive`.
    pub server_stream_failures: Family<Labels<2>, Counter>,
}

/// `etcd_disk_*` and `etcd_snap_*`.
pub struct Disk {
    pub wal_fsync_duration: Histogram,
    pub wal_write_duration: Histogram,
    /// A gauge despite its name, as in etcd.
    pub wal_write_bytes: Gauge,
    /// Time to write one batch to the store.
    pub backend_commit_duration: Histogram,
    pub backend_defrag_duration: Histogram,
    pub backend_snapshot_duration: Histogram,
    pub defrag_inflight: Gauge,
    pub snap_fsync_duration: Histogram,
    pub snap_db_save_duration: Histogram,
    pub snap_db_fsync_duration: Histogram,
}

/// `etcd_mvcc_*` and `etcd_debugging_mvcc_*`.
pub struct Mvcc {
    pub db_total_size: Gauge,
    pub db_total_size_in_use: Gauge,
    pub db_open_read_transactions: Gauge,
    pub range: Counter,
    pub put: Counter,
    pub delete: Counter,
    pub txn: Counter,
    pub hash_duration: Histogram,
    pub hash_rev_duration: Histogram,
    pub keys: Gauge,
    pub events: Counter,
    pub pending_events: Gauge,
    pub slow_watchers: Gauge,
    pub watchers: Gauge,
    pub watch_streams: Gauge,
    pub current_revision: Gauge,
    pub compact_revision: Gauge,
    pub total_put_size: Gauge,
    pub compaction_keys: Counter,
    /// Unix seconds of the last compaction; 0 before the first.
    pub compaction_last: Gauge,
    pub compaction_pause_ms: Histogram,
    pub compaction_total_ms: Histogram,
    pub index_compaction_pause_ms: Histogram,
}

/// `etcd_debugging_lease_*`, and the `etcd_debugging_*` metrics that belong to no other group.
pub struct Lease {
    pub granted: Counter,
    pub revoked: Counter,
    pub renewed: Counter,
    pub expired: Counter,
    /// 0 until this process has proposed to revoke an expired lease.
    pub revision_before_expiry: Gauge,
    /// TTLs of granted leases, in seconds.
    pub ttl: Histogram,
    pub auth_revision: Gauge,
}

/// `etcd_debugging_server_watch_send_loop_*`: seconds that a message waits until the client's connection accepts it.
pub struct WatchSendLoop {
    pub events: Histogram,
    pub per_event: Histogram,
    pub control: Histogram,
    pub progress: Histogram,
}

/// `etcd_grpc_proxy_*`. Members report these metrics too.
pub struct Proxy {
    /// Always 0, like the next two, because this proxy has no cache.
    pub cache_hits: Gauge,
    pub cache_misses: Gauge,
    pub cache_keys: Gauge,
    pub events_coalescing: Counter,
    pub watchers_coalescing: Gauge,
}

impl Metrics {
    /// Registers all metrics. `extensive` adds histograms of gRPC latencies.
    pub fn new(extensive: bool) -> Self {
        let mut builder = Builder::default();
        let b = &mut builder;
        let metrics = (
            families::server(b),
            families::network(b),
            families::disk(b),
            families::mvcc(b),
            families::lease(b),
            families::watch_send_loop(b),
            families::proxy(b),
            Rpcs::new(b, extensive),
            Peers::new(b),
            Process::new(b),
        );
        let (server, network, disk, mvcc, lease, watch_send_loop, proxy, rpcs, peers, process) = metrics;
        let takeover = Takeover::new(b);
        let audit = Audit::new(b);
        let (tenants, memory) = (Tenants::new(b), Memory::new(b));
        families::placeholders(b);
        let text = builder.finish();
        let hooks = Mutex::default();
        Self {
            server,
            network,
            disk,
            mvcc,
            lease,
            watch_send_loop,
            proxy,
            rpcs,
            peers,
            takeover,
            audit,
            tenants,
            memory,
            process,
            text,
            hooks,
        }
    }

    /// Runs `hook` before each scrape, to copy values that are kept elsewhere. Hooks must not block.
    pub fn on_scrape(&self, hook: impl Fn(&Self) + Send + Sync + 'static) {
        self.hooks.lock().push(Box::new(hook));
    }

    /// Returns the current values in Prometheus' text format. The content type is [`CONTENT_TYPE`].
    pub fn render(&self) -> String {
        for hook in self.hooks.lock().iter() {
            hook(self);
        }
        self.process.update();
        self.text.render()
    }
}

impl Server {
    /// Sets `etcd_server_version` to 1 for the running version, and removes any other series.
    pub fn set_version(&self, version: &str) {
        set_info_gauge(&self.version, "server_version", version);
    }

    pub fn set_build_info(&self, version: &str, revision: &str) {
        self.build_info.get_or_create(&[("version", version.to_owned()), ("revision", revision.to_owned())]).set(1);
    }

    pub fn set_id(&self, member_id: u64) {
        set_info_gauge(&self.id, "server_id", &format!("{member_id:x}"));
    }

    pub fn set_timeline(&self, cluster_id: u64, nonce: u64) {
        let name = if nonce == 0 { format!("{cluster_id:x}") } else { format!("{cluster_id:x}-{nonce:x}") };
        set_info_gauge(&self.timeline, "timeline", &name);
    }

    /// Reports the cluster version with major and minor only, as in etcd: `3.7`.
    pub fn set_cluster_version(&self, version: &str) {
        let major_minor: Vec<&str> = version.split('.').take(2).collect();
        set_info_gauge(&self.cluster_version, "cluster_version", &major_minor.join("."));
    }

    pub fn set_feature(&self, name: &str, stage: &str, enabled: bool) {
        let labels = [("name", name.to_owned()), ("stage", stage.to_owned())];
        self.feature_enabled.get_or_create(&labels).set(i64::from(enabled));
    }

    /// Replaces the reported alarms. Each is given as the member's id and the type.
    pub fn set_alarms(&self, alarms: impl Iterator<Item = (u64, &'static str)>) {
        self.alarms.clear();
        for (member_id, alarm) in alarms {
            let labels = [("server_id", format!("{member_id:x}")), ("alarm_type", alarm.to_owned())];
            self.alarms.get_or_create(&labels).set(1);
        }
    }

    /// Records the result of one check of `/livez` or `/readyz`.
    pub fn record_healthcheck(&self, kind: &'static str, name: &'static str, healthy: bool) {
        let labels = [("type", kind.to_owned()), ("name", name.to_owned())];
        self.healthcheck.get_or_create(&labels).set(i64::from(healthy));
        let status = if healthy { "success" } else { "error" };
        let labels = [("type", kind.to_owned()), ("name", name.to_owned()), ("status", status.to_owned())];
        self.healthchecks.get_or_create(&labels).inc();
    }
}

/// Sets a counter to a value that another module keeps. A lower value has no effect, because counters never decrease.
pub fn set_counter(counter: &Counter<u64, AtomicU64>, value: u64) {
    counter.inner().fetch_max(value, std::sync::atomic::Ordering::Relaxed);
}

fn set_info_gauge(family: &Family<Labels<1>, Gauge>, label: &'static str, value: &str) {
    family.clear();
    family.get_or_create(&[(label, value.to_owned())]).set(1);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn lines(metrics: &Metrics, prefix: &str) -> Vec<String> {
        metrics.render().lines().filter(|line| line.starts_with(prefix)).map(str::to_owned).collect()
    }

    #[test]
    fn metric_names_and_types_match_etcd() {
        let metrics = Metrics::new(false);
        metrics.server.has_leader.set(1);
        metrics.server.proposals_committed.set(7);
        metrics.server.leader_changes.inc();
        metrics.server.health_success.inc();
        let text = metrics.render();
        for line in [
            "etcd_server_has_leader 1",
            "# TYPE etcd_server_has_leader gauge",
            "etcd_server_proposals_committed_total 7",
            "# TYPE etcd_server_proposals_committed_total gauge",
            "etcd_server_leader_changes_seen_total 1",
            "# TYPE etcd_server_leader_changes_seen_total counter",
            "etcd_server_health_success 1",
            "# TYPE etcd_server_health_success counter",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
        assert!(!text.contains("_total_total") && !text.contains("EOF") && text.ends_with('\n'));
    }

    #[test]
    fn histogram_buckets_match_etcd() {
        let metrics = Metrics::new(false);
        metrics.disk.wal_fsync_duration.observe(0.003);
        let found = lines(&metrics, "etcd_disk_wal_fsync_duration_seconds");
        assert_eq!(found.len(), 14 + 3);
        for line in [
            r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 0"#,
            r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="0.004"} 1"#,
            r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192"} 1"#,
            r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 1"#,
            "etcd_disk_wal_fsync_duration_seconds_sum 0.003",
            "etcd_disk_wal_fsync_duration_seconds_count 1",
        ] {
            assert!(found.iter().any(|found| found == line), "{line} in {found:#?}");
        }
        assert!(
            lines(&metrics, "etcd_debugging_lease_ttl_total_bucket")
                .contains(&r#"etcd_debugging_lease_ttl_total_bucket{le="1"} 0"#.to_owned())
        );
    }

    #[test]
    fn rpcs_are_counted_by_method_and_code() {
        let metrics = Metrics::new(true);
        let rpc = metrics.rpcs.get("/etcdserverpb.KV/Range").unwrap();
        rpc.started.inc();
        rpc.handled(0, Duration::from_millis(1));
        rpc.handled(99, Duration::from_millis(1));
        let of_range = r#"grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
        let text = metrics.render();
        for line in [
            format!("grpc_server_started_total{{{of_range} 1"),
            format!(r#"grpc_server_handled_total{{grpc_code="OK",{of_range} 1"#),
            format!(r#"grpc_server_handled_total{{grpc_code="Unknown",{of_range} 1"#),
            format!(r#"grpc_server_handled_total{{grpc_code="Internal",{of_range} 0"#),
            format!("grpc_server_handling_seconds_count{{{of_range} 2"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
        assert!(metrics.rpcs.get("/etcdserverpb.KV/Nope").is_none());
        assert!(!Metrics::new(false).render().contains("handling_seconds"));
    }

    #[test]
    fn peers_are_labelled_by_hexadecimal_id() {
        let metrics = Metrics::new(false);
        let peer = metrics.peers.peer(0xa, 0xb);
        peer.sent_bytes.inc_by(5);
        peer.active.set(1);
        metrics.peers.set_known(0xa, &[0xb]);
        let text = metrics.render();
        for line in [
            r#"etcd_network_peer_sent_bytes_total{To="b"} 5"#,
            r#"etcd_network_active_peers{Local="a",Remote="b"} 1"#,
            r#"etcd_network_known_peers{Local="a",Remote="b"} 1"#,
            r#"etcd_network_peer_round_trip_time_seconds_bucket{le="0.0001",To="b"} 0"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
    }

    #[test]
    fn hooks_run_at_each_scrape() {
        let metrics = Metrics::new(false);
        metrics.on_scrape(|metrics| {
            metrics.mvcc.current_revision.inc();
            metrics.server.set_cluster_version("3.7.0");
        });
        metrics.render();
        assert_eq!(lines(&metrics, "etcd_debugging_mvcc_current_revision"), ["etcd_debugging_mvcc_current_revision 2"]);
        assert_eq!(lines(&metrics, "etcd_cluster_version"), [r#"etcd_cluster_version{cluster_version="3.7"} 1"#]);
    }

    #[test]
    fn process_metrics_are_reported() {
        let metrics = Metrics::new(false);
        for name in
            ["process_resident_memory_bytes ", "process_open_fds ", "os_fd_limit ", "process_start_time_seconds "]
        {
            let found = lines(&metrics, name);
            assert_eq!(found.len(), 1, "{name}");
            assert!(found[0].rsplit_once(' ').unwrap().1.parse::<f64>().unwrap() > 0.0, "{found:?}");
        }
        assert_eq!(lines(&metrics, "# TYPE process_cpu_seconds_total"), ["# TYPE process_cpu_seconds_total counter"]);
    }

    #[test]
    fn set_counter_never_decreases_value() {
        let counter = Counter::default();
        set_counter(&counter, 5);
        set_counter(&counter, 3);
        assert_eq!(counter.get(), 5);
    }
}
