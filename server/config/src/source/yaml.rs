//! Parses YAML and JSON into a tree that keeps every scalar verbatim.
//!
//! YAML infers the type of unquoted scalars: `1.10` is a number, and would become the string `1.1`. But only the flag
//! knows which type it expects. The parser returns a scalar verbatim only when a string is requested, so the file is
//! parsed twice: the first pass finds the structure (scalars, lists and maps), and the second reads the scalars as
//! strings.
//!
//! The parser must be a port of libyaml, as etcd's is. Strict YAML 1.2 parsers reject files that etcd accepts.
//! granit-parser, for one, would supply positions, but rejects a comment right after a quote: `name: 'a'# b`.

use std::cell::Cell;
use std::fmt;

use quorate_format::text_file::line_at;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// A value that is missing or `null`.
    Empty,
    Text(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

/// A map entry. Among duplicate keys, the last one wins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub key: String,
    pub line: usize,
    pub value: Node,
}

pub fn parse(text: &str) -> Result<Node, serde_norway::Error> {
    let shape = Shape::deserialize(serde_norway::Deserializer::from_str(text))?;
    let seed = NodeSeed { text, shape: &shape, line: &Cell::new(1) };
    seed.deserialize(serde_norway::Deserializer::from_str(text))
}

/// Returns `name` as etcd would read it, if it is unquoted and YAML coerces it to a number or boolean: `1.1` for
/// `1.10`.
pub fn coerced_name(text: &str) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct File<'a> {
        #[serde(borrow)]
        name: Option<&'a str>,
    }
    let name = serde_norway::from_str::<File<'_>>(text).ok()?.name?;
    let offset = name.as_ptr().addr().checked_sub(text.as_ptr().addr())?;
    let is_quoted = text.get(..offset)?.ends_with(['"', '\'']);
    if is_quoted { None } else { coerce(name) }
}

/// Coerces an unquoted scalar as etcd does, following YAML 1.1: `on` is `true` and `010` is 8. Returns `None` for a
/// plain string.
fn coerce(value: &str) -> Option<String> {
    match value.to_ascii_lowercase().as_str() {
        "y" | "yes" | "true" | "on" => return Some("true".to_owned()),
        "n" | "no" | "false" | "off" => return Some("false".to_owned()),
        _ if value.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {}
        _ => return None,
    }
    let plain = value.replace('_', "").to_ascii_lowercase();
    let integer = match plain.as_bytes() {
        [b'0', b'x', ..] => u64::from_str_radix(&plain[2..], 16),
        [b'0', b'o', ..] => u64::from_str_radix(&plain[2..], 8),
        [b'0', b'b', ..] => u64::from_str_radix(&plain[2..], 2),
        [b'0', _, ..] => u64::from_str_radix(&plain[1..], 8),
        _ => plain.parse(),
    };
    let float = || plain.parse().ok().filter(|number: &f32| number.is_finite()).map(format_float);
    integer.ok().map(|number| number.to_string()).or_else(float)
}

/// Formats a float like Go's `%g`: `1`, `1.1`, `1.2e+06`.
fn format_float(number: f32) -> String {
    let scientific = format!("{number:e}");
    let parts = scientific.split_once('e').and_then(|(digits, power)| Some((digits, power.parse::<i32>().ok()?)));
    match parts {
        Some((digits, power)) if !(-4..6).contains(&power) => format!("{digits}e{power:+03}"),
        _ => number.to_string(),
    }
}

/// Guesses why `text` isn't valid YAML. The hint names the line and the fix.
pub fn syntax_hint(text: &str) -> Option<String> {
    const NO_BREAK_SPACE: char = '\u{a0}';
    let is_json = text.trim_start().starts_with('{');
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let content = line.trim_start();
        let indent = &line[..line.len() - content.len()];
        let value = value_of(content);
        let fix = if content.starts_with("```") {
            "is a Markdown code fence: remove it"
        } else if indent.contains('\t') && !is_json {
            "begins with a tab: use spaces"
        } else if indent.contains(NO_BREAK_SPACE) || value.starts_with(NO_BREAK_SPACE) {
            "has a no-break space, as in text from web pages: type a normal space"
        } else if !value.is_empty() && !value.starts_with("//") && !value.starts_with(char::is_whitespace) {
            "needs a space after the colon"
        } else if value.trim_start().starts_with(['!', '*', '@', '%', '`']) {
            "has a value whose first character has a meaning in YAML: put the value in quotes"
        } else {
            return None;
        };
        Some(format!("line {number} {fix}"))
    })
}

/// Returns the numbers of lines whose one-word value YAML parses as a comment (`#abc`) or an unused anchor (`&abc`).
/// Generated tokens and passwords can look like that.
pub fn find_lost_values(text: &str) -> impl Iterator<Item = usize> {
    let is_lost = |value: &str| match value.strip_prefix('&') {
        Some(anchor) => !text.contains(&format!("*{anchor}")),
        None => value.len() > 1 && value.starts_with('#'),
    };
    let values = (1..).zip(text.lines()).map(|(number, line)| (number, value_of(line.trim_start()).trim()));
    values.filter(move |(_, value)| !value.contains(char::is_whitespace) && is_lost(value)).map(|(number, _)| number)
}

/// Returns the text after the colon, if a line without its indentation begins with a key.
fn value_of(line: &str) -> &str {
    let is_key = |key: &str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    line.split_once(':').filter(|(key, _)| is_key(key)).map_or("", |(_, value)| value)
}

/// Structure of a document, as found by the first pass.
enum Shape {
    Scalar,
    List(Vec<Shape>),
    /// The shapes of the values. Keys are always strings.
    Map(Vec<Shape>),
}

impl Shape {
    fn children(&self) -> &[Shape] {
        match self {
            Self::Scalar => &[],
            Self::List(parts) | Self::Map(parts) => parts,
        }
    }
}

impl<'de> Deserialize<'de> for Shape {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

macro_rules! values {
    ($($visit:ident: $type:ty),*) => {
        $(fn $visit<E>(self, _: $type) -> Result<Shape, E> {
            Ok(Shape::Scalar)
        })*
    };
}

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape;

    values!(visit_bool: bool, visit_f64: f64, visit_str: &str);
    values!(visit_i64: i64, visit_i128: i128, visit_u64: u64, visit_u128: u128);

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a value, a list or a map")
    }

    fn visit_none<E>(self) -> Result<Shape, E> {
        Ok(Shape::Scalar)
    }

    fn visit_unit<E>(self) -> Result<Shape, E> {
        Ok(Shape::Scalar)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Shape, A::Error> {
        let mut shapes = Vec::new();
        while let Some(shape) = items.next_element()? {
            shapes.push(shape);
        }
        Ok(Shape::List(shapes))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Shape, A::Error> {
        let mut shapes = Vec::new();
        while let Some((IgnoredAny, shape)) = entries.next_entry()? {
            shapes.push(shape);
        }
        Ok(Shape::Map(shapes))
    }
}

/// Second pass: deserializes a node whose shape is known.
#[derive(Clone, Copy)]
struct NodeSeed<'a> {
    text: &'a str,
    shape: &'a Shape,
    /// Line of the last key.
    line: &'a Cell<usize>,
}

impl<'de> DeserializeSeed<'de> for NodeSeed<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        match self.shape {
            Shape::Scalar => deserializer.deserialize_option(self),
            Shape::List(_) => deserializer.deserialize_seq(self),
            Shape::Map(_) => deserializer.deserialize_map(self),
        }
    }
}

impl<'de> Visitor<'de> for NodeSeed<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a value, a list or a map")
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Empty)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        String::deserialize(deserializer).map(Node::Text)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut nodes = Vec::new();
        for shape in self.shape.children() {
            nodes.extend(items.next_element_seed(Self { shape, ..self })?);
        }
        Ok(Node::List(nodes))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut read = Vec::new();
        for shape in self.shape.children() {
            let Some(key) = entries.next_key_seed(KeySeed(self))? else { break };
            let line = self.line.get();
            let value = entries.next_value_seed(Self { shape, ..self })?;
            match expand_merge_key(&key, value) {
                Ok(others) => read.extend(others),
                Err(value) => read.push(Entry { key, line, value }),
            }
        }
        Ok(Node::Map(read))
    }
}

/// Expands a YAML merge key (`<<`), which includes other maps in this one. Returns the entries of those maps, to be
/// inserted where the merge key was. If `key` is an ordinary key, hands `value` back in `Err`.
fn expand_merge_key(key: &str, value: Node) -> Result<Vec<Entry>, Node> {
    match value {
        Node::Map(others) if key == "<<" => Ok(others),
        Node::List(maps) if key == "<<" => {
            // Earlier maps take precedence. Reverse them, because the last duplicate wins.
            let entries = |map: Node| if let Node::Map(others) = map { others } else { Vec::new() };
            Ok(maps.into_iter().rev().flat_map(entries).collect())
        }
        value => Err(value),
    }
}

/// Deserializes a key and records its line number.
struct KeySeed<'a>(NodeSeed<'a>);

impl<'de> DeserializeSeed<'de> for KeySeed<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for KeySeed<'_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("the name of a setting")
    }

    /// Records the line number of a map key, for error messages. `key` is a slice of the file's text, so its pointer
    /// gives its offset in the file. Keys with escape sequences are copies and don't reach this method. They get the
    /// previous key's line number.
    fn visit_borrowed_str<E>(self, key: &'de str) -> Result<String, E> {
        let NodeSeed { text, line, .. } = self.0;
        if let Some(offset) = key.as_ptr().addr().checked_sub(text.as_ptr().addr()) {
            line.set(line_at(text.as_bytes(), offset.min(text.len())));
        }
        Ok(key.to_owned())
    }

    fn visit_str<E>(self, key: &str) -> Result<String, E> {
        Ok(key.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Node {
        Node::Text(text.to_owned())
    }

    fn map(entries: &[(&str, usize, Node)]) -> Node {
        let entry = |(key, line, value): &(&str, usize, Node)| Entry {
            key: (*key).to_owned(),
            line: *line,
            value: value.clone(),
        };
        Node::Map(entries.iter().map(entry).collect())
    }

    #[test]
    fn scalars_are_kept_verbatim() {
        for value in ["1.10", "0x1F", "12345e67", "010", "1_000", "yes", "TRUE", "2026-01-01", "+1", ".5", "NaN", "a b"]
        {
            for written in [value.to_owned(), format!("'{value}'"), format!("\"{value}\""), format!("&a {value} # c")] {
                assert_eq!(parse(&format!("k: {written}\n")).unwrap(), map(&[("k", 1, text(value))]), "{written}");
            }
            assert_eq!(parse(&format!("[{value}]")).unwrap(), Node::List(vec![text(value)]));
        }
        for (empty, expected) in
            [("", Node::Empty), ("~", Node::Empty), ("null", Node::Empty), ("'null'", text("null"))]
        {
            assert_eq!(parse(&format!("k: {empty}")).unwrap(), map(&[("k", 1, expected)]), "{empty}");
        }
        assert_eq!(parse("# only a comment").unwrap(), Node::Empty);
    }

    /// The expected names are what etcd 3.7 produces.
    #[test]
    fn unquoted_name_is_coerced_like_etcd() {
        for (written, name) in [
            ("1.10", "1.1"),
            ("1.0", "1"),
            ("01", "1"),
            ("010", "8"),
            ("08", "8"),
            ("1_000", "1000"),
            ("0x1F", "31"),
            ("1e3", "1000"),
            ("12e5", "1.2e+06"),
            ("0.00001", "1e-05"),
            ("-1", "-1"),
            ("on", "true"),
            ("No", "false"),
        ] {
            assert_eq!(coerced_name(&format!("a: 'b'\nname: {written} # c\n")).as_deref(), Some(name), "{written}");
            assert_eq!(coerced_name(&format!("{{\"name\": {written}}}")).as_deref(), Some(name), "{written}");
        }
        for text in ["'010'", "\"1.0\"", "m1", "0-1", "_1", "2026-01-01", "5e1234", "1.0.1", "null", "[1]", ""] {
            assert_eq!(coerced_name(&format!("name: {text}\n")), None, "{text}");
        }
        assert_eq!(coerced_name("data-dir: 1.0"), None);
    }

    #[test]
    fn key_line_numbers_work_with_any_line_ending() {
        let expected =
            map(&[("a", 2, map(&[("b", 3, text("1")), ("c", 4, Node::List(vec![text("2")]))])), ("a", 5, text("3"))]);
        let written = "# \u{e9}\na:\n  b: 1\n  \"c\": [2]\na: 3\n";
        for end in ["\n", "\r\n", "\r"] {
            assert_eq!(parse(&written.replace('\n', end)).unwrap(), expected, "{end:?}");
        }
    }

    #[test]
    fn merge_keys_are_expanded_in_place() {
        let read = parse("- &one {a: 1}\n- &two {a: 2}\n- b: 3\n  <<: [*one, *two]\n  a: 4\n- <<: *one\n").unwrap();
        let Node::List(maps) = read else { panic!() };
        let expected = [("b", 3, text("3")), ("a", 2, text("2")), ("a", 1, text("1")), ("a", 5, text("4"))];
        assert_eq!(maps[2..], [map(&expected), map(&[("a", 1, text("1"))])]);
    }

    #[test]
    fn lenient_libyaml_syntax_is_accepted() {
        let list = Node::List(vec![text("x")]);
        for (written, value) in [("'x,\ny'", text("x, y")), ("[\nx\n]", list), ("'x'# c", text("x"))] {
            assert_eq!(parse(&format!("k: {written}\n")).unwrap(), map(&[("k", 1, value)]), "{written}");
        }
    }

    #[test]
    fn json_is_accepted() {
        let expected = map(&[("a", 2, map(&[("b", 2, text("1e3"))])), ("c", 3, Node::Empty)]);
        assert_eq!(parse("{\n\t\"a\": {\"b\": 1e3},\n\t\"c\": null\n}").unwrap(), expected);
    }

    #[test]
    fn syntax_hints_name_line_and_fix() {
        for (written, mistake) in [
            ("```yaml\na: b\n```", "line 1 is a Markdown code fence: remove it"),
            ("a:\n\tb: c", "line 2 begins with a tab: use spaces"),
            (
                "a: b\nname:\u{a0}'m1'\nc: d",
                "line 2 has a no-break space, as in text from web pages: type a normal space",
            ),
            ("name:m1\na: b", "line 1 needs a space after the colon"),
        ] {
            assert!(!matches!(parse(written), Ok(Node::Map(_))), "{written}");
            assert_eq!(syntax_hint(written).as_deref(), Some(mistake));
        }
        assert_eq!(syntax_hint("a: http://b:1\n- unix://c\n{"), None);
    }
}
