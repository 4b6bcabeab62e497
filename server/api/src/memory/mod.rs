//! The clients' part of the memory budget.
//!
//! A large request or response reserves memory in a [`pool`] before it is allocated, and waits if there is none.
//! Everything else is charged to its connection's [`account`], so that it never waits for other connections.
//! [`request`] and [`response`] apply both to HTTP bodies. [`shortage`] is the last resort.

mod account;
mod pool;
mod request;
mod response;
mod shortage;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

pub use account::Account;
pub(crate) use account::{Charge, Part};
pub(crate) use pool::{Pool, Reservation};
use quorate_telemetry::metrics::{self, set_counter};
pub(crate) use request::{Admission, Encoding, Gate};
pub(crate) use response::{charged, charged_body, charged_for};

/// Bounds the number of series.
const MAX_REPORTED_CLIENTS: usize = 10;

#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// Clients wait to stay within this.
    pub bytes: usize,
    /// Clients are refused only to stay within this limit of the cgroup or the machine.
    pub limit_bytes: usize,
}

#[derive(Default)]
pub struct Memory {
    pub(crate) requests: Pool,
    /// Takes slow uploads out of `requests`. Nobody waits for it.
    slow_requests: Pool,
    /// Nobody waits for this pool. So a queue of large lists doesn't delay a page or a single large value.
    pub(crate) buffered: Pool,
    /// For the responses that `buffered` has no room for.
    pub(crate) streamed: Pool,
    accounts: account::Accounts,
    shared_charges: response::SharedCharges,
    budget_bytes: AtomicUsize,
    limit_bytes: AtomicUsize,
    refused_requests: AtomicU64,
    closed_connections: AtomicU64,
    stalled_streams: AtomicU64,
}

impl Memory {
    pub fn new(budget: Budget) -> Arc<Self> {
        let memory = Arc::<Self>::default();
        memory.resize(budget);
        memory
    }

    pub fn resize(&self, budget: Budget) {
        self.budget_bytes.store(budget.bytes, Relaxed);
        self.limit_bytes.store(budget.limit_bytes, Relaxed);
        self.pools().iter().for_each(|(_, pool)| pool.resize(budget.bytes / 8));
    }

    pub(crate) fn count_stall(&self) {
        self.stalled_streams.fetch_add(1, Relaxed);
    }

    pub(crate) fn stalls(&self) -> u64 {
        self.stalled_streams.load(Relaxed)
    }

    pub(crate) fn report(&self, metrics: &metrics::Memory) {
        let mut clients = BTreeMap::new();
        for (name, pool) in self.pools() {
            metrics.set_used(name, pool.usage().reserved_bytes);
            metrics.set_waiting(name, pool.usage().waiting);
            pool.count_waiting(&mut clients);
        }
        for (name, part) in
            [("connections", Part::Connections), ("requests", Part::Requests), ("responses", Part::Responses)]
        {
            metrics.set_used(name, self.accounts.bytes.get(part));
        }
        let mut clients = Vec::from_iter(clients);
        clients.sort_by_key(|(_, waiting)| Reverse(*waiting));
        metrics.set_waiting_clients(clients.into_iter().take(MAX_REPORTED_CLIENTS));
        set_counter(&metrics.streamed_reads, self.streamed.usage().queued);
        set_counter(&metrics.refused_requests, self.refused_requests.load(Relaxed));
        set_counter(&metrics.closed_connections, self.closed_connections.load(Relaxed));
        set_counter(&metrics.stalled_streams, self.stalls());
    }

    fn budget(&self) -> Budget {
        Budget { bytes: self.budget_bytes.load(Relaxed), limit_bytes: self.limit_bytes.load(Relaxed) }
    }

    fn pools(&self) -> [(&'static str, &Pool); 4] {
        [
            ("large_requests", &self.requests),
            ("slow_requests", &self.slow_requests),
            ("buffered_responses", &self.buffered),
            ("streamed_responses", &self.streamed),
        ]
    }
}
