//! Requests that change more than fits into memory, or that name the same keys many times.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use proptest::prelude::*;
use quorate_store::backend::{Backend, Batch, Family, RocksBackend, RowVisitor, View};
use quorate_store::kv::row::RowKey;
use quorate_store::watch::{Cursor, Delivery, Filters, History, Range, WatchBatch, WatchSpec};

use super::model::{actions, to_request};
use super::*;

/// Counts the rows that are looked up, and calls `after_write`.
struct Observed<B, F> {
    inner: B,
    after_write: F,
    rows_read: AtomicUsize,
}

/// Opens a store that writes every revision with two changes in parts.
fn observe<B, F>(inner: B, after_write: F) -> (TestStore, Arc<Observed<B, F>>)
where
    Observed<B, F>: Backend + 'static,
{
    let backend = Arc::new(Observed { inner, after_write, rows_read: AtomicUsize::new(0) });
    let options = Options { revision_buffer_bytes: 256, ..options() };
    (TestStore::new(Store::open_on(backend.clone(), options).unwrap()), backend)
}

impl<B: View, F> View for Observed<B, F> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.inner.get(family, key)
    }

    fn rows(&self, keys: &[RowKey]) -> Result<Vec<Option<Bytes>>, Error> {
        self.rows_read.fetch_add(keys.len(), Ordering::Relaxed);
        self.inner.rows(keys)
    }

    fn scan(&self, family: Family, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.inner.scan(family, from, to, each)
    }
}

impl<B: Backend, F: Fn(&B) + Send + Sync> Backend for Observed<B, F> {
    fn snapshot(&self) -> Box<dyn View + '_> {
        self.inner.snapshot()
    }

    fn wait_writable(&self) -> Result<(), Error> {
        self.inner.wait_writable()
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        self.inner.write(batch).inspect(|()| (self.after_write)(&self.inner))
    }

    fn flush(&self) -> Result<(), Error> {
        self.inner.flush()
    }

    fn compact(&self) -> Result<(), Error> {
        self.inner.compact()
    }

    fn checkpoint(&self, dir: &Path) -> Result<u64, Error> {
        self.inner.checkpoint(dir)
    }

    fn discard(&self) {
        self.inner.discard();
    }
}

fn put_all(keys: &[&str]) -> pb::TxnRequest {
    pb::TxnRequest { success: keys.iter().map(|key| put_op(key, "value")).collect(), ..Default::default() }
}

fn contents(subject: &TestStore) -> impl PartialEq + std::fmt::Debug + use<> {
    let store = &subject.store;
    subject.wait_compaction(store.compact_revision());
    (subject.range(range("\0", "\0")), store.hash().unwrap(), store.checksum(), store.size().in_use)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn crash_after_any_write_leaves_only_whole_entries(actions in actions(40)) {
        let requests: Vec<_> = actions.iter().map(to_request).collect();
        let mut whole = TestStore::in_memory();
        let (mut outcomes, mut expected) = (Vec::new(), vec![contents(&whole)]);
        for request in &requests {
            outcomes.push(whole.apply(request.clone()));
            expected.push(contents(&whole));
        }

        let crashes = Arc::new(Mutex::new(Vec::new()));
        let recorded = crashes.clone();
        let (mut in_parts, _) = observe(MemoryBackend::default(), move |memory: &MemoryBackend| {
            memory.flush().unwrap();
            recorded.lock().push(memory.crash());
        });
        prop_assert_eq!(in_parts.apply_all(requests.clone()), outcomes);
        prop_assert_eq!(contents(&in_parts), contents(&whole));
        for crashed in crashes.lock().iter() {
            let mut restarted = TestStore::on(crashed);
            let applied = restarted.index as usize;
            prop_assert_eq!(&contents(&restarted), &expected[applied]);
            restarted.apply_all(requests[applied..].to_vec());
            prop_assert_eq!(contents(&restarted), contents(&whole));
        }
    }
}

#[test]
fn snapshot_taken_between_parts_installs_without_them() {
    let dir = tempfile::tempdir().unwrap();
    let (root, writes) = (dir.path().to_owned(), AtomicUsize::new(0));
    let rocks = RocksBackend::open(&root.join("leader"), &options()).unwrap();
    let (mut leader, _) = observe(rocks, move |rocks: &RocksBackend| {
        rocks.checkpoint(&root.join(format!("after-{}", writes.fetch_add(1, Ordering::Relaxed)))).unwrap();
    });
    leader.put("a", "first");
    let before = contents(&leader);
    leader.txn(put_all(&["a", "b", "c"]));

    let mut follower = TestStore::in_dir(&dir.path().join("follower"));
    follower.install_snapshot(&dir.path().join("after-1")).unwrap();
    assert_eq!(contents(&follower), before);
    follower.index = 1;
    follower.txn(put_all(&["a", "b", "c"]));
    assert_eq!(contents(&follower), contents(&leader));
}

fn spec([start, end]: [&str; 2], start_revision: i64) -> WatchSpec {
    let (range, filters) = (Range::from_request(bytes(start), bytes(end)).unwrap(), Filters::default());
    WatchSpec { range, filters, start_revision, prev_kv: true, fragment: false, progress_notify: false }
}

fn watch(subject: &TestStore, range: [&str; 2], start_revision: i64) -> Cursor {
    let mut cursor = Cursor::new(subject.store.watch(), Arc::new(subject.store.clone()));
    cursor.watch(0, spec(range, start_revision)).unwrap();
    cursor
}

async fn next_events(cursor: &mut Cursor) -> Vec<Delivery> {
    match cursor.advance().await.unwrap().into_iter().next() {
        Some(WatchBatch::Events { events, .. }) => events,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn synced_watchers_share_revision_that_was_stored_in_parts_and_survive_its_compaction() {
    let (mut subject, _) = observe(MemoryBackend::default(), |_: &MemoryBackend| ());
    let [mut one, mut other, unrelated] = ["b", "b", "x"].map(|key| watch(&subject, [key, ""], 0));
    subject.txn(put_all(&["a", "b", "c", "d", "e"]));
    assert!(!unrelated.has_work());
    assert_eq!(next_events(&mut watch(&subject, ["a", "f"], 2)).await.len(), 5);

    // Only this new watcher needs the history.
    other.watch(0, spec(["a", ""], 2)).unwrap();
    subject.put("z", "later");
    subject.apply(compact(3)).unwrap();
    let (one, other) = (next_events(&mut one).await, next_events(&mut other).await);
    assert!(std::ptr::eq(one[0].event(), other[0].event()));
}

#[tokio::test]
async fn watcher_gets_revision_that_was_stored_in_parts_in_one_response() {
    let (mut subject, _) = observe(MemoryBackend::default(), |_: &MemoryBackend| ());
    let mut cursor = watch(&subject, ["b", "e"], 0);
    subject.put("c", "first");
    subject.txn(put_all(&["a", "b", "c", "d", "e"]));

    let batches = cursor.advance().await.unwrap();
    let [WatchBatch::Events { revision: 3, events, .. }] = &batches[..] else { panic!("{batches:?}") };
    let events: Vec<_> =
        events.iter().map(|one| (one.revision(), one.event().key[0], one.previous().is_some())).collect();
    assert_eq!(events, [(2, b'c', false), (3, b'b', false), (3, b'c', true), (3, b'd', false)]);
    assert_eq!(subject.store.events(3, 3, 1, &|key| key == b"e").unwrap()[0].events.len(), 1);
}

#[test]
fn overlapping_compares_read_each_row_once() {
    let (mut subject, backend) = observe(MemoryBackend::default(), |_: &MemoryBackend| ());
    subject.apply_all((1000..2000).map(|key| put(&key.to_string(), "value")).collect());
    let compare = |key: i32| pb::Compare {
        key: bytes(&key.to_string()),
        range_end: bytes("\0"),
        target: pb::compare::CompareTarget::Value as i32,
        result: pb::compare::CompareResult::NotEqual as i32,
        target_union: Some(pb::compare::TargetUnion::Value(bytes(&key.to_string()))),
    };
    assert!(subject.txn(pb::TxnRequest { compare: (1000..1100).map(compare).collect(), ..put_all(&["a"]) }).succeeded);
    assert_eq!(backend.rows_read.load(Ordering::Relaxed), 1000);
}
