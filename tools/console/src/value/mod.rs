//! Formats values as text, JSON, YAML or hex. Kubernetes objects are decoded first.
//!
//! [`Content`] detects a value's type and its display formats. [`mod@diff`] compares two versions, and [`mod@mark`]
//! adds syntax highlighting.

mod diff;
mod hex;
mod json;
mod kubernetes;
mod mark;
mod schema;

pub(crate) use diff::{Line, diff};
pub(crate) use mark::mark;
use serde_norway::Value as Tree;

use super::text;

/// Number of bytes of a value that a page shows. The rest can be downloaded.
pub(crate) const SHOWN_BYTES: usize = 256 << 10;
/// An `f64` represents all integers below this exactly.
const EXACT_BELOW: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// A display format for values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    Json,
    Yaml,
    Hex,
}

impl Form {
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
    pub(crate) fn of(value: &[u8]) -> Self {
        if kubernetes::is_encrypted(value) {
            return Self::Encrypted;
        }
        if let Some(object) = kubernetes::decode(value) {
            return Self::Kubernetes(object);
        }
        match std::str::from_utf8(value) {
            Err(_) => Self::Binary,
            Ok(given) if given.chars().any(|letter| letter.is_control() && !"\n\r\t".contains(letter)) => Self::Binary,
            Ok(given) if given.trim_start().starts_with(['{', '[']) => {
                serde_json::from_str(given).map_or(Self::Text, Self::Json)
            }
            Ok(_) => Self::Text,
        }
    }

    /// Returns the applicable formats, the default first.
    pub(crate) fn forms(&self) -> &'static [Form] {
        match self {
            Self::Kubernetes(_) => &[Form::Yaml, Form::Json, Form::Hex],
            Self::Json(_) => &[Form::Json, Form::Yaml, Form::Text, Form::Hex],
            Self::Text => &[Form::Text, Form::Yaml, Form::Hex],
            Self::Encrypted | Self::Binary => &[Form::Hex],
        }
    }

    /// Returns the applicable format with this name, or the default.
    pub(crate) fn form(&self, name: &str) -> Form {
        let forms = self.forms();
        let best = forms.first().copied().unwrap_or(Form::Hex);
        forms.iter().copied().find(|form| form.names().0 == name).unwrap_or(best)
    }

    /// Returns whether the value can be edited as text. A text area wouldn't preserve carriage returns.
    pub(crate) fn is_editable(&self, value: &[u8]) -> bool {
        matches!(self, Self::Json(_) | Self::Text) && !value.contains(&b'\r')
    }

    pub(crate) fn show(&self, value: &[u8], form: Form) -> String {
        let plain = || String::from_utf8_lossy(value).into_owned();
        match (self, form) {
            (Self::Json(_), Form::Json) => json::pretty(&plain()),
            // JSON is valid YAML, and showing it as is avoids rounding.
            (Self::Json(tree), Form::Yaml) if has_rounded_number(tree) => json::pretty(&plain()),
            (Self::Kubernetes(tree), Form::Json) => serde_json::to_string_pretty(tree).unwrap_or_else(|_| plain()),
            (Self::Kubernetes(tree) | Self::Json(tree), Form::Yaml) => {
                serde_norway::to_string(tree).unwrap_or_else(|_| plain())
            }
            (_, Form::Hex) => hex::dump(value.get(..SHOWN_BYTES / 4).unwrap_or(value)),
            (_, Form::Text | Form::Json | Form::Yaml) => plain(),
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
    let Some(object) = kubernetes::decode(value) else { return text::beginning(value, length) };
    let words = [&object["kind"], &object["metadata"]["name"]].map(|word| word.as_str().unwrap_or_default());
    text::beginning(words.join(" ").as_bytes(), length)
}

/// Renders a value in each applicable format, as plain text and as HTML. Exported for the fuzzer.
pub fn in_all_forms(value: &[u8]) -> Vec<(String, String)> {
    let content = Content::of(value);
    let show = |form: &Form| {
        let text = content.show(value, *form);
        let html = mark(&text, *form).into_string();
        (text, html)
    };
    content.forms().iter().map(show).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(value: &str, form: Form) -> String {
        Content::of(value.as_bytes()).show(value.as_bytes(), form)
    }

    #[test]
    fn default_format_follows_content_type() {
        for (value, best) in [
            (&b"hello"[..], Form::Text),
            (b"two\nlines\t", Form::Text),
            (b"{\"a\": 1}", Form::Json),
            (b"{no json}", Form::Text),
            (b"12", Form::Text),
            // Persian text and emoji sequences contain zero-width joiners and non-joiners.
            ("می\u{200c}خواهم 👩\u{200d}🚀".as_bytes(), Form::Text),
            (b"\xff\x00", Form::Hex),
            (b"k8s:enc:secretbox:v1:key1:abc", Form::Hex),
            (b"", Form::Text),
        ] {
            assert_eq!(Content::of(value).form("no such form"), best, "{value:?}");
        }
        assert_eq!(Content::of(b"[1]").form("hex"), Form::Hex);
    }

    #[test]
    fn json_keeps_key_order_and_number_precision() {
        let value = r#"{"b":1.10,"a":[123456789012345678901234567890,{}]}"#;
        let pretty = "{\n  \"b\": 1.10,\n  \"a\": [\n    123456789012345678901234567890,\n    {}\n  ]\n}";
        assert_eq!(shown(value, Form::Json), pretty);
        assert_eq!(shown(value, Form::Yaml), pretty);
        assert_eq!(shown(r#"{"b":1,"a":["x"]}"#, Form::Yaml), "b: 1\na:\n- x\n");
    }

    #[test]
    fn only_text_without_carriage_returns_can_be_edited() {
        let editable = |value: &[u8]| Content::of(value).is_editable(value);
        assert!(editable(b"a\nb") && editable(b"{}") && editable(b""));
        assert!(!editable(b"a\r\nb") && !editable(b"\0"));
    }
}
