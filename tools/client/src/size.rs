//! Parses sizes in flags.

const UNITS: [&str; 5] = ["", "k", "m", "g", "t"];

/// Parses a number of bytes with an optional decimal or binary unit: `4096`, `1.5 GB`, `64MiB`, `64Mi`.
pub fn parse_size(text: &str) -> Result<u64, String> {
    parse(&text.to_ascii_lowercase()).ok_or_else(|| "expected a size such as 4096, 500MB or 1.5GiB".to_owned())
}

fn parse(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = &text[number.len()..];
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let (base, unit) = match unit.strip_suffix('i') {
        Some("") => return None,
        Some(unit) => (1024u128, unit),
        None => (1000, unit),
    };
    let exponent = UNITS.iter().position(|known| *known == unit)?;
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').filter(|_| exponent > 0).unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let bytes = u128::from(digits) * base.pow(exponent as u32) / 10u128.checked_pow(fraction.len() as u32)?;
    bytes.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_or_binary_units() {
        let sizes = ["0", "12B", "4.1 MB", "2k", "1.5GiB", "64Mi"].map(|text| parse_size(text).unwrap());
        assert_eq!(sizes, [0, 12, 4_100_000, 2000, 3 << 29, 64 << 20]);
        for text in ["", "MB", "-1", "1.5", "1iB", "1e3", "1.2.3k", "3 apples", "1é", "99999999TB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
