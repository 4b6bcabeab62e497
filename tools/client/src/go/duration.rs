//! Parses non-negative durations in Go's `time.Duration` syntax.

use std::time::Duration;

use quorate_format::go_value::{self, Error};

/// Parses a duration. A negative one becomes zero: in Go, both mean that a timeout has already expired.
pub fn parse_duration(text: &str) -> Result<Duration, Error> {
    Ok(go_value::to_duration(go_value::parse_duration(text)?).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_duration_parses_as_zero() {
        assert_eq!(parse_duration("-2ns"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("1m2.5s"), Ok(Duration::from_millis(62_500)));
    }
}
