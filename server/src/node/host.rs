//! The production implementation of [`recovery::Host`].

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use quorate_api::waiting::Waiting;
use quorate_config::{Config, Gate, Url};
use quorate_machine::disk::RealDisk;
use quorate_member::data_dir::DataDir;
use quorate_member::full_disk::DiskFullGate;
use quorate_member::process_id::ProcessId;
use quorate_store as store;
use quorate_telemetry::metrics::Metrics;
use quorate_wal as wal;

use super::observers::WalObserver;
use super::sockets::Sockets;
use crate::memory_budget::MemoryBudget;
use crate::{open_files, own_address, recovery};

/// With the active one, a start reads 320 MB of the WAL at most. Only a WAL of large entries has more.
const VERIFIED_SEGMENTS: usize = 4;

pub struct Host<'a> {
    pub config: &'a Config,
    pub metrics: &'a Arc<Metrics>,
    pub disk_full_gate: &'a DiskFullGate,
    /// `None` after startup, once the member's services own the sockets.
    pub sockets: Option<&'a Sockets>,
}

impl recovery::Host for Host<'_> {
    fn wal_options(&self) -> wal::Options {
        wal::Options {
            observer: Arc::new(WalObserver(self.metrics.clone())),
            disk: Arc::new(RealDisk { no_fsync: self.config.unsafe_no_fsync }),
            disk_full_gate: self.disk_full_gate.clone(),
            purge_delay: recovery::PURGE_DELAY,
            verified_segments: (!self.config.force_new_cluster).then_some(VERIFIED_SEGMENTS),
            ..MemoryBudget::new(self.config).wal_options()
        }
    }

    fn store_options(&self) -> store::Options {
        store::Options {
            max_open_files: open_files::FdLimits::current().store,
            // The other members lose their data, so this one must be intact.
            reads_all_rows: self.config.force_new_cluster,
            compaction_batch_rows: self.config.compaction_batch_limit,
            compaction_pause: self.config.compaction_sleep_interval,
            disk_full_gate: self.disk_full_gate.clone(),
            compaction_hashes: self.config.feature_gates.enabled(Gate::CompactHashCheck),
            ..MemoryBudget::new(self.config).store_options()
        }
    }

    fn is_live_copy(&self, data_dir: &DataDir) -> bool {
        // Without its WAL volume, the member exits and must change nothing.
        self.config.wal_path().exists() && recovery::RunningMarker::detect_copy(data_dir)
    }

    fn report_rebuilt_store(&self) {
        self.metrics.server.store_rebuilt_at.set(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64);
    }

    fn report_corrupt_wal(&self, is_corrupt: bool) {
        self.metrics.server.has_corrupt_wal.set(is_corrupt.into());
    }

    async fn listens_at(&self, url: &Url) -> bool {
        own_address::listens_at(url, &self.config.listen_peer_urls).await
    }

    async fn serve_peers_during<T>(&self, process_id: ProcessId, work: impl Future<Output = T>) -> T {
        let Some(sockets) = self.sockets else { return work.await };
        sockets.serve_peers_during(process_id, work).await
    }

    async fn serve_during<T>(&self, reason: Waiting, process_id: ProcessId, work: impl Future<Output = T>) -> T {
        let Some(sockets) = self.sockets else { return work.await };
        let work = sockets.serve_during(self.config, self.metrics, reason, work);
        sockets.serve_peers_during(process_id, work).await
    }
}
