//! Counts the results in the output of the tests, and measures how long the parts of a run take.

use std::time::{Duration, Instant};

/// Number of tests that are listed as the slowest.
const SLOWEST: usize = 10;
/// Number of lines of a panic's message that are kept, and of characters in each.
const PANIC_LINES: usize = 6;
const PANIC_WIDTH: usize = 400;

/// Results of one or more test programs.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Count {
    pub passed: u64,
    pub failed: u64,
    /// Names of failed tests, and descriptions of test programs that ended without a count.
    pub failures: Vec<String>,
    /// The beginning of each failed test's panic, as libtest prints it after all tests of a program.
    pub panics: Vec<String>,
    /// Number of following lines that belong to the last panic.
    panic_lines_left: usize,
    /// Duration and name of each test.
    tests: Vec<(Duration, String)>,
}

impl Count {
    /// Adds the results in a line of libtest's output, such as `test NAME ... FAILED <1.234s>` or `test result: ok. 3 passed; 0 failed; …`.
    /// Keeps the lines of panics too.
    pub fn add_line(&mut self, line: &str) {
        self.add_to_panics(line);
        if let Some(result) = line.strip_prefix("test result: ") {
            let number = |word: &str| {
                let before = result.split(word).next()?;
                before.trim_end().rsplit(' ').next()?.parse::<u64>().ok()
            };
            self.passed += number("passed").unwrap_or(0);
            self.failed += number("failed").unwrap_or(0);
        } else if let Some((name, outcome)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) {
            let (outcome, time) = outcome.split_once(" <").unwrap_or((outcome, ""));
            if outcome == "FAILED" {
                self.failures.push(name.to_owned());
            }
            let seconds = time.strip_suffix("s>").and_then(|seconds| seconds.parse().ok());
            if let Some(Ok(time)) = seconds.map(Duration::try_from_secs_f64) {
                self.tests.push((time, name.to_owned()));
            }
        }
    }

    fn add_to_panics(&mut self, line: &str) {
        if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.panic_lines_left = 1 + PANIC_LINES;
        } else if line.is_empty() || line.starts_with("note: run with") {
            self.panic_lines_left = 0;
        }
        if self.panic_lines_left > 0 {
            self.panic_lines_left -= 1;
            self.panics.push(line.chars().take(PANIC_WIDTH).collect());
        }
    }

    /// Returns a line for each of the slowest tests, the slowest first.
    pub fn slowest(&self) -> Vec<String> {
        let mut tests: Vec<_> = self.tests.iter().collect();
        tests.sort_by(|one, other| other.cmp(one));
        tests.iter().take(SLOWEST).map(|(time, name)| format!("{:>7.1} s  {name}", time.as_secs_f64())).collect()
    }
}

/// Parts of a run in their order, each with its duration and with how busy the processors were. Tests that leave processors idle could run
/// in parallel with more tests.
#[derive(Debug, Default)]
pub struct Parts(Vec<Part>);

#[derive(Debug)]
struct Part {
    name: String,
    time: Duration,
    busy_percent: u64,
}

impl Parts {
    pub fn time<T>(&mut self, name: impl Into<String>, part: impl FnOnce() -> T) -> T {
        let (start, before) = (Instant::now(), Ticks::now());
        let result = part();
        let busy_percent = Ticks::now().busy_percent_since(&before);
        self.0.push(Part { name: name.into(), time: start.elapsed(), busy_percent });
        result
    }

    pub fn lines(&self) -> Vec<String> {
        let line = |Part { name, time, busy_percent }: &Part| {
            let (minutes, seconds) = (time.as_secs() / 60, time.as_secs() % 60);
            format!("{minutes:>3} min {seconds:>2} s, processors busy {busy_percent:>3}%  {name}")
        };
        self.0.iter().map(line).collect()
    }
}

/// Processor time since boot, summed over all processors, in the kernel's ticks.
#[derive(Debug, Default, PartialEq, Eq)]
struct Ticks {
    idle: u64,
    all: u64,
}

impl Ticks {
    fn now() -> Ticks {
        Ticks::parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    /// Parses `/proc/stat`. Its first line is `cpu  USER NICE SYSTEM IDLE IOWAIT IRQ SOFTIRQ STEAL GUEST GUEST_NICE`. The last two are left
    /// out because USER and NICE already include them.
    fn parse(stat: &str) -> Ticks {
        let numbers = stat.lines().next().unwrap_or_default().split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = numbers.filter_map(|number| number.parse().ok()).collect();
        Ticks { idle: ticks.iter().skip(3).take(2).sum(), all: ticks.iter().sum() }
    }

    fn busy_percent_since(&self, before: &Ticks) -> u64 {
        let (idle, all) = (self.idle.saturating_sub(before.idle), self.all.saturating_sub(before.all));
        (all.saturating_sub(idle) * 100).checked_div(all).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_several_binaries_add_up() {
        let mut count = Count::default();
        for line in [
            "running 3 tests",
            "test a::b ... ok",
            "test a::c ... FAILED",
            "test result: FAILED. 2 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s",
            "test result: ok. 25 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s",
        ] {
            count.add_line(line);
        }
        assert_eq!(count, Count { passed: 27, failed: 1, failures: vec!["a::c".into()], ..Count::default() });
    }

    #[test]
    fn the_beginning_of_each_panic_is_kept() {
        let mut count = Count::default();
        let short = ["thread 'a::b' (7) panicked at src/a.rs:1:2:", "1 is not 2"];
        let long = [&["thread 'a::c' (8) panicked at src/a.rs:3:4:"][..], &["a line of a log"; 100]].concat();
        for line in [&["---- a::b stdout ----", "printed"][..], &short, &["", "---- a::c stdout ----"], &long].concat()
        {
            count.add_line(line);
        }
        assert_eq!(count.panics, [&short[..], &long[..=PANIC_LINES]].concat());
    }

    #[test]
    fn failed_tests_are_known_and_slow_ones_come_first_when_lines_have_times() {
        let mut count = Count::default();
        for line in [
            "test a::b ... ok <0.010s>",
            "test a::c - should panic ... FAILED <75.250s>",
            "test a::d ... ignored, why",
            "test a::e ... ok <2.000s>",
        ] {
            count.add_line(line);
        }
        assert_eq!(count.failures, ["a::c - should panic"]);
        assert_eq!(count.slowest(), ["   75.2 s  a::c - should panic", "    2.0 s  a::e", "    0.0 s  a::b"]);
    }

    #[test]
    fn parts_are_reported_in_minutes_with_the_load_of_the_processors() {
        let before = Ticks::parse("cpu  10 0 10 70 10 0 0 0 0 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n");
        assert_eq!(before, Ticks { idle: 80, all: 100 });
        let busy_percent = Ticks::parse("cpu  40 0 20 120 20 0 0 0 0 0\n").busy_percent_since(&before);
        let parts = Parts(vec![Part { name: "builds".to_owned(), time: Duration::from_secs(125), busy_percent }]);
        assert_eq!(parts.lines(), ["  2 min  5 s, processors busy  40%  builds"]);
    }
}
