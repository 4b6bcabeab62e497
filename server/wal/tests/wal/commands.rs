//! Tests of append, read, truncate, purge and hard state.

use super::*;

#[test]
fn new_wal_is_empty_and_starts_at_index_1() {
    let log = TestWal::new(4096, 1 << 20);
    assert_eq!(log.recovered.metadata, METADATA);
    assert_eq!(log.recovered.state, None);
    assert_eq!((log.recovered.purged, log.recovered.last, log.recovered.first_index()), (at(0, 0), at(0, 0), 1));
    assert_eq!(log.segments(), ["0000000000000000-0000000000000000.wal"]);
}

#[test]
fn create_fails_when_dir_already_has_wal() {
    let disk = new_disk(4096);
    let result = Wal::write_new(&dir(), METADATA, &[], &options(&disk, 4096, 0));
    assert!(matches!(result, Err(Error::Exists(_))));
}

#[test]
fn wal_for_existing_store_starts_after_applied_index() {
    let disk = new_disk(4096);
    Wal::remove(&dir(), &options(&disk, 4096, 0)).unwrap();
    Wal::write_after(&dir(), METADATA, at(4, 100), &options(&disk, 4096, 0)).unwrap();
    let mut log = TestWal::open(&disk, 4096, 1 << 20).unwrap();
    let Recovered { metadata, state: found, purged, last, .. } = log.recovered;
    assert_eq!((metadata, purged, last), (METADATA, at(4, 100), at(4, 100)));
    assert_eq!(found, Some(HardState { term: 4, vote: METADATA.node_id, commit: 100, vote_committed: false }));
    assert!(!log.wal.is_complete(), "the store can't be rebuilt from this WAL");
    log.append(&[entry(5, 101, "next")]).unwrap();
    log.writer.step();
    assert_eq!(TestWal::open(&disk, 4096, 0).unwrap().all(), [entry(5, 101, "next")]);
}

#[test]
fn entries_are_readable_before_fsync_and_acked_after() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b")]).unwrap();
    assert_eq!(log.all(), [entry(1, 1, "a"), entry(1, 2, "b")]);
    assert_eq!((log.wal.last(), log.wal.durable_index()), (at(1, 2), 0));
    assert_eq!(log.acked(), [0_u64; 0]);
    assert_eq!(log.writer.step(), Step::Wrote);
    assert_eq!((log.acked(), log.wal.durable_index()), (vec![0], 2));
    assert_eq!(log.writer.step(), Step::Idle);
}

#[test]
fn group_commit_uses_one_fsync_and_acks_in_order() {
    let mut log = TestWal::new(1 << 20, 1 << 20);
    log.save_state(state(1, 7, 0)).unwrap();
    for index in 1..=20 {
        log.append(&[entry(1, index, "x")]).unwrap();
    }
    log.purge(at(1, 5));
    log.append(&[]).unwrap();
    // A second fsync would fail.
    log.disk.set_fault(Some(disk::Fault {
        operation: disk::Operation::Sync,
        after: 1,
        error: std::io::ErrorKind::Other,
    }));
    assert_eq!(log.writer.step(), Step::Wrote);
    assert_eq!(log.acked(), (0..23).collect::<Vec<_>>());
    assert!(log.acks.lock().iter().all(|(_, result)| result.is_ok()));
}

#[test]
fn append_rejects_gaps_lower_terms_and_empty_conf_changes() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.append(&[entry(2, 1, "a")]).unwrap();
    for wrong in [entry(2, 1, "b"), entry(2, 3, "b"), entry(1, 2, "b")] {
        assert!(matches!(log.append(&[wrong]), Err(Error::NotConsecutive { .. } | Error::TermRegressed { .. })));
    }
    let blank_change = Entry { kind: EntryKind::ConfChangeV2, ..entry(2, 2, "") };
    assert!(matches!(log.append(&[blank_change]), Err(Error::EmptyConfChange(_))));
    assert_eq!(log.all(), [entry(2, 1, "a")]);
    // A rejected command changes nothing, even if its first entries are valid.
    assert!(log.append(&[entry(2, 2, "b"), entry(2, 4, "c")]).is_err());
    assert_eq!(log.wal.last(), at(2, 1));
}

#[test]
fn durable_index_excludes_truncated_entries() {
    let mut log = TestWal::new(4096, 0);
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b"), entry(1, 3, "c")]).unwrap();
    log.writer.step();
    log.wal.truncate_after(2).unwrap();
    assert_eq!(log.wal.durable_index(), 2);
    log.append(&[entry(2, 3, "C"), entry(2, 4, "D")]).unwrap();
    assert_eq!(log.wal.durable_index(), 2);
    // Truncate while the appended entries are still queued.
    log.wal.truncate_after(3).unwrap();
    log.writer.step();
    assert_eq!(log.wal.durable_index(), 3);
}

#[test]
fn durable_index_excludes_entries_replaced_by_snapshot() {
    let mut log = TestWal::new(4096, 0);
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b")]).unwrap();
    log.writer.step();
    log.purge(at(2, 9));
    log.append(&[entry(2, 10, "c")]).unwrap();
    assert_eq!(log.wal.durable_index(), 0);
    log.writer.step();
    assert_eq!(log.wal.durable_index(), 10);
}

#[test]
fn truncation_survives_restart_after_next_append() {
    let mut log = TestWal::new(4096, 0);
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b"), entry(1, 3, "c")]).unwrap();
    log.writer.step();
    log.wal.truncate_after(1).unwrap();
    assert_eq!(log.wal.last(), at(1, 1));
    assert_eq!(log.all(), [entry(1, 1, "a")]);
    log.append(&[entry(2, 2, "B")]).unwrap();
    log.writer.step();
    assert_eq!(log.all(), [entry(1, 1, "a"), entry(2, 2, "B")]);
    let reopened = TestWal::open(&log.disk, 4096, 0).unwrap();
    assert_eq!(reopened.all(), [entry(1, 1, "a"), entry(2, 2, "B")]);
}

#[test]
fn truncation_without_append_is_undone_by_restart() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b")]).unwrap();
    log.writer.step();
    log.wal.truncate_after(0).unwrap();
    let reopened = TestWal::open(&log.disk, 4096, 0).unwrap();
    assert_eq!(reopened.all(), [entry(1, 1, "a"), entry(1, 2, "b")]);
}

#[test]
fn truncate_rejects_committed_entries() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.save_state(state(1, 7, 0)).unwrap();
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b")]).unwrap();
    log.wal.save_commit_lazily(1);
    assert!(matches!(log.wal.truncate_after(0), Err(Error::TruncatesCommitted { index: 0, committed: 1 })));
    log.wal.truncate_after(1).unwrap();
    log.wal.truncate_after(9).unwrap();
    assert_eq!(log.wal.last(), at(1, 1));
}

#[test]
fn lazily_saved_commit_index_is_persisted_with_next_append() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.save_state(state(1, 7, 0)).unwrap();
    log.append(&[entry(1, 1, "a"), entry(1, 2, "b")]).unwrap();
    log.writer.step();
    log.wal.save_commit_lazily(9);
    assert_eq!(log.wal.state(), Some(state(1, 7, 2)));
    assert_eq!(log.writer.step(), Step::Idle);
    assert_eq!(TestWal::open(&log.disk, 4096, 0).unwrap().recovered.state, Some(state(1, 7, 0)));
    log.append(&[entry(1, 3, "c")]).unwrap();
    log.writer.step();
    assert_eq!(TestWal::open(&log.disk, 4096, 0).unwrap().recovered.state, Some(state(1, 7, 2)));
}

#[test]
fn persisted_commit_index_excludes_truncated_entries() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.save_state(state(1, 7, 0)).unwrap();
    log.append(&[entry(1, 1, "a"), entry(1, 2, "old")]).unwrap();
    log.writer.step();
    log.wal.truncate_after(1).unwrap();
    log.save_state(state(2, 8, 9)).unwrap();
    log.writer.step();
    // The disk still has the old entry 2, so index 2 must not count as committed.
    let reopened = TestWal::open(&log.disk, 4096, 0).unwrap();
    assert_eq!(reopened.recovered.state, Some(state(2, 8, 1)));
}

#[test]
fn hard_state_is_persisted_and_rejects_lower_term() {
    let mut log = TestWal::new(4096, 1 << 20);
    log.save_state(HardState { vote_committed: false, ..state(3, 5, 0) }).unwrap();
    log.save_state(state(3, 5, 0)).unwrap();
    assert!(matches!(log.save_state(state(2, 5, 0)), Err(Error::HardStateRegressed { last: 3, found: 2 })));
    log.writer.step();
    assert_eq!(TestWal::open(&log.disk, 4096, 0).unwrap().recovered.state, Some(state(3, 5, 0)));
}

#[test]
fn entries_are_readable_across_segment_rotation() {
    let mut log = TestWal::new(1024, 0);
    log.save_state(state(1, 7, 0)).unwrap();
    let entries: Vec<Entry> = (1..=100).map(|index| entry(1, index, &"v".repeat(index as usize))).collect();
    for chunk in entries.chunks(7) {
        log.append(chunk).unwrap();
        log.writer.step();
    }
    assert!(log.segments().len() > 6, "{:?}", log.segments());
    for name in log.segments() {
        assert!(log.disk.content(&dir().join(&name)).unwrap().len() <= 1024, "{name} has grown");
    }
    assert_eq!(log.all(), entries);
    let reopened = TestWal::open(&log.disk, 1024, 0).unwrap();
    assert_eq!(reopened.all(), entries);
    assert_eq!(reopened.recovered.state, Some(state(1, 7, 0)));
    for (start, end) in [(1, 2), (17, 60), (99, 101), (40, 41), (100, 1000)] {
        let wanted = &entries[start - 1..(end - 1).min(100)];
        assert_eq!(reopened.wal.read(start as u64..end as u64, usize::MAX).unwrap(), wanted);
    }
}

#[test]
fn oversized_entry_gets_its_own_segment() {
    let mut log = TestWal::new(1024, 0);
    let entries = [entry(1, 1, "a"), entry(1, 2, &"b".repeat(5000)), entry(1, 3, "c")];
    log.append(&entries).unwrap();
    log.writer.step();
    assert_eq!(log.segments().len(), 3);
    assert_eq!(TestWal::open(&log.disk, 1024, 0).unwrap().all(), entries);
}

#[test]
fn read_respects_size_limit_but_returns_at_least_one_entry() {
    for tail_bytes in [0, 700, 1 << 20] {
        let mut log = TestWal::new(1 << 20, tail_bytes);
        let entries: Vec<Entry> = (1..=10).map(|index| entry(1, index, &"v".repeat(100))).collect();
        log.append(&entries).unwrap();
        assert!(log.writer.memory_bytes() > 1000, "entries stay in memory until they are on disk");
        log.writer.step();
        assert!(log.writer.memory_bytes() <= tail_bytes);
        for (limit, count) in [(0, 1), (100, 1), (199, 1), (200, 2), (750, 7), (1000, 10)] {
            assert_eq!(log.wal.read(1..11, limit).unwrap(), entries[..count], "limit {limit}, tail {tail_bytes}");
        }
        assert_eq!(log.wal.read(5..5, 1000).unwrap(), []);
        assert_eq!(log.wal.read(11..20, 1000).unwrap(), []);
    }
}

#[test]
fn purge_removes_entries_and_their_segments() {
    let mut log = TestWal::new(1024, 0);
    let entries: Vec<Entry> = (1..=60).map(|index| entry(1, index, &"v".repeat(50))).collect();
    log.append(&entries).unwrap();
    log.writer.step();
    let before = log.segments().len();
    log.purge(at(1, 40));
    assert!(matches!(log.wal.read(40..50, 1000), Err(Error::Purged { index: 40, first_index: 41 })));
    log.writer.step();
    assert!(log.segments().len() < before);
    assert_eq!(log.all(), entries[40..]);

    let mut reopened = TestWal::open(&log.disk, 1024, 0).unwrap();
    assert_eq!(
        (reopened.recovered.purged, reopened.recovered.snapshot, reopened.recovered.last),
        (at(1, 40), at(1, 40), at(1, 60))
    );
    assert_eq!(reopened.all(), entries[40..]);
    assert_eq!(reopened.wal.term_of(40), Some(1));
    assert_eq!(reopened.wal.term_of(39), None);
    reopened.purge(at(1, 60));
    reopened.writer.step();
    assert_eq!(reopened.segments().len(), 1);
    assert_eq!(TestWal::open(&log.disk, 1024, 0).unwrap().recovered.last, at(1, 60));
}

#[test]
fn wal_has_full_history_until_segment_removal_or_snapshot_install() {
    let mut log = TestWal::new(1024, 0);
    let reopened = |log: &TestWal| TestWal::open(&log.disk, 1024, 0).unwrap();
    log.append(&(1..=60).map(|index| entry(1, index, &"v".repeat(50))).collect::<Vec<_>>()).unwrap();
    log.purge(at(1, 2));
    log.writer.step();
    assert!(log.wal.is_complete() && reopened(&log).recovered.purged == at(0, 0));
    log.purge(at(1, 40));
    log.writer.step();
    assert!(!log.wal.is_complete() && !reopened(&log).wal.is_complete());

    let mut joined = TestWal::new(1024, 0);
    joined.purge(at(4, 100));
    assert!(!joined.wal.is_complete());
}

#[test]
fn received_snapshot_resets_log_to_its_position() {
    for start in [at(4, 100), at(4, 3)] {
        let mut log = TestWal::new(1024, 0);
        log.append(&(1..=30).map(|index| entry(1, index, &"v".repeat(50))).collect::<Vec<_>>()).unwrap();
        log.writer.step();
        log.wal.truncate_after(2).unwrap();
        log.purge(start);
        assert_eq!((log.wal.last(), log.wal.first_index()), (start, start.index + 1));
        log.append(&[entry(5, start.index + 1, "new")]).unwrap();
        assert_eq!(log.all(), [entry(5, start.index + 1, "new")]);
        log.writer.step();
        assert_eq!(log.all(), [entry(5, start.index + 1, "new")]);
        let reopened = TestWal::open(&log.disk, 1024, 0).unwrap();
        assert_eq!((reopened.recovered.purged, reopened.recovered.last), (start, at(5, start.index + 1)));
        assert_eq!(reopened.all(), [entry(5, start.index + 1, "new")]);
    }
}

#[test]
fn full_queue_applies_backpressure_to_append() {
    let disk = new_disk(1 << 20);
    let options = Options { queue_commands: 2, ..options(&disk, 1 << 20, 0) };
    let (wal, _, mut writer) = Wal::open_without_thread(&dir(), options).unwrap();
    block_on(async {
        wal.append(vec![entry(1, 1, "a")], drop).await.unwrap();
        wal.append(vec![entry(1, 2, "b")], drop).await.unwrap();
        let mut third = std::pin::pin!(wal.append(vec![entry(1, 3, "c")], drop));
        let waiting =
            std::future::poll_fn(|context| std::task::Poll::Ready(third.as_mut().poll(context).is_pending())).await;
        assert!(waiting);
        assert_eq!(wal.last(), at(1, 2));
        writer.step();
        third.await.unwrap();
        assert_eq!(wal.last(), at(1, 3));
    });
}
