//! Formats values as text, JSON, YAML or hex. Kubernetes objects are decoded first.
//!
//! [`Content`] detects a value's type and its display formats. [`mod@diff`] compares two versions, and
//! [`mod@highlight`] adds syntax highlighting.

mod diff;
mod hex;
mod highlight;
mod json;
mod kubernetes;
mod schema;

pub(crate) use diff::{DiffLine, diff};
pub(crate) use highlight::highlight;
use serde_norway::Value as Tree;

use super::text;

/// Number of bytes of a value that a page shows. The rest can be downloaded.
pub(crate) const SHOWN_BYTES: usize = 256 << 10;
/// An `f64` represents all integers below this exactly.
const EXACT_BELOW: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// A display format for values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Text,
    Json,
    Yaml,
    Hex,
}

impl Format {
    /// Returns the format's query parameter value and its label.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Text => ("text", "Text"),
            Self::Json => ("json", "JSON"),
            Self::Yaml => ("yaml", "YAML"),
            Self::Hex => ("hex", "Hex"),
        }
    }
}

/// The detected content type of a value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content {
    /// A Kubernetes object in protobuf.
    Kubernetes(Tree),
    /// An object that Kubernetes' API server has encrypted.
    Encrypted,
    /// An object or a list in JSON.
    Json(Tree),
    Text,
    Binary,
}

impl Content {
    pub(crate) fn detect(value: &[u8]) -> Self {
        if kubernetes::is_encrypted(value) {
            return Self::Encrypted;
        }
        if let Some(object) = kubernetes::decode(value) {
            return Self::Kubernetes(object);
        }
        match std::str::from_utf8(value) {
            Err(_) => Self::Binary,
            Ok(given) if given.chars().any(|ch| ch.is_control() && !"\n\r\t".contains(ch)) => Self::Binary,
            Ok(given) if given.trim_start().starts_with(['{', '[']) => {
                serde_json::from_str(given).map_or(Self::Text, Self::Json)
            }
            Ok(_) => Self::Text,
        }
    }

    /// Returns the applicable formats, the default first.
    pub(crate) fn formats(&self) -> &'static [Format] {
        match self {
            Self::Kubernetes(_) => &[Format::Yaml, Format::Json, Format::Hex],
            Self::Json(_) => &[Format::Json, Format::Yaml, Format::Text, Format::Hex],
            Self::Text => &[Format::Text, Format::Yaml, Format::Hex],
            Self::Encrypted | Self::Binary => &[Format::Hex],
        }
    }

    /// Returns the applicable format with this name, or the default.
    pub(crate) fn format(&self, name: &str) -> Format {
        let formats = self.formats();
        let best = formats.first().copied().unwrap_or(Format::Hex);
        formats.iter().copied().find(|format| format.names().0 == name).unwrap_or(best)
    }

    /// Returns whether the value can be edited as text. A text area wouldn't preserve carriage returns.
    pub(crate) fn is_editable(&self, value: &[u8]) -> bool {
        matches!(self, Self::Json(_) | Self::Text) && !value.contains(&b'\r')
    }

    pub(crate) fn render(&self, value: &[u8], format: Format) -> String {
        let plain = || String::from_utf8_lossy(value).into_owned();
        match (self, format) {
            (Self::Json(_), Format::Json) => json::pretty(&plain()),
            // Conversion to YAML would round large numbers. Show the JSON instead, which is also valid YAML.
            (Self::Json(tree), Format::Yaml) if has_rounded_number(tree) => json::pretty(&plain()),
            (Self::Kubernetes(tree), Format::Json) => serde_json::to_string_pretty(tree).unwrap_or_else(|_| plain()),
            (Self::Kubernetes(tree) | Self::Json(tree), Format::Yaml) => {
                serde_norway::to_string(tree).unwrap_or_else(|_| plain())
            }
            (_, Format::Hex) => hex::dump(value.get(..SHOWN_BYTES / 4).unwrap_or(value)),
            (_, Format::Text | Format::Json | Format::Yaml) => plain(),
        }
    }
}

/// Returns whether parsing may have rounded the integer part of a number.
fn has_rounded_number(tree: &Tree) -> bool {
    match tree {
        Tree::Number(number) => number.is_f64() && number.as_f64().is_some_and(|number| number.abs() >= EXACT_BELOW),
        Tree::Sequence(items) => items.iter().any(has_rounded_number),
        Tree::Mapping(fields) => fields.values().any(has_rounded_number),
        _ => false,
    }
}

/// Summarises a value in at most `length` characters: its start, or the kind and name of a Kubernetes object.
pub(crate) fn summary(value: &[u8], length: usize) -> String {
    let Some(object) = kubernetes::decode(value) else { return text::truncated(value, length) };
    let words = [&object["kind"], &object["metadata"]["name"]].map(|word| word.as_str().unwrap_or_default());
    text::truncated(words.join(" ").as_bytes(), length)
}

/// Renders a value in each applicable format, as plain text and as HTML. Exported for the fuzzer.
pub fn render_all_formats(value: &[u8]) -> Vec<(String, String)> {
    let content = Content::detect(value);
    let render = |format: &Format| {
        let text = content.render(value, *format);
        let html = highlight(&text, *format).into_string();
        (text, html)
    };
    content.formats().iter().map(render).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &str, format: Format) -> String {
        Content::detect(value.as_bytes()).render(value.as_bytes(), format)
    }

    #[test]
    fn default_format_follows_content_type() {
        for (value, best) in [
            (&b"hello"[..], Format::Text),
            (b"two\nlines\t", Format::Text),
            (b"{\"a\": 1}", Format::Json),
            (b"{no json}", Format::Text),
            (b"12", Format::Text),
            // Persian text and emoji sequences contain zero-width joiners and non-joiners.
            ("می\u{200c}خواهم 👩\u{200d}🚀".as_bytes(), Format::Text),
            (b"\xff\x00", Format::Hex),
            (b"k8s:enc:secretbox:v1:key1:abc", Format::Hex),
            (b"", Format::Text),
        ] {
            assert_eq!(Content::detect(value).format("no such form"), best, "{value:?}");
        }
        assert_eq!(Content::detect(b"[1]").format("hex"), Format::Hex);
    }

    #[test]
    fn json_keeps_key_order_and_number_precision() {
        let value = r#"{"b":1.10,"a":[123456789012345678901234567890,{}]}"#;
        let pretty = "{\n  \"b\": 1.10,\n  \"a\": [\n    123456789012345678901234567890,\n    {}\n  ]\n}";
        assert_eq!(shown(value, Format::Json), pretty);
        assert_eq!(shown(value, Format::Yaml), pretty);
        assert_eq!(shown(r#"{"b":1,"a":["x"]}"#, Format::Yaml), "b: 1\na:\n- x\n");
    }

    #[test]
    fn only_text_without_carriage_returns_can_be_edited() {
        let editable = |value: &[u8]| Content::detect(value).is_editable(value);
        assert!(editable(b"a\nb") && editable(b"{}") && editable(b""));
        assert!(!editable(b"a\r\nb") && !editable(b"\0"));
    }
}
