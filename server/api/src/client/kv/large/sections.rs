//! Splits a response into sections that are encoded lazily, in order. Key-value pairs aren't copied until their section
//! is encoded.

use std::collections::VecDeque;
use std::{mem, vec};

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_machine::threads;
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::response_op::Response as Op;
use quorate_store::{StoredPairs, page_len};
use tonic::Status;

use super::MANY_PAIRS;
use crate::client::kv::read_limiter::ReadLimiter;
use crate::memory::Reservation;
use crate::status;

/// The pair with the key `?`. It marks the place of each list of pairs, unless the list is empty.
pub const PLACEHOLDER: &[u8] = b"\x0a\x01?";

type Stored = vec::IntoIter<StoredPairs>;

/// Response message that may contain many or large key-value pairs.
pub trait KvResponse: Message + Clone + Default + 'static {
    /// Calls `visit` with each list of key-value pairs in the message.
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue]));

    /// Moves each list of pairs into a section, and leaves a [`PLACEHOLDER`]. Each range takes an entry of `stored`.
    fn take_sections(&mut self, stored: &mut Stored) -> Sections;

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

#[derive(Default)]
pub struct Sections {
    /// Encoded size of all sections.
    bytes: usize,
    pub(super) list: VecDeque<Section>,
    pub(super) reservation: Option<Reservation>,
}

pub enum Section {
    Encoded(Vec<u8>),
    /// Key-value pairs of the protobuf field with this tag.
    Pairs(u32, Pairs),
}

pub enum Pairs {
    Buffered(vec::IntoIter<EncodedKeyValue>),
    Stored(StoredPairs),
}

impl Pairs {
    pub(super) async fn next_page(&mut self, reads: &ReadLimiter) -> Result<Option<Vec<EncodedKeyValue>>, Status> {
        let page: Vec<_> = match self {
            Self::Buffered(pairs) => {
                let len = page_len(pairs.as_slice().iter().map(|pair| pair.as_bytes().len()));
                pairs.take(len).collect()
            }
            Self::Stored(pairs) => {
                let mut moved = mem::take(pairs);
                let (page, rest) = reads.run(move || (moved.next_page(), moved)).await?;
                *pairs = rest;
                page.map_err(status::store)?
            }
        };
        Ok((!page.is_empty()).then_some(page))
    }
}

impl Drop for Pairs {
    fn drop(&mut self) {
        if let Self::Buffered(pairs) = self
            && pairs.len() > MANY_PAIRS
        {
            let rest = mem::take(pairs);
            threads::clean_up(|| drop(rest));
        }
    }
}

impl Sections {
    fn from_message(message: &impl Message) -> Self {
        Self::encoded(message.encode_to_vec())
    }

    fn encoded(message: Vec<u8>) -> Self {
        Self::new(message.len(), Section::Encoded(message))
    }

    fn new(bytes: usize, section: Section) -> Self {
        Self { bytes, list: [section].into(), reservation: None }
    }

    fn buffered(tag: u32, pairs: Vec<EncodedKeyValue>) -> Self {
        let bytes = pairs.iter().map(|pair| field_bytes(tag, pair)).sum();
        Self::new(bytes, Section::Pairs(tag, Pairs::Buffered(pairs.into_iter())))
    }

    /// Appends `pairs`, and puts their placeholder into `field`.
    fn with_pairs(self, pairs: Self, field: impl FnOnce(EncodedKeyValue)) -> Self {
        if pairs.bytes == 0 {
            return self;
        }
        field(Bytes::from_static(PLACEHOLDER).into());
        self.chain(pairs)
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
        for section in other.list {
            match (self.list.back_mut(), section) {
                (Some(Section::Encoded(before)), Section::Encoded(next)) => before.extend_from_slice(&next),
                (_, section) => self.list.push_back(section),
            }
        }
        self
    }

    pub fn bytes(&self) -> usize {
        self.bytes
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

    fn take_sections(&mut self, stored: &mut Stored) -> Sections {
        let pairs = match stored.next().filter(|pairs| pairs.count() > 0) {
            Some(pairs) => Sections::new(pairs.encoded_bytes(), Section::Pairs(2, Pairs::Stored(pairs))),
            None => Sections::buffered(2, mem::take(&mut self.kvs)),
        };
        Sections::from_message(self).with_pairs(pairs, |pair| self.kvs.push(pair))
    }
}

impl KvResponse for pb::RangeStreamResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        self.range_response.iter().for_each(|chunk| chunk.visit_kvs(visit));
    }

    fn take_sections(&mut self, stored: &mut Stored) -> Sections {
        self.range_response.as_mut().map(|chunk| chunk.take_sections(stored).into_field(1)).unwrap_or_default()
    }
}

impl KvResponse for pb::PutResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        visit(self.prev_kv.as_slice());
    }

    fn take_sections(&mut self, _: &mut Stored) -> Sections {
        let pairs = Sections::buffered(2, self.prev_kv.take().into_iter().collect());
        Sections::from_message(self).with_pairs(pairs, |pair| self.prev_kv = Some(pair))
    }
}

impl KvResponse for pb::DeleteRangeResponse {
    fn visit_kvs(&self, visit: &mut dyn FnMut(&[EncodedKeyValue])) {
        visit(&self.prev_kvs);
    }

    fn take_sections(&mut self, _: &mut Stored) -> Sections {
        let pairs = Sections::buffered(3, mem::take(&mut self.prev_kvs));
        Sections::from_message(self).with_pairs(pairs, |pair| self.prev_kvs.push(pair))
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

    fn take_sections(&mut self, stored: &mut Stored) -> Sections {
        let start = Sections::from_message(&Self { responses: Vec::new(), ..*self });
        self.responses.iter_mut().fold(start, |before, operation| {
            let operation = match &mut operation.response {
                Some(Op::ResponseRange(response)) => response.take_sections(stored).into_field(1),
                Some(Op::ResponsePut(response)) => response.take_sections(stored).into_field(2),
                Some(Op::ResponseDeleteRange(response)) => response.take_sections(stored).into_field(3),
                Some(Op::ResponseTxn(response)) => response.take_sections(stored).into_field(4),
                None => Sections::default(),
            };
            before.chain(operation.into_field(3))
        })
    }
}
