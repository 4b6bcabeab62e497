//! Where the memory goes, and who waits for it.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::families::{Builder, Labels, label_value};

pub struct Memory {
    pub budget_bytes: Gauge,
    pub refused_requests: Counter,
    pub closed_connections: Counter,
    pub stalled_streams: Counter,
    pub streamed_reads: Counter,
    used_bytes: Family<Labels<1>, Gauge>,
    waiting: Family<Labels<1>, Gauge>,
    waiting_by_client: Family<Labels<1>, Gauge>,
}

impl Memory {
    pub(super) fn new(b: &mut Builder) -> Self {
        Self {
            budget_bytes: b.gauge("quorate_memory_budget_bytes", "Memory that this member should use"),
            refused_requests: b.counter("quorate_memory_refused_requests_total", "Requests refused for lack of memory"),
            closed_connections: b
                .counter("quorate_memory_closed_connections_total", "Connections closed for lack of memory"),
            stalled_streams: b
                .counter("quorate_memory_stalled_streams_total", "Streams ended because their clients stalled"),
            streamed_reads: b
                .counter("quorate_memory_streamed_reads_total", "Reads that could not be buffered at once"),
            used_bytes: b.gauges("quorate_memory_used_bytes", "Used or reserved memory, by part"),
            waiting: b.gauges("quorate_memory_waiting", "Requests and watch streams that wait for memory, by part"),
            waiting_by_client: b
                .gauges("quorate_memory_waiting_by_client", "Requests that wait for memory, by client address"),
        }
    }

    pub fn set_used(&self, part: &str, bytes: usize) {
        self.used_bytes.get_or_create(&[("part", part.to_owned())]).set(bytes as i64);
    }

    pub fn set_waiting(&self, part: &str, count: usize) {
        self.waiting.get_or_create(&[("part", part.to_owned())]).set(count as i64);
    }

    /// Replaces the reported clients.
    pub fn set_waiting_clients(&self, clients: impl Iterator<Item = (String, usize)>) {
        self.waiting_by_client.clear();
        for (client, count) in clients {
            self.waiting_by_client.get_or_create(&[("client", label_value(client.as_bytes()))]).set(count as i64);
        }
    }
}
