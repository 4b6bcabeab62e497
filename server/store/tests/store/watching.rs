//! Tests of live and historical watch events.

use super::*;
use proptest::prelude::*;
use quorate_store::{
    kv::revision::Revision,
    watch::{Cursor, Event, Filters, History, Kind, Limit, Query, Range, WatchBatch, WatchSpec},
};

fn query(key: &str, range_end: &str) -> Query {
    Query {
        range: Range::from_request(bytes(key), bytes(range_end)).unwrap(),
        filters: Filters::default(),
        prev_kv: true,
    }
}

fn all_events(subject: &TestStore, from: i64, to: i64) -> Vec<(Revision, Event)> {
    subject.store.events(&query("\0", "\0"), Revision::new(from, 0), to, Limit::NONE).unwrap().list
}

#[test]
fn history_returns_events_with_their_previous_versions() {
    on_each_backend(|mut subject| {
        subject.put("a", "1"); // revision 2
        subject.put("a", "2"); // revision 3
        let request = pb::TxnRequest {
            success: vec![put_op("b", "1"), delete_op("a", ""), put_op("c", "1")],
            ..Default::default()
        };
        subject.txn(request); // revision 4
        let events = all_events(&subject, 2, 4);
        assert!(events.iter().map(|(at, _)| (at.main, at.sub)).eq([(2, 0), (3, 0), (4, 0), (4, 1), (4, 2)]));
        let [(_, first), (_, second), _, (_, deleted), (_, third)] = &events[..] else { panic!() };
        assert_eq!((first.kind, &first.key[..], first.create, first.prev), (Kind::Put, &b"a"[..], true, None));
        assert_eq!((second.create, second.prev), (false, Some(Revision::new(2, 0))));
        assert_eq!(
            (deleted.kind, &deleted.key[..], deleted.prev),
            (Kind::Delete, &b"a"[..], Some(Revision::new(3, 0)))
        );
        let pair = EncodedKeyValue::from(deleted.kv.clone()).decode().unwrap();
        assert_eq!(pair, KeyValue { key: bytes("a"), mod_revision: 4, ..Default::default() });
        assert!(third.create);
        let old = subject.store.kv_at(deleted.prev.unwrap()).unwrap().unwrap();
        assert_eq!(string(&EncodedKeyValue::from(old).decode().unwrap().value), "2");
        assert!(all_events(&subject, 5, 9).is_empty());
    });
}

#[tokio::test]
async fn live_and_historical_events_match_for_put_and_delete_in_txn() {
    let dir = tempfile::tempdir().unwrap();
    compare_live_and_historical_events(TestStore::in_memory()).await;
    compare_live_and_historical_events(TestStore::in_dir(dir.path())).await;
}

async fn compare_live_and_historical_events(mut subject: TestStore) {
    let watch = |subject: &TestStore| {
        let (mut cursor, Query { range, filters, prev_kv }) = (cursor(subject), query("a", ""));
        cursor.watch(0, WatchSpec { range, start_revision: 2, filters, prev_kv, fragment: false }).unwrap();
        cursor
    };
    let mut live = watch(&subject);
    subject.put("a", "1"); // revision 2
    let success = vec![put_op("a", "2"), delete_op("a", "")];
    subject.txn(pb::TxnRequest { success, ..Default::default() }); // revision 3
    let batches = [live.advance().await.unwrap(), watch(&subject).advance().await.unwrap()];
    let [[WatchBatch::Events { events, .. }], [WatchBatch::Events { events: historical, .. }]] =
        batches.each_ref().map(|batches| &batches[..])
    else {
        panic!("{batches:?}")
    };
    let before = Some(&events[0].kv);
    assert!(events.iter().map(|event| event.previous.as_ref()).eq([None, before, before]));
    assert_eq!(events, historical);
}

#[tokio::test]
async fn stream_has_no_work_for_events_that_its_filters_drop() {
    let mut subject = TestStore::in_memory();
    let mut cursor = cursor(&subject);
    let spec = |no_put| {
        let (range, filters) = (query("a", "").range, Filters { no_put, no_delete: false });
        WatchSpec { range, start_revision: 0, filters, prev_kv: false, fragment: false }
    };
    cursor.watch(1, spec(true)).unwrap();
    subject.put("a", "1");
    assert!(!cursor.has_work());
    cursor.watch(2, spec(false)).unwrap();
    subject.apply_all(vec![put("a", "2"), delete("a", "")]);
    assert_eq!(event_counts(&mut cursor).await, [(2, 2), (1, 1)]);
}

#[tokio::test]
async fn new_watcher_gets_no_progress_from_the_backlog_of_its_stream() {
    let mut subject = TestStore::in_memory();
    let (mut cursor, Query { range, filters, prev_kv }) = (cursor(&subject), query("a", ""));
    let spec = WatchSpec { range, start_revision: 0, filters, prev_kv, fragment: false };
    cursor.watch(1, spec.clone()).unwrap();
    subject.put("a", "1");
    assert_eq!(cursor.watch(2, spec).unwrap().revision, 2);
    assert_eq!([1, 2].map(|id| cursor.report_progress(id, false)), [Some(1), None]);
    cursor.advance().await.unwrap();
    assert_eq!(cursor.report_progress(2, false), Some(2));
}

#[tokio::test]
async fn stream_finds_its_few_events_of_a_large_deletion_in_one_step() {
    let mut subject = TestStore::in_memory();
    subject.apply_all((10_000..20_000).map(|key| put(&key.to_string(), "")).collect());
    let [mut few, mut all] = [(); 2].map(|()| cursor(&subject));
    let spec = |key, range_end| {
        let Query { range, filters, prev_kv } = query(key, range_end);
        WatchSpec { range, start_revision: 0, filters, prev_kv, fragment: false }
    };
    all.watch(0, spec("1", "2")).unwrap();
    for (key, range_end) in [("12005", "12020"), ("12000", "12010"), ("12007", ""), ("19998", "\0"), ("0", "")] {
        few.watch(0, spec(key, range_end)).unwrap();
    }
    subject.delete("1", "2");
    assert_eq!(event_counts(&mut few).await, [(1, 10), (0, 15), (2, 1), (3, 2)]);
}

/// Takes a step, and returns the watch ID and the number of events of each batch.
async fn event_counts(cursor: &mut Cursor) -> Vec<(i64, usize)> {
    let count = |batch| match batch {
        WatchBatch::Events { watch_id, events, .. } => (watch_id, events.len()),
        WatchBatch::Compacted { .. } => panic!("{batch:?}"),
    };
    cursor.advance().await.unwrap().into_iter().map(count).collect()
}

fn cursor(subject: &TestStore) -> Cursor {
    Cursor::new(subject.store.watch(), Arc::new(subject.store.clone()))
}

#[test]
fn history_keeps_delete_at_compact_revision_without_prev_kv() {
    on_each_backend(|mut subject| {
        subject.put("a", "1");
        subject.delete("a", "");
        subject.put("b", "1");
        subject.compact(3);
        let [(_, event), _] = &all_events(&subject, 3, 4)[..] else { panic!() };
        assert_eq!((event.kind, event.prev), (Kind::Delete, None));
        assert_eq!(subject.store.kv_at(Revision::new(2, 0)).unwrap(), None);
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Ranges of up to 6,000 keys are read by key, by a scan, or by both in turn.
    #[test]
    fn pages_of_any_query_and_limit_add_up_to_its_events(
        writes in prop::collection::vec((0..6000usize, prop_oneof![1..4usize, 1..900usize], 0..4u8), 1..40),
        reads in prop::collection::vec((0..6000usize, 1..6000usize, 0..4u8, 1..200_000usize, 3..40i64), 8),
    ) {
        let (mut subject, key) = (TestStore::in_memory(), |number: usize| format!("{number:05}"));
        let puts = |keys: std::ops::Range<usize>| keys.rev().map(|number| put_op(&key(number), "value")).collect();
        subject.txn(pb::TxnRequest { success: puts(0..6000), ..Default::default() });
        for (first, count, kind) in writes {
            let mut success: Vec<_> = if kind == 0 { Vec::new() } else { puts(first..first + count) };
            success.extend((kind < 2).then(|| delete_op(&key(first), &key(first + count))));
            subject.txn(pb::TxnRequest { success, ..Default::default() });
        }
        let to = subject.store.revision();
        let all = all_events(&subject, 3, to);
        for (first, count, filter, bytes, from) in reads {
            let filters = Filters { no_put: filter == 0, no_delete: filter == 1 };
            let query = Query { filters, ..query(&key(first), &key(first + count)) };
            let limit = Limit { between_revisions_bytes: bytes / 4, within_revision_bytes: bytes };
            let (mut read, mut rest) = (Vec::new(), Some(Revision::new(from, 0)));
            while let Some(from) = rest {
                let page = subject.store.events(&query, from, to, limit).unwrap();
                prop_assert!(page.list.len() <= bytes / 160 + 1 && page.rest.is_none_or(|rest| rest > from));
                read.extend(page.list);
                rest = page.rest;
            }
            let is_wanted = |(at, event): &&(Revision, Event)| {
                at.main >= from && query.range.contains(&event.key) && !filters.excludes(event.kind)
            };
            prop_assert!(read.iter().eq(all.iter().filter(is_wanted)));
        }
    }
}

#[test]
fn apply_publishes_new_revisions_to_watchers() {
    let mut subject = TestStore::in_memory();
    let hub = subject.store.watch().clone();
    assert_eq!(hub.revision(), 1);
    subject.apply_all(vec![put("a", "1"), delete("missing", ""), put("b", "1")]);
    assert_eq!((hub.revision(), subject.store.revision()), (3, 3));
}

#[test]
fn wide_range_skips_its_unchanged_keys() {
    let mut subject = TestStore::in_memory();
    subject.apply_all((0..5000).map(|number| put(&format!("{number:04}"), "")).collect());
    subject.apply_all(vec![put("other", ""), put("2500", "")]);
    let (range, revision) = (query("0", "5").range, subject.store.revision());
    assert_eq!(subject.store.next_change(&range, revision - 1), revision);
}

#[test]
fn next_change_finds_first_revision_touching_range() {
    on_each_backend(|mut subject| {
        for key in ["a", "b", "a", "c"] {
            subject.put(key, "1"); // revisions 2 to 5
        }
        subject.delete("b", ""); // revision 6
        let key = |key: &str| Range::Key(bytes(key));
        let all = Range::Span { start: bytes("a"), end: None };
        let first_two = Range::Span { start: bytes("a"), end: Some(bytes("c")) };
        let next = |range: &Range, from| subject.store.next_change(range, from);
        assert_eq!([2, 3, 4, 5].map(|from| next(&key("a"), from)), [2, 4, 4, 7]);
        assert_eq!([3, 4, 7].map(|from| next(&key("b"), from)), [3, 6, 7]);
        assert_eq!([4, 5, 7].map(|from| next(&all, from)), [4, 5, 7]);
        assert_eq!((next(&first_two, 5), next(&key("missing"), 2)), (6, 7));
        subject.compact(6);
        let next = |range: &Range, from| subject.store.next_change(range, from);
        assert_eq!(next(&key("b"), 6), 6, "the index has dropped the tombstone, but the history has it");
    });
}
