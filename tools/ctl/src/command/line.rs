//! Splits the lines that `txn` and `watch` read from standard input.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use quorate_client::failure::{ExitKind, Failure};
use quorate_client::go;

/// Splits a line into words. Words can be in single quotes, without escapes, or in double quotes, with Go's escapes.
/// Like etcd's etcdctl, ignores a quote that is never closed.
pub(super) fn split_words(line: &str) -> Result<Vec<OsString>, Failure> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let after = match first {
            '\'' | '"' if !is_closed(rest) => &rest[1..],
            '\'' => {
                let (word, after) = rest[1..].split_once('\'').unwrap_or_default();
                words.push(OsString::from(word));
                after
            }
            '"' => {
                let refused = |_| Failure::new(ExitKind::InvalidInput, format!("invalid quoted string in: {line}"));
                let (word, after) = go::unquote_prefix(rest).map_err(refused)?;
                words.push(OsString::from_vec(word));
                after
            }
            _ => {
                let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
                words.push(OsString::from(&rest[..end]));
                &rest[end..]
            }
        };
        rest = after.trim_start();
    }
    Ok(words)
}

/// Returns whether the quote at the beginning is closed. In double quotes, a backslash escapes the next character.
fn is_closed(quoted: &str) -> bool {
    let mut rest = quoted.bytes();
    let quote = rest.next();
    while let Some(byte) = rest.next() {
        if Some(byte) == quote {
            return true;
        }
        if byte == b'\\' && quote == Some(b'"') {
            rest.next();
        }
    }
    false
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
    fn unclosed_quote_is_ignored() {
        assert_eq!(split_words("put \"a b").unwrap(), ["put", "a", "b"]);
        assert_eq!(split_words(r#"put 'a "b\""#).unwrap(), ["put", "a", "b\\\""]);
        assert!(split_words(r#"put "\q""#).is_err());
    }
}
