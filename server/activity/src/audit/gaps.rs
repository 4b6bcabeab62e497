//! Lines about the log itself, from which a search learns what the log lacks.

use jiff::Timestamp;
use tonic::Code;

use super::line;
use crate::{Call, Outcome};

/// Only a marker contains this, because quotes in users' text are escaped.
const NEEDLE: &str = "\"method\":\"AuditLog\"";
/// A member in a crash loop would have thousands.
const MAX_LISTED_GAPS: usize = 5;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Marker {
    FirstStart,
    Restart,
    Stop,
    /// Lines were dropped since the previous one.
    Dropped,
    /// This file continues the one that the member has just renamed.
    Rotated,
}

impl Marker {
    fn subject(self) -> &'static str {
        match self {
            Self::FirstStart => "first start",
            Self::Restart => "restart",
            Self::Stop => "stop",
            Self::Dropped => "dropped lines",
            Self::Rotated => "rotated",
        }
    }

    pub fn line(self, time: Timestamp, member: &str) -> String {
        let outcome = Outcome { code: Code::Ok, ..Outcome::default() };
        line::encode(
            time,
            member,
            &Call { path: "AuditLog", subject: self.subject().into(), outcome, ..Call::default() },
        )
    }
}

pub(super) fn has_marker(text: &str) -> bool {
    text.contains(NEEDLE)
}

/// Finds the gaps among lines that arrive newest first.
#[derive(Default)]
pub(super) struct Gaps {
    since_unix_ms: i64,
    /// The last line, if it was a marker. The next one shows when its gap began.
    newer: Option<(Timestamp, Marker)>,
    /// Whether the current file has a [`Marker::Rotated`].
    continues_older_file: bool,
    reasons: Vec<String>,
}

impl Gaps {
    pub fn since(since_unix_ms: i64) -> Self {
        Self { since_unix_ms, ..Self::default() }
    }

    /// Returns false if these lines may be skipped.
    pub fn needs(&self, lines: &str) -> bool {
        self.newer.is_some() || has_marker(lines)
    }

    pub fn visit(&mut self, text: &str) {
        let Some(record) = self.needs(text).then(|| line::decode(text)).flatten() else { return };
        let time = Timestamp::from_microsecond(record.unix_us).unwrap_or_default();
        let mut markers =
            [Marker::FirstStart, Marker::Restart, Marker::Stop, Marker::Dropped, Marker::Rotated].into_iter();
        let marker = markers.find(|marker| has_marker(text) && marker.subject() == record.subject);
        if marker == Some(Marker::Rotated) {
            self.continues_older_file = true;
            return;
        }
        let (end, cause) = match std::mem::replace(&mut self.newer, marker.map(|marker| (time, marker))) {
            Some((end, Marker::Dropped)) => (end, "it dropped lines"),
            Some((end, Marker::FirstStart | Marker::Restart)) if marker != Some(Marker::Stop) => {
                (end, "it stopped without closing its audit log")
            }
            _ => return,
        };
        self.add(end, format!("{cause} between {time:.0} and {end:.0}"));
    }

    /// Notes that the lines before `oldest` are in another file.
    pub fn older_file(&mut self, oldest: Timestamp) {
        if !std::mem::take(&mut self.continues_older_file) {
            self.add(oldest, format!("its audit log was moved or emptied before {oldest:.0}"));
        }
    }

    /// Notes that there is no line before `oldest`.
    pub fn end(&mut self, oldest: Timestamp) {
        if !matches!(self.newer, Some((_, Marker::FirstStart))) {
            self.add(oldest, format!("its oldest audit log file begins at {oldest:.0}"));
        }
    }

    fn add(&mut self, end: Timestamp, reason: String) {
        if end.as_millisecond() >= self.since_unix_ms && self.reasons.len() <= MAX_LISTED_GAPS {
            let is_listed = self.reasons.len() < MAX_LISTED_GAPS;
            self.reasons.push(if is_listed { reason } else { format!("it has more gaps before {end:.0}") });
        }
    }

    pub fn into_reasons(self) -> Vec<String> {
        self.reasons
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::deletion;
    use super::Marker::*;
    use super::*;

    /// The lines are one second apart. `None` is a request that imitates a marker, followed by a torn line.
    fn reasons(lines: &[Option<Marker>], since_s: i64) -> String {
        let request = Call { subject: "stop".into(), ..deletion(NEEDLE, 1) };
        let lines = lines.iter().zip(0..).map(|(marker, second)| {
            let time = Timestamp::from_second(second).unwrap();
            marker.map_or_else(|| line::encode(time, "m", &request) + "{\"time\n", |marker| marker.line(time, "m"))
        });
        let mut gaps = Gaps::since(since_s * 1000);
        lines.collect::<String>().lines().rev().for_each(|line| gaps.visit(line));
        gaps.end(Timestamp::UNIX_EPOCH);
        gaps.into_reasons().join("; ").replace("1970-01-01T00:00:", "")
    }

    #[test]
    fn log_is_complete_only_from_first_start_and_across_clean_stops() {
        assert_eq!(reasons(&[Some(FirstStart), None, Some(Stop), Some(Restart), None], 0), "");
        assert_eq!(reasons(&[Some(Restart), None], 0), "its oldest audit log file begins at 00Z");
        let lines = [None, Some(Dropped), None, Some(Restart)];
        let crash = "it stopped without closing its audit log between 02Z and 03Z";
        assert_eq!(reasons(&lines, 1), format!("{crash}; it dropped lines between 00Z and 01Z"));
        assert_eq!((&*reasons(&lines, 3), &*reasons(&lines, 4)), (crash, ""));
        assert!(reasons(&[Some(Restart); 20], 0).ends_with("15Z; it has more gaps before 14Z"));
    }
}
