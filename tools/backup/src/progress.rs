//! Logs the progress of long transfers.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Intervals between progress lines when stderr is a terminal, and when it isn't.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(15);

/// Rate-limited progress logging for one transfer.
pub struct Progress {
    step: &'static str,
    bytes: u64,
    total_bytes: Option<u64>,
    interval: Duration,
    last_logged: Instant,
}

impl Progress {
    /// Logs the start of `step`.
    pub fn start(step: &'static str, total_bytes: Option<u64>) -> Self {
        tracing::info!(total = total_bytes.map(format_size), "{step}");
        let interval = if std::io::stderr().is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        Self { step, bytes: 0, total_bytes, interval, last_logged: Instant::now() }
    }

    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if self.last_logged.elapsed() >= self.interval {
            self.last_logged = Instant::now();
            tracing::info!(done = format_size(self.bytes), total = self.total_bytes.map(format_size), "{}", self.step);
        }
    }
}

/// Formats a human-readable size, such as `20 KiB`.
pub fn format_size(bytes: u64) -> String {
    if bytes < 10 << 20 { format!("{} KiB", bytes.div_ceil(1 << 10)) } else { format!("{} MiB", bytes >> 20) }
}
