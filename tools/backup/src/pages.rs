//! Divides a range of keys into requests whose responses have a moderate size.

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use tonic::{Code, Status};

/// A range can only be limited by its number of keys, so that number is adapted to get pages of this size.
const PAGE_BYTES: usize = 2 << 20;
const PAGE_KEYS_MAX: usize = 2048;

/// The request for the next page.
pub struct Pages(RangeRequest);

impl Pages {
    /// With a `revision` of 0, each page is read at the latest revision.
    pub fn new(key: Bytes, range_end: Bytes, revision: i64) -> Self {
        Self(RangeRequest { key, range_end, revision, limit: 8, ..RangeRequest::default() })
    }

    pub fn request(&self) -> RangeRequest {
        self.0.clone()
    }

    /// Moves on to the keys after `page`. Returns false if there are none.
    pub fn advance(&mut self, page: &RangeResponse) -> bool {
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return false };
        self.0.key = [&last.key[..], &[0]].concat().into();
        let fitting = page.kvs.len() * PAGE_BYTES / page.encoded_len();
        self.0.limit = fitting.min(4 * page.kvs.len()).clamp(1, PAGE_KEYS_MAX) as i64;
        true
    }

    /// Returns whether to repeat the request, which is smaller now, because its response may have been too large.
    pub fn shrink_after(&mut self, status: &Status) -> bool {
        status.code() == Code::OutOfRange && std::mem::replace(&mut self.0.limit, 1) > 1
    }
}
