//! Splits the lines that `txn` and `watch` read from standard input.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go;

/// Splits a line into words. Words can be in single quotes, without escapes, or in double quotes, with Go's escapes.
/// Only ASCII whitespace separates them, because other spaces occur within numbers and names.
pub(super) fn split_words(line: &str) -> Result<Vec<OsString>, Failure> {
    let refused = || Failure::new(ExitKind::InvalidInput, format!("invalid quoted string in: {line}"));
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let Some(first) = rest.chars().next() {
        let after = match first {
            '\'' => {
                let (word, after) = rest[1..].split_once('\'').ok_or_else(refused)?;
                words.push(OsString::from(word));
                after
            }
            '"' => {
                let (word, after) = go::unquote_prefix(rest).map_err(|_| refused())?;
                words.push(OsString::from_vec(word));
                after
            }
            _ => {
                let end = rest.find(|next: char| next.is_ascii_whitespace()).unwrap_or(rest.len());
                words.push(OsString::from(&rest[..end]));
                &rest[end..]
            }
        };
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_strings_are_single_words() {
        let line = r#"put  key1 "over \"wrote\"\x00" 'a "b" \n' --lease=1"#;
        assert_eq!(split_words(line).unwrap(), ["put", "key1", "over \"wrote\"\0", "a \"b\" \\n", "--lease=1"]);
        assert_eq!(split_words("").unwrap(), [""; 0]);
    }

    #[test]
    fn unicode_spaces_are_part_of_a_word() {
        let words = ["\u{a0}k", "1\u{202f}000", "山田\u{3000}花子"];
        assert_eq!(split_words(&words.join(" \t")).unwrap(), words);
    }

    #[test]
    fn malformed_quotes_are_refused() {
        for line in [r#"put "a b"#, "put 'a b", r#"put a "b\""#, r#"put "\q""#] {
            assert!(split_words(line).is_err(), "{line}");
        }
    }
}
