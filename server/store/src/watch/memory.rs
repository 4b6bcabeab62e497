//! An in-memory [`History`] for tests of watchers. Also keeps every frame ever written, which the tests compare with
//! the received events.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate_proto::mvccpb::KeyValue;

use super::{Error, Event, Events, Frame, History, Kind, Limit, Query, Range};
use crate::kv::revision::Revision;

#[derive(Default)]
pub struct MemoryHistory {
    state: Mutex<State>,
}

struct State {
    revision: i64,
    compact_revision: i64,
    /// The events of each revision, from the compact revision on.
    frames: BTreeMap<i64, Arc<Frame>>,
    /// The events of every revision ever written, including compacted ones, in order.
    log: Vec<Arc<Frame>>,
    /// All versions ever written. Compaction doesn't remove them.
    rows: BTreeMap<Revision, Bytes>,
    /// The revision at which to compact during the next read of events.
    compact_in_read: Option<i64>,
    live: HashMap<Bytes, (KeyValue, Revision)>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            revision: 1,
            compact_revision: 0,
            frames: BTreeMap::new(),
            log: Vec::new(),
            rows: BTreeMap::new(),
            compact_in_read: None,
            live: HashMap::new(),
        }
    }
}

impl State {
    fn compact(&mut self, revision: i64) {
        self.compact_revision = self.compact_revision.max(revision);
        self.frames = self.frames.split_off(&self.compact_revision);
    }
}

impl MemoryHistory {
    /// Writes one revision. A change with a value puts the key, and one without a value deletes it. Returns `None` and
    /// writes no revision if all changes delete missing keys.
    pub fn write(&self, changes: &[(&[u8], Option<&[u8]>)]) -> Option<Arc<Frame>> {
        let state = &mut *self.state.lock();
        let main = state.revision + 1;
        let mut events = Vec::new();
        for (key, value) in changes {
            let key = Bytes::copy_from_slice(key);
            let at = Revision::new(main, events.len() as i64);
            let before = state.live.remove(&key);
            let prev = before.as_ref().map(|(_, revision)| *revision);
            let event = match value {
                Some(value) => {
                    let (create_revision, version) =
                        before.map_or((main, 1), |(kv, _)| (kv.create_revision, kv.version + 1));
                    let value = Bytes::copy_from_slice(value);
                    let kv =
                        KeyValue { key: key.clone(), create_revision, mod_revision: main, version, value, lease: 0 };
                    let encoded = Bytes::from(kv.encode_to_vec());
                    state.rows.insert(at, encoded.clone());
                    state.live.insert(key.clone(), (kv, at));
                    Event { kind: Kind::Put, key, kv: encoded, create: version == 1, prev }
                }
                None if before.is_none() => continue,
                None => {
                    let kv = KeyValue { key: key.clone(), mod_revision: main, ..Default::default() };
                    Event { kind: Kind::Delete, key, kv: kv.encode_to_vec().into(), create: false, prev }
                }
            };
            events.push(event);
        }
        if events.is_empty() {
            return None;
        }
        let frame = Arc::new(Frame { revision: main, gap: None, events: events.into() });
        state.frames.insert(main, Arc::clone(&frame));
        state.log.push(Arc::clone(&frame));
        state.revision = main;
        Some(frame)
    }

    pub fn compact(&self, revision: i64) {
        self.state.lock().compact(revision);
    }

    /// Compacts during the next read of events. The reader has then already checked the compact revision, and gets an
    /// incomplete result.
    pub fn compact_in_read(&self, revision: i64) {
        self.state.lock().compact_in_read = Some(revision);
    }

    pub fn log(&self) -> Vec<Arc<Frame>> {
        self.state.lock().log.clone()
    }
}

impl History for MemoryHistory {
    fn events(&self, query: &Query, from: Revision, to: i64, limit: Limit) -> Result<Events, Error> {
        let mut state = self.state.lock();
        if let Some(revision) = state.compact_in_read.take() {
            state.compact(revision);
        }
        let frames = state.frames.range(from.main..).take_while(|(main, _)| **main <= to);
        let events = frames.flat_map(|(main, frame)| (0..).map(|sub| Revision::new(*main, sub)).zip(&frame.events));
        Ok(Events::collect(events.filter(|(at, _)| *at >= from), query, limit))
    }

    fn kv_at(&self, revision: Revision) -> Result<Option<Bytes>, Error> {
        Ok(self.state.lock().rows.get(&revision).cloned())
    }

    fn next_change(&self, range: &Range, from: i64) -> i64 {
        let state = self.state.lock();
        if from <= state.compact_revision {
            return from;
        }
        let has_event = |frame: &Frame| frame.events.iter().any(|event| range.contains(&event.key));
        let next = state.frames.range(from..).find(|(_, frame)| has_event(frame));
        next.map_or(state.revision + 1, |(revision, _)| *revision)
    }

    fn revision(&self) -> i64 {
        self.state.lock().revision
    }

    fn compact_revision(&self) -> i64 {
        self.state.lock().compact_revision
    }
}
