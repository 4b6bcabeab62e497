//! Process metrics (CPU, memory, file descriptors), read from `/proc` at scrape time.

use std::sync::atomic::{AtomicU64, Ordering};

use procfs::process::Process as ProcEntry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::families::Builder;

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
        let gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
            self.max_fds.set(gauge(limit));
            self.os_fd_limit.set(gauge(limit));
        }
        let Ok(process) = ProcEntry::myself() else { return };
        if let Ok(count) = process.fd_count() {
            self.open_fds.set(gauge(count as u64));
            self.os_fd_used.set(gauge(count as u64));
        }
        let Ok(stat) = process.stat() else { return };
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        self.resident_bytes.set(gauge(stat.rss * procfs::page_size()));
        self.virtual_bytes.set(gauge(stat.vsize));
        self.cpu_seconds.inner().store(seconds(stat.utime + stat.stime).to_bits(), Ordering::Relaxed);
        if let Ok(boot) = procfs::boot_time_secs() {
            self.start_seconds.set(boot as f64 + seconds(stat.starttime));
        }
    }
}
