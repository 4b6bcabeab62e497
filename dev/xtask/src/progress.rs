//! Shows how far a long build is, with an estimate of the rest.
//!
//! Each part of a build has a cost: the seconds that one processor needed for it on one machine. The speed of this machine follows from the
//! parts that it has finished.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// Time after which the measured speed of this machine counts as much as the listed costs.
const TRUSTED_AFTER: f64 = 60.0;
/// Time between two lines in a log. On a terminal, one line is replaced again and again.
const PAUSE: Duration = Duration::from_secs(60);

pub struct Progress {
    what: &'static str,
    start: Instant,
    /// Costs of the parts that are done or left, without those that were done before the start.
    done: f64,
    left: f64,
    /// Estimated time of the end.
    end: Instant,
    shown: Option<Instant>,
    is_terminal: bool,
}

impl Progress {
    /// `cost` is the sum of all parts.
    pub fn new(what: &'static str, cost: f64) -> Progress {
        let (start, is_terminal) = (Instant::now(), std::io::stderr().is_terminal());
        let mut progress = Progress { what, start, done: 0.0, left: cost, end: start, shown: None, is_terminal };
        progress.estimate();
        progress
    }

    /// Notes that a part is done. `is_old` says that an earlier build has done it.
    pub fn finish(&mut self, cost: f64, is_old: bool) {
        self.left = (self.left - cost).max(0.0);
        if !is_old {
            self.done += cost;
        }
        self.estimate();
    }

    fn estimate(&mut self) {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        self.end = Instant::now() + remaining(self.done, self.left, self.start.elapsed(), processors);
    }

    /// Prints the state if the last line is old enough. Prints nothing during the first second: the build may have nothing to do.
    pub fn show(&mut self) {
        let pause = if self.is_terminal { Duration::from_secs(1) } else { PAUSE };
        if self.shown.unwrap_or(self.start).elapsed() < Duration::from_secs(1)
            || self.shown.is_some_and(|shown| shown.elapsed() < pause)
        {
            return;
        }
        self.shown = Some(Instant::now());
        let line = line(self.what, self.done, self.left, self.end.saturating_duration_since(Instant::now()));
        if self.is_terminal {
            eprint!("\r\x1b[K{line}");
            // The next line comes in a second, so a failure doesn't matter.
            let _ = std::io::stderr().flush();
        } else {
            eprintln!("{line}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal && self.shown.is_some() {
            eprint!("\r\x1b[K");
        }
    }
}

/// Estimates the time for the parts that are left.
fn remaining(done: f64, left: f64, elapsed: Duration, processors: usize) -> Duration {
    let processors = f64::from(u32::try_from(processors).unwrap_or(u32::MAX));
    let speed = (done + TRUSTED_AFTER * processors) / (elapsed.as_secs_f64() + TRUSTED_AFTER);
    Duration::from_secs_f64(left / speed)
}

fn line(what: &str, done: f64, left: f64, remaining: Duration) -> String {
    let percent = 100.0 * done / (done + left).max(1.0);
    let time = match remaining.as_secs().div_ceil(60) {
        0 | 1 => "less than a minute".to_owned(),
        minutes => format!("about {minutes} minutes"),
    };
    format!("{what}: {percent:.0}% done, {time} left")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_estimate_divides_the_cost_by_the_processors() {
        assert_eq!(remaining(0.0, 600.0, Duration::ZERO, 2), Duration::from_secs(300));
    }

    #[test]
    fn a_slow_machine_gets_a_longer_estimate() {
        // In 20 minutes, two processors should have done 2,400 seconds of work.
        let slow = remaining(600.0, 600.0, Duration::from_secs(1200), 2);
        assert!(slow > Duration::from_secs(900) && slow < Duration::from_secs(1200), "{slow:?}");
    }

    #[test]
    fn parts_of_an_earlier_build_count_neither_as_done_nor_as_left() {
        let mut progress = Progress::new("compiling", 100.0);
        progress.finish(60.0, true);
        progress.finish(10.0, false);
        assert_eq!((progress.done, progress.left), (10.0, 30.0));
        assert_eq!(line("compiling", 10.0, 30.0, Duration::from_secs(61)), "compiling: 25% done, about 2 minutes left");
        assert_eq!(line("compiling", 40.0, 0.0, Duration::ZERO), "compiling: 100% done, less than a minute left");
    }
}
