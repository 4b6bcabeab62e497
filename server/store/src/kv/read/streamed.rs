//! Ranges whose pairs stay in a snapshot until the client reads them.
//!
//! A gRPC message begins with its size, and the index lacks the leases. So the rows are read twice: first for their
//! size, and then page by page. Only their revisions stay in memory, which compaction and Raft snapshots don't affect.

use std::collections::VecDeque;
use std::iter;
use std::sync::Arc;

use prost::encoding::{decode_varint, encode_varint, encoded_len_varint, key_len};
use quorate_machine::threads;
use quorate_proto::EncodedKeyValue;
use quorate_proto::served::etcdserverpb as pb;

use super::pinned::{self, PinnedRead};
use super::response::{range_response_with, revisions};
use super::selection::SelectedVersion;
use super::snapshot::Snapshot;
use crate::error::Error;
use crate::kv::revision::Revision;
use crate::shared::Shared;

/// Largest message that Go's clients accept by default. etcd's servers don't send larger ones, either.
pub const MAX_MESSAGE_BYTES: usize = i32::MAX as usize;
/// A page ends with the pair that reaches either limit.
pub const PAGE_BYTES: usize = 256 << 10;
const PAGE_PAIRS: usize = 1024;
/// The field `RangeResponse.kvs`.
const KVS_TAG: u32 = 2;

/// A response, and for each of its ranges the pairs that it lacks.
pub type Streamed<R> = (R, Vec<StoredPairs>);

/// The unread pairs of a range.
#[derive(Default)]
pub struct StoredPairs {
    snapshot: Option<Arc<Snapshot>>,
    /// The revisions of each page, as varints.
    pages: VecDeque<Box<[u8]>>,
    count: usize,
    encoded_bytes: usize,
}

pub(crate) fn range(shared: &Arc<Shared>, request: &pb::RangeRequest) -> Result<Streamed<pb::RangeResponse>, Error> {
    pinned::read(shared, |source| {
        let mut stored = Vec::new();
        Ok((range_response(source, request, &mut stored)?, stored))
    })
}

/// Adds one entry to `stored`. It is empty if the response has its pairs.
pub(crate) fn range_response(
    source: &PinnedRead<'_>,
    request: &pb::RangeRequest,
    stored: &mut Vec<StoredPairs>,
) -> Result<pb::RangeResponse, Error> {
    let mut pairs = StoredPairs::default();
    let response = range_response_with(source, request, |found| {
        let earlier = stored.iter().map(StoredPairs::encoded_bytes);
        let bytes = found.iter().map(|found| found.read_bytes).chain(earlier).sum();
        // A transaction could otherwise read the store many times, for a response that can't be sent.
        if bytes > MAX_MESSAGE_BYTES {
            return Err(Error::MessageTooLarge(bytes));
        }
        pairs = StoredPairs::new(source.snapshot, found)?;
        Ok(Vec::new())
    })?;
    stored.push(pairs);
    Ok(response)
}

impl StoredPairs {
    fn new(snapshot: &Arc<Snapshot>, mut found: Vec<SelectedVersion>) -> Result<Self, Error> {
        let packed = pages(&found).map(pack).collect();
        // In storage order, each block is read once.
        found.sort_unstable_by_key(|found| found.version.modified);
        let mut encoded_bytes = 0;
        for page in pages(&found) {
            for row in snapshot.page(&revisions(page))? {
                encoded_bytes += key_len(KVS_TAG) + encoded_len_varint(row.len() as u64) + row.len();
            }
        }
        Ok(Self { snapshot: Some(snapshot.clone()), pages: packed, count: found.len(), encoded_bytes })
    }

    /// Returns the number of pairs, including those that have been read.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the size that all pairs add to their `RangeResponse`.
    pub fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.pages.iter().map(|page| size_of_val(page) + page.len()).sum()
    }

    /// Reads the next pairs from disk. Returns none at the end.
    pub fn next_page(&mut self) -> Result<Vec<EncodedKeyValue>, Error> {
        let (Some(snapshot), Some(page)) = (&self.snapshot, self.pages.pop_front()) else { return Ok(Vec::new()) };
        Ok(snapshot.page(&unpack(&page))?.into_iter().map(EncodedKeyValue::from).collect())
    }
}

impl Drop for StoredPairs {
    fn drop(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            threads::clean_up(|| drop(snapshot));
        }
    }
}

/// Returns how many of the pairs with these sizes make the first page.
pub fn page_len(sizes: impl Iterator<Item = usize>) -> usize {
    let mut bytes = 0;
    let page = sizes.take(PAGE_PAIRS).take_while(|size| {
        let has_room = bytes < PAGE_BYTES;
        bytes += size;
        has_room
    });
    page.count()
}

fn pages(mut found: &[SelectedVersion]) -> impl Iterator<Item = &[SelectedVersion]> {
    iter::from_fn(move || {
        let len = page_len(found.iter().map(|found| found.read_bytes));
        found.split_off(..len).filter(|page| !page.is_empty())
    })
}

fn pack(page: &[SelectedVersion]) -> Box<[u8]> {
    let mut packed = Vec::new();
    for Revision { main, sub } in revisions(page) {
        encode_varint(main as u64, &mut packed);
        encode_varint(sub as u64, &mut packed);
    }
    packed.into()
}

fn unpack(mut packed: &[u8]) -> Vec<Revision> {
    let mut number = || decode_varint(&mut packed).ok().map(|number| number as i64);
    iter::from_fn(|| Some(Revision::new(number()?, number()?))).collect()
}
