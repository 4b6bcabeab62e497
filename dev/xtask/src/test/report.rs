//! The summary of all test groups. It is printed last, because CI systems show the end of a long log.

use std::fmt;
use std::time::Duration;

#[derive(Debug, Default)]
pub struct Report {
    pub passed: usize,
    /// Names of failed tests, and errors of builds.
    pub failed: Vec<String>,
    /// Tests that didn't run, each with the reason.
    pub skipped: Vec<String>,
    /// Duration of each test group, including its builds.
    pub durations: Vec<(String, Duration)>,
}

impl Report {
    /// Adds the results of nextest's JUnit report. Substring matching is safe, because XML escapes `<` in test output.
    pub fn add(&mut self, junit: &str) {
        for case in junit.split("<testcase name=\"").skip(1) {
            if case.contains("<failure") || case.contains("<error") {
                self.failed.extend(case.split('"').next().map(str::to_owned));
            } else if !case.contains("<skipped") {
                self.passed += 1;
            }
        }
    }

    pub fn append(&mut self, Report { passed, failed, skipped, durations }: Report) {
        self.passed += passed;
        self.failed.extend(failed);
        self.skipped.extend(skipped);
        self.durations.extend(durations);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (group, time) in &self.durations {
            writeln!(f, "{:>3} min {:>2} s  {group}", time.as_secs() / 60, time.as_secs() % 60)?;
        }
        self.skipped.iter().try_for_each(|test| writeln!(f, "skipped: {test}"))?;
        self.failed.iter().try_for_each(|test| writeln!(f, "failed: {test}"))?;
        write!(f, "{} passed, {} failed", self.passed, self.failed.len())?;
        if self.skipped.is_empty() { Ok(()) } else { write!(f, ", {} skipped", self.skipped.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_several_groups_add_up() {
        let mut report = Report::default();
        report.add(r#"<testcase name="a::b" time="1"></testcase><testcase name="a::c"><failure type="x"/></testcase>"#);
        report.add(r#"<testcase name="a::d"/><testcase name="a::e"><skipped/></testcase>"#);
        assert_eq!(report.to_string(), "failed: a::c\n2 passed, 1 failed");
        report.skipped.push("f needs root".to_owned());
        report.durations.push(("install".to_owned(), Duration::from_secs(125)));
        let all = "  2 min  5 s  install\nskipped: f needs root\nfailed: a::c\n2 passed, 1 failed, 1 skipped";
        assert_eq!(report.to_string(), all);
        let mut total = Report { passed: 1, ..Report::default() };
        total.append(report);
        assert_eq!(total.to_string(), all.replace("2 passed", "3 passed"));
    }
}
