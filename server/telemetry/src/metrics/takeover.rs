//! `quorate_takeover_*`: the stage of a takeover, and the comparison with the peers.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use quorate_proto::takeover::{Stage, StatusResponse};

use super::families::{Builder, Labels};

pub struct Takeover {
    stage: Family<Labels<1>, Gauge>,
    agreed_revision: Gauge,
    differing_revision: Gauge,
    pub tolerated_requests: Counter,
}

impl Takeover {
    pub(super) fn new(b: &mut Builder) -> Self {
        Self {
            stage: b.gauges("quorate_takeover_stage", "1 for the stage of a takeover that isn't finalized"),
            agreed_revision: b
                .gauge("quorate_takeover_agreed_revision", "Newest revision at which the key history equals a peer's"),
            differing_revision: b.gauge(
                "quorate_takeover_differing_revision",
                "First revision at which the key history differs from a peer's, or 0",
            ),
            tolerated_requests: b.counter(
                "quorate_takeover_tolerated_requests_total",
                "Requests that will lack permission once the takeover is finalized",
            ),
        }
    }

    pub fn set(&self, status: &StatusResponse) {
        for (stage, name) in [(Stage::Shadow, "shadow"), (Stage::Mixed, "mixed"), (Stage::Ready, "ready")] {
            self.stage.get_or_create(&[("stage", name.to_owned())]).set(i64::from(status.stage() == stage));
        }
        let comparison = status.comparison.unwrap_or_default();
        self.agreed_revision.set(comparison.agreed_revision);
        self.differing_revision.set(comparison.differing_revision);
    }
}
