//! Prefix-compressed sorted keys.

use std::cmp::Ordering;
use std::ops::Range;

use super::growth;

/// Sorted byte strings in one buffer. Their common prefix is stored once, followed by the rest of each string in order.
///
/// The keys of Kubernetes have long common prefixes (`/registry/pods/<namespace>/…`), so a leaf takes little more
/// memory than the suffixes of its keys. A search compares slices of the buffer and allocates nothing.
#[derive(Debug, Default)]
pub struct PackedKeys {
    bytes: Vec<u8>,
    suffixes: Vec<Suffix>,
    shared: u32,
}

/// Locates a key's suffix in the buffer. It starts where the previous suffix ends, or after the common prefix.
#[derive(Debug, Clone, Copy)]
struct Suffix {
    /// The first four bytes of the suffix. They decide most comparisons without reading the buffer.
    head: u32,
    /// End offset of the suffix in the buffer. 32 bits suffice: a node holds `leaf::MAX_BYTES` of keys or a few longer
    /// keys, and the request size limit bounds the key length.
    end: u32,
}

impl PackedKeys {
    pub fn len(&self) -> usize {
        self.suffixes.len()
    }

    /// Returns the number of bytes in the buffer.
    pub fn packed_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the size of the keys without prefix compression, an upper bound on their packed size.
    pub fn unpacked_bytes(&self) -> usize {
        self.bytes.len() + self.shared().len() * self.len()
    }

    pub fn heap_bytes(&self) -> usize {
        self.bytes.capacity() + self.suffixes.capacity() * size_of::<Suffix>()
    }

    /// Returns the common prefix of all keys.
    pub fn shared(&self) -> &[u8] {
        &self.bytes[..self.shared as usize]
    }

    /// Returns key `i` without the common prefix.
    pub fn suffix(&self, i: usize) -> &[u8] {
        &self.bytes[self.start(i)..self.suffixes[i].end as usize]
    }

    pub fn key(&self, i: usize) -> Vec<u8> {
        [self.shared(), self.suffix(i)].concat()
    }

    /// Returns the position of `key` as `Ok`. If it isn't here, returns the position for inserting it as `Err`.
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let shared = self.shared();
        let Some(suffix) = key.strip_prefix(shared) else {
            return Err(if key < shared { 0 } else { self.len() });
        };
        let head = head(suffix);
        let is_below = |i: usize| match self.suffixes[i].head.cmp(&head) {
            Ordering::Equal => self.suffix(i) < suffix,
            order => order.is_lt(),
        };
        // Keys often arrive in order, so try the end first.
        if self.suffixes.is_empty() || is_below(self.len() - 1) {
            return Err(self.len());
        }
        // This loop has no early exit, so that it compiles to conditional moves. A branch misprediction costs more than
        // one more comparison.
        let (mut low, mut len) = (0, self.len() - 1);
        while len > 0 {
            let half = len / 2;
            let middle = low + half;
            let below = is_below(middle);
            low = if below { middle + 1 } else { low };
            len = if below { len - half - 1 } else { half };
        }
        if self.suffixes[low].head == head && self.suffix(low) == suffix { Ok(low) } else { Err(low) }
    }

    /// Returns the number of keys that are less than `bound`.
    pub fn lower_bound(&self, bound: &[u8]) -> usize {
        self.search(bound).unwrap_or_else(|at| at)
    }

    /// Inserts `key` at position `i`, which must be the result of `search`.
    pub fn insert(&mut self, i: usize, key: &[u8]) {
        if self.suffixes.is_empty() {
            // A single key is stored as the common prefix. Later keys shorten the prefix to the part that they share.
            let end = key.len() as u32;
            *self = Self { bytes: key.to_vec(), suffixes: vec![Suffix { head: 0, end }], shared: end };
            return;
        }
        let common = common_prefix(key, self.shared());
        if common < self.shared().len() {
            *self = Self::gather(&[(self, 0..self.len())], common);
        }
        let suffix = &key[common..];
        let (start, old_len) = (self.start(i), self.bytes.len());
        growth::reserve(&mut self.bytes, suffix.len());
        self.bytes.resize(old_len + suffix.len(), 0);
        self.bytes.copy_within(start..old_len, start + suffix.len());
        self.bytes[start..start + suffix.len()].copy_from_slice(suffix);
        growth::reserve(&mut self.suffixes, 1);
        self.suffixes.insert(i, Suffix { head: head(suffix), end: start as u32 });
        for later in &mut self.suffixes[i..] {
            later.end += suffix.len() as u32;
        }
    }

    pub fn remove(&mut self, i: usize) {
        let (start, end) = (self.start(i), self.suffixes[i].end);
        self.bytes.drain(start..end as usize);
        self.suffixes.remove(i);
        for later in &mut self.suffixes[i..] {
            later.end -= end - start as u32;
        }
    }

    /// Returns a copy of the keys in `range`. It has the longest possible prefix and no unused memory.
    pub fn slice(&self, range: Range<usize>) -> Self {
        if range.is_empty() {
            return Self::default();
        }
        let (first, last) = (self.suffix(range.start), self.suffix(range.end - 1));
        Self::gather(&[(self, range)], self.shared().len() + common_prefix(first, last))
    }

    /// Adds the keys of `next`. They must be greater than all keys in this list.
    pub fn append(&mut self, next: &Self) {
        if next.len() == 0 {
            return;
        }
        if self.len() == 0 {
            *self = next.slice(0..next.len());
            return;
        }
        let common = common_prefix(&self.key(0), &next.key(next.len() - 1));
        *self = Self::gather(&[(self, 0..self.len()), (next, 0..next.len())], common);
    }

    /// Returns the position at which a split gives two parts of about the same size in bytes. Both parts have at least
    /// one key.
    pub fn middle_by_bytes(&self) -> usize {
        let half = (self.bytes.len() + self.shared().len()) / 2;
        self.suffixes.partition_point(|suffix| suffix.end as usize <= half).clamp(1, self.len() - 1)
    }

    fn start(&self, i: usize) -> usize {
        match i {
            0 => self.shared as usize,
            _ => self.suffixes[i - 1].end as usize,
        }
    }

    /// Packs keys from several lists under a common prefix of `shared` bytes. All keys must have this prefix. The first
    /// range must not be empty.
    fn gather(parts: &[(&Self, Range<usize>)], shared: usize) -> Self {
        let keys = || parts.iter().flat_map(|(from, range)| range.clone().map(|i| [from.shared(), from.suffix(i)]));
        let plain: usize = keys().map(|[prefix, suffix]| prefix.len() + suffix.len() - shared).sum();
        let mut packed = Self {
            bytes: Vec::with_capacity(shared + plain),
            suffixes: Vec::with_capacity(parts.iter().map(|(_, range)| range.len()).sum()),
            shared: shared as u32,
        };
        for [prefix, suffix] in keys() {
            let skip = if packed.bytes.is_empty() { 0 } else { shared };
            packed.bytes.extend_from_slice(prefix.get(skip..).unwrap_or_default());
            packed.bytes.extend_from_slice(&suffix[skip.saturating_sub(prefix.len())..]);
            let start = packed.suffixes.last().map_or(shared, |before| before.end as usize);
            packed.suffixes.push(Suffix { head: head(&packed.bytes[start..]), end: packed.bytes.len() as u32 });
        }
        packed
    }
}

/// Returns the shortest string that is greater than `left` and not greater than `right`. `left` must be less than
/// `right`.
pub fn separator(left: &[u8], right: &[u8]) -> Vec<u8> {
    right[..common_prefix(left, right) + 1].to_vec()
}

/// Returns the first four bytes, zero-padded, as a big-endian integer. It preserves byte order, but different strings
/// may tie.
fn head(bytes: &[u8]) -> u32 {
    match bytes.first_chunk() {
        Some(chunk) => u32::from_be_bytes(*chunk),
        None => (0..4).fold(0, |head, i| head << 8 | u32::from(bytes.get(i).copied().unwrap_or(0))),
    }
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}
