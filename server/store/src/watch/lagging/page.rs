//! Reads a page of one watcher's events, with their `prev_kv` values.

use std::sync::Arc;

use crate::kv::revision::Revision;
use crate::watch::{Delivery, Error, Events, Frame, History, Hub, Limit, Query};

/// Memory around each key-value pair of a response: its event, its [`Delivery`] and its entry in the message.
const PAIR_OVERHEAD_BYTES: usize = 300;

/// The events that one watcher lacks.
#[derive(Debug, Clone)]
pub(in crate::watch) struct Job {
    pub(super) watch_id: i64,
    pub(super) query: Query,
    /// In a frame, the sub revision is the position of an event.
    pub(super) from: Revision,
    /// The last main revision.
    pub(super) to: i64,
    /// The frame that has the events, and the position after the last one. Otherwise they are in the store.
    pub(super) frame: Option<(Arc<Frame>, usize)>,
}

#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) events: Vec<Delivery>,
    /// Memory of the events.
    pub(super) bytes: usize,
    /// With this page, the watcher has all events up to this revision.
    pub(super) through: i64,
    /// Where the next revision continues, if it doesn't fit a page. The page then has only its events.
    pub(super) rest: Option<Revision>,
}

impl Job {
    /// Returns the job for the rest of a revision.
    pub(super) fn rest(&self, from: Revision) -> Self {
        Self { from, to: from.main, ..self.clone() }
    }

    /// Returns whether a compaction may have removed some of the events.
    pub(super) fn is_compacted(&self, compact_revision: i64) -> bool {
        self.frame.is_none() && self.from.main < compact_revision
    }

    /// Like [`Job::read`], but shares the pages of history with other watchers.
    pub(super) fn read_shared(&self, hub: &Hub, history: &dyn History, limit: Limit) -> Result<Page, Error> {
        if self.frame.is_some() || self.from.sub > 0 {
            return self.read(history, limit);
        }
        if let Some(page) = hub.cache().get(&self.query, self.from.main, self.to, limit.between_revisions_bytes) {
            return Ok(page);
        }
        let page = self.read(history, limit)?;
        if page.rest.is_none() && !self.is_compacted(history.compact_revision()) {
            hub.cache().insert(&self.query, self.from.main, &page);
        }
        Ok(page)
    }

    pub(super) fn read(&self, history: &dyn History, limit: Limit) -> Result<Page, Error> {
        let compacted = history.compact_revision();
        let Events { list, mut rest, .. } = self.read_events(history, limit)?;
        let (mut events, mut bytes) = (Vec::<Delivery>::with_capacity(list.len()), 0);
        for (at, event) in list {
            if limit.is_reached(bytes, events.last().map(|last| last.revision), at.main) {
                rest = Some(at);
                break;
            }
            let previous = event.prev.filter(|_| at.main > compacted && !event.create);
            let previous = previous.map_or(Ok(None), |previous| history.kv_at(previous))?;
            let delivery = Delivery::new(at.main, &event, previous);
            bytes += memory_bytes(&delivery);
            events.push(delivery);
        }
        let through = rest.map_or(self.to, |rest| rest.main - 1);
        if let complete @ 1.. = events.partition_point(|event| event.revision <= through) {
            bytes -= events.drain(complete..).map(|event| memory_bytes(&event)).sum::<usize>();
            rest = None;
        }
        Ok(Page { events, bytes, through, rest })
    }

    fn read_events(&self, history: &dyn History, mut limit: Limit) -> Result<Events, Error> {
        if self.query.prev_kv {
            // The `prev_kv` values are usually as large, and would push the other half out of the page.
            limit.between_revisions_bytes /= 2;
        }
        let Some((frame, end)) = &self.frame else { return history.events(&self.query, self.from, self.to, limit) };
        let positions = self.from.sub as usize..*end;
        let events = positions.map(|at| (Revision::new(frame.revision, at as i64), &frame.events[at]));
        Ok(Events::collect(events, &self.query, limit))
    }
}

pub(super) fn memory_bytes(event: &Delivery) -> usize {
    event.previous.iter().chain([&event.kv]).map(|kv| PAIR_OVERHEAD_BYTES + kv.len()).sum()
}
