//! Reads the cron lines and time zones of resources. Errors name the field.

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};

pub fn zone(field: &str, name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name).map_err(|_| format!("{field}: {name:?} is no time zone; use a name such as Europe/Berlin"))
}

/// A valid cron line.
pub struct Line<'a> {
    /// Path of the resource's field that has the line.
    field: &'a str,
    text: &'a str,
    times: Cron,
}

impl<'a> Line<'a> {
    pub fn parse(field: &'a str, text: &'a str) -> Result<Self, String> {
        let bad = |why: String| {
            format!(
                "{field}: {text:?} is no cron line of five fields (minute hour day month weekday), such as \"0 3 * * *\": {why}"
            )
        };
        let fields = text.split_whitespace().count();
        if fields != 5 {
            return Err(bad(format!("it has {fields} fields")));
        }
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        let times = parser.parse(text).map_err(|error| bad(error.to_string()))?;
        Ok(Self { field, text, times })
    }

    /// Returns the first time after `now`.
    pub fn next(&self, now: &Zoned) -> Result<Timestamp, String> {
        let next = self.times.find_next_occurrence(now, false);
        let next = next.map_err(|_| format!("{}: {:?} matches no date", self.field, self.text))?;
        Ok(next.timestamp())
    }

    /// Returns the last time until `now`, if there is one.
    pub fn last(&self, now: &Zoned) -> Option<Timestamp> {
        self.times.find_previous_occurrence(now, true).ok().map(|time| time.timestamp())
    }
}
