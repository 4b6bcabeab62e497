//! Process metrics (CPU, memory, file descriptors), read from `/proc` at scrape time.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::families::Builder;

/// Unit of CPU time in `/proc`. It's the same on all supported Linux platforms.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) struct Process {
    cpu_seconds: Counter<f64, AtomicU64>,
    resident_bytes: Gauge,
    virtual_bytes: Gauge,
    start_seconds: Gauge<f64, AtomicU64>,
    open_fds: Gauge,
    max_fds: Gauge,
    os_fd_used: Gauge,
    os_fd_limit: Gauge,
}

impl Process {
    pub(super) fn new(b: &mut Builder) -> Self {
        Self {
            cpu_seconds: b.counter("process_cpu_seconds_total", "CPU time used, in seconds"),
            resident_bytes: b.gauge("process_resident_memory_bytes", "Resident memory in bytes"),
            virtual_bytes: b.gauge("process_virtual_memory_bytes", "Virtual memory in bytes"),
            start_seconds: b.add("process_start_time_seconds", "Process start time in Unix seconds", Gauge::default()),
            open_fds: b.gauge("process_open_fds", "Open file descriptors"),
            max_fds: b.gauge("process_max_fds", "File descriptor limit"),
            os_fd_used: b.gauge("os_fd_used", "Open file descriptors"),
            os_fd_limit: b.gauge("os_fd_limit", "File descriptor limit"),
        }
    }

    /// Reads the current values. If one can't be read, its metric doesn't change.
    pub(super) fn update(&self) {
        if let Some(fds) = open_fds() {
            self.open_fds.set(fds);
            self.os_fd_used.set(fds);
        }
        if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
            let limit = i64::try_from(limit).unwrap_or(i64::MAX);
            self.max_fds.set(limit);
            self.os_fd_limit.set(limit);
        }
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        if let Some(bytes) = status_bytes(&status, "VmRSS:") {
            self.resident_bytes.set(bytes);
        }
        if let Some(bytes) = status_bytes(&status, "VmSize:") {
            self.virtual_bytes.set(bytes);
        }
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
        if let Some((ticks, started_ticks)) = cpu_and_start_ticks(&stat) {
            self.cpu_seconds.inner().store((ticks / TICKS_PER_SECOND).to_bits(), Ordering::Relaxed);
            if let Some(boot) = boot_seconds() {
                self.start_seconds.set(boot + started_ticks / TICKS_PER_SECOND);
            }
        }
    }
}

fn open_fds() -> Option<i64> {
    let count = std::fs::read_dir("/proc/self/fd").ok()?.count();
    // Exclude the descriptor that `read_dir` itself opened.
    i64::try_from(count.saturating_sub(1)).ok()
}

fn status_bytes(status: &str, key: &str) -> Option<i64> {
    let line = status.lines().find(|line| line.starts_with(key))?;
    line.split_whitespace().nth(1)?.parse::<i64>().ok().map(|kilobytes| kilobytes * 1024)
}

/// Returns the CPU ticks used, and the ticks between boot and start. The fields are counted from the end of the process
/// name, because the name may contain spaces.
fn cpu_and_start_ticks(stat: &str) -> Option<(f64, f64)> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    Some((field(14)? + field(15)?, field(22)?))
}

fn boot_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}
