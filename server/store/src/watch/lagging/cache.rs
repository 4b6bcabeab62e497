//! The pages of history that were read last. After an outage, many clients resume the same watch from about the same
//! revision, and only the first of them reads the store.

use std::collections::{BTreeMap, HashMap, VecDeque};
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
    /// By their first revision. None lies within another, so only the last one before a revision needs a look.
    by_query: HashMap<Query, BTreeMap<i64, Arc<Cached>>>,
    /// All pages that count in `bytes`, oldest first.
    order: VecDeque<(Query, Arc<Cached>)>,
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
        let (_, page) = pages.by_query.get(query)?.range(..=revision).next_back()?;
        (page.through >= revision).then(|| page.clone())
    }

    /// Keeps a page of whole revisions that was read from revision `from` on.
    pub(super) fn insert(&self, query: &Query, from: i64, page: &Page) {
        let (key, range_end) = query.range.as_request();
        let bytes = PAGE_OVERHEAD_BYTES + key.len() + range_end.len() + page.bytes;
        let cached = Arc::new(Cached { from, through: page.through, events: page.events.clone(), bytes });
        let mut pages = self.0.lock();
        let known = pages.by_query.entry(query.clone()).or_default();
        if known.range(..=from).next_back().is_some_and(|(_, earlier)| earlier.through >= page.through) {
            return;
        }
        while let Some((&within, _)) = known.range(from..).next().filter(|(_, later)| later.through <= page.through) {
            known.remove(&within);
        }
        known.insert(from, cached.clone());
        pages.order.push_back((query.clone(), cached));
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
            && let Some((query, oldest)) = self.order.pop_front()
        {
            self.bytes -= oldest.bytes;
            let Some(pages) = self.by_query.get_mut(&query) else { continue };
            // A longer page may have taken its place.
            if pages.get(&oldest.from).is_some_and(|page| Arc::ptr_eq(page, &oldest)) {
                pages.remove(&oldest.from);
            }
            if pages.is_empty() {
                self.by_query.remove(&query);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::watch::{Filters, Range};

    #[test]
    fn overlapping_pages_are_all_found_and_all_evicted() {
        let query = Query { range: Range::Key("key".into()), filters: Filters::default(), prev_kv: false };
        let mut random = StdRng::seed_from_u64(0);
        for _ in 0..100 {
            let (cache, mut is_known) = (PageCache::new(usize::MAX), [false; 101]);
            for _ in 0..20 {
                let from = random.random_range(1..80);
                let through = from + random.random_range(0..20);
                cache.insert(&query, from as i64, &Page { through: through as i64, ..Page::default() });
                is_known[from..=through].fill(true);
            }
            for from in 1..100 {
                let known = is_known[from..].iter().take_while(|is_known| **is_known).count();
                let through = cache.get(&query, from as i64, 100, 1).map(|page| page.through as usize);
                assert_eq!(through, (known > 0).then_some(from + known - 1));
            }
            let pages = &mut *cache.0.lock();
            // Otherwise `find` would have to look at all earlier pages, and a resume after many short watches would
            // take quadratic time.
            assert!(pages.by_query[&query].values().is_sorted_by(|one, next| one.through < next.through));
            pages.limit_bytes = 0;
            pages.shrink();
            assert!(pages.by_query.is_empty() && pages.bytes == 0);
        }
    }
}
