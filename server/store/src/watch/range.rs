//! The range of keys that a watcher watches.

use bytes::Bytes;

/// A single key, or a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Range {
    Key(Bytes),
    /// Keys with `start <= key < end`. `None` means that the range has no end.
    Span {
        start: Bytes,
        end: Option<Bytes>,
    },
}

impl Range {
    /// Converts the `key` and `range_end` of a request. An empty key means the smallest key, which is a zero byte. An
    /// empty `range_end` means a single key, and a zero byte means that the range has no end. Returns `None` if the
    /// range can't contain any key.
    pub fn from_request(key: Bytes, range_end: Bytes) -> Option<Self> {
        let key = if key.is_empty() { Bytes::from_static(&[0]) } else { key };
        match &range_end[..] {
            [] => Some(Self::Key(key)),
            [0] => Some(Self::Span { start: key, end: None }),
            end if key >= end => None,
            _ => Some(Self::Span { start: key, end: Some(range_end) }),
        }
    }

    /// Returns the `key` and `range_end` that select this range.
    pub fn as_request(&self) -> (&Bytes, &[u8]) {
        match self {
            Self::Key(key) => (key, &[]),
            Self::Span { start, end } => (start, end.as_deref().unwrap_or(&[0])),
        }
    }

    pub(super) fn is_all_keys(&self) -> bool {
        matches!(self, Self::Span { start, end: None } if start[..] == [0])
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => only == key,
            Self::Span { start, end } => start <= key && end.as_ref().is_none_or(|end| key < end),
        }
    }
}

/// The lowest and the highest of some keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyBounds {
    lowest: Vec<u8>,
    highest: Vec<u8>,
}

impl KeyBounds {
    pub fn new(key: &[u8]) -> Self {
        Self { lowest: key.to_vec(), highest: key.to_vec() }
    }

    pub fn add(&mut self, key: &[u8]) {
        if *key < *self.lowest {
            key.clone_into(&mut self.lowest);
        } else if *key > *self.highest {
            key.clone_into(&mut self.highest);
        }
    }

    pub fn overlaps(&self, range: &Range) -> bool {
        let (start, _) = range.as_request();
        range.contains(&self.lowest) || (&*self.lowest..=&*self.highest).contains(&&**start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static [u8], end: &'static [u8]) -> Option<Range> {
        Range::from_request(Bytes::from_static(key), Bytes::from_static(end))
    }

    #[test]
    fn empty_range_end_selects_single_key() {
        let range = range(b"a", b"").unwrap();
        assert!(range.contains(b"a"));
        assert!(!range.contains(b"aa"));
    }

    #[test]
    fn zero_byte_range_end_is_unbounded() {
        let range = range(b"b", b"\0").unwrap();
        assert!(!range.contains(b"a"));
        assert!(range.contains(b"b"));
        assert!(range.contains(b"\xff\xff"));
    }

    #[test]
    fn empty_key_means_smallest_key() {
        assert_eq!(range(b"", b""), Some(Range::Key(Bytes::from_static(b"\0"))));
        assert!(range(b"", b"\0").unwrap().contains(b"\0"));
    }

    #[test]
    fn empty_or_inverted_range_is_rejected() {
        assert_eq!(range(b"b", b"b"), None);
        assert_eq!(range(b"b", b"a"), None);
    }
}
