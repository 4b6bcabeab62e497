//! Requests that change more than fits into memory, or that name the same keys many times.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};

use parking_lot::Mutex;
use proptest::prelude::*;
use quorate_store::backend::{Backend, Batch, Family, RocksBackend, RowVisitor, View};
use quorate_store::kv::row::RowKey;
use quorate_store::watch::{self, Cursor, Delivery, Filters, Fragments, Range, WatchBatch, WatchSpec};

use super::model::{actions, to_request};
use super::*;

/// Counts the rows that are looked up, and calls `after_write`.
pub struct Observed<B, F> {
    inner: B,
    after_write: F,
    rows_read: AtomicUsize,
}

/// Opens a store that writes every revision with two changes in parts.
pub fn observe<B, F>(inner: B, after_write: F) -> (TestStore, Arc<Observed<B, F>>)
where
    Observed<B, F>: Backend + 'static,
{
    let backend = Arc::new(Observed { inner, after_write, rows_read: AtomicUsize::new(0) });
    let options = Options { revision_buffer_bytes: 256, ..options() };
    (TestStore::new(Store::open_on(backend.clone(), options).unwrap()), backend)
}

impl<B: View, F: Send + Sync> View for Observed<B, F> {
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
    WatchSpec { range, filters, start_revision, prev_kv: true, fragment: false }
}

fn watch(subject: &TestStore, range: [&str; 2], start_revision: i64) -> Cursor {
    let mut cursor = Cursor::new(subject.store.watch(), Arc::new(subject.store.clone()));
    cursor.watch(0, spec(range, start_revision)).unwrap();
    cursor
}

fn key(event: &Delivery) -> Bytes {
    EncodedKeyValue::from(event.kv.clone()).decode().unwrap().key
}

async fn next_events(cursor: &mut Cursor) -> Vec<Delivery> {
    loop {
        if let WatchBatch::Events { events, .. } = next_batch(cursor).await.unwrap() {
            return events;
        }
    }
}

async fn next_batch(cursor: &mut Cursor) -> Result<WatchBatch, watch::Error> {
    loop {
        assert!(cursor.has_work());
        if let Some(batch) = cursor.advance().await?.into_iter().next() {
            return Ok(batch);
        }
    }
}

/// Opens a store with the keys 100 to 199, whose values take twice the budget for large revisions.
fn store_with_small_budget(watched_bytes: usize) -> TestStore {
    let watch = watch::Options { large_bytes: 1000, budget_bytes: 500_000, watched_bytes, ..Default::default() };
    let options = Options { revision_buffer_bytes: 256, watch, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap());
    subject.apply_all((100..200).map(|key| put(&key.to_string(), &"v".repeat(10_000))).collect());
    subject
}

#[tokio::test]
async fn only_watcher_that_alone_exceeds_budget_is_cancelled() {
    for (watched_bytes, is_lagging) in [(usize::MAX, false), (0, false), (0, true)] {
        let mut subject = store_with_small_budget(watched_bytes);
        let start = |subject: &TestStore| {
            let mut cursor = watch(subject, ["1", "2"], 102);
            cursor.watch(1, spec(["100", "140"], 102)).unwrap();
            cursor.watch(2, spec(["160", "2"], 102)).unwrap();
            cursor.watch(3, WatchSpec { prev_kv: false, ..spec(["1", "2"], 102) }).unwrap();
            cursor
        };
        let synced = (!is_lagging).then(|| start(&subject));
        subject.apply(delete("1", "2")).unwrap();
        let mut cursor = synced.unwrap_or_else(|| start(&subject));

        let first = next_batch(&mut cursor).await.unwrap();
        assert!(matches!(first, WatchBatch::Compacted { watch_id: 0, compact_revision: 103 }));
        for (keys, has_previous) in [(100..140, true), (160..200, true), (100..200, false)] {
            let events = next_events(&mut cursor).await;
            assert!(events.iter().map(key).eq(keys.map(|key| key.to_string())));
            assert!(events.iter().all(|one| one.previous.is_some() == has_previous));
            assert_eq!(cursor.progress().is_some(), !has_previous, "only the last watcher completes the revision");
        }
        while cursor.has_work() {
            assert!(cursor.advance().await.unwrap().is_empty());
        }
        assert_eq!(cursor.progress(), Some(102));
    }
}

#[tokio::test(start_paused = true)]
async fn stream_waits_for_memory_of_unsent_response() {
    let mut subject = store_with_small_budget(usize::MAX);
    let [mut stalled, mut refused, mut later] = [(); 3].map(|()| watch(&subject, ["100", "140"], 0));
    let mut small = watch(&subject, ["150", "153"], 0);
    subject.apply(delete("1", "2")).unwrap();

    assert_eq!(next_events(&mut stalled).await.len(), 40);
    assert_eq!(next_events(&mut small).await.len(), 3);
    assert!(matches!(next_batch(&mut refused).await, Ok(WatchBatch::Compacted { compact_revision: 103, .. })));
    stalled.advance().await.unwrap();
    assert_eq!(next_events(&mut later).await.len(), 40);
}

#[tokio::test(start_paused = true)]
async fn streams_keep_waiting_while_slow_clients_read_in_turn() {
    let mut subject = store_with_small_budget(usize::MAX);
    let cursors = [(); 5].map(|()| watch(&subject, ["100", "140"], 0));
    subject.apply(delete("1", "2")).unwrap();
    let clients = cursors.map(|mut cursor| async move {
        assert!(matches!(next_batch(&mut cursor).await, Ok(WatchBatch::Events { .. })));
        tokio::time::sleep(std::time::Duration::from_secs(20)).await;
    });
    tokio::task::JoinSet::from_iter(clients).join_all().await;
}

#[tokio::test(start_paused = true)]
async fn unshared_copies_of_one_value_need_budget() {
    let watch_options = watch::Options::for_memory_limit(6 << 20);
    let options = Options { watch: watch_options, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap());
    subject.put("a", &"v".repeat(1 << 20));
    let [mut holder, lagging] = [2, 2].map(|start| watch(&subject, ["a", ""], start));
    let [mut synced, converting] = [1, 4].map(|copies| watch(&subject, ["a", ""], 0).with_copies(copies));
    assert_eq!(next_events(&mut holder).await.len(), 1);
    subject.delete("a", "");

    for mut unshared in [lagging, converting, watch(&subject, ["a", ""], 3)] {
        assert!(matches!(next_batch(&mut unshared).await, Err(watch::Error::NoMemory)));
    }
    assert!(next_events(&mut synced).await[0].previous.is_some());
}

#[tokio::test(start_paused = true)]
async fn revision_needs_budget_once_there_are_many_streams() {
    let options = Options { watch: watch::Options::for_memory_limit(4 << 20), ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap());
    subject.apply_all((1000..3000).map(|key| put(&key.to_string(), "")).collect());
    let mut streams = [(); 16].map(|()| watch(&subject, ["1", "3"], 0));
    subject.delete("1", "3");

    let mut previous_values = std::collections::HashSet::new();
    for stalled in &mut streams[..8] {
        let events = next_events(stalled).await;
        assert_eq!(events.len(), 2000);
        previous_values.insert(events[0].previous.as_ref().unwrap().as_ptr());
    }
    assert_eq!(previous_values.len(), 1, "streams share them");
    assert!(matches!(next_batch(&mut streams[8]).await, Err(watch::Error::NoMemory)));
    while streams[0].has_work() {
        assert!(streams[0].advance().await.unwrap().is_empty());
    }
    assert_eq!(next_events(&mut streams[9]).await.len(), 2000);
}

#[tokio::test]
async fn watcher_that_accepts_fragments_gets_revision_beyond_budget() {
    for watched_bytes in [usize::MAX, 0] {
        let mut subject = store_with_small_budget(watched_bytes);
        let mut cursor = watch(&subject, ["unrelated", ""], 0);
        cursor.watch(1, WatchSpec { fragment: true, ..spec(["1", "2"], 0) }).unwrap();
        subject.apply(delete("1", "2")).unwrap();
        let (mut keys, mut responses) = (Vec::new(), 0);
        while keys.len() < 100 {
            let Ok(WatchBatch::Events { revision, fragments, events, .. }) = next_batch(&mut cursor).await else {
                panic!()
            };
            assert!(events.iter().all(|event| event.previous.is_some()));
            keys.extend(events.iter().map(key));
            responses += 1;
            assert_eq!(
                (revision, fragments),
                if keys.len() < 100 { (101, Fragments::Continued) } else { (102, Fragments::Accepted) }
            );
        }
        assert_eq!(keys, Vec::from_iter((100..200).map(|key| key.to_string())));
        assert!(responses > 2);
    }
}

#[tokio::test]
async fn unrelated_watcher_survives_compaction_of_revision_that_was_not_kept() {
    let mut subject = store_with_small_budget(0);
    let [mut related, mut unrelated] = ["150", "z"].map(|key| watch(&subject, [key, ""], 0));
    subject.apply_all(vec![delete("1", "2"), put("z", ""), compact(103)]);
    assert!(matches!(next_batch(&mut related).await, Ok(WatchBatch::Compacted { compact_revision: 103, .. })));
    assert!(matches!(next_batch(&mut unrelated).await, Ok(WatchBatch::Events { revision: 103, .. })));
}

#[tokio::test]
async fn streams_that_are_not_polled_leave_history_to_others() {
    let subject = store_with_small_budget(0);
    let mut stalled = [(); 3].map(|()| watch(&subject, ["1", "2"], 2));
    let mut reads = stalled.each_mut().map(|cursor| Box::pin(cursor.advance()));
    for read in &mut reads {
        let _ = read.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    }
    let mut other = watch(&subject, ["1", "2"], 2);
    tokio::time::timeout(std::time::Duration::from_secs(30), next_events(&mut other)).await.unwrap();
}

#[tokio::test]
async fn synced_watcher_does_not_wait_for_the_history_of_another() {
    let mut subject = TestStore::in_memory();
    subject.apply_all((0..2000).map(|number| put(if number < 10 { "old" } else { "other" }, "")).collect());
    let mut cursor = watch(&subject, ["new", ""], 0);
    cursor.watch(1, spec(["old", ""], 2)).unwrap();
    // On this runtime, the read can't start before the test awaits something.
    let mut context = Context::from_waker(Waker::noop());
    {
        let mut step = std::pin::pin!(cursor.advance());
        assert!(step.as_mut().poll(&mut context).is_pending());
        subject.apply_all(vec![put("new", ""), put("old", "")]);
        assert!(step.poll(&mut context).is_ready(), "the step waits for the history");
    }
    assert_eq!(next_events(&mut cursor).await[0].revision, 2002);
    let mut revisions = Vec::new();
    while revisions.len() < 11 {
        revisions.extend(next_events(&mut cursor).await.iter().map(|event| event.revision));
    }
    assert_eq!(revisions, Vec::from_iter((2..12).chain([2003])));
    assert_eq!(cursor.progress(), Some(2003));
}

#[tokio::test]
async fn idle_watcher_survives_the_compaction_that_cancels_a_busy_one_of_its_stream() {
    let watch_options = watch::Options { ring_bytes: 1, ..Default::default() };
    let options = Options { watch: watch_options, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap());
    let mut cursor = watch(&subject, ["idle", ""], 0);
    cursor.watch(1, spec(["busy", ""], 0)).unwrap();
    subject.apply_all(vec![put("busy", "1"), put("busy", "2"), put("busy", "3"), compact(4)]);
    assert!(matches!(next_batch(&mut cursor).await, Ok(WatchBatch::Compacted { watch_id: 1, .. })));
    subject.put("idle", "1");
    assert_eq!(next_events(&mut cursor).await[0].revision, 5);
}

#[tokio::test]
async fn resumed_watchers_read_only_their_own_rows_and_share_them() {
    let (mut subject, backend) = observe(MemoryBackend::default(), |_: &MemoryBackend| ());
    subject.apply_all((0..2000).map(|number| put(&(number % 200).to_string(), "value")).collect());
    let before = backend.rows_read.load(Ordering::Relaxed);
    for _ in 0..5 {
        let mut cursor = watch(&subject, ["unchanged", ""], 2);
        cursor.watch(1, WatchSpec { prev_kv: false, ..spec(["7", ""], 2) }).unwrap();
        assert_eq!(next_events(&mut cursor).await.len(), 10);
    }
    assert_eq!(backend.rows_read.load(Ordering::Relaxed) - before, 10);
}

#[tokio::test]
async fn revision_that_many_watchers_filter_out_is_matched_on_another_thread() {
    let mut subject = TestStore::in_memory();
    subject.apply_all((1000..3000).map(|key| put(&key.to_string(), "")).collect());
    let mut cursor = watch(&subject, ["2999", ""], 0);
    for id in 1..1000 {
        cursor
            .watch(id, WatchSpec { filters: Filters { no_put: false, no_delete: true }, ..spec(["1", "3"], 0) })
            .unwrap();
    }
    subject.delete("1", "3");
    {
        let mut step = Box::pin(cursor.advance());
        assert!(step.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert!(step.await.unwrap().is_empty());
    }
    assert_eq!(next_events(&mut cursor).await.len(), 1);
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
    assert_eq!(one[0].kv.as_ptr(), other[0].kv.as_ptr());
}

#[tokio::test]
async fn watcher_gets_revision_that_was_stored_in_parts_in_one_response() {
    let (mut subject, _) = observe(MemoryBackend::default(), |_: &MemoryBackend| ());
    let mut cursor = watch(&subject, ["b", "e"], 0);
    subject.put("c", "first");
    subject.txn(put_all(&["a", "b", "c", "d", "e"]));

    let batches = cursor.advance().await.unwrap();
    let [WatchBatch::Events { revision: 3, events, .. }] = &batches[..] else { panic!("{batches:?}") };
    let events: Vec<_> = events.iter().map(|one| (one.revision, key(one)[0], one.previous.is_some())).collect();
    assert_eq!(events, [(2, b'c', false), (3, b'b', false), (3, b'c', true), (3, b'd', false)]);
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

#[test]
fn only_large_reads_are_refused_without_free_memory() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { is_memory_free: |_| false, ..options() };
    let rocks = RocksBackend::open(dir.path(), &options).unwrap();
    let mut subject = TestStore::new(Store::open_on(Arc::new(rocks), options).unwrap());
    let long = "x".repeat(1 << 20);
    subject
        .apply_all((0..5).flat_map(|at| [put(&format!("a{at}"), &long), put(&format!("b{at}{long}"), "")]).collect());
    let range = |key, end| pb::RangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() };
    let keys = |key, end| pb::RangeRequest { keys_only: true, ..range(key, end) };

    for large in [range("a", "b"), keys("b", "c")] {
        assert!(matches!(subject.store.range(&large), Err(Error::NoMemory)));
        assert_eq!(subject.store.range(&pb::RangeRequest { limit: 2, ..large }).unwrap().kvs.len(), 2);
    }
    assert_eq!(subject.store.range(&keys("a", "b")).unwrap().kvs.len(), 5);

    let by_value = pb::RangeRequest { sort_target: pb::range_request::SortTarget::Value.into(), ..keys("a0", "a2") };
    assert_eq!(subject.store.range(&by_value).unwrap().kvs.len(), 2);
    let long_key = pb::RangeRequest { range_end: bytes("b1"), key: bytes("a4"), ..by_value };
    assert!(matches!(subject.store.range(&long_key), Err(Error::NoMemory)), "the sort's memory counts");

    let get = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range("a0", ""))) };
    let mut txn = pb::TxnRequest { success: vec![get; 5], ..Default::default() };
    assert!(matches!(subject.store.read_txn(&txn), Err(Error::NoMemory)));
    // An entry must have the same effect on all members.
    txn.success.push(put_op("c", ""));
    let delete = pb::DeleteRangeRequest { key: bytes("a"), range_end: bytes("b"), prev_kv: true };
    let txn = pb::InternalRaftRequest { txn: Some(txn), ..Default::default() };
    for request in [txn, pb::InternalRaftRequest { delete_range: Some(delete), ..Default::default() }] {
        assert!(subject.apply(request) == Ok(quorate_store::apply::Response::NoMemory));
    }
    assert_eq!([keys("a", "b"), keys("c", "")].map(|range| subject.store.range(&range).unwrap().count), [0, 1]);
}

#[test]
fn only_refused_reads_release_memory() {
    static RELEASES: AtomicUsize = AtomicUsize::new(0);
    let release_memory = || {
        RELEASES.fetch_add(1, Ordering::Relaxed);
    };
    let options = Options { is_memory_free: |_| false, release_memory, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap());
    subject.apply_all((0..5).map(|at| put(&format!("a{at}"), &"x".repeat(1 << 20))).collect());
    let range = |limit| pb::RangeRequest { key: bytes("a"), range_end: bytes("b"), limit, ..Default::default() };

    subject.store.range(&range(2)).unwrap();
    assert_eq!(RELEASES.load(Ordering::Relaxed), 0);
    assert!(matches!(subject.store.range(&range(0)), Err(Error::NoMemory)));
    assert_eq!(RELEASES.load(Ordering::Relaxed), 1);

    let delete = pb::DeleteRangeRequest { key: bytes("a"), range_end: bytes("b"), prev_kv: true };
    let deleted = subject.apply(pb::InternalRaftRequest { delete_range: Some(delete), ..Default::default() });
    assert!(deleted == Ok(quorate_store::apply::Response::NoMemory));
    subject.apply_all(vec![put("a", "")]);
    assert_eq!(RELEASES.load(Ordering::Relaxed), 2);
}

#[test]
fn read_of_long_keys_is_refused_before_it_has_copied_all() {
    let is_memory_free = |bytes| {
        assert!(bytes < 12 << 20, "the first check asks for {bytes} bytes");
        false
    };
    let options = Options { is_memory_free, ..options() };
    let mut subject = TestStore::new(Store::open_on(Arc::new(MemoryBackend::default()), options).unwrap());
    subject.apply_all((0..10).map(|at| put(&at.to_string().repeat(1 << 20), "")).collect());
    let keys = pb::RangeRequest { key: bytes("0"), range_end: bytes("a"), keys_only: true, ..Default::default() };
    assert!(matches!(subject.store.range(&keys), Err(Error::NoMemory)));
}

#[tokio::test]
async fn many_watchers_of_one_stream_get_small_revisions_in_one_batch() {
    let mut subject = TestStore::in_memory();
    let mut converting = watch(&subject, ["a", "c"], 0).with_copies(4);
    for _ in 0..300 {
        converting.watch(0, spec(["a", "c"], 0)).unwrap();
    }
    subject.apply_all(vec![put("a", ""), put("b", "")]);
    assert_eq!(next_events(&mut converting).await.len(), 2);
}
