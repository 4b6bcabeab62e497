//! The in-memory representation of one source revision.

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use tokio::sync::OwnedSemaphorePermit;

/// Memory limit for buffering one source revision, which a large range delete can exceed. Beyond it, each sequence of
/// deleted keys is reduced to its first key, last key and count.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// A complete revision of the source.
#[derive(Debug, Default)]
pub(super) struct SourceRevision {
    pub(super) number: i64,
    /// The puts and deletes in the source's order, which affects the KV hash.
    pub(super) parts: Vec<Operation>,
    /// Size of the keys and values, including overhead.
    pub(super) bytes: usize,
    /// Backpressure permit for this revision's share of the queue's memory. Released on drop.
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operation {
    Put(KeyValue),
    Delete(DeleteRun),
}

/// A run of consecutive deletes with ascending keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeleteRun {
    pub(super) first: Bytes,
    pub(super) last: Bytes,
    pub(super) count: usize,
    /// All keys, or empty if the revision is too large.
    pub(super) keys: Vec<Bytes>,
}

impl SourceRevision {
    pub(super) fn new(number: i64) -> Self {
        Self { number, ..Self::default() }
    }

    pub(super) fn put(&mut self, pair: KeyValue) {
        self.bytes += size_of::<Operation>() + pair.key.len() + pair.value.len();
        self.parts.push(Operation::Put(pair));
    }

    pub(super) fn delete(&mut self, key: Bytes) {
        let bytes = size_of::<Bytes>() + key.len();
        let fits = self.bytes + bytes <= BYTES_MAX;
        if let Some(Operation::Delete(run)) = self.parts.last_mut()
            && run.last < key
        {
            run.count += 1;
            if fits && !run.keys.is_empty() {
                self.bytes += bytes;
                run.keys.push(key.clone());
            }
            run.last = key;
        } else {
            self.bytes += size_of::<Operation>() + bytes;
            let keys = vec![key.clone()];
            self.parts.push(Operation::Delete(DeleteRun { first: key.clone(), last: key, count: 1, keys }));
        }
        if !fits {
            self.drop_key_lists();
        }
    }

    fn drop_key_lists(&mut self) {
        for part in &mut self.parts {
            if let Operation::Delete(run) = part
                && run.count > 1
            {
                self.bytes -= run.keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum::<usize>();
                run.keys = Vec::new();
                // The keys may be slices of large responses. Copying them frees the responses' memory.
                (run.first, run.last) = (Bytes::copy_from_slice(&run.first), Bytes::copy_from_slice(&run.last));
            }
        }
    }

    /// Returns the number of operations, if deletions aren't coalesced into ranges.
    pub(super) fn operations(&self) -> usize {
        let operations = |part: &Operation| match part {
            Operation::Put(_) => 1,
            Operation::Delete(run) => run.count,
        };
        self.parts.iter().map(operations).sum()
    }

    pub(super) fn puts(&self) -> impl DoubleEndedIterator<Item = &KeyValue> {
        self.parts.iter().filter_map(|part| match part {
            Operation::Put(pair) => Some(pair),
            Operation::Delete(_) => None,
        })
    }

    pub(super) fn delete_runs(&self) -> impl Iterator<Item = &DeleteRun> {
        self.parts.iter().filter_map(|part| match part {
            Operation::Put(_) => None,
            Operation::Delete(run) => Some(run),
        })
    }

    /// Returns whether the revision writes or deletes this key. For a mass delete whose key list was discarded to save
    /// memory, every key between the first and the last counts as deleted.
    pub(super) fn touches(&self, key: &Bytes) -> bool {
        self.puts().any(|pair| pair.key == *key) || self.delete_runs().any(|run| run.touches(key))
    }
}

impl DeleteRun {
    fn touches(&self, key: &Bytes) -> bool {
        match self.keys.as_slice() {
            [] => self.first <= *key && *key <= self.last,
            keys => keys.binary_search(key).is_ok(),
        }
    }

    /// Returns whether the key list was dropped to save memory.
    pub(super) fn has_dropped_keys(&self) -> bool {
        self.keys.len() < self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_of_ascending_keys_are_grouped() {
        let mut revision = SourceRevision::new(5);
        for key in ["a", "b", "d", "c"] {
            revision.delete(Bytes::from_static(key.as_bytes()));
        }
        revision.put(KeyValue { key: "x".into(), ..KeyValue::default() });
        revision.delete("y".into());
        let counts: Vec<usize> = revision.delete_runs().map(|run| run.count).collect();
        assert_eq!((counts, revision.operations()), (vec![3, 1, 1], 6));
        assert!(revision.touches(&"d".into()) && revision.touches(&"x".into()) && !revision.touches(&"bb".into()));
    }

    #[test]
    fn oversized_revision_drops_list_of_deleted_keys() {
        let mut revision = SourceRevision::new(5);
        let many = BYTES_MAX / 100;
        for number in 0..many {
            revision.delete(format!("{number:0100}").into());
        }
        let runs: Vec<&DeleteRun> = revision.delete_runs().collect();
        assert!(revision.bytes < 1000, "{}", revision.bytes);
        assert!(runs.len() == 1 && runs[0].count == many && runs[0].has_dropped_keys());
        assert_eq!(runs[0].last, format!("{:0100}", many - 1));
    }
}
