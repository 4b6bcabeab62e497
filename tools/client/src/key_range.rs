//! Key ranges, in etcd's `key` and `range_end` convention.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use quorate_format::prefix_end;

use crate::failure::Failure;

/// A key and the end of its range. An empty end means the key alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    pub key: Bytes,
    pub range_end: Bytes,
}

const ZERO: Bytes = Bytes::from_static(b"\0");

pub fn to_bytes(arg: &OsStr) -> Bytes {
    Bytes::copy_from_slice(arg.as_bytes())
}

/// Returns the smallest key greater than `key`.
pub fn next_key(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

impl KeyRange {
    /// Builds a range from the arguments and flags of `get` and `del`.
    pub fn from_args(key: &OsStr, end: Option<&OsStr>, prefix: bool, from_key: bool) -> Result<Self, Failure> {
        if prefix && from_key {
            return Err(Failure::bad_args("`--prefix` and `--from-key` cannot be set at the same time, choose one"));
        }
        let key = to_bytes(key);
        if let Some(end) = end {
            if prefix || from_key {
                return Err(Failure::bad_args(
                    "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
                ));
            }
            return Ok(Self { key, range_end: to_bytes(end) });
        }
        Ok(if prefix {
            Self::with_prefix(key)
        } else if from_key {
            Self { key: if key.is_empty() { ZERO } else { key }, range_end: ZERO }
        } else {
            Self::single(key)
        })
    }

    /// Returns the range that has only this key.
    pub fn single(key: Bytes) -> Self {
        Self { key, range_end: Bytes::new() }
    }

    /// Returns the range of all keys with this prefix.
    pub fn with_prefix(key: Bytes) -> Self {
        if key.is_empty() {
            return Self { key: ZERO, range_end: ZERO };
        }
        let range_end = prefix_end(&key);
        Self { key, range_end }
    }

    /// Returns the first key after the range, or `None` if the range has no end.
    pub fn end(&self) -> Option<Bytes> {
        match &self.range_end[..] {
            b"" => Some(next_key(&self.key)),
            b"\0" => None,
            _ => Some(self.range_end.clone()),
        }
    }

    /// Returns whether all keys of another range are in this one.
    pub fn includes(&self, other: &Self) -> bool {
        let ends_inside = match (self.end(), other.end()) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(own), Some(other)) => other <= own,
        };
        self.key <= other.key && ends_inside
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_prefix_selects_all_keys() {
        let all = KeyRange { key: ZERO, range_end: ZERO };
        assert_eq!(KeyRange::from_args("".as_ref(), None, true, false).unwrap(), all);
        assert_eq!(KeyRange::from_args("".as_ref(), None, false, true).unwrap(), all);
    }

    #[test]
    fn range_includes_only_its_subranges() {
        let prefix = |prefix: &'static str| KeyRange::with_prefix(prefix.into());
        let key = KeyRange::single("/a/1".into());
        for (range, other, is_inside) in [
            (prefix(""), prefix("/a/"), true),
            (prefix("/a/"), prefix("/a/"), true),
            (prefix("/a/"), key.clone(), true),
            (prefix("/a/"), prefix("/a"), false),
            (prefix("/a/"), prefix(""), false),
            (key, prefix("/a/1"), false),
        ] {
            assert_eq!(range.includes(&other), is_inside, "{range:?} {other:?}");
        }
    }
}
