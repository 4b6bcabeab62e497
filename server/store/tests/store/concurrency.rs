//! Tests of reads during writes.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use pb::response_op::Response as OpResponse;

use super::*;

const KEYS: usize = 40;

/// Stops the readers when it is dropped, even if the writer panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Writes one value to all keys in each transaction, and compacts often. Readers must always see a single value, at the
/// revision in the header. A read of the current revision must never fail because of a compaction.
fn check_atomic_reads(mut subject: TestStore, rounds: i64) {
    let all = || range("key-", "key.");
    let write = |round: i64| {
        let puts = (0..KEYS).map(|key| put_op(&format!("key-{key:02}"), &format!("{round}"))).collect();
        pb::InternalRaftRequest {
            txn: Some(pb::TxnRequest { success: puts, ..Default::default() }),
            ..Default::default()
        }
    };
    subject.apply(write(0)).unwrap();
    let done = AtomicBool::new(false);
    let check = |response: &pb::RangeResponse| {
        let pairs = pairs(&response.kvs);
        assert_eq!(pairs.len(), KEYS);
        assert!(pairs.iter().all(|pair| pair.value == pairs[0].value && pair.mod_revision == pairs[0].mod_revision));
        assert_eq!(pairs[0].mod_revision, response.header.unwrap().revision);
    };
    let handle = subject.store.clone();
    thread::scope(|scope| {
        let (store, done) = (&handle, &done);
        let _stop = StopOnDrop(done);
        scope.spawn(move || {
            while !done.load(Ordering::Acquire) {
                check(&store.range(&all()).unwrap());
            }
        });
        scope.spawn(move || {
            let twice = pb::TxnRequest { success: vec![range_op(all()), range_op(all())], ..Default::default() };
            while !done.load(Ordering::Acquire) {
                let response = store.read_txn(&twice).unwrap();
                assert_eq!(response.responses[0], response.responses[1]);
                let Some(OpResponse::ResponseRange(range)) = &response.responses[0].response else { panic!() };
                check(range);
                let pinned = range.header.unwrap().revision;
                match store.range(&pb::RangeRequest { revision: pinned, ..all() }) {
                    Ok(again) => assert_eq!(again.kvs, range.kvs),
                    Err(error) => assert!(matches!(error, Error::Rejected(RequestError::Compacted))),
                }
                store.hash_kv(0).unwrap();
            }
        });
        for round in 1..=rounds {
            subject.apply(write(round)).unwrap();
            if round % 3 == 0 {
                subject.apply(compact(subject.store.revision())).unwrap();
            }
        }
    });
    subject.wait_compaction(subject.store.compact_revision());
    check(&subject.range(all()));
}

#[test]
fn reads_are_atomic_during_writes_and_compaction() {
    let dir = tempfile::tempdir().unwrap();
    check_atomic_reads(TestStore::in_dir(dir.path()), 1500);
    check_atomic_reads(TestStore::in_memory(), 200);
}

#[test]
fn reads_succeed_during_snapshot_install() {
    let dir = tempfile::tempdir().unwrap();
    let mut leader = TestStore::in_dir(&dir.path().join("leader"));
    let names: Vec<_> = (0..3000).map(|key| format!("key-{key:04}")).collect();
    leader.apply_all(names.iter().map(|name| put(name, "1")).collect());
    let mut follower = TestStore::in_dir(&dir.path().join("follower"));
    follower.apply_all(names.iter().map(|name| put(name, "1")).collect());
    let done = AtomicBool::new(false);
    let handle = follower.store.clone();
    thread::scope(|scope| {
        let (store, done, names) = (&handle, &done, &names);
        let _stop = StopOnDrop(done);
        scope.spawn(move || {
            while !done.load(Ordering::Acquire) {
                assert_eq!(keys(&store.range(&range("key-", "key.")).unwrap().kvs), *names);
            }
        });
        for round in 0..5 {
            leader.put("other", "1");
            let copy = dir.path().join(format!("copy-{round}"));
            leader.store.checkpoint(&copy).unwrap();
            follower.install_snapshot(&copy).unwrap();
            assert_eq!(follower.store.revision(), leader.store.revision());
        }
    });
}
