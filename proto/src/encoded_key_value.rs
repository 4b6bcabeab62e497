//! A key-value pair that stays protobuf-encoded from the store to the client.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};

use crate::mvccpb::KeyValue;

/// `mvccpb.KeyValue` in its wire encoding, which is also the form in the store. As a field of a message, it is written
/// and read without being decoded. A range reply therefore costs only one copy per pair.
///
/// Two values are equal if their bytes are equal. The same pair may also be encoded with another order of fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct EncodedKeyValue(Bytes);

impl EncodedKeyValue {
    /// Returns the encoded pair.
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the encoded pair without copying it.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Decodes the pair. Key and value share memory with the encoded form.
    pub fn decode(&self) -> Result<KeyValue, DecodeError> {
        KeyValue::decode(self.0.clone())
    }
}

/// The bytes must be an encoded pair. This is not checked.
impl From<Bytes> for EncodedKeyValue {
    fn from(encoding: Bytes) -> Self {
        Self(encoding)
    }
}

impl From<&KeyValue> for EncodedKeyValue {
    fn from(pair: &KeyValue) -> Self {
        Self(pair.encode_to_vec().into())
    }
}

impl Message for EncodedKeyValue {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.0);
    }

    /// Appends one field to the encoded pair without interpreting it, so unknown fields are preserved. If a field
    /// arrives twice, both copies are kept and the last one wins on decoding, as protobuf requires.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        let length = match wire_type {
            WireType::Varint => {
                let value = encoding::decode_varint(buf)?;
                let mut encoded = self.start_field(tag, wire_type, encoding::encoded_len_varint(value));
                encoding::encode_varint(value, &mut encoded);
                self.0 = encoded.freeze();
                return Ok(());
            }
            WireType::LengthDelimited => {
                let mut value = Bytes::new();
                encoding::bytes::merge(wire_type, &mut value, buf, ctx)?;
                let mut encoded =
                    self.start_field(tag, wire_type, encoding::encoded_len_varint(value.len() as u64) + value.len());
                encoding::encode_varint(value.len() as u64, &mut encoded);
                encoded.put_slice(&value);
                self.0 = encoded.freeze();
                return Ok(());
            }
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            // etcd never writes groups. Skipping a group keeps the rest of the pair readable.
            WireType::StartGroup | WireType::EndGroup => return encoding::skip_field(wire_type, tag, buf, ctx),
        };
        if buf.remaining() < length {
            // `skip_field` detects that the field is truncated, and returns the appropriate error.
            return encoding::skip_field(wire_type, tag, buf, ctx);
        }
        let mut encoded = self.start_field(tag, wire_type, length);
        encoded.put(buf.take(length));
        self.0 = encoded.freeze();
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0 = Bytes::new();
    }
}

impl EncodedKeyValue {
    /// Takes the encoded fields, appends the next field's tag, and reserves `length` bytes for its value.
    fn start_field(&mut self, tag: u32, wire_type: WireType, length: usize) -> BytesMut {
        let mut encoded = BytesMut::from(std::mem::take(&mut self.0));
        encoded.reserve(encoding::key_len(tag) + length);
        encoding::encode_key(tag, wire_type, &mut encoded);
        encoded
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{etcdserverpb, mvccpb, served};

    fn pair() -> KeyValue {
        KeyValue {
            key: Bytes::from_static(b"/registry/pods/a"),
            create_revision: 5,
            mod_revision: 1 << 40,
            version: 3,
            value: Bytes::from(vec![7; 300]),
            lease: -1,
        }
    }

    #[test]
    fn range_response_with_pre_encoded_kvs_decodes_as_standard_message() {
        let served = served::etcdserverpb::RangeResponse {
            header: Some(served::etcdserverpb::ResponseHeader { revision: 9, ..Default::default() }),
            kvs: vec![EncodedKeyValue::from(&pair()), EncodedKeyValue::default()],
            more: true,
            count: 2,
        };
        let plain = etcdserverpb::RangeResponse::decode(&*served.encode_to_vec()).unwrap();
        assert_eq!(plain.kvs, [pair(), KeyValue::default()]);
        assert_eq!(plain.header.unwrap().revision, 9);
        assert!(plain.more);
        assert_eq!(plain.count, 2);
    }

    #[test]
    fn standard_range_response_round_trips_with_kvs_left_encoded() {
        let plain = etcdserverpb::RangeResponse { kvs: vec![pair(), pair()], count: 2, ..Default::default() };
        let served = served::etcdserverpb::RangeResponse::decode(Bytes::from(plain.encode_to_vec())).unwrap();
        assert_eq!(served.encode_to_vec(), plain.encode_to_vec());
        assert_eq!(served.kvs[1].decode().unwrap(), pair());
        assert_eq!(served.kvs[0].as_bytes(), &pair().encode_to_vec());
    }

    #[test]
    fn watch_event_with_pre_encoded_kv_decodes_as_standard_message() {
        let served = served::mvccpb::Event {
            r#type: served::mvccpb::event::EventType::Delete.into(),
            kv: Some(EncodedKeyValue::from(&pair())),
            prev_kv: None,
        };
        let plain = mvccpb::Event::decode(&*served.encode_to_vec()).unwrap();
        assert_eq!(plain.kv, Some(pair()));
        assert_eq!(plain.prev_kv, None);
    }

    #[test]
    fn unknown_protobuf_fields_are_preserved() {
        let mut encoding = BytesMut::from(&*pair().encode_to_vec());
        encoding::fixed64::encode(100, &8, &mut encoding);
        encoding::fixed32::encode(101, &4, &mut encoding);
        let read = <EncodedKeyValue as Message>::decode(encoding.clone().freeze()).unwrap();
        assert_eq!(read.into_bytes(), encoding);
    }

    #[test]
    fn truncated_key_value_fails_to_decode() {
        let encoded = pair().encode_to_vec();
        assert!(<EncodedKeyValue as Message>::decode(&encoded[..encoded.len() - 1]).is_err());
        let mut fixed = Vec::new();
        encoding::fixed64::encode(100, &8, &mut fixed);
        assert!(<EncodedKeyValue as Message>::decode(&fixed[..fixed.len() - 1]).is_err());
    }

    #[test]
    fn merge_overwrites_only_fields_that_are_present() {
        let mut pair_in_parts =
            EncodedKeyValue::from(&KeyValue { version: 1, key: Bytes::from_static(b"k"), ..Default::default() });
        let later = KeyValue { version: 2, ..Default::default() };
        pair_in_parts.merge(&*later.encode_to_vec()).unwrap();
        let read = pair_in_parts.decode().unwrap();
        assert_eq!((read.version, &*read.key), (2, b"k".as_slice()));
    }
}
