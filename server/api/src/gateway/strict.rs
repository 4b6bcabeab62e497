//! Strict JSON validation: rejects input that the deserializer accepts but etcd doesn't. The most dangerous is a
//! duplicate field: a proxy that has checked the request may have read the other value.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use prost_reflect::{Kind, MessageDescriptor};
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};

const TWO_TO_THE_63: f64 = 9_223_372_036_854_775_808.0;

/// Checks the whole object. Unknown fields must be valid JSON in UTF-8, too.
pub fn check(kind: &MessageDescriptor, object: &[u8]) -> Result<(), serde_json::Error> {
    let mut text = serde_json::Deserializer::from_slice(object);
    Validator(Some(Kind::Message(kind.clone()))).deserialize(&mut text)
}

/// Expected type of a value or of a list's items; `None` for an unknown field. Values of the wrong type are left to the
/// deserializer.
#[derive(Clone)]
struct Validator(Option<Kind>);

impl<'de> DeserializeSeed<'de> for Validator {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Validator {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let mut seen = BTreeSet::new();
        while let Some(name) = object.next_key::<Cow<'de, str>>()? {
            let field = match &self.0 {
                Some(Kind::Message(message)) => {
                    message.get_field_by_json_name(&name).or_else(|| message.get_field_by_name(&name))
                }
                _ => None,
            };
            // A field may be given by its JSON name or by its proto name, but not by both.
            if field.as_ref().is_some_and(|field| !seen.insert(field.number())) {
                return Err(A::Error::custom(format_args!("duplicate field {name:?}")));
            }
            object.next_value_seed(Validator(field.map(|field| field.kind())))?;
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(self.clone())?.is_some() {}
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.0 {
            Some(kind) if is_integer(&kind) && !is_canonical(text) => {
                Err(E::custom(format_args!("invalid value {text:?} for a number")))
            }
            _ => Ok(()),
        }
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    /// Rejects a number that doesn't fit a 64-bit integer field.
    ///
    /// The JSON parser passes integers that overflow 64 bits as floats. Rounding can make such a float equal to the
    /// type's limit, so the limit itself is rejected too.
    fn visit_f64<E: Error>(self, number: f64) -> Result<(), E> {
        let in_range = match self.0 {
            Some(Kind::Int64 | Kind::Sint64 | Kind::Sfixed64) => number.abs() < TWO_TO_THE_63,
            Some(Kind::Uint64 | Kind::Fixed64) => number < 2.0 * TWO_TO_THE_63,
            _ => true,
        };
        if in_range { Ok(()) } else { Err(E::custom(format_args!("number too large: {number}"))) }
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}

fn is_integer(kind: &Kind) -> bool {
    match kind {
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Uint32 | Kind::Fixed32 => true,
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64 => true,
        Kind::Double | Kind::Float | Kind::Bool | Kind::String | Kind::Bytes => false,
        Kind::Message(_) | Kind::Enum(_) => false,
    }
}

/// Returns false for integer spellings that JSON forbids, such as `+7` and `007`.
fn is_canonical(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    !digits.starts_with('+') && (digits == "0" || !digits.starts_with('0'))
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    fn error_for(kind: &str, object: &[u8]) -> Option<String> {
        let pool = DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap();
        check(&pool.get_message_by_name(kind).unwrap(), object).err().map(|error| error.to_string())
    }

    #[test]
    fn duplicate_field_is_rejected_by_either_name_at_any_depth() {
        for (object, refused_name) in [
            (r#"{"key":"YQ==","key":"Yg=="}"#, "key"),
            (r#"{"rangeEnd":"YQ==","range_end":"Yg=="}"#, "range_end"),
            (r#"{"key":null,"key":"YQ=="}"#, "key"),
        ] {
            let text = error_for("etcdserverpb.RangeRequest", object.as_bytes()).unwrap();
            assert!(text.starts_with(&format!("duplicate field {refused_name:?}")), "{text}");
        }
        let nested = br#"{"success":[{"request_put":{"key":"YQ==","lease":1,"lease":2}}]}"#;
        assert!(error_for("etcdserverpb.TxnRequest", nested).unwrap().starts_with("duplicate field \"lease\""));
        let siblings = br#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}"#;
        assert_eq!(error_for("etcdserverpb.TxnRequest", siblings), None);
    }

    #[test]
    fn quoted_integers_must_follow_json_syntax() {
        for text in ["007", "+7", "00", "-01", "-+1"] {
            let object = format!(r#"{{"limit":"{text}"}}"#);
            assert!(error_for("etcdserverpb.RangeRequest", object.as_bytes()).is_some(), "{text}");
        }
        for text in ["0", "-0", "7", "-70"] {
            let object = format!(r#"{{"limit":"{text}","key":"00","sort_order":"01"}}"#);
            assert_eq!(error_for("etcdserverpb.RangeRequest", object.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn integers_beyond_64_bits_are_rejected_not_rounded() {
        // 9223372036854775808 (`i64::MAX + 1`) isn't listed. It fits a `u64`, so it isn't rounded, and the protobuf
        // deserializer rejects it.
        for number in ["-9223372036854775809", "18446744073709551616", "1e19"] {
            let object = format!(r#"{{"limit":{number}}}"#);
            assert!(error_for("etcdserverpb.RangeRequest", object.as_bytes()).is_some(), "{number}");
        }
        let too_large = br#"{"memberID":18446744073709551616}"#;
        assert!(error_for("etcdserverpb.AlarmRequest", too_large).is_some());
        for number in ["-9223372036854775808", "9223372036854775807", "1e2", "7.0"] {
            let object = format!(r#"{{"limit":{number}}}"#);
            assert_eq!(error_for("etcdserverpb.RangeRequest", object.as_bytes()), None, "{number}");
        }
        assert_eq!(error_for("etcdserverpb.AlarmRequest", br#"{"memberID":18446744073709551615}"#), None);
    }

    #[test]
    fn unknown_fields_must_be_valid_json_too() {
        for object in [&b"{\"later\":\"\xff\"}"[..], br#"{"later":["\ud83d"]}"#, br#"{"later":{"a":nil}}"#] {
            assert!(error_for("etcdserverpb.RangeRequest", object).is_some(), "{}", object.escape_ascii());
        }
        let unknown = r#"{"later":{"a":[1,2.5,-3,true,null,"é"],"a":{}}}"#;
        assert_eq!(error_for("etcdserverpb.RangeRequest", unknown.as_bytes()), None);
    }
}
