//! The range of keys that a request selects.

/// The keys that etcd's `key` and `range_end` select together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    start: Box<[u8]>,
    end: End,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum End {
    /// Only `start` itself.
    Single,
    /// All keys from `start` on.
    Unbounded,
    /// All keys from `start` on that are less than this key. The range is empty if this key isn't greater than `start`.
    Before(Box<[u8]>),
}

impl KeyRange {
    /// Converts `key` and `range_end` by etcd's rules. An empty `range_end` selects only `key`. A zero byte selects all
    /// keys from `key` on. Any other value is the exclusive end, so the range is empty if it isn't greater than `key`.
    pub fn new(key: &[u8], range_end: &[u8]) -> Self {
        let end = match range_end {
            [] => End::Single,
            [0] => End::Unbounded,
            end => End::Before(end.into()),
        };
        Self { start: key.into(), end }
    }

    /// Returns the range of all keys.
    pub fn all() -> Self {
        Self { start: Box::default(), end: End::Unbounded }
    }

    /// Returns the range of the keys that start with `prefix`.
    pub fn with_prefix(prefix: &[u8]) -> Self {
        // No client can write the empty key, but a restore with a bumped revision leaves a placeholder there.
        let start: &[u8] = if prefix.is_empty() { &[0] } else { prefix };
        Self::new(start, &quorate_format::prefix_end(prefix))
    }

    /// Returns the key if the range is a single key.
    pub fn single(&self) -> Option<&[u8]> {
        matches!(self.end, End::Single).then_some(&*self.start)
    }

    /// Returns the smallest key that can be in the range.
    pub fn start(&self) -> &[u8] {
        &self.start
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Single => key == &*self.start,
            End::Unbounded => key >= &*self.start,
            End::Before(end) => key >= &*self.start && key < &**end,
        }
    }

    /// Returns the part of the range after `key`, for resuming an ascending scan.
    pub fn after(&self, key: &[u8]) -> Self {
        let next = [key, &[0]].concat().into_boxed_slice();
        match &self.end {
            _ if key < &*self.start => self.clone(),
            End::Single => Self { end: End::Before(next.clone()), start: next },
            end => Self { start: next, end: end.clone() },
        }
    }

    /// Returns the part of the range before `key`, for resuming a descending scan.
    pub fn before(&self, key: &[u8]) -> Self {
        match &self.end {
            End::Single if key > &*self.start => self.clone(),
            End::Before(end) if key >= &**end => self.clone(),
            _ => Self { start: self.start.clone(), end: End::Before(key.into()) },
        }
    }

    /// Returns the inclusive start and the exclusive end for a search of the tree. `None` means that the range has no
    /// end. This doesn't work for a single key, which the tree looks up instead.
    pub(super) fn bounds(&self) -> (&[u8], Option<&[u8]>) {
        match &self.end {
            End::Single | End::Unbounded => (&self.start, None),
            End::Before(end) => (&self.start, Some(end)),
        }
    }

    /// Returns true if the range can't contain any key.
    pub fn is_empty(&self) -> bool {
        matches!(&self.end, End::Before(end) if **end <= *self.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_end_follows_etcd_rules() {
        let keys: [&[u8]; 6] = [b"\0", b"a", b"a\0", b"ab", b"b", b"c"];
        let selected = |key: &[u8], end: &[u8]| -> Vec<&[u8]> {
            let range = KeyRange::new(key, end);
            keys.into_iter().filter(|k| range.contains(k)).collect()
        };
        assert_eq!(selected(b"a", b""), [b"a"]);
        assert_eq!(selected(b"a", b"b"), [b"a" as &[u8], b"a\0", b"ab"]);
        assert_eq!(selected(b"ab", b"\0"), [b"ab" as &[u8], b"b", b"c"]);
        assert_eq!(selected(b"\0", b"\0").len(), 6);
        assert!(selected(b"b", b"a").is_empty() && selected(b"b", b"b").is_empty());
        assert!(KeyRange::new(b"b", b"b").is_empty() && !KeyRange::new(b"b", b"").is_empty());
    }

    #[test]
    fn empty_prefix_selects_all_keys_but_empty_one() {
        assert_eq!(KeyRange::with_prefix(b""), KeyRange::new(b"\0", b"\0"));
    }

    #[test]
    fn after_and_before_exclude_given_key() {
        let range = KeyRange::new(b"a", b"c");
        assert!(!range.after(b"b").contains(b"b") && range.after(b"b").contains(b"b\0"));
        assert!(!range.after(b"b").contains(b"c"));
        assert!(!range.before(b"b").contains(b"b") && range.before(b"b").contains(b"az"));
        assert!(!KeyRange::new(b"b", b"\0").before(b"d").contains(b"a"));
        assert!(KeyRange::new(b"b", b"").after(b"b").is_empty());
        assert!(KeyRange::new(b"b", b"").before(b"b").is_empty());
    }
}
