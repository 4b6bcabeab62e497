//! The pages of history that were read last. After an outage, many clients resume the same watch from about the same
//! revision, and only the first of them reads the store.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

use super::page::{Page, memory_bytes};
use crate::watch::{Delivery, Query};

/// Memory of a page besides its events and the bounds of its range.
const PAGE_OVERHEAD_BYTES: usize = 512;

#[derive(Debug)]
pub(in crate::watch) struct PageCache(Mutex<Pages>);

#[derive(Debug, Default)]
struct Pages {
    /// Oldest first.
    by_query: HashMap<Query, VecDeque<Arc<Cached>>>,
    /// The query of each page, oldest first.
    order: VecDeque<Query>,
    bytes: usize,
    limit_bytes: usize,
}

/// All events of a query within `from..=through`.
#[derive(Debug)]
struct Cached {
    from: i64,
    through: i64,
    events: Vec<Delivery>,
    bytes: usize,
}

impl PageCache {
    pub(in crate::watch) fn new(limit_bytes: usize) -> Self {
        Self(Mutex::new(Pages { limit_bytes, ..Pages::default() }))
    }

    /// Returns whole revisions from `from` on, until they have `limit_bytes` or no page continues them.
    pub(super) fn get(&self, query: &Query, from: i64, to: i64, limit_bytes: usize) -> Option<Page> {
        let mut page = Page { through: from - 1, ..Page::default() };
        while page.through < to
            && let Some(cached) = self.find(query, page.through + 1)
        {
            let later = &cached.events[cached.events.partition_point(|event| event.revision <= page.through)..];
            for events in later.chunk_by(|one, next| one.revision == next.revision) {
                let revision = events[0].revision;
                if revision > to || page.bytes >= limit_bytes.max(1) {
                    return Some(Page { through: to.min(revision - 1), ..page });
                }
                page.bytes += events.iter().map(memory_bytes).sum::<usize>();
                page.events.extend_from_slice(events);
            }
            page.through = cached.through.min(to);
        }
        (page.through >= from).then_some(page)
    }

    fn find(&self, query: &Query, revision: i64) -> Option<Arc<Cached>> {
        let pages = self.0.lock();
        pages.by_query.get(query)?.iter().rev().find(|page| (page.from..=page.through).contains(&revision)).cloned()
    }

    /// Keeps a page of whole revisions that was read from revision `from` on.
    pub(super) fn insert(&self, query: &Query, from: i64, page: &Page) {
        let (key, range_end) = query.range.as_request();
        let bytes = PAGE_OVERHEAD_BYTES + key.len() + range_end.len() + page.bytes;
        let cached = Arc::new(Cached { from, through: page.through, events: page.events.clone(), bytes });
        let mut pages = self.0.lock();
        pages.by_query.entry(query.clone()).or_default().push_back(cached);
        pages.order.push_back(query.clone());
        pages.bytes += bytes;
        pages.shrink();
    }

    pub(in crate::watch) fn set_limit(&self, limit_bytes: usize) {
        self.0.lock().limit_bytes = limit_bytes;
    }

    pub(in crate::watch) fn clear(&self) {
        let mut pages = self.0.lock();
        let empty = Pages { limit_bytes: pages.limit_bytes, ..Pages::default() };
        let old = std::mem::replace(&mut *pages, empty);
        // Free the pages outside the lock.
        drop((pages, old));
    }

    pub(in crate::watch) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }
}

impl Pages {
    fn shrink(&mut self) {
        while self.bytes > self.limit_bytes
            && let Some(query) = self.order.pop_front()
            && let Some(pages) = self.by_query.get_mut(&query)
        {
            self.bytes -= pages.pop_front().map_or(0, |page| page.bytes);
            if pages.is_empty() {
                self.by_query.remove(&query);
            }
        }
    }
}
