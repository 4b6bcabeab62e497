//! Splits a response into sections that are encoded lazily, in order. Key-value pairs aren't copied until their section
//! is encoded.

use std::collections::VecDeque;
use std::vec;

use bytes::BytesMut;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::response_op::Response as Op;

/// Response message that may contain many or large key-value pairs.
pub trait KvResponse: Message + Clone + Default + 'static {
    /// Calls `visit` with each list of key-value pairs in the message.
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue]));

    fn into_sections(self) -> Sections;

    fn pairs(&self) -> usize {
        let mut count = 0;
        self.visit_kvs(&mut |pairs| count += pairs.len());
        count
    }

    fn pair_bytes(&self) -> usize {
        let mut bytes = 0;
        self.visit_kvs(&mut |pairs| bytes += pairs.iter().map(|pair| pair.as_bytes().len()).sum::<usize>());
        bytes
    }
}

#[derive(Clone, Default)]
pub struct Sections {
    /// Encoded size of all sections, including those that have already been encoded.
    bytes: usize,
    sections: VecDeque<Section>,
}

#[derive(Clone)]
enum Section {
    Encoded(Vec<u8>),
    /// Key-value pairs of the repeated protobuf field with this tag.
    Pairs(u32, vec::IntoIter<EncodedKeyValue>),
}

impl Sections {
    fn from_message(message: &impl Message) -> Self {
        Self::encoded(message.encode_to_vec())
    }

    fn encoded(message: Vec<u8>) -> Self {
        Self { bytes: message.len(), sections: [Section::Encoded(message)].into() }
    }

    fn fields(tag: u32, pairs: Vec<EncodedKeyValue>) -> Self {
        let bytes = pairs.iter().map(|pair| field_bytes(tag, pair)).sum();
        Self { bytes, sections: [Section::Pairs(tag, pairs.into_iter())].into() }
    }

    /// Converts these sections to a field of another message.
    fn into_field(self, tag: u32) -> Self {
        let mut start = Vec::new();
        encode_key(tag, WireType::LengthDelimited, &mut start);
        encode_varint(self.bytes as u64, &mut start);
        Self::encoded(start).chain(self)
    }

    fn chain(mut self, other: Self) -> Self {
        self.bytes += other.bytes;
        for section in other.sections {
            match (self.sections.back_mut(), section) {
                (Some(Section::Encoded(before)), Section::Encoded(next)) => before.extend_from_slice(&next),
                (_, section) => self.sections.push_back(section),
            }
        }
        self
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of pairs that have not been encoded.
    pub fn pairs(&self) -> usize {
        let pairs = |section: &Section| if let Section::Pairs(_, pairs) = section { pairs.len() } else { 0 };
        self.sections.iter().map(pairs).sum()
    }

    /// Encodes the next sections into the frame, up to `frame_bytes`. A larger section gets a frame of its own.
    pub fn encode(&mut self, frame: &mut BytesMut, frame_bytes: usize) {
        frame.reserve(frame_bytes.saturating_sub(frame.len()));
        while let Some(section) = self.sections.front_mut() {
            match section {
                Section::Encoded(encoded) => {
                    if !frame.is_empty() && frame.len() + encoded.len() > frame_bytes {
                        return;
                    }
                    frame.extend_from_slice(encoded);
                }
                Section::Pairs(tag, pairs) => {
                    while let Some(pair) = pairs.as_slice().first() {
                        if !frame.is_empty() && frame.len() + field_bytes(*tag, pair) > frame_bytes {
                            return;
                        }
                        encode_key(*tag, WireType::LengthDelimited, frame);
                        encode_varint(pair.as_bytes().len() as u64, frame);
                        frame.extend_from_slice(pair.as_bytes());
                        pairs.next();
                    }
                }
            }
            self.sections.pop_front();
        }
    }
}

fn field_bytes(tag: u32, pair: &EncodedKeyValue) -> usize {
    let bytes = pair.as_bytes().len();
    key_len(tag) + encoded_len_varint(bytes as u64) + bytes
}

// Protobuf allows any order of fields. The pairs come after all other fields.

impl KvResponse for pb::RangeResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        visit(&self.kvs);
    }

    fn into_sections(mut self) -> Sections {
        let pairs = std::mem::take(&mut self.kvs);
        Sections::from_message(&self).chain(Sections::fields(2, pairs))
    }
}

impl KvResponse for pb::PutResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        visit(self.prev_kv.as_slice());
    }

    fn into_sections(mut self) -> Sections {
        let pair = self.prev_kv.take();
        Sections::from_message(&self).chain(Sections::fields(2, pair.into_iter().collect()))
    }
}

impl KvResponse for pb::DeleteRangeResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        visit(&self.prev_kvs);
    }

    fn into_sections(mut self) -> Sections {
        let pairs = std::mem::take(&mut self.prev_kvs);
        Sections::from_message(&self).chain(Sections::fields(3, pairs))
    }
}

impl KvResponse for pb::TxnResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        for operation in &self.responses {
            match &operation.response {
                Some(Op::ResponseRange(response)) => response.visit_kvs(visit),
                Some(Op::ResponsePut(response)) => response.visit_kvs(visit),
                Some(Op::ResponseDeleteRange(response)) => response.visit_kvs(visit),
                Some(Op::ResponseTxn(response)) => response.visit_kvs(visit),
                None => {}
            }
        }
    }

    fn into_sections(mut self) -> Sections {
        let operations = std::mem::take(&mut self.responses);
        operations.into_iter().fold(Sections::from_message(&self), |before, operation| {
            let operation = match operation.response {
                Some(Op::ResponseRange(response)) => response.into_sections().into_field(1),
                Some(Op::ResponsePut(response)) => response.into_sections().into_field(2),
                Some(Op::ResponseDeleteRange(response)) => response.into_sections().into_field(3),
                Some(Op::ResponseTxn(response)) => response.into_sections().into_field(4),
                None => Sections::default(),
            };
            before.chain(operation.into_field(3))
        })
    }
}
