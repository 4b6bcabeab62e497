//! `quorate_audit_*`: the audit log.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::families::Builder;

#[derive(Clone)]
pub struct Audit {
    pub written: Counter,
    pub dropped: Counter,
    pub refused: Counter,
    pub stalled: Gauge,
}

impl Audit {
    pub(super) fn new(b: &mut Builder) -> Self {
        Self {
            written: b.counter("quorate_audit_written_lines_total", "Lines written to the audit log"),
            dropped: b.counter("quorate_audit_dropped_lines_total", "Lines dropped while the audit log was stalled"),
            refused: b.counter("quorate_audit_refused_writes_total", "Writes refused while the audit log was stalled"),
            stalled: b.gauge("quorate_audit_stalled", "1 while the audit log's disk is full, failing or too slow"),
        }
    }
}
