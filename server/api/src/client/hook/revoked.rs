//! The keys that a lease revocation will delete.

use bytes::Bytes;
use quorate_activity::{Access, KeyRange};
use quorate_store::LeaseKeys;

/// More keys than an audit record lists. A lease may have millions, and a client retries its request at each member.
const MAX_LISTED_KEYS: usize = 8192;

#[derive(Default)]
pub(super) struct RevokedKeys {
    pub(super) count: usize,
    /// The first keys, and one range that covers any others.
    pub(super) ranges: Vec<KeyRange>,
}

impl RevokedKeys {
    pub(super) fn new(mut keys: LeaseKeys<'_>) -> Self {
        let count = keys.len();
        let deleted = |key: &Bytes, range_end| KeyRange { access: Access::Delete, key: key.clone(), range_end };
        let mut ranges: Vec<_> = keys.by_ref().take(MAX_LISTED_KEYS).map(|key| deleted(key, Bytes::new())).collect();
        if let Some(first) = keys.next() {
            ranges.push(deleted(first, [&keys.next_back().unwrap_or(first)[..], &[0]].concat().into()));
        }
        Self { count, ranges }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn one_range_covers_keys_beyond_limit() {
        let keys: BTreeSet<Bytes> = (10_000..30_000).map(|key| key.to_string().into()).collect();
        let RevokedKeys { count, ranges } = RevokedKeys::new(keys.iter());
        let [rest] = &ranges[MAX_LISTED_KEYS..] else { panic!("{} ranges", ranges.len()) };
        assert_eq!((count, &rest.key[..], &rest.range_end[..]), (20_000, &b"18192"[..], &b"29999\0"[..]));
    }
}
