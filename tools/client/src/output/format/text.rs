//! Lines of output, which can contain keys and values with any bytes, and their readable forms.

use std::fmt::{Display, Write};

use crate::go;

/// A buffer of output lines, which need not be valid UTF-8.
#[derive(Debug, Default)]
pub struct OutputLines(Vec<u8>);

impl OutputLines {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn from_line(line: impl Display) -> Self {
        Self(format!("{line}\n").into_bytes())
    }

    pub fn line(&mut self, line: impl Display) {
        self.bytes_line(line.to_string().as_bytes());
    }

    pub fn bytes_line(&mut self, line: &[u8]) {
        self.0.extend_from_slice(line);
        self.0.push(b'\n');
    }

    /// Adds a line of the `fields` format.
    pub fn field(&mut self, name: &str, value: impl Display) {
        self.line(format_args!("\"{name}\" : {value}"));
    }

    /// Adds a line of the `fields` format, with its value in quotes.
    pub fn quoted_field(&mut self, name: &str, value: &[u8]) {
        self.field(name, go::quote(value));
    }

    /// Adds a field with the ID of a member or a cluster.
    pub(crate) fn id_field(&mut self, name: &str, id: u64, hex: bool) {
        if hex { self.field(name, format_args!("{id:x}")) } else { self.field(name, id) }
    }

    /// Adds a field with the ID of a lease.
    pub(crate) fn lease_field(&mut self, name: &str, id: i64, hex: bool) {
        if hex { self.field(name, format_args!("{id:016x}")) } else { self.field(name, id) }
    }

    pub fn append(&mut self, other: OutputLines) {
        self.0.extend(other.0);
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// Formats bytes on one line, escaping invalid UTF-8, invisible characters and bidi controls.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for ch in chunk.valid().chars() {
            if is_invisible(ch) {
                text.extend(ch.escape_default());
            } else {
                text.push(ch);
            }
        }
        for byte in chunk.invalid() {
            // Writing to a string can't fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Returns whether a character has no glyph. Such characters could make one key look like another.
pub fn is_invisible(ch: char) -> bool {
    ch.is_control()
        || matches!(ch, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}')
        || matches!(ch, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Formats an integer with thousands separators: `1,204,331`.
pub fn grouped(number: impl Display) -> String {
    let number = number.to_string();
    let (sign, digits) = number.split_at(usize::from(number.starts_with('-')));
    let mut text = sign.to_owned();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its pluralised noun: `1 key`, `1,204 keys`.
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = grouped(number);
    let ending = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_and_invalid_utf8_are_escaped() {
        assert_eq!(printable("/a b/é日".as_bytes()), "/a b/é日");
        assert_eq!(printable(b"a\0\n\x1b[2J\xff\xc3"), "a\\u{0}\\n\\u{1b}[2J\\xff\\xc3");
        assert_eq!(printable("user\u{202e}toor".as_bytes()), "user\\u{202e}toor");
    }

    #[test]
    fn numbers_are_grouped_and_nouns_pluralised() {
        assert_eq!([0, 999, 1000, 1_204_331, -5_000].map(grouped), ["0", "999", "1,000", "1,204,331", "-5,000"]);
        assert_eq!([0, 1, 2000].map(|number| counted(number, "key")), ["0 keys", "1 key", "2,000 keys"]);
    }
}
