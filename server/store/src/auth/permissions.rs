//! A user's effective permissions: the merged key ranges of all its roles.

use std::collections::BTreeMap;

use crate::kv::index::KeyRange;

use bytes::Bytes;
use quorate_proto::authpb::{Permission, Role, User, permission::Type};

use super::store::ROOT;

/// The permissions of one user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Permissions {
    pub is_root: bool,
    pub read: Ranges,
    pub write: Ranges,
}

impl Permissions {
    pub fn new(user: &User, roles: &BTreeMap<String, Role>, counts: impl Fn(&Permission) -> bool) -> Self {
        let (mut read, mut write) = (Vec::new(), Vec::new());
        let granted = user.roles.iter().filter_map(|role| roles.get(role)).flat_map(|role| &role.key_permission);
        for permission in granted.filter(|permission| counts(permission)) {
            let range = Range::new(&permission.key, &permission.range_end);
            match Type::try_from(permission.perm_type) {
                Ok(Type::Read) => read.push(range),
                Ok(Type::Write) => write.push(range),
                Ok(Type::Readwrite) => {
                    read.push(range.clone());
                    write.push(range);
                }
                // An unknown type of permission allows nothing.
                Err(_) => {}
            }
        }
        Self {
            is_root: user.roles.iter().any(|role| role == ROOT),
            read: Ranges::merged(read),
            write: Ranges::merged(write),
        }
    }
}

/// The key range `[start, end)`. An `end` of `None` means unbounded.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Range {
    start: Bytes,
    end: Option<Bytes>,
}

impl Range {
    fn new(key: &Bytes, range_end: &[u8]) -> Self {
        let end = match range_end {
            // A single key: the range ends at the next possible key.
            [] => Some([key, &[0][..]].concat().into()),
            [0] => None,
            _ => Some(Bytes::copy_from_slice(range_end)),
        };
        Self { start: key.clone(), end }
    }

    fn reaches(&self, end: Option<&Bytes>) -> bool {
        match (&self.end, end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(end)) => own >= end,
        }
    }
}

/// Ranges in ascending order. They neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Range>);

impl Ranges {
    fn merged(mut ranges: Vec<Range>) -> Self {
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        let mut merged: Vec<Range> = Vec::with_capacity(ranges.len());
        for range in ranges {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| *end >= range.start) => {
                    if !last.reaches(range.end.as_ref()) {
                        last.end = range.end;
                    }
                }
                _ => merged.push(range),
            }
        }
        Self(merged)
    }

    /// Returns true if these ranges contain every key of a request's range.
    pub fn cover(&self, key: &Bytes, range_end: &[u8]) -> bool {
        let requested = Range::new(key, range_end);
        let before = self.0.partition_point(|range| range.start <= requested.start);
        let Some(range) = before.checked_sub(1).and_then(|index| self.0.get(index)) else { return false };
        range.end.as_ref().is_none_or(|end| *end > requested.start) && range.reaches(requested.end.as_ref())
    }

    /// Returns the parts of a request's range that these ranges contain.
    pub fn intersect(&self, key: &Bytes, range_end: &[u8]) -> Vec<KeyRange> {
        let requested = Range::new(key, range_end);
        let parts = self.0.iter().map(|range| {
            let end = if range.reaches(requested.end.as_ref()) { &requested.end } else { &range.end };
            KeyRange::new(std::cmp::max(&range.start[..], &key[..]), end.as_deref().unwrap_or(&[0]))
        });
        parts.filter(|part| !part.is_empty()).collect()
    }
}

/// Returns true if etcd allows a permission with this range: the key isn't empty, and the range can contain a key.
/// Before 3.5.8, etcd stored other permissions too. They grant nothing.
pub fn is_grantable(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || range_end[..] == [0] || key < range_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(given: &[(&'static str, &'static str)]) -> Ranges {
        Ranges::merged(
            given.iter().map(|(key, end)| Range::new(&Bytes::from_static(key.as_bytes()), end.as_bytes())).collect(),
        )
    }

    #[track_caller]
    fn check(
        given: &[(&'static str, &'static str)],
        covered: &[(&'static str, &'static str)],
        uncovered: &[(&'static str, &'static str)],
    ) {
        let ranges = ranges(given);
        for (key, end) in covered {
            assert!(ranges.cover(&Bytes::from_static(key.as_bytes()), end.as_bytes()), "[{key}, {end})");
        }
        for (key, end) in uncovered {
            assert!(!ranges.cover(&Bytes::from_static(key.as_bytes()), end.as_bytes()), "[{key}, {end})");
        }
    }

    #[test]
    fn permission_covers_only_keys_within_its_range() {
        check(&[("b", "")], &[("b", "")], &[("a", ""), ("b\0", ""), ("b", "c"), ("b", "\0"), ("c", "")]);
        check(&[("b", "d")], &[("b", ""), ("c", ""), ("b", "d"), ("c", "cz")], &[("d", ""), ("a", "c"), ("c", "e")]);
        check(&[("b", "\0")], &[("b", ""), ("z", ""), ("c", "\0"), ("b", "x")], &[("a", ""), ("a", "\0")]);
    }

    #[test]
    fn adjacent_permissions_merge_but_gaps_stay_denied() {
        check(&[("a", "b"), ("b", "c")], &[("a", "c")], &[]);
        check(&[("b", "c"), ("a", "b"), ("c", "\0")], &[("a", "\0")], &[]);
        check(&[("a", "b"), ("b\0", "c")], &[("a", "b"), ("b\0", "c")], &[("a", "c"), ("b", "")]);
        check(&[("a", "z"), ("b", "c")], &[("b", "y")], &[]);
        check(&[], &[], &[("a", "")]);
    }
}
