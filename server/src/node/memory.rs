//! Adapts a running member to its memory limit, and measures its caches and its index.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::client::Member;
use quorate_machine::threads;
use quorate_member::wakeups;
use quorate_telemetry::metrics::Metrics;
use quorate_wal::Wal;

use crate::memory_budget::MemoryBudget;
use crate::memory_limit;

const INTERVAL: Duration = Duration::from_secs(5);
const STEPS_PER_TRIM: u64 = 6;

pub async fn run(budget: MemoryBudget, member: Member, wal: Wal, metrics: Arc<Metrics>) {
    let memory = member.memory().clone();
    let mut monitor = Monitor { budget, member, wal, metrics, measured_db_bytes: 0, steps: 0 };
    let steps = async move {
        // Fails only on a panic, which stops the process.
        while let Ok(next) = threads::spawn_blocking(|| monitor.step()).await {
            monitor = next;
            tokio::time::sleep(wakeups::next(INTERVAL)).await;
        }
    };
    tokio::join!(steps, memory.close_connections_when_short(memory_limit::is_free));
}

struct Monitor {
    budget: MemoryBudget,
    member: Member,
    wal: Wal,
    metrics: Arc<Metrics>,
    /// The database's size when the index was last measured.
    measured_db_bytes: u64,
    steps: u64,
}

impl Monitor {
    fn step(mut self) -> Self {
        self.resize();
        self.measure();
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_TRIM) {
            crate::memory::trim();
        }
        self
    }

    fn resize(&mut self) {
        let budget = self.budget.current();
        if std::mem::replace(&mut self.budget, budget) != budget {
            tracing::info!(memory_budget_bytes = budget.bytes(), "the memory limit has changed");
            self.measured_db_bytes = 0;
        }
        self.member.memory().resize(budget.for_clients());
        self.wal.resize_tail(budget.wal_options().tail_bytes);
        if let Err(error) = self.member.store().resize(&budget.store_options()) {
            tracing::warn!(%error, "failed to resize the memtables");
        }
    }

    fn measure(&mut self) {
        let (store, metrics) = (self.member.store(), &self.metrics.memory);
        metrics.set_used("block_cache", store.cached_bytes());
        metrics.set_used("memtables", store.unflushed_bytes() as usize);
        metrics.set_used("wal_tail", self.wal.tail_bytes());
        let db_bytes = store.size().in_use.unsigned_abs();
        // Measuring the index blocks writes.
        if db_bytes.abs_diff(self.measured_db_bytes) > db_bytes / 32 {
            self.measured_db_bytes = db_bytes;
            let index_bytes = store.index_bytes();
            metrics.set_used("index", index_bytes);
            if index_bytes > self.budget.bytes() / 3 {
                quorate_store::log_large_index(index_bytes);
            }
        }
        metrics.budget_bytes.set(self.budget.bytes() as i64);
    }
}
