//! Decodes the objects that a Kubernetes API server stores in protobuf.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use prost::encoding::{WireType, decode_key, decode_varint};
use serde_norway::{Mapping, Value};

use super::schema::{self, Cardinality};

/// The first bytes of a stored object.
const MAGIC: &[u8] = b"k8s\0";
/// The first bytes of an object that the API server has encrypted.
const ENCRYPTED: &[u8] = b"k8s:enc:";
/// Maximum nesting depth. Real objects have fewer than 20 levels.
const DEPTH_MAX: usize = 64;

pub(super) fn is_encrypted(value: &[u8]) -> bool {
    value.starts_with(ENCRYPTED)
}

/// Returns the object as `kubectl get -o yaml` would show it. Returns `None` if the value is something else, or has an
/// unknown kind.
pub(super) fn decode(value: &[u8]) -> Option<Value> {
    let mut envelope = value.strip_prefix(MAGIC)?;
    let (mut api_version, mut kind, mut raw) = (String::new(), String::new(), None);
    while !envelope.is_empty() {
        match next_field(&mut envelope)? {
            (1, WireValue::Bytes(mut meta)) => {
                while !meta.is_empty() {
                    match next_field(&mut meta)? {
                        (1, WireValue::Bytes(text)) => api_version = lossy_string(text),
                        (2, WireValue::Bytes(text)) => kind = lossy_string(text),
                        _ => {}
                    }
                }
            }
            (2, WireValue::Bytes(object)) => raw = Some(object),
            _ => {}
        }
    }
    let mut object = Mapping::new();
    object.insert("apiVersion".into(), api_version.as_str().into());
    object.insert("kind".into(), kind.as_str().into());
    decode_fields(schema::message(&api_version, &kind)?, raw?, &mut object, DEPTH_MAX)?;
    Some(Value::Mapping(object))
}

/// A protobuf field's value on the wire.
enum WireValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Removes the next field from the start of a message. Returns its number and its content.
fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, WireValue<'a>)> {
    let (number, wire) = decode_key(message).ok()?;
    let part = match wire {
        WireType::Varint => WireValue::Number(decode_varint(message).ok()?),
        WireType::SixtyFourBit => WireValue::Number(u64::from_le_bytes(message.split_off(..8)?.try_into().ok()?)),
        WireType::ThirtyTwoBit => {
            WireValue::Number(u32::from_le_bytes(message.split_off(..4)?.try_into().ok()?).into())
        }
        WireType::LengthDelimited => {
            let length = decode_varint(message).ok()?;
            WireValue::Bytes(message.split_off(..usize::try_from(length).ok()?)?)
        }
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, part))
}

fn lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Adds the fields of a message to `object`. Skips fields that the schema doesn't have, and returns `None` for a
/// malformed message.
fn decode_fields(name: &str, mut message: &[u8], object: &mut Mapping, depth: usize) -> Option<()> {
    let inner = depth.checked_sub(1)?;
    while !message.is_empty() {
        let (number, part) = next_field(&mut message)?;
        let Some(field) = schema::field(name, number) else { continue };
        match (field.cardinality, part) {
            (Cardinality::Inline, WireValue::Bytes(fields)) => decode_fields(field.kind, fields, object, inner)?,
            (Cardinality::Map, WireValue::Bytes(entry)) => {
                let (key, value) = decode_map_entry(field.kind, entry, inner)?;
                let map = object.entry(field.name.into()).or_insert_with(|| Value::Mapping(Mapping::new()));
                if let Value::Mapping(map) = map {
                    map.insert(key.into(), value);
                }
            }
            (Cardinality::List, part) => {
                let value = decode_value(field.kind, part, inner)?;
                let list = object.entry(field.name.into()).or_insert_with(|| Value::Sequence(Vec::new()));
                if let Value::Sequence(list) = list {
                    list.push(value);
                }
            }
            (_, part) => match decode_value(field.kind, part, inner)? {
                // The API server also serialises unset strings and timestamps.
                Value::Null => {}
                Value::String(text) if text.is_empty() => {}
                value => drop(object.insert(field.name.into(), value)),
            },
        }
    }
    Some(())
}

fn decode_map_entry(kind: &str, mut entry: &[u8], depth: usize) -> Option<(String, Value)> {
    let (mut key, mut value) = (String::new(), Value::from(""));
    while !entry.is_empty() {
        match next_field(&mut entry)? {
            (1, WireValue::Bytes(text)) => key = lossy_string(text),
            (2, part) => value = decode_value(kind, part, depth)?,
            _ => {}
        }
    }
    Some((key, value))
}

fn decode_value(kind: &str, part: WireValue<'_>, depth: usize) -> Option<Value> {
    Some(match (kind, part) {
        ("b", WireValue::Number(number)) => (number != 0).into(),
        ("d", WireValue::Number(number)) => f64::from_bits(number).into(),
        (_, WireValue::Number(number)) => number.cast_signed().into(),
        ("s", WireValue::Bytes(text)) => lossy_string(text).into(),
        ("y", WireValue::Bytes(bytes)) => STANDARD.encode(bytes).into(),
        (_, WireValue::Bytes(message)) => decode_message(kind, message, depth)?,
    })
}

/// Decodes a nested message. Some types, such as `Time` and `Quantity`, have a special JSON representation.
fn decode_message(kind: &str, message: &[u8], depth: usize) -> Option<Value> {
    match kind {
        "meta/v1.Time" | "meta/v1.MicroTime" => time(message),
        "api/resource.Quantity" => first_field(message).map(|text| lossy_string(text).into()),
        "util/intstr.IntOrString" => int_or_string(message),
        "meta/v1.FieldsV1" | "pkg/runtime.RawExtension" => {
            let raw = first_field(message)?;
            Some(serde_json::from_slice(raw).unwrap_or_else(|_| STANDARD.encode(raw).into()))
        }
        _ => {
            let mut object = Mapping::new();
            decode_fields(kind, message, &mut object, depth)?;
            Some(Value::Mapping(object))
        }
    }
}

/// Returns field 1, which is empty if it is missing.
fn first_field(mut message: &[u8]) -> Option<&[u8]> {
    while !message.is_empty() {
        if let (1, WireValue::Bytes(bytes)) = next_field(&mut message)? {
            return Some(bytes);
        }
    }
    Some(&[])
}

fn time(mut message: &[u8]) -> Option<Value> {
    let (mut second, mut nanosecond) = (0, 0);
    while !message.is_empty() {
        match next_field(&mut message)? {
            (1, WireValue::Number(number)) => second = number.cast_signed(),
            (2, WireValue::Number(number)) => nanosecond = i32::try_from(number).ok()?,
            _ => {}
        }
    }
    if (second, nanosecond) == (0, 0) {
        return Some(Value::Null);
    }
    Some(Timestamp::new(second, nanosecond).ok()?.to_string().into())
}

fn int_or_string(mut message: &[u8]) -> Option<Value> {
    let (mut is_string, mut number, mut text) = (false, 0, String::new());
    while !message.is_empty() {
        match next_field(&mut message)? {
            (1, WireValue::Number(kind)) => is_string = kind == 1,
            (2, WireValue::Number(given)) => number = given.cast_signed(),
            (3, WireValue::Bytes(given)) => text = lossy_string(given),
            _ => {}
        }
    }
    Some(if is_string { text.into() } else { number.into() })
}

#[cfg(test)]
mod tests {
    use prost::encoding::{encode_key, encode_varint};

    use super::*;

    fn bytes(number: u32, content: &[u8]) -> Vec<u8> {
        let mut field = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut field);
        encode_varint(content.len() as u64, &mut field);
        [field.as_slice(), content].concat()
    }

    fn number(number: u32, content: u64) -> Vec<u8> {
        let mut field = Vec::new();
        encode_key(number, WireType::Varint, &mut field);
        encode_varint(content, &mut field);
        field
    }

    fn stored(api_version: &str, kind: &str, object: &[u8]) -> Vec<u8> {
        let meta = [bytes(1, api_version.as_bytes()), bytes(2, kind.as_bytes())].concat();
        [MAGIC, &bytes(1, &meta), &bytes(2, object)].concat()
    }

    #[test]
    fn decoded_object_matches_kubectl_yaml() {
        let label = bytes(11, &[bytes(1, b"app"), bytes(2, b"web")].concat());
        let created = bytes(8, &number(1, 1_700_000_000));
        let metadata = bytes(1, &[bytes(1, b"web"), bytes(2, b""), created, label].concat());
        let target = bytes(4, &[number(1, 1), bytes(3, b"http")].concat());
        let port = bytes(1, &[number(3, 80), target].concat());
        let spec = bytes(2, &port);
        let service = stored("v1", "Service", &[metadata, spec].concat());
        assert_eq!(crate::value::summary(&service, 80), "Service web");
        let yaml = serde_norway::to_string(&decode(&service).unwrap()).unwrap();
        let expected = "apiVersion: v1\nkind: Service\nmetadata:\n  name: web\n  creationTimestamp: \
                      2023-11-14T22:13:20Z\n  labels:\n    app: web\nspec:\n  ports:\n  - port: 80\n    targetPort: \
                      http\n";
        assert_eq!(yaml, expected);
    }

    #[test]
    fn decode_rejects_unknown_and_truncated_values() {
        assert_eq!(decode(b"text"), None);
        assert_eq!(decode(&stored("example.com/v1", "Widget", b"")), None);
        let cut = stored("v1", "Pod", &bytes(1, b"abc"));
        assert_eq!(decode(&cut[..cut.len() - 1]), None);
        assert!(is_encrypted(b"k8s:enc:aescbc:v1:key1:..."));
    }
}
