//! Parser for gRPC's `grpc-timeout` header: at most eight digits and a unit.

use std::time::Duration;

use http::HeaderValue;

pub const HEADER: &str = "grpc-timeout";

pub fn parse(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_requires_up_to_eight_digits_and_unit() {
        let parsed = |text: &str| parse(&text.parse().unwrap());
        for (text, expected) in
            [("2S", Duration::from_secs(2)), ("15m", Duration::from_millis(15)), ("1H", Duration::from_secs(3600))]
        {
            assert_eq!(parsed(text), Some(expected));
        }
        for text in ["", "S", "1", "1x", "-1S", "+1S", "123456789S", "\u{e9}"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
