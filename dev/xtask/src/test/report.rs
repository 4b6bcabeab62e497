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
    pub times: Vec<Times>,
}

/// The wall-clock times of a group, or of the builds that all groups share.
#[derive(Debug)]
pub struct Times {
    pub name: String,
    pub build: Duration,
    pub run: Option<Duration>,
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

    pub fn append(&mut self, Report { passed, failed, skipped, times }: Report) {
        self.passed += passed;
        self.failed.extend(failed);
        self.skipped.extend(skipped);
        self.times.extend(times);
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let show = |what, time: Duration| format!("{what} {:>2} min {:>2} s", time.as_secs() / 60, time.as_secs() % 60);
        for Times { name, build, run } in &self.times {
            writeln!(
                f,
                "{}  {:15}  {name}",
                show("build", *build),
                run.map(|run| show("run", run)).unwrap_or_default()
            )?;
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
        let [build, run] = [125, 7].map(Duration::from_secs);
        report.times.push(Times { name: "install".to_owned(), build, run: Some(run) });
        let all = "build  2 min  5 s  run  0 min  7 s  install\n\
                   skipped: f needs root\nfailed: a::c\n2 passed, 1 failed, 1 skipped";
        assert_eq!(report.to_string(), all);
        let mut total = Report { passed: 1, ..Report::default() };
        total.append(report);
        assert_eq!(total.to_string(), all.replace("2 passed", "3 passed"));
    }
}
