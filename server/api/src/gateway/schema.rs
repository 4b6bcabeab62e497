//! JSON schemas of the messages that the gateway accepts and returns.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

/// Name of the schema for the response to a failed call.
pub const ERROR_SCHEMA: &str = "Error";
/// Patterns for 64-bit integers in strings. As in JSON, leading zeros aren't allowed.
const INTEGER: &str = "^(0|-?[1-9][0-9]*)$";
const UNSIGNED: &str = "^(0|[1-9][0-9]*)$";

pub fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

pub fn describe(schema: &mut Map<String, Value>, comment: Option<String>) {
    if let Some(comment) = comment {
        schema.insert("description".to_owned(), comment.into());
    }
}

/// Returns the leading comment of a proto element as a single line.
pub fn comment(file: &FileDescriptor, path: &[i32]) -> Option<String> {
    let source = file.file_descriptor_proto().source_code_info.as_ref()?;
    let location = source.location.iter().find(|location| location.path == path)?;
    let words: Vec<&str> = location.leading_comments.as_deref()?.split_whitespace().collect();
    Some(words.join(" "))
}

/// Direction of a message. Request schemas are more lenient: they allow quoted or unquoted integers, `null` for omitted
/// fields, and unknown enum names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Response,
}

/// Schemas of all messages and enums that the methods use, directly or in other messages.
#[derive(Default)]
pub struct Schemas {
    seen: BTreeSet<String>,
    by_name: BTreeMap<String, Value>,
}

impl Schemas {
    /// Adds the schema of a request. Add all requests before the first response: a type that is used in both keeps the
    /// schema for requests.
    pub fn add_input(&mut self, message: &MessageDescriptor) {
        self.add(message, Direction::Request);
    }

    pub fn add_output(&mut self, message: &MessageDescriptor) {
        self.add(message, Direction::Response);
    }

    fn add(&mut self, message: &MessageDescriptor, direction: Direction) {
        if !self.seen.insert(message.full_name().to_owned()) {
            return;
        }
        let mut properties = Map::new();
        for field in message.fields() {
            match field.kind() {
                Kind::Message(inner) => self.add(&inner, direction),
                Kind::Enum(inner) => self.add_enum(&inner),
                _ => {}
            }
            properties.insert(field.name().to_owned(), property(&field, direction));
        }
        let mut schema = Map::new();
        schema.insert("type".to_owned(), "object".into());
        describe(&mut schema, comment(&message.parent_file(), message.path()));
        schema.insert("properties".to_owned(), properties.into());
        let pairs = oneof_conflicts(message);
        if !pairs.is_empty() {
            schema.insert("not".to_owned(), json!({ "anyOf": pairs }));
        }
        self.by_name.insert(message.full_name().to_owned(), schema.into());
    }

    fn add_enum(&mut self, kind: &EnumDescriptor) {
        let names: Vec<String> = kind.values().map(|value| value.name().to_owned()).collect();
        let mut schema = Map::new();
        schema.insert("type".to_owned(), "string".into());
        describe(&mut schema, comment(&kind.parent_file(), kind.path()));
        schema.insert("enum".to_owned(), names.into());
        self.by_name.insert(kind.full_name().to_owned(), schema.into());
    }

    pub fn finish(mut self) -> Value {
        let failure = json!({
            "type": "object",
            "properties": {
                "code": {
                    "type": "integer", "format": "int32", "description": "gRPC's status code.", "minimum": 1, "maximum": 16,
                },
                "message": { "type": "string" },
            },
            "required": ["code", "message"],
            "additionalProperties": false,
        });
        self.by_name.insert(ERROR_SCHEMA.to_owned(), failure);
        Value::Object(self.by_name.into_iter().collect())
    }
}

/// Returns all pairs of fields that can't be set together, because they belong to the same `oneof`. `null` counts as
/// not set.
fn oneof_conflicts(message: &MessageDescriptor) -> Vec<Value> {
    let non_null = || json!({ "not": { "type": "null" } });
    let mut pairs = Vec::new();
    for oneof in message.oneofs() {
        let names: Vec<String> = oneof.fields().map(|field| field.name().to_owned()).collect();
        for (at, one) in names.iter().enumerate() {
            let other = names.iter().skip(at + 1);
            pairs.extend(other.map(
                |other| json!({ "required": [one, other], "properties": { (one): non_null(), (other): non_null() } }),
            ));
        }
    }
    pairs
}

fn property(field: &FieldDescriptor, direction: Direction) -> Value {
    let one = value(&field.kind(), direction);
    let mut schema = match (field.is_list(), direction) {
        (true, Direction::Request) => json!({ "type": ["array", "null"], "items": one }),
        (true, Direction::Response) => json!({ "type": "array", "items": one }),
        (false, Direction::Request) => or_null(one),
        (false, Direction::Response) => one,
    };
    if let Value::Object(schema) = &mut schema {
        describe(schema, comment(&field.parent_file(), field.path()));
    }
    schema
}

fn value(kind: &Kind, direction: Direction) -> Value {
    match kind {
        Kind::Bool => json!({ "type": "boolean" }),
        Kind::String => json!({ "type": "string" }),
        Kind::Bytes => json!({ "type": "string", "format": "byte" }),
        Kind::Double => json!({ "type": "number", "format": "double" }),
        Kind::Float => json!({ "type": "number", "format": "float" }),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
            json!({ "type": "integer", "format": "int32", "minimum": i32::MIN, "maximum": i32::MAX })
        }
        Kind::Uint32 | Kind::Fixed32 => {
            json!({ "type": "integer", "format": "uint32", "minimum": 0, "maximum": u32::MAX })
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
            int64_schema("int64", INTEGER, i64::MIN.into(), i64::MAX.into(), direction)
        }
        Kind::Uint64 | Kind::Fixed64 => int64_schema("uint64", UNSIGNED, 0.into(), u64::MAX.into(), direction),
        Kind::Message(message) => reference(message.full_name()),
        Kind::Enum(kind) => match direction {
            Direction::Request => json!({ "anyOf": [
                reference(kind.full_name()),
                { "type": "integer", "format": "int32", "minimum": i32::MIN, "maximum": i32::MAX },
                { "type": "string", "description": "Unknown names are ignored." },
            ] }),
            Direction::Response => reference(kind.full_name()),
        },
    }
}

/// Returns the schema of a 64-bit integer. Responses contain it as a string, because numbers in JavaScript have a
/// precision of 53 bits.
fn int64_schema(format: &str, pattern: &str, minimum: Value, maximum: Value, direction: Direction) -> Value {
    match direction {
        Direction::Request => json!({
            "type": ["string", "integer"], "format": format, "pattern": pattern, "minimum": minimum, "maximum": maximum,
        }),
        Direction::Response => json!({ "type": "string", "format": format, "pattern": pattern }),
    }
}

fn or_null(mut schema: Value) -> Value {
    if let Some(Value::Array(types)) = schema.get_mut("type") {
        types.push("null".into());
    } else if let Some(one) = schema.get_mut("type") {
        *one = json!([one.take(), "null"]);
    } else if let Some(Value::Array(kinds)) = schema.get_mut("anyOf") {
        kinds.push(json!({ "type": "null" }));
    } else {
        return json!({ "anyOf": [schema, { "type": "null" }] });
    }
    schema
}
