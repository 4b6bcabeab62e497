//! The recorder's status and Prometheus metrics.

use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::Serialize;
use tokio::sync::Notify;

use crate::monitor::{Monitor, register};

/// The recorder's progress, served as JSON at `/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Latest known revision of the cluster.
    pub revision: i64,
    pub recorded_to: Option<RecordedTo>,
    pub lag_revisions: i64,
    /// The latest gap in the change log. Restores from backups at `resumed_at` or later are unaffected.
    pub gap: Option<Gap>,
    pub trouble: Option<String>,
    /// Why users, roles and the policy aren't being recorded. Keys still are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_trouble: Option<String>,
    /// When the last search for a backup began, if it found none that the recorded changes continue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_backup_at: Option<Timestamp>,
    /// Whether changes are being recorded. If so, any `trouble` concerns only the backup.
    pub ready: bool,
}

/// The end of the stored change log, which is contiguous from the last gap up to here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RecordedTo {
    pub revision: i64,
    /// Latest time at which `revision` was still the newest revision received. `None` until a stored chunk provides it.
    pub time: Option<Timestamp>,
}

/// Changes that were not recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Gap {
    pub after: i64,
    pub resumed_at: i64,
    pub why: String,
}

/// The current error of each component, cleared on recovery.
#[derive(Clone, Debug, Default)]
struct ComponentErrors {
    cluster: Option<String>,
    store: Option<String>,
    backup: Option<String>,
    /// Indexed by [`AccessStep`].
    access: [Option<String>; 3],
}

/// The step of recording users, roles and the policy that an error belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessStep {
    Poll,
    Store,
    /// Waiting for a snapshot, or for the pause before it.
    Wait,
}

/// The component that an error belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Component {
    Cluster,
    Store,
    /// Recording works, but there is no base backup to replay the changes on.
    Backup,
}

/// The recorder's status and metrics. Clones share them.
#[derive(Clone)]
pub struct RecorderMonitor {
    status: Arc<Mutex<(Status, ComponentErrors)>>,
    resumed: Arc<Notify>,
    metrics: Arc<Metrics>,
}

struct Metrics {
    registry: Registry,
    revision: Gauge,
    recorded_revision: Gauge,
    recorded_time_seconds: Gauge,
    has_error: Gauge,
    has_access_error: Gauge,
    chunks: Counter,
    bytes: Counter,
    gaps: Counter,
    watch_failures: Counter,
    store_failures: Counter,
}

impl Default for RecorderMonitor {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("quorate_backup_recorder");
        let metrics = Metrics {
            revision: register(&mut registry, "revision", "Latest known revision of the cluster"),
            recorded_revision: register(&mut registry, "recorded_revision", "The last revision in the store"),
            recorded_time_seconds: register(
                &mut registry,
                "recorded_time_seconds",
                "Unix time up to which all changes are in the store",
            ),
            has_error: register(&mut registry, "trouble", "1 while there is a problem, which /status describes"),
            has_access_error: register(&mut registry, "access_trouble", "1 while users and roles aren't recorded"),
            chunks: register(&mut registry, "chunks", "Objects with changes written to the store"),
            bytes: register(&mut registry, "bytes", "Bytes of changes written to the store"),
            gaps: register(&mut registry, "gaps", "Times that changes were not recorded"),
            watch_failures: register(&mut registry, "watch_failures", "Watches that ended with an error"),
            store_failures: register(&mut registry, "store_failures", "Writes to the store that failed"),
            registry,
        };
        Self { status: Arc::default(), resumed: Arc::default(), metrics: Arc::new(metrics) }
    }
}

impl Monitor for RecorderMonitor {
    type Status = Status;

    fn status(&self) -> Status {
        let (status, ComponentErrors { cluster, store, .. }) = &*self.status.lock();
        Status { ready: status.recorded_to.is_some() && cluster.is_none() && store.is_none(), ..status.clone() }
    }

    fn registry(&self) -> &Registry {
        &self.metrics.registry
    }

    fn readiness(&self) -> Result<(), String> {
        let Status { ready, trouble, .. } = self.status();
        if ready { Ok(()) } else { Err(trouble.unwrap_or_else(|| "reading the existing change log".into())) }
    }
}

impl RecorderMonitor {
    pub(super) fn on_received(&self, revision: i64) {
        self.update(|status| status.revision = status.revision.max(revision));
    }

    /// Initializes the status at startup and after a rollback, before the first chunk is written.
    pub(super) fn on_resumed(&self, now: i64, recorded: RecordedTo) {
        self.update(|status| {
            status.revision = now;
            status.recorded_to = Some(recorded);
        });
        self.resumed.notify_one();
    }

    /// Forgets the progress, because the revisions of two timelines aren't comparable.
    pub(super) fn on_other_timeline(&self) {
        self.update(|status| (status.recorded_to, status.gap) = (None, None));
    }

    /// Completes if [`Self::on_resumed`] has run since the last call.
    pub(super) async fn resumed(&self) {
        self.resumed.notified().await;
    }

    pub(super) fn on_uploaded(&self, recorded: RecordedTo, bytes: usize) {
        self.metrics.chunks.inc();
        self.metrics.bytes.inc_by(bytes as u64);
        self.update(|status| status.recorded_to = Some(recorded));
    }

    pub(super) fn on_gap(&self, gap: Gap) {
        tracing::error!(after = gap.after, resumed_at = gap.resumed_at, why = gap.why, "changes were not recorded");
        self.metrics.gaps.inc();
        self.update(|status| status.gap = Some(gap));
    }

    pub(super) fn watch_failed(&self) {
        self.metrics.watch_failures.inc();
    }

    pub(super) fn store_failed(&self) {
        self.metrics.store_failures.inc();
    }

    pub(super) fn set_error(&self, component: Component, trouble: Option<String>) {
        let mut state = self.status.lock();
        let errors = &mut state.1;
        match component {
            Component::Cluster => errors.cluster = trouble,
            Component::Store => errors.store = trouble,
            Component::Backup => errors.backup = trouble,
        }
        let all = [&errors.cluster, &errors.store, &errors.backup].map(Option::as_deref);
        let all: Vec<&str> = all.into_iter().flatten().collect();
        let is_any = !all.is_empty();
        state.0.trouble = is_any.then(|| all.join("; "));
        self.metrics.has_error.set(is_any.into());
    }

    /// `missing` is when the search began and what is wrong, if it has found no backup that the changes continue.
    pub(super) fn on_backup_search(&self, missing: Option<(Timestamp, &str)>) {
        self.set_error(Component::Backup, missing.map(|(_, why)| why.to_owned()));
        self.update(|status| status.no_backup_at = missing.map(|(started, _)| started));
    }

    /// Reports a gap in the store, unless the backup that a known gap needs covers it too.
    pub(super) fn on_missing_changes(&self, gap: Gap) {
        if self.status().gap.is_none_or(|known| known.resumed_at < gap.resumed_at) {
            self.on_gap(gap);
        }
    }

    /// Also logs the error if it is the first since a success, because it may last and is retried often.
    pub(super) fn set_access_error(&self, step: AccessStep, trouble: Option<String>) {
        let (status, errors) = &mut *self.status.lock();
        if let (None, Some(error)) = (&errors.access[step as usize], &trouble) {
            tracing::warn!(error, "can't record users, roles and the policy, and will try again");
        }
        errors.access[step as usize] = trouble;
        status.access_trouble = errors.access.iter().flatten().next().cloned();
        self.metrics.has_access_error.set(status.access_trouble.is_some().into());
    }

    fn update(&self, update: impl FnOnce(&mut Status)) {
        let mut state = self.status.lock();
        let status = &mut state.0;
        update(status);
        let recorded = status.recorded_to.map_or(0, |recorded| recorded.revision);
        status.lag_revisions = (status.revision - recorded).max(0);
        self.metrics.revision.set(status.revision);
        self.metrics.recorded_revision.set(recorded);
        let time = status.recorded_to.and_then(|recorded| recorded.time);
        self.metrics.recorded_time_seconds.set(time.map_or(0, Timestamp::as_second));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_reports_recorded_revision_lag_gap_and_errors() {
        let monitor = RecorderMonitor::default();
        let status = |monitor: &RecorderMonitor| serde_json::to_string(&monitor.status()).unwrap();
        assert_eq!(
            status(&monitor),
            r#"{"revision":0,"recordedTo":null,"lagRevisions":0,"gap":null,"trouble":null,"ready":false}"#
        );
        monitor.on_received(12);
        monitor.on_uploaded(RecordedTo { revision: 10, time: Some(Timestamp::UNIX_EPOCH) }, 100);
        monitor.on_gap(Gap { after: 3, resumed_at: 5, why: "compacted".into() });
        assert!(monitor.status().ready);
        monitor.set_error(Component::Backup, Some("x".into()));
        assert!(monitor.status().ready);
        monitor.set_error(Component::Store, Some("y".into()));
        assert!(!monitor.status().ready);
        assert_eq!(
            status(&monitor),
            r#"{"revision":12,"recordedTo":{"revision":10,"time":"1970-01-01T00:00:00Z"},"lagRevisions":2,"#.to_owned()
                + r#""gap":{"after":3,"resumedAt":5,"why":"compacted"},"trouble":"y; x","ready":false}"#
        );
        let metrics = monitor.metrics().unwrap();
        for line in ["quorate_backup_recorder_recorded_revision 10\n", "quorate_backup_recorder_chunks_total 1\n"] {
            assert!(metrics.contains(line), "{metrics}");
        }
    }
}
