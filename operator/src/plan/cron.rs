//! Parses cron expressions and time zones. Errors name the spec field.

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

pub fn parse_zone(field: &str, name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name).map_err(|_| format!("{field}: {name:?} is not a time zone; use a name such as Europe/Berlin"))
}

/// A valid cron expression.
pub struct Expression<'a> {
    /// Path of the spec field, for error messages.
    field: &'a str,
    text: &'a str,
    times: Cron,
}

impl<'a> Expression<'a> {
    pub fn parse(field: &'a str, text: &'a str) -> Result<Self, String> {
        let bad = |why: String| {
            format!(
                "{field}: {text:?} is not a cron expression of five fields (minute hour day month weekday), such as \
                 \"0 3 * * *\": {why}"
            )
        };
        let fields = text.split_whitespace().count();
        if fields != 5 && !text.trim_start().starts_with('@') {
            return Err(bad(format!("it has {fields} fields")));
        }
        // Kubernetes' CronJobs accept `0/6` for `0-23/6`, and `@midnight`.
        let parser =
            CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).sloppy_ranges(true).build();
        let times = parser.parse(&text.replace("@midnight", "@daily")).map_err(|error| bad(error.to_string()))?;
        Ok(Self { field, text, times })
    }

    /// Returns the first occurrence after `now`.
    pub fn next(&self, now: &Zoned) -> Result<Timestamp, String> {
        let next = self.times.find_next_occurrence(now, false);
        let next = next.map_err(|_| format!("{}: {:?} matches no date", self.field, self.text))?;
        Ok(next.timestamp())
    }

    /// Returns the latest occurrence at or before `now`.
    pub fn previous(&self, now: &Zoned) -> Option<Timestamp> {
        self.times.find_previous_occurrence(now, true).ok().map(|time| time.timestamp())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cron_macros_and_steps_match_kubernetes_cronjob() {
        let monday = "2026-01-05T01:30:00Z".parse::<Timestamp>().unwrap().to_zoned(TimeZone::UTC);
        let next = |text| Ok::<_, String>(Expression::parse("spec.schedule", text)?.next(&monday)?.to_string());
        for (text, time) in [
            ("@hourly", "01-05T02"),
            ("@daily", "01-06T00"),
            ("@midnight", "01-06T00"),
            ("@weekly", "01-11T00"),
            ("@monthly", "02-01T00"),
            ("0 0/6 * * *", "01-05T06"),
        ] {
            assert_eq!(next(text), Ok(format!("2026-{time}:00:00Z")), "{text}");
        }
        assert!(next("@reboot").is_err() && next("@every 1h").is_err());
    }
}
