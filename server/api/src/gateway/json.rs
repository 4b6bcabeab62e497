//! Protobuf JSON mapping with etcd's options: proto field names are used, default values are omitted, and unknown
//! fields are ignored.

use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor, SerializeOptions};
use serde::Serialize;

use super::strict;

const DESERIALIZE_OPTIONS: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const SERIALIZE_OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Reasons why a request can't be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("unexpected EOF")]
    Incomplete,
    #[error("invalid character '{}' looking for beginning of value", .0.escape_ascii())]
    NotAnObject(u8),
    #[error("request body with a JSON object larger than max ({0} bytes)")]
    TooLarge(usize),
    #[error("the request's body can't be read")]
    Body(#[source] tower::BoxError),
    #[error("proto: {0}")]
    InvalidMessage(serde_json::Error),
}

pub fn read(descriptor: MessageDescriptor, object: &[u8]) -> Result<DynamicMessage, Error> {
    strict::check(&descriptor, object).map_err(Error::InvalidMessage)?;
    let mut text = serde_json::Deserializer::from_slice(object);
    DynamicMessage::deserialize_with_options(descriptor, &mut text, &DESERIALIZE_OPTIONS).map_err(Error::InvalidMessage)
}

/// Wrapper that serializes a message with this mapping.
pub struct AsJson<'a>(pub &'a DynamicMessage);

impl Serialize for AsJson<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize_with_options(serializer, &SERIALIZE_OPTIONS)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message;
    use prost_reflect::DescriptorPool;
    use quorate_proto::etcdserverpb as pb;
    use quorate_proto::mvccpb::KeyValue;

    use super::*;

    fn descriptor(name: &str) -> MessageDescriptor {
        DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap().get_message_by_name(name).unwrap()
    }

    fn range(text: &str) -> Result<pb::RangeRequest, Error> {
        let message = read(descriptor("etcdserverpb.RangeRequest"), text.as_bytes())?;
        Ok(pb::RangeRequest::decode(&*message.encode_to_vec()).unwrap())
    }

    fn to_json(name: &str, message: &impl Message) -> String {
        let message = DynamicMessage::decode(descriptor(name), &*message.encode_to_vec()).unwrap();
        serde_json::to_string(&AsJson(&message)).unwrap()
    }

    #[test]
    fn field_accepts_proto_and_json_names() {
        for text in [r#"{"range_end":"AA=="}"#, r#"{"rangeEnd":"AA=="}"#] {
            assert_eq!(range(text).unwrap().range_end, Bytes::from_static(&[0]), "{text}");
        }
    }

    #[test]
    fn quoted_integers_and_numeric_enums_are_accepted() {
        for text in [
            r#"{"limit":"7","sort_order":"DESCEND","sort_target":"MOD"}"#,
            r#"{"limit":7,"sort_order":2,"sort_target":3}"#,
            r#"{"limit":7.0,"sort_order":2,"sort_target":"MOD","revision":null}"#,
        ] {
            let request = range(text).unwrap();
            assert_eq!((request.limit, request.sort_order, request.sort_target), (7, 2, 3), "{text}");
        }
    }

    #[test]
    fn base64_accepts_url_safe_alphabet_and_missing_padding() {
        for text in [r#"{"key":"-_8="}"#, r#"{"key":"+/8="}"#, r#"{"key":"-_8"}"#] {
            assert_eq!(range(text).unwrap().key, Bytes::from_static(&[0xfb, 0xff]), "{text}");
        }
    }

    #[test]
    fn unknown_fields_are_ignored() {
        assert_eq!(range(r#"{"limit":1,"later":{"a":[1]},"sort_order":"LATER"}"#).unwrap().limit, 1);
    }

    #[test]
    fn wrongly_typed_values_are_rejected() {
        for text in [
            r#"{"key":1}"#,
            r#"{"key":"%"}"#,
            r#"{"limit":"many"}"#,
            r#"{"limit":1.5}"#,
            r#"{"limit":9223372036854775808}"#,
            r#"{"serializable":"true"}"#,
            r#"{"sort_order":{}}"#,
            r#"[]"#,
            "{\"key\":\"\u{0}\"}",
        ] {
            assert!(range(text).is_err(), "{text}");
        }
    }

    #[test]
    fn multiple_oneof_fields_are_rejected() {
        let watch = descriptor("etcdserverpb.WatchRequest");
        assert!(read(watch, br#"{"cancel_request":{},"progress_request":{}}"#).is_err());
    }

    #[test]
    fn int64_is_serialized_as_string_and_defaults_are_omitted() {
        let pair = KeyValue { key: Bytes::from_static(b"k"), mod_revision: 1 << 60, ..KeyValue::default() };
        let header = Some(pb::ResponseHeader { cluster_id: u64::MAX, ..Default::default() });
        let response = pb::RangeResponse { header, kvs: vec![pair], ..Default::default() };
        assert_eq!(
            to_json("etcdserverpb.RangeResponse", &response),
            r#"{"header":{"cluster_id":"18446744073709551615"},"kvs":[{"key":"aw==","mod_revision":"1152921504606846976"}]}"#
        );
    }

    #[test]
    fn enum_is_serialized_by_name_and_uint32_as_number() {
        let alarm = pb::AlarmMember { member_id: 1, alarm: pb::AlarmType::Nospace as i32 };
        assert_eq!(to_json("etcdserverpb.AlarmMember", &alarm), r#"{"memberID":"1","alarm":"NOSPACE"}"#);
        let hash = pb::HashResponse { hash: 7, ..Default::default() };
        assert_eq!(to_json("etcdserverpb.HashResponse", &hash), r#"{"hash":7}"#);
    }

    /// If the zero value were omitted, a client couldn't tell which `oneof` field is set.
    #[test]
    fn oneof_field_is_serialized_even_when_zero() {
        let compare = pb::Compare { target_union: Some(pb::compare::TargetUnion::Version(0)), ..Default::default() };
        assert_eq!(to_json("etcdserverpb.Compare", &compare), r#"{"version":"0"}"#);
    }
}
