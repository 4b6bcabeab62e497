//! Writes JSON like Go's `encoding/json`: fields keep their order, and `omitempty` is supported.

use std::fmt::{self, Display, Formatter, Write};

use base64::{Engine, engine::general_purpose::STANDARD};

/// A JSON value. Objects keep the order in which they were built.
#[derive(Clone, Debug, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    String(String),
    List(Vec<Json>),
    Object(Vec<(&'static str, Json)>),
}

impl Json {
    /// Returns bytes in base64, as in Go's JSON.
    pub fn bytes(bytes: &[u8]) -> Self {
        Json::String(STANDARD.encode(bytes))
    }

    /// Returns `null` for an empty list, because etcd has a nil slice there.
    pub fn list_or_null(list: impl IntoIterator<Item = Json>) -> Self {
        let list: Vec<Json> = list.into_iter().collect();
        if list.is_empty() { Json::Null } else { Json::List(list) }
    }

    /// Returns whether Go's `omitempty` would omit the value.
    fn is_empty(&self) -> bool {
        match self {
            Json::Null | Json::Bool(false) | Json::Int(0) | Json::Uint(0) => true,
            Json::Bool(_) | Json::Int(_) | Json::Uint(_) => false,
            Json::String(text) => text.is_empty(),
            Json::List(list) => list.is_empty(),
            // Go omits a pointer to a struct only if it is nil.
            Json::Object(_) => false,
        }
    }
}

/// Builds an object field by field.
#[derive(Default)]
pub struct Object(Vec<(&'static str, Json)>);

impl Object {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a field, even if it is empty.
    pub fn always(mut self, name: &'static str, value: impl Into<Json>) -> Self {
        self.0.push((name, value.into()));
        self
    }

    /// Adds a field unless it is empty, like Go's `omitempty`.
    pub fn nonzero(mut self, name: &'static str, value: impl Into<Json>) -> Self {
        let value = value.into();
        if !value.is_empty() {
            self.0.push((name, value));
        }
        self
    }
}

impl From<Object> for Json {
    fn from(object: Object) -> Self {
        Json::Object(object.0)
    }
}

impl From<bool> for Json {
    fn from(value: bool) -> Self {
        Json::Bool(value)
    }
}

impl From<i64> for Json {
    fn from(value: i64) -> Self {
        Json::Int(value)
    }
}

impl From<i32> for Json {
    fn from(value: i32) -> Self {
        Json::Int(value.into())
    }
}

impl From<u64> for Json {
    fn from(value: u64) -> Self {
        Json::Uint(value)
    }
}

impl From<u32> for Json {
    fn from(value: u32) -> Self {
        Json::Uint(value.into())
    }
}

impl From<&str> for Json {
    fn from(value: &str) -> Self {
        Json::String(value.to_owned())
    }
}

impl From<String> for Json {
    fn from(value: String) -> Self {
        Json::String(value)
    }
}

impl From<&[String]> for Json {
    fn from(list: &[String]) -> Self {
        Json::List(list.iter().map(|text| Json::from(text.as_str())).collect())
    }
}

impl<T: Into<Json>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Self {
        value.map_or(Json::Null, Into::into)
    }
}

impl<T: Into<Json>> From<Vec<T>> for Json {
    fn from(list: Vec<T>) -> Self {
        Json::List(list.into_iter().map(Into::into).collect())
    }
}

impl Display for Json {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Json::Null => f.write_str("null"),
            Json::Bool(value) => write!(f, "{value}"),
            Json::Int(value) => write!(f, "{value}"),
            Json::Uint(value) => write!(f, "{value}"),
            Json::String(text) => write_string(f, text),
            Json::List(list) => {
                f.write_char('[')?;
                for (i, value) in list.iter().enumerate() {
                    if i > 0 {
                        f.write_char(',')?;
                    }
                    write!(f, "{value}")?;
                }
                f.write_char(']')
            }
            Json::Object(fields) => {
                f.write_char('{')?;
                for (i, (name, value)) in fields.iter().enumerate() {
                    if i > 0 {
                        f.write_char(',')?;
                    }
                    write_string(f, name)?;
                    write!(f, ":{value}")?;
                }
                f.write_char('}')
            }
        }
    }
}

/// Writes a string with Go's escapes. They include characters that are special in HTML, and two line separators that
/// old versions of JavaScript don't allow in strings.
fn write_string(f: &mut Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    for c in text.chars() {
        match c {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            '\x08' => f.write_str("\\b")?,
            '\x0c' => f.write_str("\\f")?,
            '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => write!(f, "\\u{:04x}", c as u32)?,
            _ => f.write_char(c)?,
        }
    }
    f.write_char('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_encoded_as_padded_base64() {
        assert_eq!(Json::bytes(b"foob"), Json::String("Zm9vYg==".into()));
    }

    #[test]
    fn zero_values_are_omitted_only_for_omitempty_fields() {
        let object = Object::new().nonzero("a", 0).always("b", 0).nonzero("c", "").always("d", Json::list_or_null([]));
        assert_eq!(Json::from(object).to_string(), r#"{"b":0,"d":null}"#);
    }

    #[test]
    fn strings_are_escaped_like_go_encoding_json() {
        assert_eq!(Json::from("<a&\"\u{1}é\u{2028}>").to_string(), r#""\u003ca\u0026\"\u0001é\u2028\u003e""#);
    }
}
