//! Watch: delivers events to watchers in revision order.
//!
//! For each revision, the writer publishes one immutable [`Frame`] to the [`Hub`], which keeps the newest ones in a
//! ring buffer. Each client's stream is a [`Cursor`]. It has no queue of its own, so the writer never waits for it.
//!
//! A cursor advances in steps. A step serves either its `synced` watchers together from the ring, or its `lagging`
//! ones, each with a page of its own from the [`History`]. docs/internals/watches.md has the design.

mod batch;
mod budget;
mod cursor;
mod frame;
mod history;
mod hub;
mod inbox;
mod lagging;
mod matcher;
mod memory;
mod needed;
mod options;
mod range;
mod readers;
mod ring;
mod step_size;
mod synced;
mod watcher;

pub use batch::{Delivery, Fragments, WatchBatch};
pub use cursor::{CreateError, CreatedWatcher, Cursor};
pub use frame::{Event, Frame, Gap, Kind, Subscription, WatchedEvents};
pub use history::{Error, Events, History, Limit};
pub use hub::{Backlog, Counters, Hub};
pub use memory::MemoryHistory;
pub use needed::STALL_TIMEOUT;
pub use options::Options;
pub use range::{KeyBounds, Range};
pub use watcher::{Filters, Query, WatchSpec};

/// Tests watchers with random writes, compactions, snapshots and slow clients, and compares the received events with
/// those that were written.
#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::kv::revision::Revision;

    const STREAMS: usize = 3;

    #[derive(Debug, Clone)]
    enum Step {
        Write(Vec<(u8, Option<u8>)>),
        /// Publishes up to this number of revisions that were written but not published yet.
        Publish(usize),
        /// Treats the unpublished revisions as too large for memory.
        Filter,
        /// Replaces the store, as a snapshot does. Unpublished revisions can then only be read from history.
        Snapshot,
        /// Compacts at this percentage of the newest revision.
        Compact(u8),
        /// Like `Compact`, but during the next read of history.
        CompactInRead(u8),
        Watch {
            stream: usize,
            id: i64,
            range: (u8, u8),
            start: Start,
            filters: Filters,
            prev_kv: bool,
        },
        Cancel {
            stream: usize,
            nth: usize,
        },
        Advance {
            stream: usize,
            times: usize,
        },
        Progress {
            stream: usize,
        },
    }

    #[derive(Debug, Clone, Copy)]
    enum Start {
        Now,
        /// Starts at this percentage of the newest revision.
        Past(u8),
        Future(u8),
    }

    fn key(number: u8) -> Bytes {
        Bytes::from(vec![b'k', b'0' + number])
    }

    /// Returns a range that starts at key `from`. `to` selects the kind: 0 is a single key, 1 a range without an end,
    /// and a higher number a range with an end.
    fn range((from, to): (u8, u8)) -> Range {
        match to {
            0 => Range::Key(key(from)),
            1 => Range::Span { start: key(from), end: None },
            _ => Range::Span { start: key(from), end: Some(key(from + to)) },
        }
    }

    fn step() -> impl Strategy<Value = Step> {
        let change = (0u8..6, prop::option::weighted(0.7, any::<u8>()));
        let start = prop_oneof![Just(Start::Now), (0u8..=100).prop_map(Start::Past), (0u8..8).prop_map(Start::Future),];
        let filters =
            (any::<bool>(), any::<bool>()).prop_map(|(no_put, more)| Filters { no_put, no_delete: more && !no_put });
        prop_oneof![
            6 => prop::collection::vec(change, 1..4).prop_map(Step::Write),
            4 => (1usize..4).prop_map(Step::Publish),
            6 => Just(Step::Filter),
            1 => Just(Step::Snapshot),
            1 => (0u8..=100).prop_map(Step::Compact),
            1 => (0u8..=100).prop_map(Step::CompactInRead),
            3 => (0..STREAMS, prop_oneof![Just(0i64), 1i64..4], (0u8..6, 0u8..4), start, filters, any::<bool>()).prop_map(
                |(stream, id, range, start, filters, prev_kv)| Step::Watch { stream, id, range, start, filters, prev_kv }
            ),
            1 => (0..STREAMS, 0usize..4).prop_map(|(stream, nth)| Step::Cancel { stream, nth }),
            4 => (0..STREAMS, 1usize..4).prop_map(|(stream, times)| Step::Advance { stream, times }),
            2 => (0..STREAMS).prop_map(|stream| Step::Progress { stream }),
        ]
    }

    /// The request of one watcher, and the events that it has received.
    struct WatcherRecord {
        spec: WatchSpec,
        from: i64,
        events: Vec<(i64, Kind, Bytes)>,
        /// The last revision in the watcher's previous batch.
        last_revision: i64,
    }

    struct Harness {
        store: Arc<MemoryHistory>,
        hub: Hub,
        unpublished: Vec<Arc<Frame>>,
        streams: Vec<(Cursor, HashMap<i64, WatcherRecord>)>,
    }

    impl Harness {
        fn new(large_bytes: usize) -> Self {
            let options =
                Options { ring_bytes: 2200, batch_bytes: 300, large_bytes, watched_bytes: 600, ..Options::default() };
            let store = Arc::new(MemoryHistory::default());
            let hub = Hub::new(options, store.revision());
            let streams = (0..STREAMS).map(|_| (Cursor::new(&hub, Arc::clone(&store) as _), HashMap::new())).collect();
            Self { store, hub, unpublished: Vec::new(), streams }
        }

        async fn step(&mut self, step: Step) {
            match step {
                Step::Write(changes) => {
                    let changes: Vec<_> = changes
                        .into_iter()
                        .map(|(number, value)| (key(number), value.map(|v| vec![v; v.into()])))
                        .collect();
                    let mut distinct: Vec<(&[u8], Option<&[u8]>)> = Vec::new();
                    for (key, value) in &changes {
                        if distinct.iter().all(|(known, _)| known != key) {
                            distinct.push((key, value.as_ref().map(|value| &value[..])));
                        }
                    }
                    self.unpublished.extend(self.store.write(&distinct));
                }
                Step::Publish(count) => {
                    let count = count.min(self.unpublished.len());
                    self.hub.publish(self.unpublished.drain(..count).collect());
                }
                Step::Filter => {
                    for frame in self.unpublished.iter_mut().filter(|frame| frame.gap.is_none()) {
                        let mut watched = WatchedEvents::default();
                        watched.append(&self.hub, &mut frame.events.to_vec());
                        *frame = Arc::new(watched.into_frame(frame.revision));
                    }
                }
                Step::Snapshot => {
                    self.unpublished.clear();
                    self.hub.reset(self.store.revision());
                }
                Step::Compact(percent) => self.store.compact(self.store.revision() * i64::from(percent) / 100),
                Step::CompactInRead(percent) => {
                    self.store.compact_in_read(self.store.revision() * i64::from(percent) / 100)
                }
                Step::Watch { stream, id, range: keys, start, filters, prev_kv } => {
                    let start_revision = match start {
                        Start::Now => 0,
                        Start::Past(percent) => 1 + self.store.revision() * i64::from(percent) / 100,
                        Start::Future(ahead) => self.store.revision() + i64::from(ahead),
                    };
                    let range = range(keys);
                    let spec = WatchSpec { range, start_revision, filters, prev_kv, fragment: false };
                    self.watch(stream, id, spec);
                }
                Step::Cancel { stream, nth } => {
                    let (cursor, received) = &mut self.streams[stream];
                    let mut ids: Vec<i64> = received.keys().copied().collect();
                    ids.sort_unstable();
                    if let Some(id) = ids.get(nth) {
                        let revision = cursor.cancel(*id).unwrap();
                        received.remove(id).unwrap().assert_complete(&self.store.log(), revision);
                    }
                }
                Step::Advance { stream, times } => {
                    for _ in 0..times {
                        self.advance(stream).await;
                    }
                }
                Step::Progress { stream } => self.check_progress(stream),
            }
        }

        fn watch(&mut self, stream: usize, id: i64, spec: WatchSpec) {
            let (cursor, received) = &mut self.streams[stream];
            match cursor.watch(id, spec.clone()) {
                Ok(created) => {
                    let start_revision = spec.start_revision;
                    let from = if start_revision == 0 { created.revision + 1 } else { start_revision };
                    let new = WatcherRecord { spec, from, events: Vec::new(), last_revision: 0 };
                    new.assert_complete(&self.store.log(), created.revision);
                    assert!(received.insert(created.watch_id, new).is_none(), "a watch ID was assigned twice");
                }
                Err(error) => assert!(error == CreateError::DuplicateId && received.contains_key(&id)),
            }
        }

        fn check_progress(&mut self, stream: usize) {
            let log = self.store.log();
            let (cursor, received) = &mut self.streams[stream];
            if let Some(revision) = cursor.progress() {
                for received in received.values() {
                    assert!(received.spec.start_revision <= revision);
                    assert_eq!(received.events, received.expected(&log, revision), "progress was ahead of events");
                }
            }
            for (id, received) in received {
                if let Some(revision) = cursor.report_progress(*id, false) {
                    assert!(revision >= received.last_revision, "progress went back");
                    received.assert_complete(&log, revision);
                }
            }
        }

        async fn advance(&mut self, stream: usize) {
            let compact_before = self.store.compact_revision();
            let log = self.store.log();
            let rows: HashMap<_, _> = log
                .iter()
                .flat_map(|frame| {
                    frame.events.iter().enumerate().map(|(sub, event)| ((frame.revision, sub as i64), event))
                })
                .collect();
            let (cursor, received) = &mut self.streams[stream];
            let batches = cursor.advance().await.unwrap();
            let compact_after = self.store.compact_revision();
            for batch in batches {
                match batch {
                    WatchBatch::Events { watch_id, revision, events, .. } => {
                        let received = received.get_mut(&watch_id).expect("events only for a watcher that exists");
                        let (first, last) = (events[0].revision, events[events.len() - 1].revision);
                        assert!(first > received.last_revision, "a revision was split or repeated");
                        assert!(revision >= last && revision <= self.hub.revision());
                        let bytes: usize = events.iter().map(Delivery::bytes).sum();
                        assert!(first == last || bytes <= batch::MAX_MERGED_BATCHES * self.hub.options().batch_bytes);
                        received.last_revision = last;
                        for delivery in &events {
                            let is_it = |event: &&Event| event.kv == delivery.kv;
                            let event = log[delivery.revision as usize - 2].events.iter().find(is_it).unwrap();
                            let wanted = received.spec.prev_kv && !event.create && delivery.revision > compact_before;
                            let expected = event.prev.filter(|_| wanted).map(|at| &rows[&(at.main, at.sub)].kv);
                            let compacted_meanwhile = delivery.previous.is_none() && delivery.revision <= compact_after;
                            assert!(delivery.previous.as_ref() == expected || compacted_meanwhile);
                            received.events.push((delivery.revision, delivery.kind, delivery.kv.clone()));
                        }
                        received.assert_complete(&log, revision);
                    }
                    WatchBatch::Compacted { watch_id, compact_revision } => {
                        let received = received.remove(&watch_id).expect("a cancel only for a watcher that exists");
                        assert_eq!(compact_revision, compact_after);
                        assert!(received.from < compact_revision);
                        assert!(received.last_revision < compact_revision, "nothing was missing");
                        let all = received.expected(&log, i64::MAX);
                        assert!(all.starts_with(&received.events), "a gap before the cancel");
                        let complete = received.expected(&log, received.last_revision);
                        assert_eq!(received.events, complete, "a revision was split before the cancel");
                    }
                }
            }
        }

        async fn finish(&mut self) {
            self.hub.publish(std::mem::take(&mut self.unpublished));
            for stream in 0..STREAMS {
                let mut steps = 0;
                while self.streams[stream].0.has_work() {
                    self.advance(stream).await;
                    steps += 1;
                    assert!(steps < 10_000, "the stream never becomes idle");
                }
                assert_eq!(self.streams[stream].0.position(), self.hub.revision());
            }
            let log = self.store.log();
            for (_, received) in &self.streams {
                for received in received.values() {
                    assert_eq!(received.events, received.expected(&log, i64::MAX));
                }
            }
            let watchers: usize = self.streams.iter().map(|(_, received)| received.len()).sum();
            assert_eq!(self.hub.counters().watchers(), watchers as i64);
            assert_eq!(self.hub.backlog(), Backlog::default());
            self.streams.clear();
            assert_eq!((self.hub.counters().watchers(), self.hub.counters().streams()), (0, 0));
        }
    }

    impl WatcherRecord {
        #[track_caller]
        fn assert_complete(&self, log: &[Arc<Frame>], header_revision: i64) {
            assert_eq!(self.events, self.expected(log, header_revision), "a header doesn't match the delivered events");
        }

        fn expected(&self, log: &[Arc<Frame>], to: i64) -> Vec<(i64, Kind, Bytes)> {
            log.iter()
                .filter(|frame| frame.revision >= self.from && frame.revision <= to)
                .flat_map(|frame| frame.events.iter().map(|event| (frame.revision, event)))
                .filter(|(_, event)| self.spec.range.contains(&event.key) && !self.spec.filters.excludes(event.kind))
                .map(|(revision, event)| (revision, event.kind, event.kv.clone()))
                .collect()
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn watchers_get_every_event_exactly_once_and_in_order(
            steps in prop::collection::vec(step(), 1..120),
            large_bytes in prop_oneof![200usize..2000, Just(1 << 20)],
        ) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            runtime.block_on(async {
                let mut harness = Harness::new(large_bytes);
                for step in steps {
                    harness.step(step).await;
                }
                harness.finish().await;
            });
        }
    }

    /// Returns everything that a cursor delivers until it has reached `revision`.
    async fn drain(cursor: &mut Cursor, revision: i64) -> Vec<(i64, i64)> {
        let mut received = Vec::new();
        while cursor.has_work() || cursor.position() < revision {
            // This loop doesn't wait to be woken, so that it often reads while the writer publishes.
            for batch in cursor.advance().await.unwrap() {
                let WatchBatch::Events { watch_id, events, .. } = batch else { panic!("nothing was compacted") };
                received.extend(events.iter().map(|delivery| (watch_id, delivery.revision)));
            }
            tokio::task::yield_now().await;
        }
        received
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn watchers_created_during_writes_miss_and_repeat_no_events() {
        const REVISIONS: i64 = 20_000;
        let store = Arc::new(MemoryHistory::default());
        let hub = Hub::new(Options { ring_bytes: 20_000, ..Options::default() }, 1);
        let writer = {
            let (store, hub) = (Arc::clone(&store), hub.clone());
            std::thread::spawn(move || {
                let frames: Vec<_> = (2..=REVISIONS).map(|_| store.write(&[(b"k", Some(b"v"))]).unwrap()).collect();
                let mut frames = frames.into_iter().peekable();
                for batch in (1..20).cycle() {
                    hub.publish(frames.by_ref().take(batch).collect());
                    if frames.peek().is_none() {
                        break;
                    }
                    std::thread::yield_now();
                }
            })
        };
        let streams: Vec<_> = (0..4)
            .map(|_| {
                let (store, hub) = (Arc::clone(&store), hub.clone());
                tokio::spawn(async move {
                    let mut cursor = Cursor::new(&hub, store);
                    let mut starts = HashMap::new();
                    let mut received = Vec::new();
                    for round in 0..40i64 {
                        let now = hub.revision();
                        let start_revision = [0, (now / 2).max(1), now, now + 3, (now - 1).max(1)][round as usize % 5];
                        let spec = WatchSpec {
                            range: Range::Key(Bytes::from_static(b"k")),
                            start_revision,
                            filters: Filters::default(),
                            prev_kv: false,
                            fragment: false,
                        };
                        let created = cursor.watch(0, spec).unwrap();
                        starts.insert(
                            created.watch_id,
                            if start_revision == 0 { created.revision + 1 } else { start_revision },
                        );
                        received.extend(drain(&mut cursor, (now + 5).min(REVISIONS)).await);
                    }
                    received.extend(drain(&mut cursor, REVISIONS).await);
                    for (id, start) in starts {
                        let revisions: Vec<i64> =
                            received.iter().filter(|(watch_id, _)| *watch_id == id).map(|(_, r)| *r).collect();
                        assert_eq!(revisions, (start.max(2)..=REVISIONS).collect::<Vec<_>>());
                    }
                })
            })
            .collect();
        for stream in streams {
            stream.await.unwrap();
        }
        writer.join().unwrap();
    }

    fn watch_key(key: &'static [u8], start_revision: i64) -> WatchSpec {
        WatchSpec {
            range: Range::Key(Bytes::from_static(key)),
            start_revision,
            filters: Filters::default(),
            prev_kv: false,
            fragment: false,
        }
    }

    #[tokio::test]
    async fn new_watcher_misses_no_events_on_stream_with_backlog() {
        let store = Arc::new(MemoryHistory::default());
        // The stream needs several steps for the events of its first watcher.
        let hub = Hub::new(Options { batch_bytes: 1, ..Options::default() }, store.revision());
        let mut cursor = Cursor::new(&hub, Arc::clone(&store) as _);
        cursor.watch(1, watch_key(b"busy", 0)).unwrap();
        for key in ["busy", "busy", "late"] {
            hub.publish(vec![store.write(&[(key.as_bytes(), Some(b"v"))]).unwrap()]);
        }
        cursor.watch(2, watch_key(b"late", 1)).unwrap();
        assert_eq!(drain(&mut cursor, 4).await, [(1, 2), (1, 3), (2, 4)]);
    }

    /// A history whose events can't be read.
    struct UnreadableHistory(Arc<MemoryHistory>);

    impl History for UnreadableHistory {
        fn events(&self, _: &Query, _: Revision, _: i64, _: Limit) -> Result<Events, Error> {
            Err(Error::storage("the history was read"))
        }

        fn kv_at(&self, revision: Revision) -> Result<Option<Bytes>, Error> {
            self.0.kv_at(revision)
        }

        fn next_change(&self, range: &Range, from: i64) -> i64 {
            self.0.next_change(range, from)
        }

        fn revision(&self) -> i64 {
            self.0.revision()
        }

        fn compact_revision(&self) -> i64 {
            self.0.compact_revision()
        }
    }

    #[tokio::test]
    async fn watchers_without_missed_events_skip_history_read() {
        let store = Arc::new(MemoryHistory::default());
        let write = |key: &[u8]| store.write(&[(key, Some(b"v"))]).unwrap();
        write(b"quiet");
        (0..100).for_each(|_| drop(write(b"busy")));
        // As after a restart, the hub has no earlier events buffered.
        let hub = Hub::new(Options::default(), store.revision());
        let mut cursor = Cursor::new(&hub, Arc::new(UnreadableHistory(Arc::clone(&store))));
        for id in 1..=3 {
            cursor.watch(id, watch_key(b"quiet", 3)).unwrap();
        }
        assert!(!cursor.has_work());
        assert!(drain(&mut cursor, store.revision()).await.is_empty());
        hub.publish(vec![write(b"quiet")]);
        let mut received = drain(&mut cursor, store.revision()).await;
        received.sort_unstable();
        assert_eq!(received, [(1, 103), (2, 103), (3, 103)]);
    }

    #[tokio::test]
    async fn events_are_buffered_only_while_streams_exist() {
        let store = Arc::new(MemoryHistory::default());
        let hub = Hub::new(Options::default(), store.revision());
        let write = || hub.publish(vec![store.write(&[(b"k", Some(b"v"))]).unwrap()]);
        write();
        assert_eq!(hub.ring_bytes(), 0);
        let mut cursor = Cursor::new(&hub, Arc::clone(&store) as _);
        cursor.watch(1, watch_key(b"k", 2)).unwrap();
        write();
        assert!(hub.ring_bytes() > 0);
        assert_eq!(drain(&mut cursor, 3).await, [(1, 2), (1, 3)]);
        drop(cursor);
        hub.evict_old();
        hub.evict_old();
        assert_eq!(hub.ring_bytes(), 0);
    }

    #[tokio::test]
    async fn one_step_loads_one_batch_of_previous_values() {
        let (store, value) = (Arc::new(MemoryHistory::default()), vec![0; 40 << 10]);
        (0..9).for_each(|number| drop(store.write(&[(&key(number), Some(&value))])));
        let hub = Hub::new(Options::default(), store.revision());
        let mut cursor = Cursor::new(&hub, Arc::clone(&store) as _);
        cursor.watch(1, WatchSpec { range: range((0, 1)), prev_kv: true, ..watch_key(b"", 0) }).unwrap();
        hub.publish((0..9).filter_map(|number| store.write(&[(&key(number), None)])).collect());
        assert!(matches!(cursor.advance().await.unwrap()[..], [WatchBatch::Events { revision: 12, .. }]));
        assert_eq!(drain(&mut cursor, 19).await.len(), 7);
    }
}
