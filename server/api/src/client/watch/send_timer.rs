//! Watch send latency metrics: how long each response waits for the connection to accept it.

use std::sync::Arc;
use std::time::Instant;

use quorate_proto::served::etcdserverpb as pb;
use quorate_telemetry::metrics::Metrics;

/// Timer for the messages of one stream, which are sent one after another.
pub(super) struct SendTimer {
    metrics: Option<Arc<Metrics>>,
    sending: Option<Sending>,
}

struct Sending {
    started: Instant,
    kind: ResponseKind,
}

enum ResponseKind {
    Events(usize),
    Progress,
    Control,
}

impl SendTimer {
    pub(super) fn new(metrics: Option<Arc<Metrics>>) -> Self {
        Self { metrics, sending: None }
    }

    /// Starts the timer when a response is handed to the connection.
    pub(super) fn start(&mut self, response: &pb::WatchResponse, now: Instant) {
        let Some(metrics) = &self.metrics else { return };
        metrics.mvcc.events.inc_by(response.events.len() as u64);
        let kind = match response.events.len() {
            0 if response.created || response.canceled => ResponseKind::Control,
            0 => ResponseKind::Progress,
            events => ResponseKind::Events(events),
        };
        self.sending = Some(Sending { started: now, kind });
    }

    /// Stops the timer. Called when the connection polls for the next response, which means that it has accepted the
    /// previous one.
    pub(super) fn stop(&mut self, now: Instant) {
        let (Some(metrics), Some(sending)) = (&self.metrics, self.sending.take()) else { return };
        let seconds = now.duration_since(sending.started).as_secs_f64();
        let histograms = &metrics.watch_send_loop;
        match sending.kind {
            ResponseKind::Events(count) => {
                histograms.events.observe(seconds);
                histograms.per_event.observe(seconds / count as f64);
            }
            ResponseKind::Progress => histograms.progress.observe(seconds),
            ResponseKind::Control => histograms.control.observe(seconds),
        }
    }
}
