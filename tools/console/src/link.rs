//! Builds URLs and parses URL-encoded queries and forms. Values are bytes, because keys needn't be UTF-8.

use std::fmt::{self, Display, Formatter, Write};

use super::html::ToHtml;
use super::text::parse_key;

/// A relative URL, such as `key?key=/a/b`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    text: String,
    has_fields: bool,
}

impl Link {
    pub(crate) fn to(page: &'static str) -> Self {
        Self { text: page.to_owned(), has_fields: false }
    }

    /// Links to the audit records of deletions under a prefix.
    pub(crate) fn deletions(prefix: &[u8]) -> Self {
        Self::to("audit").with("prefix", prefix).with("kind", "delete")
    }

    /// Links to the plan that restores a prefix as of a revision. 0 selects the one before the last deletion.
    pub(crate) fn restore(prefix: &[u8], from: i64) -> Self {
        Self::to("act").with("do", "restore").with("prefix", prefix).with("from", from.to_string())
    }

    /// Links to the plan that restores only what the request of this revision deleted under a prefix.
    pub(crate) fn restore_request(prefix: &[u8], revision: i64) -> Self {
        Self::restore(prefix, revision - 1).with("request", "1")
    }

    /// Appends a query parameter.
    pub(crate) fn with(mut self, name: &'static str, value: impl AsRef<[u8]>) -> Self {
        self.text.push(if self.has_fields { '&' } else { '?' });
        self.text.push_str(name);
        self.text.push('=');
        percent_encode(value.as_ref(), &mut self.text);
        self.has_fields = true;
        self
    }
}

impl Display for Link {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl ToHtml for Link {
    fn write(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.text.write(f)
    }
}

fn percent_encode(value: &[u8], out: &mut String) {
    for byte in value {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' | b':' => {
                out.push(char::from(*byte));
            }
            _ => {
                // Writing to a string can't fail.
                let _ = write!(out, "%{byte:02X}");
            }
        }
    }
}

/// The decoded fields of a query string or a submitted form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fields(Vec<(Vec<u8>, Vec<u8>)>);

impl Fields {
    pub(crate) fn parse(text: &[u8]) -> Self {
        let field = |field: &[u8]| {
            let end = field.iter().position(|byte| *byte == b'=').unwrap_or(field.len());
            let (name, value) = field.split_at(end);
            (percent_decode(name), percent_decode(value.get(1..).unwrap_or_default()))
        };
        Self(text.split(|byte| *byte == b'&').filter(|part| !part.is_empty()).map(field).collect())
    }

    /// Parses a query string. Pages display unprintable bytes in keys as escapes such as `\xff`, and users type them
    /// the same way. Search forms therefore send the parameter `escaped`, which turns on decoding of these escapes.
    /// Links omit it and carry the raw bytes.
    pub(crate) fn parse_query(query: &str) -> Self {
        let mut fields = Self::parse(query.as_bytes());
        if fields.has("escaped") {
            for (name, value) in &mut fields.0 {
                if let (b"prefix" | b"key" | b"name" | b"caller", Ok(typed)) =
                    (name.as_slice(), std::str::from_utf8(value))
                {
                    *value = parse_key(typed);
                }
            }
        }
        fields
    }

    /// Returns the bytes of a field, which are empty if it is missing.
    pub(crate) fn bytes(&self, name: &str) -> &[u8] {
        let found = self.0.iter().find(|(known, _)| known == name.as_bytes());
        found.map(|(_, value)| value.as_slice()).unwrap_or_default()
    }

    /// Returns a field as a string, which is empty if the field is missing or isn't UTF-8.
    pub(crate) fn text(&self, name: &str) -> &str {
        std::str::from_utf8(self.bytes(name)).unwrap_or_default()
    }

    /// Returns a number, or 0 if the field isn't one.
    pub(crate) fn number(&self, name: &str) -> i64 {
        self.text(name).trim().parse().unwrap_or_default()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(known, _)| known == name.as_bytes())
    }
}

fn percent_decode(text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [first, tail @ ..] = rest {
        rest = tail;
        match (first, tail) {
            (b'%', [high, low, after @ ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                bytes.push(digit(*high) << 4 | digit(*low));
                rest = after;
            }
            (b'+', _) => bytes.push(b' '),
            (byte, _) => bytes.push(*byte),
        }
    }
    bytes
}

/// Returns the value of a hexadecimal digit.
fn digit(ch: u8) -> u8 {
    char::from(ch).to_digit(16).and_then(|value| u8::try_from(value).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_bytes_round_trip_through_query() {
        let key: Vec<u8> = (0..=255).collect();
        let link = Link::to("key").with("key", &key).with("view", "hex").to_string();
        let fields = Fields::parse(link.strip_prefix("key?").unwrap().as_bytes());
        assert_eq!((fields.bytes("key"), fields.text("view")), (key.as_slice(), "hex"));
        assert_eq!((fields.text("key"), fields.number("key"), fields.has("other")), ("", 0, false));
    }

    #[test]
    fn parse_decodes_plus_and_keeps_invalid_escapes() {
        let fields = Fields::parse(b"a=1+2%2B&b=%zz%4&&c&d=-7");
        assert_eq!(fields.bytes("a"), b"1 2+");
        assert_eq!(fields.bytes("b"), b"%zz%4");
        assert!(fields.has("c") && fields.bytes("c").is_empty());
        assert_eq!(fields.number("d"), -7);
    }
}
