//! A write fails on a full disk. The store's memory then has changes that its rows lack.

use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_machine::full_disk::DiskFullGate;
use quorate_store::MemberRows;

use super::large_requests::observe;
use super::*;

/// Opens a store whose disk becomes full when the returned number of writes has counted down to 0.
fn open(disk: &MemoryBackend) -> (TestStore, Arc<AtomicUsize>) {
    let writes_left = Arc::new(AtomicUsize::new(usize::MAX));
    let counter = writes_left.clone();
    let (subject, _) = observe(disk.clone(), move |disk: &MemoryBackend| {
        if counter.fetch_sub(1, Ordering::Relaxed) == 1 {
            disk.set_full(true);
        }
    });
    (subject, writes_left)
}

fn try_apply(subject: &mut TestStore, requests: Vec<pb::InternalRaftRequest>) -> Result<Vec<Outcome>, Error> {
    let entries = requests.into_iter().zip(subject.index + 1..).map(|(request, index)| Entry {
        position: Position::new(2, index),
        payload: Payload::Request(Box::new(request)),
    });
    subject.writer.apply(entries.collect())
}

/// Applies one batch, which must hit the full disk.
fn fail(subject: &mut TestStore, requests: Vec<pb::InternalRaftRequest>) {
    assert!(try_apply(subject, requests).unwrap_err().is_out_of_space());
}

/// Returns the result of each kind of read.
fn reads(store: &Store) -> impl PartialEq + std::fmt::Debug + use<> {
    let all = range("a", "z");
    let count = pb::RangeRequest { count_only: true, ..all.clone() };
    let ranges = [all.clone(), count, pb::RangeRequest { revision: 3, ..all.clone() }, range("a", "")]
        .map(|request| store.try_range(&request).unwrap_or_else(|| store.range(&request).unwrap()));
    let size = store.read_size(&all).pair_bytes;
    let txn = store.read_txn(&pb::TxnRequest { success: vec![range_op(all)], ..Default::default() }).unwrap();
    let mut exported = Vec::new();
    let row = |_, key: &[u8], value: &[u8]| {
        exported.push((key.to_vec(), value.to_vec()));
        Ok::<_, Error>(())
    };
    store.export(|_| MemberRows::default(), row).unwrap();
    (ranges, size, txn, exported, store.hash_kv(0).unwrap(), store.hash().unwrap(), store.flush().unwrap())
}

#[test]
fn reads_see_last_stored_batch() {
    for stored_parts in 0..3 {
        for requests in [vec![delete("a", "z")], vec![put("a", "new"), delete("b", "z")]] {
            let disk = MemoryBackend::default();
            let (mut subject, writes_left) = open(&disk);
            subject.apply_all(('a'..='y').map(|key| put(&key.to_string(), "old")).collect());
            let before = reads(&subject.store);
            writes_left.store(stored_parts, Ordering::Relaxed);
            disk.set_full(stored_parts == 0);
            fail(&mut subject, requests);
            assert_eq!(reads(&subject.store), before, "after {stored_parts} parts");
            assert_eq!(subject.store.corruption().reason(), None);
        }
    }
}

#[test]
fn failed_compaction_rejects_no_read() {
    let disk = MemoryBackend::default();
    let mut subject = TestStore::on(&disk);
    subject.apply_all(vec![put("a", "1"), put("a", "2"), put("a", "3")]);
    let before = reads(&subject.store);
    disk.set_full(true);
    fail(&mut subject, vec![put("a", "4"), compact(5)]);
    assert_eq!(reads(&subject.store), before);
}

/// RocksDB accepts writes again once there is space, which can be before the member restarts.
#[test]
fn restart_replays_failed_batch_although_space_returned() {
    let disk = MemoryBackend::default();
    let mut subject = TestStore::on(&disk);
    subject.put("key", "before");
    let stored = subject.store.applied();
    disk.set_full(true);
    fail(&mut subject, vec![put("key", "after")]);
    disk.set_full(false);
    let defragmented = subject.store.defragment();
    subject.store.flush().unwrap();
    assert_eq!(TestStore::on(&disk.crash()).store.applied(), stored);
    assert!(matches!(defragmented, Err(Error::NeedsReopen)), "{defragmented:?}");
}

#[test]
fn deleted_key_stays_deleted_after_failed_removal_of_its_rows() {
    let disk = MemoryBackend::default();
    let (mut subject, writes_left) = open(&disk);
    subject.apply_all(vec![put("a", "old"), put("b", "1")]);
    subject.compact(3);
    subject.apply_all(vec![delete("a", ""), put("b", "2")]);
    writes_left.store(1, Ordering::Relaxed);
    subject.apply(compact(5)).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let error = runtime.block_on(subject.store.hurry_compaction()).unwrap_err().to_string();
    assert!(error.starts_with("cannot remove compacted rows: "), "{error}");
    disk.set_full(false);
    if try_apply(&mut subject, vec![put("b", "3"), compact(6)]).is_ok() {
        subject.wait_compaction(6);
    }
    subject.store.flush().unwrap();
    let reopened = TestStore::on(&disk.crash());
    reopened.wait_compaction(5);
    assert_eq!(reopened.value("a"), None);
}

#[test]
fn failed_write_requests_restart() {
    let (disk, disk_full_gate) = (MemoryBackend::default(), DiskFullGate::new());
    disk_full_gate.enable_restarts();
    let options = Options { disk_full_gate: disk_full_gate.clone(), ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(disk.clone()), options).unwrap());
    disk.set_full(true);
    fail(&mut subject, vec![put("key", "value")]);
    assert!(disk_full_gate.needs_restart());
    // The compactor calls this when it hits the full disk too. After the failed apply, the call must return at once,
    // because shutdown waits for the compactor thread.
    disk_full_gate.wait_for_restart();
}
