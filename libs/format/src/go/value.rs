//! Parses and formats booleans, numbers and durations as Go's standard library does, for etcd's flags, environment
//! variables and config files.

use std::num::{IntErrorKind, ParseIntError};
use std::time::Duration;

use crate::go_quote::quote;

/// Message of Go's `flag` package for a number that overflows its type.
pub const OUT_OF_RANGE: &str = "value out of range";

/// A parse error. Its message matches Go's `strconv` and `time` packages, as printed by etcd's tools.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    text: String,
    is_out_of_range: bool,
}

impl Error {
    /// Returns the shorter message of Go's `flag` package, as printed by the etcd server.
    pub fn brief(&self) -> &'static str {
        if self.is_out_of_range { OUT_OF_RANGE } else { "parse error" }
    }

    fn strconv(function: &str, text: &str, is_out_of_range: bool) -> Self {
        let reason = if is_out_of_range { OUT_OF_RANGE } else { "invalid syntax" };
        Self { text: format!("strconv.{function}: parsing {}: {reason}", quote(text.as_bytes())), is_out_of_range }
    }

    fn number(function: &str, text: &str, error: &ParseIntError) -> Self {
        Self::strconv(function, text, matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow))
    }

    fn duration(text: &str, is_out_of_range: bool) -> Self {
        Self { text: format!("time: invalid duration {}", quote(text.as_bytes())), is_out_of_range }
    }
}

/// Parses a boolean in any of Go's spellings.
pub fn parse_bool(text: &str) -> Result<bool, Error> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(Error::strconv("ParseBool", text, false)),
    }
}

/// Parses a signed 64-bit number. A prefix such as `0x` isn't allowed.
pub fn parse_int(text: &str, base: u32) -> Result<i64, Error> {
    i64::from_str_radix(text, base).map_err(|error| Error::number("ParseInt", text, &error))
}

/// Parses an unsigned 64-bit number. Like Go, rejects any sign.
pub fn parse_uint(text: &str, base: u32) -> Result<u64, Error> {
    if text.starts_with('+') {
        return Err(Error::strconv("ParseUint", text, false));
    }
    u64::from_str_radix(text, base).map_err(|error| Error::number("ParseUint", text, &error))
}

/// Parses a number as Go's flags do. It is decimal, or has the prefix `0x`, `0o`, `0b`, or `0` for octal. Underscores
/// may separate its digits.
pub fn parse_flag_int(text: &str) -> Result<i64, Error> {
    let (sign, number) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let (digits, base) = flag_digits(number).ok_or_else(|| Error::strconv("ParseInt", text, false))?;
    i64::from_str_radix(&format!("{sign}{digits}"), base).map_err(|error| Error::number("ParseInt", text, &error))
}

/// Like [`parse_flag_int`], but unsigned.
pub fn parse_flag_uint(text: &str) -> Result<u64, Error> {
    let (digits, base) = flag_digits(text).ok_or_else(|| Error::strconv("ParseUint", text, false))?;
    u64::from_str_radix(&digits, base).map_err(|error| Error::number("ParseUint", text, &error))
}

/// Returns the digits without prefix and underscores, and their base.
fn flag_digits(number: &str) -> Option<(String, u32)> {
    let lower = number.to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let prefixed = prefixes.iter().find_map(|(prefix, base)| Some((lower.strip_prefix(prefix)?, *base)));
    let (digits, base) = prefixed.filter(|(digits, _)| !digits.is_empty()).unwrap_or((&lower, 10));
    // One underscore can follow the prefix.
    let between = if base == 10 { digits } else { digits.strip_prefix('_').unwrap_or(digits) };
    let is_valid = !between.starts_with(['_', '+', '-']) && !between.ends_with('_') && !between.contains("__");
    is_valid.then(|| (between.replace('_', ""), base))
}

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;

/// Units with their length in nanoseconds. The micro sign has two code points, and `u` can replace it.
const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("\u{b5}s", 1_000),
    ("\u{3bc}s", 1_000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", MINUTE),
    ("h", 60 * MINUTE),
];

/// Parses a duration such as `100ms`, `1h30m`, `-1.5s` or `0`. Returns nanoseconds, signed as in Go.
pub fn parse_duration(text: &str) -> Result<i64, Error> {
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(Error::duration(text, false));
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| c != '.' && !c.is_ascii_digit()).unwrap_or(rest.len());
        let (number, after) = rest.split_at(number_end);
        if number.is_empty() {
            return Err(Error::duration(text, false));
        }
        let unit_end = after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_end);
        total += scaled(text, number, unit)?;
        rest = after;
    }
    i64::try_from(if text.starts_with('-') { -total } else { total }).map_err(|_| Error::duration(text, true))
}

/// Returns `number` times `unit` in nanoseconds. `number` consists of digits and dots. `text` is the whole duration
/// string, for error messages.
fn scaled(text: &str, number: &str, unit: &str) -> Result<i128, Error> {
    let invalid = |reason: String| Error {
        text: format!("time: {reason} in duration {}", quote(text.as_bytes())),
        is_out_of_range: false,
    };
    if unit.is_empty() {
        return Err(invalid("missing unit".to_owned()));
    }
    let Some((_, length)) = UNITS.iter().find(|(name, _)| *name == unit) else {
        return Err(invalid(format!("unknown unit {}", quote(unit.as_bytes()))));
    };
    let length = i128::from(*length);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') {
        return Err(Error::duration(text, false));
    }
    let whole = if whole.is_empty() { 0 } else { whole.parse::<i64>().map_err(|_| Error::duration(text, true))? };
    // Digits after the 18th are below a nanosecond, even if the unit is hours.
    let fraction = &fraction[..fraction.len().min(18)];
    let mut nanoseconds = i128::from(whole) * length;
    if !fraction.is_empty() {
        let numerator = fraction.parse::<i128>().map_err(|_| Error::duration(text, false))?;
        nanoseconds += numerator * length / 10_i128.pow(fraction.len() as u32);
    }
    Ok(nanoseconds)
}

/// Converts nanoseconds to a `Duration`. Returns `None` if they are negative.
pub fn to_duration(nanoseconds: i64) -> Option<Duration> {
    u64::try_from(nanoseconds).ok().map(Duration::from_nanos)
}

/// Parses a duration as [`parse_duration`] does. Returns `None` if it is invalid or negative.
pub fn duration(text: &str) -> Option<Duration> {
    to_duration(parse_duration(text).ok()?)
}

/// Formats nanoseconds as Go does, with the largest fitting unit: `1h0m0s`, `1m2.5s`, `100ms`, `0s`.
pub fn format_nanoseconds(nanoseconds: i64) -> String {
    let sign = if nanoseconds < 0 { "-" } else { "" };
    let size = nanoseconds.unsigned_abs();
    match size {
        0 => "0s".to_owned(),
        1..1_000 => format!("{sign}{size}ns"),
        1_000..1_000_000 => format!("{sign}{}\u{b5}s", decimal(size, 1_000)),
        1_000_000..SECOND => format!("{sign}{}ms", decimal(size, 1_000_000)),
        _ => {
            let seconds = decimal(size % MINUTE, SECOND);
            let minutes = size / MINUTE;
            match minutes {
                0 => format!("{sign}{seconds}s"),
                1..60 => format!("{sign}{minutes}m{seconds}s"),
                _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
            }
        }
    }
}

/// Formats a duration as Go does. Go stores it in an `int64` of nanoseconds, so the longest one is 292 years.
pub fn format_duration(duration: Duration) -> String {
    format_nanoseconds(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}

/// Returns `value / unit` without trailing zeros.
fn decimal(value: u64, unit: u64) -> String {
    let digits = unit.ilog10() as usize;
    let text = format!("{}.{:0digits$}", value / unit, value % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_parse_errors_match_go() {
        assert_eq!(parse_int("zz", 16).unwrap_err().to_string(), r#"strconv.ParseInt: parsing "zz": invalid syntax"#);
        assert_eq!(
            parse_int("99999999999999999999", 10).unwrap_err().to_string(),
            r#"strconv.ParseInt: parsing "99999999999999999999": value out of range"#
        );
        assert_eq!(parse_uint("-1", 16).unwrap_err().to_string(), r#"strconv.ParseUint: parsing "-1": invalid syntax"#);
        assert!(parse_uint("+1", 16).is_err());
        assert_eq!(parse_bool("yes").unwrap_err().to_string(), r#"strconv.ParseBool: parsing "yes": invalid syntax"#);
    }

    #[test]
    fn flag_numbers_accept_base_prefixes_and_underscores() {
        for (text, number) in [
            ("10", 10),
            ("+7", 7),
            ("-3", -3),
            ("0", 0),
            ("010", 8),
            ("0x1F", 31),
            ("-0B11", -3),
            ("1_000", 1000),
            ("0x_f", 15),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(parse_flag_int(text), Ok(number), "{text}");
        }
        assert_eq!(parse_flag_uint("0x10"), Ok(16));
        for text in ["", "_1", "1_", "1__0", "--1", "0x", "08", "0__7", "1.5", " 1"] {
            let error = parse_flag_int(text).unwrap_err();
            assert_eq!(error.to_string(), format!("strconv.ParseInt: parsing {text:?}: invalid syntax"));
            assert_eq!(error.brief(), "parse error");
        }
        assert_eq!(parse_flag_int("9223372036854775808").unwrap_err().brief(), OUT_OF_RANGE);
        for (text, reason) in [("-1", "parse error"), ("+1", "parse error"), ("18446744073709551616", OUT_OF_RANGE)] {
            assert_eq!(parse_flag_uint(text).unwrap_err().brief(), reason, "{text}");
        }
    }

    #[test]
    fn parse_duration_matches_go() {
        for (text, nanoseconds) in [
            ("0", 0),
            ("100ms", 100_000_000),
            ("1h30m", 5_400_000_000_000),
            ("-1.5s", -1_500_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("3\u{b5}s", 3_000),
            ("+2ns", 2),
        ] {
            assert_eq!(parse_duration(text), Ok(nanoseconds), "{text}");
        }
        assert_eq!(duration("-2ns"), None);
    }

    #[test]
    fn duration_parse_errors_match_go() {
        for (text, reason) in [
            ("", r#"time: invalid duration """#),
            ("5", r#"time: missing unit in duration "5""#),
            ("5 s", r#"time: unknown unit " s" in duration "5 s""#),
            ("1d", r#"time: unknown unit "d" in duration "1d""#),
            ("s", r#"time: invalid duration "s""#),
            (".s", r#"time: invalid duration ".s""#),
            ("-x", r#"time: invalid duration "-x""#),
            ("1.2.3s", r#"time: invalid duration "1.2.3s""#),
            ("1.0000000000000000000.5s", r#"time: invalid duration "1.0000000000000000000.5s""#),
        ] {
            let error = parse_duration(text).unwrap_err();
            assert_eq!((error.to_string().as_str(), error.brief()), (reason, "parse error"));
        }
        for text in ["9999999h", "9999999999999999999999ns"] {
            let error = parse_duration(text).unwrap_err();
            assert_eq!(error.to_string(), format!("time: invalid duration {text:?}"));
            assert_eq!(error.brief(), OUT_OF_RANGE);
        }
    }

    #[test]
    fn format_duration_matches_go() {
        for (nanoseconds, text) in [
            (0, "0s"),
            (7, "7ns"),
            (1_500, "1.5\u{b5}s"),
            (4_944_717, "4.944717ms"),
            (100_000_000, "100ms"),
            (1_500_000_000, "1.5s"),
            (10_000_000_000, "10s"),
            (60_000_000_000, "1m0s"),
            (62_500_000_000, "1m2.5s"),
            (7_200_000_000_000, "2h0m0s"),
            (-5_400_500_000_000, "-1h30m0.5s"),
        ] {
            assert_eq!(format_nanoseconds(nanoseconds), text);
        }
        assert_eq!(format_duration(Duration::from_secs(5400)), "1h30m0s");
    }
}
