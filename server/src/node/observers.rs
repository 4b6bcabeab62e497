//! Records WAL, Raft and store events as Prometheus metrics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_consensus::{self as consensus, Direction};
use quorate_machine::pacing::wal_latency;
use quorate_store::operation::Operation;
use quorate_store::{self as store, OpCounts};
use quorate_telemetry::metrics::{Metrics, Peer};
use quorate_telemetry::traffic::Meter;
use quorate_wal as wal;

/// A WAL fsync slower than this logs a warning, as in etcd.
const SLOW_SYNC: Duration = Duration::from_secs(1);

pub struct WalObserver(pub Arc<Metrics>);

impl wal::Observer for WalObserver {
    fn on_fsync_start(&self) {
        wal_latency::record_fsync_start();
    }

    fn on_fsync(&self, took: Duration) {
        wal_latency::record_fsync(took);
        self.0.disk.wal_fsync_duration.observe(took.as_secs_f64());
        if took > SLOW_SYNC {
            let note = "slow fdatasync: the disk is overloaded or failing";
            tracing::warn!(?took, "expected-duration" = ?SLOW_SYNC, note, "slow fdatasync");
        }
    }

    fn on_write(&self, bytes: usize, took: Duration) {
        wal_latency::record_write(bytes);
        self.0.disk.wal_write_bytes.inc_by(bytes as i64);
        self.0.disk.wal_write_duration.observe(took.as_secs_f64());
    }
}

/// Records peer, proposal and apply metrics.
pub struct RaftObserver {
    metrics: Arc<Metrics>,
    member_id: u64,
    /// Applying a batch more slowly than this logs a warning.
    slow_apply: Duration,
    peers: Mutex<HashMap<u64, Arc<Peer>>>,
}

impl RaftObserver {
    pub fn new(metrics: Arc<Metrics>, member_id: u64, slow_apply: Duration) -> Self {
        Self { metrics, member_id, slow_apply, peers: Mutex::default() }
    }

    fn peer(&self, member_id: u64) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(member_id);
        peer.or_insert_with(|| Arc::new(self.metrics.peers.peer(self.member_id, member_id))).clone()
    }
}

impl consensus::Observer for RaftObserver {
    fn meter(&self, member_id: u64) -> Arc<dyn Meter> {
        Arc::new(PeerMeter(self.peer(member_id)))
    }

    fn heartbeat_late(&self) {
        self.metrics.server.heartbeat_send_failures.inc();
    }

    fn read_barrier_failed(&self, timed_out: bool) {
        let server = &self.metrics.server;
        if timed_out {
            server.slow_read_indexes.inc()
        } else {
            server.read_indexes_failed.inc()
        };
    }

    fn promoted(&self, refusal: Option<&str>) {
        match refusal {
            None => self.metrics.server.learner_promote_successes.inc(),
            Some(reason) => {
                let labels = [("Reason", reason.to_owned())];
                self.metrics.server.learner_promote_failures.get_or_create(&labels).inc()
            }
        };
    }

    fn round_trip(&self, member_id: u64, took: Duration) {
        self.peer(member_id).round_trip.observe(took.as_secs_f64());
    }

    fn send_failed(&self, member_id: u64) {
        self.peer(member_id).sent_failures.inc();
    }

    fn receive_failed(&self, member_id: u64) {
        self.peer(member_id).received_failures.inc();
    }

    fn active(&self, member_id: u64, active: bool) {
        let peer = self.peer(member_id);
        peer.active.set(i64::from(active));
        if !active {
            peer.disconnected.inc();
        }
    }

    fn proposed(&self, operation: Operation, decided: bool, took: Duration) {
        self.metrics.server.request_duration.observe(operation, decided, took);
    }

    fn applied(&self, entries: usize, last: u64, took: Duration) {
        self.metrics.disk.backend_commit_duration.observe(took.as_secs_f64());
        if took > self.slow_apply {
            self.metrics.server.slow_apply.inc();
            tracing::warn!(
                ?took,
                "expected-duration" = ?self.slow_apply,
                prefix = "",
                request = format!("{entries} entries up to {last}"),
                response = "",
                "apply request took too long"
            );
        }
    }

    fn snapshot_transfer_started(&self, member_id: u64, direction: Direction) {
        let peer = self.peer(member_id);
        match direction {
            Direction::Send => peer.snapshot_send_inflights.inc(),
            Direction::Receive => peer.snapshot_receive_inflights.inc(),
        };
    }

    fn snapshot_transfer_finished(&self, member_id: u64, direction: Direction, took: Option<Duration>) {
        let peer = self.peer(member_id);
        let (inflights, succeeded, failed, duration) = match direction {
            Direction::Send => (
                &peer.snapshot_send_inflights,
                &peer.snapshot_send_success,
                &peer.snapshot_send_failures,
                &peer.snapshot_send_duration,
            ),
            Direction::Receive => (
                &peer.snapshot_receive_inflights,
                &peer.snapshot_receive_success,
                &peer.snapshot_receive_failures,
                &peer.snapshot_receive_duration,
            ),
        };
        inflights.dec();
        match took {
            Some(took) => {
                succeeded.inc();
                duration.observe(took.as_secs_f64());
                if direction == Direction::Receive {
                    self.metrics.disk.snap_db_save_duration.observe(took.as_secs_f64());
                }
            }
            None => {
                failed.inc();
            }
        }
    }

    fn snapshot_synced(&self, took: Duration) {
        self.metrics.disk.snap_db_fsync_duration.observe(took.as_secs_f64());
    }

    fn installing(&self, in_progress: bool) {
        self.metrics.server.snapshot_apply_in_progress.set(i64::from(in_progress));
    }
}

pub struct StoreObserver(pub Arc<Metrics>);

impl store::Observer for StoreObserver {
    fn on_request(&self, operation: Operation, success: bool, took: Duration) {
        self.0.server.apply_duration.observe(operation, success, took);
    }

    fn on_batch(&self, done: &OpCounts) {
        let (mvcc, lease) = (&self.0.mvcc, &self.0.lease);
        mvcc.range.inc_by(done.ranges);
        mvcc.put.inc_by(done.puts);
        mvcc.delete.inc_by(done.deletes);
        mvcc.txn.inc_by(done.txns);
        mvcc.total_put_size.inc_by(done.put_bytes as i64);
        lease.granted.inc_by(done.granted.len() as u64);
        lease.revoked.inc_by(done.revoked);
        done.granted.iter().for_each(|ttl_s| lease.ttl.observe(*ttl_s as f64));
    }

    fn on_ranges(&self, ranges: u64) {
        self.0.mvcc.range.inc_by(ranges);
        self.0.mvcc.txn.inc_by(u64::from(ranges > 1));
    }

    fn on_read_snapshot(&self, in_progress: bool) {
        self.0.mvcc.db_open_read_transactions.inc_by(if in_progress { 1 } else { -1 });
    }

    fn on_hash(&self, up_to_revision: bool, took: Duration) {
        let mvcc = &self.0.mvcc;
        let duration = if up_to_revision { &mvcc.hash_rev_duration } else { &mvcc.hash_duration };
        duration.observe(took.as_secs_f64());
    }

    fn on_defragment(&self, took: Option<Duration>) {
        self.0.disk.defrag_inflight.set(i64::from(took.is_none()));
        if let Some(took) = took {
            self.0.disk.backend_defrag_duration.observe(took.as_secs_f64());
        }
    }

    fn on_compaction_step(&self, rows: u64, took: Duration, index_held: Duration) {
        let mvcc = &self.0.mvcc;
        mvcc.compaction_keys.inc_by(rows);
        mvcc.compaction_pause_ms.observe(took.as_secs_f64() * 1000.0);
        mvcc.index_compaction_pause_ms.observe(index_held.as_secs_f64() * 1000.0);
    }

    fn on_compaction_done(&self, took: Duration) {
        self.0.mvcc.compaction_total_ms.observe(took.as_secs_f64() * 1000.0);
        self.0.mvcc.compaction_last.set(jiff::Timestamp::now().as_second());
    }
}

struct PeerMeter(Arc<Peer>);

impl Meter for PeerMeter {
    fn received(&self, bytes: u64) {
        self.0.received_bytes.inc_by(bytes);
    }

    fn sent(&self, bytes: u64) {
        self.0.sent_bytes.inc_by(bytes);
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus::Observer as _;
    use quorate_telemetry::capture;
    use quorate_wal::Observer as _;

    use super::*;

    #[test]
    fn slow_fsync_and_apply_are_logged_like_etcd() {
        let metrics = Arc::new(Metrics::new(false));
        let lines = capture::lines(|| {
            let log = WalObserver(metrics.clone());
            log.on_fsync(SLOW_SYNC);
            log.on_fsync(Duration::from_millis(1500));
            RaftObserver::new(metrics, 1, Duration::from_millis(100)).applied(3, 7, Duration::from_millis(250));
        });
        assert_eq!(
            lines,
            [
                concat!(
                    r#"{"level":"warn","msg":"slow fdatasync","took":"1.5s","expected-duration":"1s","#,
                    r#""note":"slow fdatasync: the disk is overloaded or failing"}"#
                ),
                concat!(
                    r#"{"level":"warn","msg":"apply request took too long","took":"250ms","expected-duration":"100ms","#,
                    r#""prefix":"","request":"3 entries up to 7","response":""}"#
                ),
            ]
        );
    }

    #[test]
    fn read_that_times_out_counts_as_slow_like_in_etcd() {
        let metrics = Arc::new(Metrics::new(false));
        RaftObserver::new(metrics.clone(), 1, Duration::MAX).read_barrier_failed(true);
        assert_eq!((metrics.server.slow_read_indexes.get(), metrics.server.read_indexes_failed.get()), (1, 0));
    }
}
