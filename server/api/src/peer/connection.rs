//! Traffic metering for inbound peer connections. The first RPC identifies the peer.

use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use quorate_consensus::{Handle, Observer};
use quorate_telemetry::traffic::Meter;

use super::identity;

pub struct Connection {
    observer: Arc<dyn Observer>,
    /// The peer's traffic meter, set by the first RPC. Earlier bytes aren't counted.
    meter: OnceLock<Arc<dyn Meter>>,
}

impl Connection {
    pub fn new(observer: Arc<dyn Observer>) -> Self {
        Self { observer, meter: OnceLock::new() }
    }

    /// Identifies the member by the headers of a call, unless an earlier call has already identified it.
    pub fn identify_peer(&self, headers: &HeaderMap, raft: &Handle) {
        if self.meter.get().is_none()
            && let Some(member_id) = identity::caller(headers, raft.identity())
            && raft.status().members.iter().any(|member| member.id == member_id)
        {
            self.meter.get_or_init(|| self.observer.meter(member_id));
        }
    }
}

impl Meter for Connection {
    fn received(&self, bytes: u64) {
        if let Some(meter) = self.meter.get() {
            meter.received(bytes);
        }
    }

    fn sent(&self, bytes: u64) {
        if let Some(meter) = self.meter.get() {
            meter.sent(bytes);
        }
    }
}
