//! The linearizability checker: a reference history of all keys, against which members and client responses are
//! checked.
//!
//! A revision is recorded when the first member applies it. It must then be identical on every member, so no
//! acknowledged write can be lost. Every response carries a revision, so no search for a linearization is needed. Two
//! rules suffice:
//!
//! 1. A response matches the history at its revision.
//! 2. Its revision is at least that of every response received before its request was sent.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::policy::{Quota, QuotaStatus};
use quorate_store::watch::{Event, Frame, Kind, Range};

/// A change of a key.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    pub key: Bytes,
    /// `None` if the key was deleted.
    pub pair: Option<KeyValue>,
}

impl Change {
    pub fn from_event(event: &Event) -> Result<Self, String> {
        match event.kind {
            Kind::Put => Self::decode(Kind::Put, &event.kv),
            Kind::Delete => Ok(Self { key: event.key.clone(), pair: None }),
        }
    }

    /// Decodes an event as a client gets it.
    pub fn decode(kind: Kind, kv: &Bytes) -> Result<Self, String> {
        let pair = KeyValue::decode(kv.clone()).map_err(|error| error.to_string())?;
        Ok(Self { key: pair.key.clone(), pair: (kind == Kind::Put).then_some(pair) })
    }
}

#[derive(Default)]
pub struct History {
    revisions: BTreeMap<i64, Vec<Change>>,
    /// The versions of each key with their revisions, oldest first.
    keys: BTreeMap<Bytes, Vec<(i64, Option<KeyValue>)>>,
    /// Revision at which each value was written. Clients write no value twice.
    values: BTreeMap<Bytes, i64>,
    /// Values of writes that were reported as definitely failed. They must never appear in the history.
    rejected_values: BTreeSet<Bytes>,
    /// The highest revision of any response so far.
    acked_revision: i64,
    /// The highest compact revision of all members so far.
    compacted: i64,
}

impl History {
    /// Returns the newest revision that any member has applied. An empty store is at revision 1.
    pub fn latest_revision(&self) -> i64 {
        self.revisions.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    pub fn record_compaction(&mut self, revision: i64) {
        self.compacted = self.compacted.max(revision);
    }

    /// Returns the lowest revision that a response may have if its request is sent now.
    pub fn acked_revision(&self) -> i64 {
        self.acked_revision
    }

    /// Records a revision that a member has applied.
    pub fn record(&mut self, frame: &Frame) -> Result<(), String> {
        let revision = frame.revision;
        let changes = frame.events.iter().map(Change::from_event).collect::<Result<Vec<_>, _>>()?;
        if let Some(known) = self.revisions.get(&revision) {
            let is_same = *known == changes;
            return is_same.then_some(()).ok_or_else(|| {
                format!("it has applied {changes:?} at revision {revision}, and another member {known:?}")
            });
        }
        if revision != self.latest_revision() + 1 {
            return Err(format!("it has applied revision {revision} after {}", self.latest_revision()));
        }
        for Change { key, pair } in &changes {
            if let Some(pair) = pair {
                self.check_versions(pair, revision)?;
                // A transaction may write the same value to several keys.
                let first = self.values.insert(pair.value.clone(), revision).filter(|first| *first != revision);
                if let Some(first) = first {
                    return Err(format!("{:?} was written at revision {first} and again at {revision}", pair.value));
                }
                if self.rejected_values.contains(&pair.value) {
                    return Err(format!("{:?} was written, but the client was told that it wasn't", pair.value));
                }
            }
            self.keys.entry(key.clone()).or_default().push((revision, pair.clone()));
        }
        self.revisions.insert(revision, changes);
        Ok(())
    }

    /// Checks a revision that a member has already compacted. Compaction may have dropped some of its changes, so the
    /// remaining ones need only be a subset of those in the reference history.
    pub fn check_compacted(&self, frame: &Frame) -> Result<(), String> {
        let revision = frame.revision;
        let known = self.revisions.get(&revision).map(Vec::as_slice).unwrap_or_default();
        let rest = frame.events.iter().map(Change::from_event).collect::<Result<Vec<_>, _>>()?;
        rest.iter().all(|change| known.contains(change)).then_some(()).ok_or_else(|| {
            format!("it has {rest:?} at the compacted revision {revision}, and another member {known:?}")
        })
    }

    /// Checks a put's create revision, mod revision and version against the key's previous version.
    fn check_versions(&self, pair: &KeyValue, revision: i64) -> Result<(), String> {
        let previous = self.at(&pair.key, revision - 1);
        let (created, version) =
            previous.map_or((revision, 1), |previous| (previous.create_revision, previous.version + 1));
        let is_valid = (pair.create_revision, pair.mod_revision, pair.version) == (created, revision, version);
        is_valid.then_some(()).ok_or_else(|| {
            format!("{pair:?} was written at revision {revision}, but must have version {version}, and create revision {created}")
        })
    }

    /// Returns the key-value pair of `key` at `revision`.
    pub fn at(&self, key: &Bytes, revision: i64) -> Option<&KeyValue> {
        let versions = self.keys.get(key)?;
        let count = versions.partition_point(|(at, _)| *at <= revision);
        versions[..count].last()?.1.as_ref()
    }

    /// Returns the usage of a quota's prefix at `revision`, after a compaction at `compacted`.
    pub fn recount(&self, quota: Quota, compacted: i64, revision: i64) -> QuotaStatus {
        let (mut keys, mut bytes, mut all_bytes) = (0, 0, 0);
        for (key, versions) in self.keys.iter().filter(|(key, _)| key.starts_with(&quota.prefix)) {
            let size = |pair: &KeyValue| (key.len() + pair.value.len()) as u64;
            let later = versions.iter().filter(|(at, _)| (compacted + 1..=revision).contains(at));
            all_bytes += self.at(key, compacted).map_or(0, size);
            all_bytes += later.map(|(_, pair)| pair.as_ref().map_or(key.len() as u64, size)).sum::<u64>();
            if let Some(pair) = self.at(key, revision) {
                keys += 1;
                bytes += size(pair);
            }
        }
        QuotaStatus { quota: Some(quota), keys, bytes, history_bytes: all_bytes - bytes }
    }

    /// Checks an acknowledged write: `revision` must set exactly `keys` to `value`, which is `None` for a deletion.
    pub fn check_write(&self, keys: &[Bytes], value: Option<&Bytes>, revision: i64) -> Result<(), String> {
        let changes = self.revisions.get(&revision).map(Vec::as_slice).unwrap_or_default();
        let has_value = |change: &Change| change.pair.as_ref().map(|pair| &pair.value) == value;
        let is_valid = changes.iter().all(has_value) && changes.iter().map(|change| &change.key).eq(keys);
        is_valid.then_some(()).ok_or_else(|| {
            format!("the response says that revision {revision} changed {keys:?} to {value:?}, but it is {changes:?}")
        })
    }

    /// Checks that a read returned the state of `keys` at `revision`. This also checks that transactions are atomic.
    pub fn check_read(&self, keys: &[Bytes], found: &[KeyValue], revision: i64) -> Result<(), String> {
        let expected = keys.iter().filter_map(|key| self.at(key, revision));
        found.iter().eq(expected.clone()).then_some(()).ok_or_else(|| {
            let expected: Vec<&KeyValue> = expected.collect();
            format!("the response says that {keys:?} were {found:?} at revision {revision}, but they were {expected:?}")
        })
    }

    /// Checks that `pairs` is the entire keyspace at `revision`, in key order.
    pub fn check_keyspace(&self, revision: i64, pairs: &[KeyValue]) -> Result<(), String> {
        let keys: Vec<Bytes> = self.keys.keys().cloned().collect();
        self.check_read(&keys, pairs, revision)
    }

    /// Checks real-time order. `before` is the highest revision of any response before the request was sent. A read
    /// must reach it, and a write must exceed it.
    pub fn check_order(&self, before: i64, revision: i64, has_changed: bool) -> Result<(), String> {
        let min_revision = before + i64::from(has_changed);
        (revision >= min_revision).then_some(()).ok_or_else(|| {
            format!("the response has revision {revision}, but there was one with revision {before} before the request")
        })
    }

    pub fn record_response(&mut self, revision: i64) {
        self.acked_revision = self.acked_revision.max(revision);
    }

    /// Records that the write of `value` was reported as definitely failed. Returns an error if it was applied.
    pub fn record_rejected_write(&mut self, value: &Bytes) -> Result<(), String> {
        if let Some(revision) = self.values.get(value) {
            return Err(format!(
                "the client was told that {value:?} wasn't written, but it was, at revision {revision}"
            ));
        }
        self.rejected_values.insert(value.clone());
        Ok(())
    }

    /// Returns the first revision at or after `from` that changes a key in `range`, along with those changes.
    pub fn next_in(&self, range: &Range, from: i64) -> Option<(i64, Vec<&Change>)> {
        self.revisions.range(from..).find_map(|(revision, changes)| {
            let changes: Vec<&Change> = changes.iter().filter(|change| range.contains(&change.key)).collect();
            (!changes.is_empty()).then_some((*revision, changes))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    /// Returns version 1 of the key `k`, created at `revision`.
    fn pair(value: &str, revision: i64) -> KeyValue {
        let (create_revision, mod_revision) = (revision, revision);
        KeyValue { key: bytes("k"), value: bytes(value), create_revision, mod_revision, version: 1, lease: 0 }
    }

    /// Returns a frame that puts a pair, or deletes the key.
    fn frame(revision: i64, pair: Option<&KeyValue>) -> Frame {
        let (kind, kv) = match pair {
            Some(pair) => (Kind::Put, pair.encode_to_vec().into()),
            None => (Kind::Delete, Bytes::new()),
        };
        Frame {
            revision,
            gap: None,
            events: Box::new([Event { kind, key: bytes("k"), kv, create: false, prev: None }]),
        }
    }

    fn history() -> History {
        let mut history = History::default();
        for (revision, value) in [(2, Some("a")), (3, None), (4, Some("b")), (5, None)] {
            let pair = value.map(|value| pair(value, revision));
            history.record(&frame(revision, pair.as_ref())).unwrap();
        }
        history
    }

    #[test]
    fn detects_diverging_skipped_and_duplicate_writes() {
        let mut history = history();
        history.record(&frame(3, None)).unwrap();
        history.record_rejected_write(&bytes("r")).unwrap();
        for (revision, value, reason) in
            [(4, "c", "another member"), (7, "c", "after 5"), (6, "a", "again"), (6, "r", "was told")]
        {
            let error = history.record(&frame(revision, Some(&pair(value, revision)))).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn compacted_revision_must_be_subset_of_recorded_changes() {
        let history = history();
        let (nothing, written) = (Frame { revision: 2, gap: None, events: Box::new([]) }, pair("a", 2));
        assert!(
            history.check_compacted(&nothing).is_ok() && history.check_compacted(&frame(2, Some(&written))).is_ok()
        );
        assert!(history.check_compacted(&frame(2, None)).is_err() && history.check_compacted(&frame(6, None)).is_err());
    }

    #[test]
    fn detects_wrong_revisions_and_versions() {
        let right = pair("c", 6);
        for wrong in [
            KeyValue { create_revision: 4, ..right.clone() },
            KeyValue { mod_revision: 5, ..right.clone() },
            KeyValue { version: 2, ..right.clone() },
        ] {
            assert!(history().record(&frame(6, Some(&wrong))).is_err(), "{wrong:?}");
        }
        let (mut history, next) =
            (history(), KeyValue { value: bytes("d"), mod_revision: 7, version: 2, ..right.clone() });
        history.record(&frame(6, Some(&right))).unwrap();
        history.record(&frame(7, Some(&next))).unwrap();
    }

    #[test]
    fn detects_non_linearizable_responses() {
        let mut history = history();
        let (keys, other, first, second) = ([bytes("k")], [bytes("k"), bytes("l")], pair("a", 2), pair("b", 4));
        for (found, revision, is_valid) in [
            (None, 1, true),
            (Some(&first), 2, true),
            (None, 3, true),
            (Some(&second), 4, true),
            (Some(&first), 3, false),
            (None, 4, false),
        ] {
            let found: Vec<KeyValue> = found.into_iter().cloned().collect();
            assert_eq!(history.check_read(&keys, &found, revision).is_ok(), is_valid, "{found:?} at {revision}");
            assert_eq!(history.check_keyspace(revision, &found).is_ok(), is_valid, "{found:?} at {revision}");
        }
        let (a, b) = (bytes("a"), bytes("b"));
        assert!(history.check_write(&keys, Some(&b), 4).is_ok() && history.check_write(&keys, None, 3).is_ok());
        assert!(history.check_write(&keys, Some(&b), 6).is_err(), "a lost write");
        assert!(history.check_write(&keys, Some(&a), 4).is_err(), "another client's revision");
        assert!(history.check_write(&other, Some(&b), 4).is_err(), "half of a transaction");
        assert!(history.record_rejected_write(&a).is_err(), "a write that was denied");
        history.record_response(4);
        assert!(history.check_order(history.acked_revision(), 4, false).is_ok());
        assert!(
            history.check_order(history.acked_revision(), 4, true).is_err()
                && history.check_order(4, 3, false).is_err()
        );
    }

    #[test]
    fn next_in_returns_first_change_in_key_range() {
        let history = history();
        let next = |key: &str, from| history.next_in(&Range::Key(bytes(key)), from).map(|(revision, _)| revision);
        assert_eq!((next("k", 1), next("k", 3), next("k", 6), next("other", 1)), (Some(2), Some(3), None, None));
    }
}
