//! Shows a progress bar while a large file is read. Shows nothing if standard error isn't a terminal.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressStyle};

const TEMPLATE: &str = "{msg} [{bar:40}] {bytes}/{total_bytes} ({bytes_per_sec}, {eta} left)";

/// A progress bar. Dropping it removes it from the terminal.
pub struct Progress {
    bar: Option<ProgressBar>,
    done_bytes: u64,
}

impl Progress {
    pub fn new(task: &'static str, total_bytes: u64) -> Self {
        let bar = io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template(TEMPLATE).unwrap_or_else(|_| ProgressStyle::default_bar());
            ProgressBar::new(total_bytes).with_style(style).with_message(task)
        });
        Self { bar, done_bytes: 0 }
    }

    pub fn add(&mut self, bytes: usize) {
        self.set(self.done_bytes + bytes as u64);
    }

    pub fn set(&mut self, done_bytes: u64) {
        self.done_bytes = done_bytes;
        if let Some(bar) = &self.bar {
            bar.set_position(done_bytes);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
