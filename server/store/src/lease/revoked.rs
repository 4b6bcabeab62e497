//! The keys that a lease revocation deletes.

use bytes::Bytes;

use super::LeaseKeys;

/// More keys than an audit record lists. A lease may have millions, and a client retries its request at each member.
const MAX_LISTED_KEYS: usize = 8192;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct RevokedKeys {
    pub count: usize,
    /// The first keys, and one range that covers any others, as `key` and `range_end`.
    pub ranges: Vec<(Bytes, Bytes)>,
}

impl RevokedKeys {
    pub fn new(mut keys: LeaseKeys<'_>) -> Self {
        let count = keys.len();
        let mut ranges: Vec<_> = keys.by_ref().take(MAX_LISTED_KEYS).map(|key| (key.clone(), Bytes::new())).collect();
        if let Some(first) = keys.next() {
            ranges.push((first.clone(), [&keys.next_back().unwrap_or(first)[..], &[0]].concat().into()));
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
        assert_eq!((count, &rest.0[..], &rest.1[..]), (20_000, &b"18192"[..], &b"29999\0"[..]));
    }
}
