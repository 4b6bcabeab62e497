//! The configured memory budget, from its flag or else from `GOMEMLIMIT`.

use super::resolve::FlagReader;
use super::{Error, Notice};

const VARIABLE: &str = "GOMEMLIMIT";
const UNITS: [(&str, u32); 6] = [("", 0), ("B", 0), ("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40)];

pub(super) fn read(r: &mut FlagReader, variables: &[(String, String)]) -> Result<Option<usize>, Error> {
    if let bytes @ 1.. = r.size("memory-budget-bytes")? {
        return Ok(Some(bytes));
    }
    let text = variables.iter().find(|(name, _)| name == VARIABLE).map_or("", |(_, value)| value);
    let bytes = parse(text);
    // Go would exit, but a member can run without this hint.
    if bytes.is_none() && !matches!(text, "" | "off") {
        let reason = "expected bytes, or a whole number of KiB, MiB, GiB or TiB, such as 512MiB";
        r.notices.push(Notice::NoEffect { flag: VARIABLE.to_owned(), reason });
    }
    Ok(bytes)
}

fn parse(text: &str) -> Option<usize> {
    let (number, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let (_, shift) = UNITS.iter().find(|(name, _)| *name == unit)?;
    number.parse::<usize>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::{Notice, VARIABLE};
    use crate::command::tests::{read, serve};

    #[test]
    fn flag_overrides_gomemlimit_and_invalid_value_only_warns() {
        for (flag, value, expected, warns) in [
            (7, "1GiB", Some(7), false),
            (0, "128MiB", Some(128 << 20), false),
            (0, "4096", Some(4096), false),
            (0, "off", None, false),
            (0, "", None, false),
            (0, "1.5GiB", None, true),
            (0, "128Mi", None, true),
            (0, "99999999999TiB", None, true),
        ] {
            let (config, notices) = serve(read(&[&format!("--memory-budget-bytes={flag}")], &[(VARIABLE, value)], &[]));
            let has_warned = notices.iter().any(|notice| matches!(notice, Notice::NoEffect { .. }));
            assert_eq!((config.memory_budget_bytes, has_warned), (expected, warns), "{value}");
        }
    }
}
