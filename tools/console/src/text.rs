//! Formats keys, numbers and times for display.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use quorate_client::Error;
pub(crate) use quorate_client::output::{counted, grouped, is_invisible, printable};

/// Number of characters that a list shows from the start of a long key, and from its end.
const KEY_HEAD_CHARS: usize = 120;
const KEY_TAIL_CHARS: usize = 40;

/// Formats a key so that [`parse_key`] restores it. In addition to [`printable`], it escapes backslashes, non-ASCII
/// whitespace, and spaces at either end of a path segment or next to another space.
pub(crate) fn key(key: &[u8]) -> String {
    let hides_space = |neighbour: Option<&u8>| matches!(neighbour, None | Some(b'/' | b' '));
    let mut escaped = Vec::with_capacity(key.len());
    for (at, byte) in key.iter().enumerate() {
        match byte {
            b'\\' => escaped.extend(br"\\"),
            b' ' if hides_space(key[..at].last()) || hides_space(key.get(at + 1)) => escaped.extend(br"\x20"),
            _ => escaped.push(*byte),
        }
    }
    let mut text = String::with_capacity(escaped.len());
    for ch in printable(&escaped).chars() {
        if ch.is_whitespace() {
            text.extend(ch.escape_default());
        } else {
            text.push(ch);
        }
    }
    text
}

/// Formats a key for a list. A long key loses its middle, because neighbours often differ only at the end.
pub(crate) fn short_key(bytes: &[u8]) -> String {
    let text = key(bytes);
    match (text.char_indices().nth(KEY_HEAD_CHARS), text.char_indices().nth_back(KEY_TAIL_CHARS - 1)) {
        (Some((head, _)), Some((tail, _))) if head < tail => format!("{}…{}", &text[..head], &text[tail..]),
        _ => text,
    }
}

/// Parses a key as [`key`] displays it. A backslash that starts no valid escape is literal.
pub(crate) fn parse_key(mut text: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(text.len());
    while let Some((before, after)) = text.split_once('\\') {
        let (bytes, rest) = parse_escape(after).unwrap_or_else(|| (vec![b'\\'], after));
        key.extend(before.bytes().chain(bytes));
        text = rest;
    }
    key.extend(text.bytes());
    key
}

/// Parses the escape after a backslash. Returns its bytes and the remaining input.
fn parse_escape(text: &str) -> Option<(Vec<u8>, &str)> {
    let (kind, rest) = text.split_at_checked(1)?;
    Some(match kind {
        "\\" => (vec![b'\\'], rest),
        "n" => (vec![b'\n'], rest),
        "r" => (vec![b'\r'], rest),
        "t" => (vec![b'\t'], rest),
        "x" => {
            let (digits, rest) = rest.split_at_checked(2)?;
            (vec![u8::from_str_radix(digits, 16).ok()?], rest)
        }
        "u" => {
            let (digits, rest) = rest.strip_prefix('{')?.split_once('}')?;
            (char::from_u32(u32::from_str_radix(digits, 16).ok()?)?.to_string().into_bytes(), rest)
        }
        _ => return None,
    })
}

/// Returns the key as a string for an input field, or `None` if it has invalid UTF-8 or invisible characters.
pub(crate) fn as_input(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key).ok().filter(|text| !text.chars().any(is_invisible))
}

/// Formats a value on one line, truncated to `length` characters.
pub(crate) fn truncated(bytes: &[u8], length: usize) -> String {
    let cut = printable(bytes.get(..length * 4 + 4).unwrap_or(bytes));
    match cut.char_indices().nth(length) {
        Some((end, _)) => format!("{}…", &cut[..end]),
        None => cut,
    }
}

/// Formats a lease ID like Go's `%016x` in etcdctl. A minus sign counts towards the width.
pub(crate) fn lease_id(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}

/// Formats the local time of day.
pub(crate) fn local_time(time: Timestamp) -> String {
    time.to_zoned(TimeZone::system()).strftime("%H:%M:%S").to_string()
}

pub(crate) fn local_date_time(time: Timestamp) -> String {
    time.to_zoned(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}

/// Formats an error as a sentence.
pub(crate) fn cause(error: &Error) -> String {
    format!("Cause: {}.", error.explanation())
}

/// Returns a number of seconds in its two largest units: `3 h 12 min`.
pub(crate) fn seconds(total: i64) -> String {
    let parts = [(total / 86_400, "d"), (total / 3600 % 24, "h"), (total / 60 % 60, "min"), (total % 60, "s")];
    let largest = parts.iter().position(|(count, _)| *count > 0).unwrap_or(parts.len() - 1);
    let shown = parts.iter().skip(largest).take(2).filter(|(count, _)| *count > 0 || total == 0);
    shown.map(|(count, unit)| format!("{count} {unit}")).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_and_invalid_utf8_are_escaped() {
        assert_eq!(printable("/a b/é日".as_bytes()), "/a b/é日");
        assert_eq!(printable(b"a\0\n\xff\xc3"), "a\\u{0}\\n\\xff\\xc3");
        assert_eq!(printable("user\u{202e}toor".as_bytes()), "user\\u{202e}toor");
        assert_eq!([as_input("é\\".as_bytes()), as_input(b"a\0"), as_input(b"\xff")], [Some("é\\"), None, None]);
        assert_eq!((truncated(b"abcdef", 4), truncated(b"abcd", 4)), ("abcd…".to_owned(), "abcd".to_owned()));
    }

    #[test]
    fn numbers_lease_ids_and_durations_are_formatted() {
        let shown = [0, 999, 1000, 1_204_331, -5_000].map(grouped);
        assert_eq!(shown, ["0", "999", "1,000", "1,204,331", "-5,000"]);
        assert_eq!([0, 1, 2000].map(|number| counted(number, "key")), ["0 keys", "1 key", "2,000 keys"]);
        assert_eq!(
            [0x1f, -0x1f, i64::MIN].map(lease_id),
            ["000000000000001f", "-00000000000001f", "-8000000000000000"]
        );
        let shown = [0, 59, 60, 11_520, 86_400 + 61].map(seconds);
        assert_eq!(shown, ["0 s", "59 s", "1 min", "3 h 12 min", "1 d"]);
    }

    #[test]
    fn displayed_keys_parse_back() {
        let all: Vec<u8> = (0..=255).collect();
        for bytes in [&all[..], br"a\xff\\n\", b"\\\xff", " é\u{a0}\u{202e} / ".as_bytes()] {
            assert_eq!(parse_key(&key(bytes)), bytes);
        }
        for literal in [r"a\b", r"\x", r"\xzz", r"\u{d800}", r"\u{1", r"\é", r"a\"] {
            assert_eq!(parse_key(literal), literal.as_bytes());
        }
    }

    #[test]
    fn outer_spaces_of_key_segments_are_visible() {
        assert_eq!(key(b" a b / c "), r"\x20a b\x20/\x20c\x20");
        assert_eq!(key("a\u{a0}".as_bytes()), r"a\u{a0}");
    }

    #[test]
    fn long_key_keeps_both_ends() {
        let short = short_key(format!("a{}z", "é".repeat(3000)).as_bytes());
        assert_eq!(short, format!("a{}…{}z", "é".repeat(119), "é".repeat(39)));
        assert_eq!(short_key(&[b'a'; 160]), "a".repeat(160));
    }
}
