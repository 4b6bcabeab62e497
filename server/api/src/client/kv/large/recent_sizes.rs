//! Remembers the sizes of large ranges for a moment. A transaction that lists many keys only if its compare fails would
//! otherwise count them at every attempt.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::served::etcdserverpb as pb;
use quorate_store::{ReadSize, Store};
use tokio::time::Instant;

const MAX_RANGES: usize = 32;
/// Nothing accounts for the memory of these ranges.
const MAX_KEY_BYTES: usize = 4 << 10;
/// A size stays valid for this multiple of the time that it took to measure, but at most for `MAX_AGE`.
const AGE_FACTOR: u32 = 50;
const MAX_AGE: Duration = Duration::from_millis(500);

/// Each range has its size and its expiry.
#[derive(Default)]
pub struct RecentSizes(Mutex<VecDeque<(pb::RangeRequest, ReadSize, Instant)>>);

impl RecentSizes {
    /// Never blocks.
    pub(super) fn try_size(&self, store: &Store, range: &pb::RangeRequest) -> Option<ReadSize> {
        store.try_read_size(range).or_else(|| {
            let (now, sizes) = (Instant::now(), self.0.lock());
            sizes.iter().find(|(known, _, expiry)| now < *expiry && known == range).map(|(_, size, _)| *size)
        })
    }

    pub(super) fn size(&self, store: &Store, range: &pb::RangeRequest) -> ReadSize {
        self.try_size(store, range).unwrap_or_else(|| {
            let (started, size) = (Instant::now(), store.read_size(range));
            if range.key.len().max(range.range_end.len()) > MAX_KEY_BYTES {
                return size;
            }
            // The request's keys may be slices of a large message.
            let [key, range_end] = [&range.key, &range.range_end].map(|key| key.to_vec().into());
            let range = pb::RangeRequest { key, range_end, ..range.clone() };
            let mut sizes = self.0.lock();
            sizes.push_front((range, size, started + MAX_AGE.min(AGE_FACTOR * started.elapsed())));
            sizes.truncate(MAX_RANGES);
            size
        })
    }
}
