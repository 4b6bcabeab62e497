//! Tests that a store opens from its index log as it does from its rows.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Instant;

use proptest::prelude::*;
use quorate_store::backend::{Backend, Batch, Family, RocksBackend, View};
use quorate_store::kv::{revision::Revision, row::RowKey};

use super::copy_dir;
use crate::*;

fn open(dir: &Path) -> Result<TestStore, Error> {
    Store::open(dir, Options { index_log_min_bytes: 1, ..options() }).map(TestStore::new)
}

fn logs(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir.join("rows-0")).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < Duration::from_secs(60), "{what}");
        #[expect(clippy::disallowed_methods, reason = "polls a condition, without a runtime")]
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Waits until the log has all rows so far.
fn wait_for_log(subject: &mut TestStore, dir: &Path) {
    // The log omits only the part that a key shares with the previous one.
    let unique = format!("after entry {}.", subject.index);
    subject.put("first", "");
    subject.put(&format!("~{unique}"), "");
    let has_key = |log: &PathBuf| fs::read(log).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&unique));
    wait_until("the last key in the log", || logs(dir).iter().any(has_key));
}

/// Returns all that depends on the key rows.
fn contents(subject: &TestStore) -> impl PartialEq + std::fmt::Debug + use<> {
    let (store, compacted) = (&subject.store, subject.store.compact_revision());
    subject.wait_compaction(compacted);
    let read = |revision| subject.range(pb::RangeRequest { revision, ..range("\0", "\0") });
    let ranges: Vec<_> = (compacted.max(1)..=store.revision()).map(read).collect();
    (ranges, store.size().in_use, store.hash_kv(0).unwrap(), format!("{:?}", store.lease(1)))
}

/// Opens `dir`, and compares it with a copy that has no log. Returns whether it has opened from its log.
fn uses_log(dir: &Path) -> bool {
    let copy = tempfile::tempdir().unwrap();
    copy_dir(&dir.join("rows-1"), &copy.path().join("rows-1"));
    // It deletes an invalid log, and is too small to begin another.
    let subject = TestStore::in_dir(dir);
    assert_eq!(contents(&subject), contents(&TestStore::in_dir(copy.path())));
    drop(subject);
    !logs(dir).is_empty()
}

/// Returns a closed store whose log has added and removed rows.
fn logged_store() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = open(dir.path()).unwrap();
    for key in 0..200 {
        subject.put(&format!("key {key}"), &format!("value {key}").repeat(100));
    }
    subject.delete("key 11", "key 12");
    wait_for_log(&mut subject, dir.path());
    subject.compact(subject.store.revision());
    subject.store.flush().unwrap();
    dir
}

#[derive(Debug, Clone)]
enum Action {
    Put { key: u8, lease: i64 },
    Delete { from: u8, to: u8 },
    Compact { kept: i64 },
    WaitForLog,
    Restart,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        12 => (0..10u8, 0..2i64).prop_map(|(key, lease)| Action::Put { key, lease }),
        3 => (0..10u8, 0..10u8).prop_map(|(from, to)| Action::Delete { from, to }),
        3 => (0..5i64).prop_map(|kept| Action::Compact { kept }),
        2 => Just(Action::WaitForLog),
        1 => Just(Action::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn log_and_rows_give_the_same_store(actions in prop::collection::vec(action(), 20..80)) {
        let dir = tempfile::tempdir().unwrap();
        let mut subject = open(dir.path()).unwrap();
        subject.grant(1);
        wait_for_log(&mut subject, dir.path());
        for action in actions.into_iter().chain([Action::Restart]) {
            match action {
                Action::Put { key, lease } => drop(subject.apply(put_leased(&key.to_string(), "value", lease))),
                Action::Delete { from, to } => drop(subject.delete(&from.to_string(), &to.to_string())),
                // A restart may interrupt it.
                Action::Compact { kept } => drop(subject.apply(compact(subject.store.revision() - kept))),
                Action::WaitForLog => wait_for_log(&mut subject, dir.path()),
                Action::Restart => {
                    drop(subject);
                    prop_assert!(uses_log(dir.path()));
                    subject = open(dir.path()).unwrap();
                }
            }
        }
    }
}

fn corrupt_values(dir: &Path) {
    let files = fs::read_dir(dir.join("rows-1")).unwrap().map(|entry| entry.unwrap().path());
    let sst_files = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let largest = sst_files.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let middle = largest.metadata().unwrap().len() / 3;
    fs::File::options().write(true).open(largest).unwrap().write_all_at(&[0; 200], middle).unwrap();
}

#[test]
fn corrupt_value_fails_a_start_that_reads_all_rows() {
    let dir = logged_store();
    corrupt_values(dir.path());
    assert!(
        Store::open(dir.path(), Options { reads_all_rows: true, ..options() }).is_err_and(|error| error.is_data_loss())
    );
}

#[test]
fn corrupt_value_is_never_served_and_fails_the_next_start() {
    let dir = logged_store();
    corrupt_values(dir.path());
    let subject = open(dir.path()).unwrap();
    assert!(subject.store.range(&range("key", "kez")).unwrap_err().is_data_loss());
    drop(subject);
    assert!(open(dir.path()).is_err_and(|error| error.is_data_loss()));
}

#[test]
fn damaged_log_is_ignored_and_rebuilt() {
    let faults: [fn(&mut Vec<u8>); 5] =
        [Vec::clear, |log| log[0] ^= 3, |log| log[3] ^= 1, |log| log[100] ^= 1, |log| log.truncate(log.len() - 1)];
    for fault in faults {
        let dir = logged_store();
        let log = logs(dir.path()).remove(0);
        let mut bytes = fs::read(&log).unwrap();
        fault(&mut bytes);
        fs::write(log, bytes).unwrap();
        assert!(!uses_log(dir.path()));
        let mut subject = open(dir.path()).unwrap();
        wait_for_log(&mut subject, dir.path());
        drop(subject);
        assert!(uses_log(dir.path()));
    }
}

/// Runs `change` like an earlier release, which knows neither the log nor the row that names it.
fn change_without_log(dir: &Path, options: Options, change: impl FnOnce(&mut TestStore)) {
    let (rows, name) = (dir.join("rows-1"), Bytes::from_static(b"index_log"));
    let head = RocksBackend::open(&rows, &options).unwrap().get(Family::Meta, &name).unwrap().unwrap();
    // Opened in place, the database has no log.
    change(&mut TestStore::new(Store::open(&rows, options).unwrap()));
    write_without_log(dir, Batch { others: vec![(Family::Meta, name, Some(head))], ..Batch::default() });
}

#[test]
fn log_is_ignored_only_after_a_compaction_without_it() {
    for compacts in [false, true] {
        let dir = logged_store();
        change_without_log(dir.path(), options(), |subject| {
            subject.delete("key 5", "key 6");
            let revision = subject.put("last", "");
            if compacts {
                subject.compact(revision);
            }
        });
        assert_eq!(uses_log(dir.path()), !compacts);
    }
}

#[test]
fn log_is_ignored_after_an_interrupted_compaction_without_it() {
    let dir = logged_store();
    let slow = Options { compaction_batch_rows: 1, compaction_pause: Duration::from_millis(200), ..options() };
    change_without_log(dir.path(), slow, |subject| {
        subject.delete("key 5", "key 50");
        subject.apply_all(vec![put("last", ""); 300]);
        let before = subject.store.size().in_use;
        subject.apply(compact(subject.store.revision())).unwrap();
        wait_until("the removal of the deleted value", || subject.store.size().in_use < before - 700);
    });
    assert!(!uses_log(dir.path()));
}

fn write_without_log(dir: &Path, batch: Batch) {
    let backend = RocksBackend::open(&dir.join("rows-1"), &options()).unwrap();
    backend.write(batch).unwrap();
    backend.flush().unwrap();
}

#[test]
fn row_that_only_the_log_has_deletes_the_log() {
    for is_write in [false, true] {
        let dir = logged_store();
        write_without_log(dir.path(), Batch { removed: vec![RowKey::put(Revision::new(2, 0))], ..Batch::default() });
        let mut subject = open(dir.path()).unwrap();
        let error = if is_write {
            let request = put_with(pb::PutRequest { key: bytes("key 0"), ignore_value: true, ..Default::default() });
            let entry = Entry { position: Position::new(2, 1000), payload: Payload::Request(Box::new(request)) };
            subject.writer.apply(vec![entry]).unwrap_err()
        } else {
            subject.store.range(&range("key 0", "")).unwrap_err()
        };
        assert!(error.is_data_loss());
        drop(subject);
        assert!(open(dir.path()).unwrap().get("key 0").is_none());
    }
}

#[test]
fn log_is_used_with_partial_rows_unless_it_has_some() {
    for has_some in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut subject = open(dir.path()).unwrap();
        wait_for_log(&mut subject, dir.path());
        let first = subject.store.revision() + i64::from(!has_some);
        drop(subject);
        let marker = (Family::Key, Bytes::from_static(b"\xffpartial"), Some(first.to_be_bytes().to_vec().into()));
        write_without_log(dir.path(), Batch { others: vec![marker], ..Batch::default() });
        assert_eq!(uses_log(dir.path()), !has_some);
    }
}

#[test]
fn log_shrinks_with_the_store() {
    let dir = logged_store();
    let size = || logs(dir.path()).iter().filter_map(|log| Some(log.metadata().ok()?.len())).sum::<u64>();
    let (before, mut subject) = (size(), open(dir.path()).unwrap());
    subject.delete("key 1", "key 9");
    subject.compact(subject.store.revision());
    wait_until("a smaller log", || size() < before * 3 / 4);
    drop(subject);
    assert!(uses_log(dir.path()));
}

#[test]
fn log_is_rewritten_although_writes_never_pause() {
    let dir = logged_store();
    let (first, mut subject) = (logs(dir.path()), open(dir.path()).unwrap());
    let started = Instant::now();
    while logs(dir.path()).contains(&first[0]) {
        assert!(started.elapsed() < Duration::from_secs(60));
        subject.apply_all(Vec::from_iter((0..200).map(|key| put(&format!("key {key}"), ""))));
        if subject.store.compact_revision() < 1000 {
            subject.apply(compact(subject.store.revision())).unwrap();
        }
    }
}

#[test]
fn database_that_an_earlier_release_has_created_in_the_directory_of_the_log_is_kept() {
    let dir = logged_store();
    fs::remove_dir_all(dir.path().join("rows-0")).unwrap();
    fs::rename(dir.path().join("rows-1"), dir.path().join("rows-0")).unwrap();
    assert!(open(dir.path()).unwrap().get("key 5").is_some());
}
