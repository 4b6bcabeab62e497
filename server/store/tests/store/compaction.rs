//! Tests of MVCC compaction and of HashKV across compactions.

use proptest::prelude::*;

use super::{
    model::{Action, actions, to_request},
    *,
};
use quorate_store::{
    backend::{Backend, Batch, Engine, Family, RocksEngine, RowVisitor, View},
    kv::{
        hash::HashKv,
        row::{KeyValueRef, RowKey},
    },
};

fn for_each_row(view: &dyn View, mut each: impl FnMut(&[u8], &[u8])) {
    let mut visit = |key: &[u8], value: &[u8]| {
        each(key, value);
        std::ops::ControlFlow::Continue(())
    };
    view.scan(Family::Key, &[], None, &mut visit).unwrap();
}

fn rows(view: &dyn View) -> Vec<String> {
    let mut rows = Vec::new();
    for_each_row(view, |key, _| rows.push(format!("{:?}", RowKey::parse(key).unwrap())));
    rows
}

#[test]
fn compaction_rejects_compacted_or_future_revision() {
    on_each_backend(|mut subject| {
        for value in ["1", "2", "3"] {
            subject.put("a", value);
        }
        assert_eq!(subject.apply(compact(5)), Err(RequestError::FutureRevision));
        let Ok(Response::Compaction(response)) = subject.apply(compact(3)) else { panic!() };
        assert_eq!(response.header.unwrap().revision, 4);
        assert_eq!(subject.apply(compact(3)), Err(RequestError::Compacted));
        assert_eq!(subject.store.compact_revision(), 3);
        let at = |revision| pb::RangeRequest { revision, ..range("a", "") };
        assert_eq!(request_error(subject.store.range(&at(2))), RequestError::Compacted);
        assert_eq!(string(&pairs(&subject.range(at(3)).kvs)[0].value), "2");
    });
}

#[test]
fn compaction_keeps_live_keys_and_tombstones_at_compact_revision() {
    let memory = MemoryBackend::default();
    let mut subject = TestStore::on(&memory);
    subject.put("stays", "1"); // revision 2
    subject.put("changes", "1"); // revision 3
    subject.put("goes", "1"); // revision 4
    subject.put("changes", "2"); // revision 5
    subject.delete("goes", ""); // revision 6
    subject.put("changes", "3"); // revision 7
    subject.compact(6);
    assert_eq!(rows(&memory), ["2_0", "5_0", "6_0t", "7_0"]);
    subject.put("stays", "2"); // revision 8
    subject.compact(8);
    assert_eq!(rows(&memory), ["7_0", "8_0"]);
    assert_eq!(subject.value("changes").unwrap(), "3");
}

#[test]
fn compaction_removes_all_rows_of_revoked_lease() {
    let directory = tempfile::tempdir().unwrap();
    for backend in [RocksEngine.open(directory.path(), &options()).unwrap(), Arc::new(MemoryBackend::default())] {
        let mut subject = TestStore::new(Store::open_on(backend.clone(), options()).unwrap());
        subject.grant(7);
        for round in 0..3 {
            for key in 0..20 {
                subject.apply(put_leased(&format!("key-{key}"), &format!("{round}"), 7)).unwrap();
            }
        }
        subject.apply(revoke(7)).unwrap();
        let last = subject.put("end", "1");
        subject.compact(last);
        assert_eq!(subject.range(range("\0", "\0")).count, 1);
        assert_eq!(rows(&*backend), [format!("{last}_0")]);
        let only = subject.store.size().in_use;
        assert_eq!(only, TestStore::in_memory().store.size().in_use + 4096);
    }
}

#[test]
fn multi_step_compaction_batch_removes_all_rows() {
    let memory = MemoryBackend::default();
    let options = Options { compaction_batch_rows: 1000, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(memory.clone()), options).unwrap());
    for value in 0..200 {
        subject.put("a", &value.to_string());
    }
    let hash = subject.store.hash_kv(201).unwrap().hash;
    subject.compact(201);
    assert_eq!(rows(&memory), ["201_0"]);
    assert_eq!(subject.store.hash_kv(201).unwrap().hash, hash);
}

/// A backend that fails to look up rows by their keys.
struct UnreadableBackend(MemoryBackend);

impl View for UnreadableBackend {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.0.get(family, key)
    }

    fn rows(&self, _: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        Err(Error::File { path: "table".into(), source: std::io::Error::other("fails on purpose") })
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.0.scan(family, from, to, each)
    }
}

impl Backend for UnreadableBackend {
    fn snapshot(&self) -> Box<dyn View + '_> {
        self.0.snapshot()
    }

    fn wait_writable(&self) -> Result<(), Error> {
        self.0.wait_writable()
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        self.0.write(batch)
    }

    fn flush(&self) -> Result<(), Error> {
        self.0.flush()
    }

    fn compact(&self) -> Result<(), Error> {
        self.0.compact()
    }

    fn checkpoint(&self, dir: &Path) -> Result<u64, Error> {
        self.0.checkpoint(dir)
    }

    fn discard(&self) {
        self.0.discard();
    }
}

#[test]
fn compaction_read_error_does_not_resurrect_deleted_key() {
    let memory = MemoryBackend::default();
    let mut subject = TestStore::on(&memory);
    subject.put("goes", "1"); // revision 2
    subject.put("stays", "1"); // revision 3
    subject.compact(3);
    drop(subject);

    let mut subject = TestStore::new(Store::open_on(Arc::new(UnreadableBackend(memory.clone())), options()).unwrap());
    subject.txn(pb::TxnRequest { success: vec![delete_op("goes", "")], ..Default::default() }); // revision 4
    subject.put("stays", "2"); // revision 5
    subject.compact(5);
    drop(subject);

    assert_eq!(rows(&memory), ["5_0"]);
    assert_eq!(TestStore::on(&memory).get("goes"), None);
}

#[test]
fn revision_survives_restart_after_last_key_is_compacted() {
    let memory = MemoryBackend::default();
    let mut subject = TestStore::on(&memory);
    subject.put("a", "1");
    subject.delete("a", "");
    subject.compact(3);
    let mut subject = TestStore::on(&memory);
    assert_eq!((subject.store.revision(), subject.store.compact_revision()), (3, 3));
    assert_eq!(subject.put("a", "2"), 4);
    assert_eq!(subject.get("a").unwrap().version, 1);
}

/// Calculates the HashKV by etcd's rules in the simplest way, from a copy of all rows ever written.
fn expected_hash(history: &[(Vec<u8>, Bytes)], compacted: i64, revision: i64) -> u32 {
    let mut hash = crc32c::crc32c(b"key");
    for (key, value) in history {
        let row = RowKey::parse(key).unwrap();
        if row.revision().main > revision || (row.revision().main == compacted && row.is_tombstone()) {
            continue;
        }
        if row.revision().main <= compacted {
            let name = KeyValueRef::parse(value).unwrap().key;
            let newest = history.iter().rev().find(|(key, value)| {
                RowKey::parse(key).unwrap().revision().main <= revision
                    && KeyValueRef::parse(value).unwrap().key == name
            });
            if row.is_tombstone() || newest.unwrap().0 != *key {
                continue;
            }
        }
        hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
    }
    hash
}

#[test]
fn compaction_hash_equals_hash_kv_before_compaction() {
    let hashing = Options { compaction_hashes: true, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), hashing).unwrap());
    let mut expected = Vec::new();
    for round in 0..12 {
        for key in ["a", "b", "c", "d"] {
            subject.put(key, &format!("{round}"));
        }
        subject.delete("b", "");
        let revision = subject.store.revision() - 2;
        expected.insert(0, subject.store.hash_kv(revision).unwrap());
        subject.compact(revision);
    }
    let stored = subject.store.compaction_hashes();
    let fields = |hash: &HashKv| (hash.hash, hash.compact_revision, hash.hash_revision);
    assert_eq!(stored.iter().map(fields).collect::<Vec<_>>(), expected.iter().take(10).map(fields).collect::<Vec<_>>());
}

#[test]
fn queued_compactions_are_hashed_separately() {
    let hashing = Options { compaction_hashes: true, ..options() };
    let memory = MemoryBackend::default();
    let mut subject = TestStore::new(Store::open_on(Arc::new(memory), hashing).unwrap());
    for round in 0..9 {
        subject.put("a", &format!("{round}"));
    }
    // Apply all three in one batch, so that they are waiting when the compactor begins.
    subject.apply_all([3, 5, 8].map(compact).to_vec());
    subject.wait_compaction(8);
    let spans: Vec<_> =
        subject.store.compaction_hashes().iter().map(|hash| (hash.compact_revision, hash.hash_revision)).collect();
    assert_eq!(spans, [(5, 8), (3, 5), (-1, 3)]);
}

#[test]
fn hash_kv_matches_etcd_before_and_after_compaction() {
    let (memory, uncompacted) = (MemoryBackend::default(), MemoryBackend::default());
    let (mut subject, mut copy) = (TestStore::on(&memory), TestStore::on(&uncompacted));
    let mut both = |request: pb::InternalRaftRequest| {
        copy.apply(request.clone()).unwrap();
        subject.apply(request).unwrap();
    };
    for round in 0..4 {
        for key in ["a", "b", "c"] {
            both(put(key, &format!("{round}")));
        }
        both(delete("b", ""));
    }
    let mut history = Vec::new();
    for_each_row(&uncompacted, |key, value| {
        history.push((key.to_vec(), Bytes::copy_from_slice(value)));
    });
    assert_eq!(history.len(), 16);
    for revision in 2..=17 {
        let hash = subject.store.hash_kv(revision).unwrap();
        assert_eq!(
            (hash.hash, hash.compact_revision, hash.hash_revision),
            (expected_hash(&history, -1, revision), -1, revision)
        );
    }
    for (before, compacted) in [(-1, 5), (5, 8), (8, 9), (9, 17)] {
        subject.compact(compacted);
        assert_eq!(request_error(subject.store.hash_kv(compacted - 1)), RequestError::Compacted);
        for revision in compacted..=17 {
            let hash = subject.store.hash_kv(revision).unwrap();
            // At the compact revision, the hash is the one from before the compaction.
            let from = if revision == compacted { before } else { compacted };
            assert_eq!(
                (hash.hash, hash.compact_revision, hash.revision),
                (expected_hash(&history, from, revision), from, 17),
                "{compacted} {revision}"
            );
        }
        // For the current revision, the hash doesn't include compacted rows.
        assert_eq!(subject.store.hash_kv(0).unwrap().hash, expected_hash(&history, compacted, 17));
    }
    assert_eq!(request_error(subject.store.hash_kv(18)), RequestError::FutureRevision);
}

/// One of several stores that apply the same entries, but remove compacted rows in different steps.
struct Member {
    memory: MemoryBackend,
    options: Options,
    subject: Option<TestStore>,
}

impl Member {
    fn new(options: Options) -> Self {
        let mut member = Self { memory: MemoryBackend::default(), options, subject: None };
        member.restart();
        member
    }

    fn restart(&mut self) {
        // Close the old store first, because two compactors would remove each other's rows.
        self.subject = None;
        let opened = Store::open_on(Arc::new(self.memory.clone()), self.options.clone());
        self.subject = Some(TestStore::new(opened.unwrap()));
    }

    fn subject(&mut self) -> &mut TestStore {
        self.subject.as_mut().unwrap()
    }

    /// Returns the hash, its compact revision and the revision up to which it was calculated.
    fn hash(&mut self, revision: i64) -> (u32, i64, i64) {
        let hash = self.subject().store.hash_kv(revision).unwrap();
        (hash.hash, hash.compact_revision, hash.hash_revision)
    }
}

fn members() -> [Member; 4] {
    let pause = Duration::from_secs(3600);
    [
        Member::new(options()),
        Member::new(Options { compaction_hashes: true, ..options() }),
        // With such a long pause, the compactor executes only one step after each start.
        Member::new(Options { compaction_pause: pause, ..options() }),
        Member::new(Options { compaction_pause: pause, compaction_batch_rows: 1, ..options() }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn hash_kv_at_compact_revision_never_changes(
        actions in actions(60),
        restarts in proptest::collection::vec(0..4_usize, 60),
    ) {
        let mut members = members();
        let mut stored = None;
        for (action, restarted) in actions.iter().zip(restarts) {
            let store = &members[0].subject().store;
            let (now, compacted) = (store.revision(), store.compact_revision());
            let compaction = match action {
                Action::Compact(revision) if *revision > compacted.max(0) && *revision <= now => Some(*revision),
                _ => None,
            };
            if let Some(revision) = compaction {
                stored = Some(members[0].hash(revision));
            }
            for member in &mut members {
                let _ = member.subject().apply(to_request(action));
            }
            if let Some(revision) = compaction {
                prop_assert!(members.iter_mut().all(|member| Some(member.hash(revision)) == stored), "at once");
                members[0].subject().wait_compaction(revision);
                members[0].subject().store.defragment().unwrap();
            }
            members[restarted].restart();
            if let Some(stored) = stored {
                for (number, member) in members.iter_mut().enumerate() {
                    prop_assert_eq!(member.hash(stored.2), stored, "member {}", number);
                }
            }
        }
        let store = &members[0].subject().store;
        for revision in store.compact_revision().max(1)..=store.revision() {
            let hash = members[0].hash(revision);
            prop_assert!(members.iter_mut().all(|member| member.hash(revision) == hash), "revision {}", revision);
        }
    }
}

#[test]
fn hash_kv_is_stable_when_compaction_removes_last_key() {
    on_each_backend(|mut subject| {
        subject.put("a", "1"); // revision 2
        subject.put("b", "1"); // revision 3
        subject.compact(2);
        subject.delete("a", "c"); // revision 4
        let hash = subject.store.hash_kv(4).unwrap();
        subject.compact(4);
        assert_eq!(subject.store.hash_kv(4).unwrap(), hash);
        subject.store.defragment().unwrap();
        assert_eq!(subject.store.hash_kv(4).unwrap(), hash);
    });
}

#[test]
fn reclaimable_bytes_are_what_each_compaction_frees() {
    let mut subject = TestStore::in_memory();
    // More keys than one lock covers, and more revisions than are kept apart.
    for number in 0..3000 {
        let key = format!("key-{}", number % 1300);
        subject.put(&key, &"x".repeat(number % 500));
        if number % 7 == 0 {
            subject.delete(&key, "");
        }
    }
    let (sizes, before) = (subject.store.reclaimable().unwrap(), subject.store.size().in_use);
    assert_eq!((sizes.live_bytes + sizes.history_bytes()) as i64, before);
    for bytes in [1, sizes.history_bytes() / 2, sizes.history_bytes()] {
        let revision = sizes.revision_that_frees(bytes).unwrap();
        subject.compact(revision);
        subject.wait_compaction(revision);
        let freed = before - subject.store.size().in_use;
        // The size is rounded to pages.
        assert!(freed.abs_diff(sizes.freed_at(revision) as i64) < 4096, "{freed} at {revision}");
    }
    assert_eq!(subject.store.reclaimable().unwrap().history_bytes(), 0);
}
