//! Tests of live and historical watch events.

use super::*;
use quorate_store::{
    kv::revision::Revision,
    watch::{Cursor, Filters, History, Kind, Range, WatchBatch, WatchSpec},
};

#[test]
fn history_returns_events_grouped_by_revision() {
    on_each_backend(|mut subject| {
        subject.put("a", "1"); // revision 2
        subject.put("a", "2"); // revision 3
        let request = pb::TxnRequest {
            success: vec![put_op("b", "1"), delete_op("a", ""), put_op("c", "1")],
            ..Default::default()
        };
        subject.txn(request); // revision 4
        let frames = subject.store.events(2, 4, usize::MAX, &|_| true).unwrap();
        assert_eq!(frames.iter().map(|frame| frame.revision).collect::<Vec<_>>(), [2, 3, 4]);
        let [first] = &*frames[0].events else { panic!() };
        assert_eq!((first.kind, &first.key[..], first.create, first.prev), (Kind::Put, &b"a"[..], true, None));
        let [second] = &*frames[1].events else { panic!() };
        assert_eq!((second.create, second.prev), (false, Some(Revision::new(2, 0))));
        let [_, deleted, third] = &*frames[2].events else { panic!() };
        assert_eq!(
            (deleted.kind, &deleted.key[..], deleted.prev),
            (Kind::Delete, &b"a"[..], Some(Revision::new(3, 0)))
        );
        let pair = EncodedKeyValue::from(deleted.kv.clone()).decode().unwrap();
        assert_eq!(pair, KeyValue { key: bytes("a"), mod_revision: 4, ..Default::default() });
        assert!(third.create);
        let old = subject.store.kv_at(deleted.prev.unwrap()).unwrap().unwrap();
        assert_eq!(string(&EncodedKeyValue::from(old).decode().unwrap().value), "2");

        // At least one whole revision is returned, even if it exceeds the size limit.
        assert_eq!(subject.store.events(2, 4, 1, &|_| true).unwrap().len(), 1);
        assert_eq!(subject.store.events(4, 4, 1, &|_| true).unwrap()[0].events.len(), 3);
        assert!(subject.store.events(5, 9, 1, &|_| true).unwrap().is_empty());
    });
}

#[test]
fn live_and_historical_events_match_for_put_and_delete_in_txn() {
    on_each_backend(|mut subject| {
        let mut cursor = Cursor::new(subject.store.watch(), Arc::new(subject.store.clone()));
        let spec = WatchSpec {
            range: Range::Key(bytes("a")),
            start_revision: 0,
            filters: Filters::default(),
            prev_kv: false,
            fragment: false,
            progress_notify: false,
        };
        cursor.watch(0, spec).unwrap();
        subject.put("a", "1"); // revision 2
        let success = vec![put_op("a", "2"), delete_op("a", "")];
        subject.txn(pb::TxnRequest { success, ..Default::default() }); // revision 3
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let batches = runtime.block_on(cursor.advance()).unwrap();
        let [WatchBatch::Events { events, .. }] = &batches[..] else { panic!() };
        let live: Vec<_> = events.iter().map(|delivery| delivery.event().clone()).collect();
        let before = Some(Revision::new(2, 0));
        assert_eq!(live.iter().map(|event| event.prev).collect::<Vec<_>>(), [None, before, before]);
        let frames = subject.store.events(2, 3, usize::MAX, &|_| true).unwrap();
        assert!(frames.iter().flat_map(|frame| frame.events.iter()).eq(&live));
    });
}

#[test]
fn history_keeps_delete_at_compact_revision_without_prev_kv() {
    on_each_backend(|mut subject| {
        subject.put("a", "1");
        subject.delete("a", "");
        subject.put("b", "1");
        subject.compact(3);
        let frames = subject.store.events(3, 4, usize::MAX, &|_| true).unwrap();
        assert_eq!(frames.len(), 2);
        let event = &frames[0].events[0];
        assert_eq!((event.kind, event.prev), (Kind::Delete, None));
        assert_eq!(subject.store.kv_at(Revision::new(2, 0)).unwrap(), None);
    });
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
