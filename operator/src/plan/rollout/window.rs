//! Maintenance windows.

use jiff::{SignedDuration, Timestamp};

use crate::crd::maintenance::Maintenance;
use crate::plan::cron;

/// Returns when the next window opens. Returns `None` if one is open, or if the spec has no windows.
pub fn next_opening(maintenance: &Maintenance, now: Timestamp) -> Result<Option<Timestamp>, String> {
    let zone = maintenance.time_zone.as_deref().unwrap_or("Etc/UTC");
    let now = now.to_zoned(cron::parse_zone("spec.maintenance.timeZone", zone)?);
    let mut next: Option<Timestamp> = None;
    for window in &maintenance.windows {
        let line = cron::Expression::parse("spec.maintenance.windows[].schedule", &window.schedule)?;
        let length = SignedDuration::from_mins(window.minutes.into());
        if line.previous(&now).is_some_and(|opened| now.timestamp().duration_since(opened) < length) {
            return Ok(None);
        }
        let opens = line.next(&now)?;
        next = Some(next.map_or(opens, |next| next.min(opens)));
    }
    Ok(next)
}

/// Returns whether maintenance may start at this time.
pub fn is_open(maintenance: &Maintenance, now: Timestamp) -> bool {
    matches!(next_opening(maintenance, now), Ok(None))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn opening_at(time: &str, maintenance: Value) -> Result<Option<String>, String> {
        let maintenance = serde_json::from_value(maintenance).unwrap();
        Ok(next_opening(&maintenance, time.parse().unwrap())?.map(|opens| opens.to_string()))
    }

    #[test]
    fn window_opens_on_schedule_for_configured_minutes() {
        let saturdays = json!({"timeZone": "Europe/Berlin", "windows": [{"schedule": "0 3 * * 6", "minutes": 60}]});
        // 2026-11-28 is a Saturday, and three o'clock in Berlin is two o'clock in UTC.
        for (time, opens) in [
            ("2026-11-28T01:59:59Z", Some("2026-11-28T02:00:00Z")),
            ("2026-11-28T02:00:00Z", None),
            ("2026-11-28T02:59:59Z", None),
            ("2026-11-28T03:00:00Z", Some("2026-12-05T02:00:00Z")),
        ] {
            assert_eq!(opening_at(time, saturdays.clone()).unwrap().as_deref(), opens, "{time}");
        }
        assert_eq!(opening_at("2026-11-28T03:00:00Z", json!({})), Ok(None));
    }

    #[test]
    fn earliest_window_opens_next() {
        let windows = json!([{"schedule": "0 3 * * *", "minutes": 10}, {"schedule": "0 1 * * *", "minutes": 10}]);
        let next = opening_at("2026-11-28T00:00:00Z", json!({"windows": windows})).unwrap();
        assert_eq!(next.as_deref(), Some("2026-11-28T01:00:00Z"));
    }

    #[test]
    fn invalid_window_error_names_field() {
        let error_for = |maintenance| opening_at("2026-11-28T00:00:00Z", maintenance).unwrap_err();
        let line = error_for(json!({"windows": [{"schedule": "every night", "minutes": 60}]}));
        assert!(
            line.starts_with("spec.maintenance.windows[].schedule: \"every night\" is not a cron expression"),
            "{line}"
        );
        let zone = error_for(json!({"timeZone": "Berlin"}));
        assert!(zone.starts_with("spec.maintenance.timeZone: \"Berlin\" is not a time zone"), "{zone}");
    }
}
