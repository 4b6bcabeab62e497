//! The mirror's status and Prometheus metrics.

use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::Serialize;

use super::cutover::Cutover;
use crate::monitor::{Monitor, register};

/// A target that lags by more revisions than this goes back from `Following` to `Copying`.
const LAG_MAX: i64 = 10_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Phase {
    /// The mirror is connecting to one of the clusters.
    #[default]
    Waiting,
    /// The target hasn't caught up with the source yet.
    Copying,
    Following,
    /// The cut-over is done. The target was equal to the source, and nothing more is written to it.
    Cut,
    /// The target can't become equal to the source, and nothing more is written to it.
    Diverged,
}

/// The mirror's progress, served as JSON at `/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub phase: Phase,
    /// Latest known revision of the source.
    pub source_revision: i64,
    pub target_revision: i64,
    pub lag_revisions: i64,
    /// Time when the last revision was written to the target.
    pub last_applied: Option<Timestamp>,
    pub cut: Option<Cutover>,
    /// Number of revisions that were written to the source after the cut-over. The target doesn't get them.
    pub writes_after_cut: i64,
    pub trouble: Option<String>,
}

/// The mirror's status and metrics. Clones share them.
#[derive(Clone)]
pub struct MirrorMonitor {
    status: Arc<Mutex<Status>>,
    metrics: Arc<Metrics>,
}

struct Metrics {
    registry: Registry,
    source_revision: Gauge,
    target_revision: Gauge,
    leases: Gauge,
    has_error: Gauge,
    is_diverged: Gauge,
    is_cut: Gauge,
    revisions: Counter,
    bytes: Counter,
    failures: Counter,
}

impl Default for MirrorMonitor {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("quorate_backup_mirror");
        let metrics = Metrics {
            source_revision: register(&mut registry, "source_revision", "Latest known revision of the source"),
            target_revision: register(&mut registry, "target_revision", "The target's revision"),
            leases: register(&mut registry, "leases", "Leases that the mirror keeps alive in the target"),
            has_error: register(&mut registry, "trouble", "1 while there is a problem, which /status describes"),
            is_diverged: register(
                &mut registry,
                "diverged",
                "1 if the target has diverged from the source, so that the mirror has stopped",
            ),
            is_cut: register(&mut registry, "cut", "1 after the cut-over"),
            revisions: register(&mut registry, "revisions", "Revisions written to the target"),
            bytes: register(&mut registry, "bytes", "Bytes of keys and values written to the target"),
            failures: register(&mut registry, "failures", "Times that the mirror had to connect again after an error"),
            registry,
        };
        Self { status: Arc::default(), metrics: Arc::new(metrics) }
    }
}

impl Monitor for MirrorMonitor {
    type Status = Status;

    fn status(&self) -> Status {
        self.status.lock().clone()
    }

    fn registry(&self) -> &Registry {
        &self.metrics.registry
    }

    fn readiness(&self) -> Result<(), String> {
        if self.is_ready() {
            return Ok(());
        }
        Err(self.status().trouble.unwrap_or_else(|| "connecting".into()))
    }
}

impl MirrorMonitor {
    pub(super) fn observe_source(&self, revision: i64) {
        self.update(|status| status.source_revision = status.source_revision.max(revision));
    }

    /// Records that both clusters are connected, with the target at `target_revision`.
    pub(super) fn on_connected(&self, target_revision: i64) {
        self.update(|status| {
            status.target_revision = target_revision;
            status.trouble = None;
            if status.phase == Phase::Waiting {
                status.phase = Phase::Copying;
            }
        });
    }

    pub(super) fn on_applied(&self, revision: i64, bytes: usize) {
        self.metrics.revisions.inc();
        self.metrics.bytes.inc_by(bytes as u64);
        self.update(|status| {
            status.target_revision = revision;
            status.last_applied = Some(Timestamp::now());
        });
    }

    pub(super) fn set_lease_count(&self, count: usize) {
        self.metrics.leases.set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(super) fn on_interrupted(&self, trouble: String) {
        self.metrics.failures.inc();
        self.update(|status| {
            status.trouble = Some(trouble);
            if matches!(status.phase, Phase::Copying | Phase::Following) {
                status.phase = Phase::Waiting;
            }
        });
    }

    pub(super) fn on_cutover(&self, cut: Cutover) {
        self.update(|status| {
            status.target_revision = cut.revision;
            status.cut = Some(cut);
            status.phase = Phase::Cut;
            status.trouble = None;
        });
    }

    pub(super) fn on_diverged(&self, trouble: String) {
        self.update(|status| {
            status.phase = Phase::Diverged;
            status.trouble = Some(trouble);
        });
    }

    /// Returns whether the mirror is working, or has finished.
    fn is_ready(&self) -> bool {
        matches!(self.status.lock().phase, Phase::Copying | Phase::Following | Phase::Cut)
    }

    fn update(&self, update: impl FnOnce(&mut Status)) {
        let mut status = self.status.lock();
        update(&mut status);
        let lag = (status.source_revision - status.target_revision).max(0);
        status.lag_revisions = lag;
        match (status.phase, &status.cut) {
            (Phase::Cut, Some(cut)) => {
                status.writes_after_cut = (status.source_revision - cut.revision).max(0);
                status.lag_revisions = 0;
            }
            (Phase::Copying, _) if lag == 0 => status.phase = Phase::Following,
            (Phase::Following, _) if lag > LAG_MAX => status.phase = Phase::Copying,
            _ => {}
        }
        self.metrics.source_revision.set(status.source_revision);
        self.metrics.target_revision.set(status.target_revision);
        self.metrics.has_error.set(status.trouble.is_some().into());
        self.metrics.is_diverged.set((status.phase == Phase::Diverged).into());
        self.metrics.is_cut.set((status.phase == Phase::Cut).into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phase_becomes_following_once_target_catches_up() {
        let monitor = MirrorMonitor::default();
        assert!(!monitor.is_ready());
        monitor.observe_source(20);
        monitor.on_connected(10);
        assert_eq!((monitor.status().phase, monitor.status().lag_revisions), (Phase::Copying, 10));
        monitor.on_applied(20, 1);
        assert_eq!(monitor.status().phase, Phase::Following);
        monitor.observe_source(25);
        assert_eq!((monitor.status().phase, monitor.status().lag_revisions), (Phase::Following, 5));
        monitor.on_interrupted("away".into());
        assert_eq!(monitor.status().phase, Phase::Waiting);
        assert!(!monitor.is_ready());
    }

    #[test]
    fn status_reports_source_writes_after_cutover() {
        let monitor = MirrorMonitor::default();
        monitor.observe_source(20);
        monitor.on_connected(20);
        monitor.on_cutover(Cutover {
            revision: 20,
            hash: Some(7),
            compact_revision: 3,
            leases: 1,
            took_ms: 9,
            warning: None,
        });
        monitor.observe_source(22);
        monitor.on_interrupted("away".into());
        let status = serde_json::to_value(monitor.status()).unwrap();
        let wanted = serde_json::json!({
            "phase": "Cut", "sourceRevision": 22, "targetRevision": 20, "lagRevisions": 0, "lastApplied": null,
            "cut": {"revision": 20, "hash": 7, "compactRevision": 3, "leases": 1, "tookMs": 9},
            "writesAfterCut": 2, "trouble": "away",
        });
        assert_eq!(status, wanted);
        assert!(monitor.metrics().unwrap().contains("quorate_backup_mirror_cut 1\n"));
    }
}
