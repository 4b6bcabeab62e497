//! Which rows of a large revision have which keys. Otherwise each watcher would read all its rows.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::Error;
use crate::watch::{self, KeyBounds};

const BLOCK_ROWS: i64 = 256;
const CACHED_REVISIONS: usize = 8;

/// Divides the rows of one revision into blocks. Deletions are in key order, so few blocks overlap a small range.
#[derive(Default)]
pub(super) struct Blocks(Vec<Block>);

struct Block {
    subs: Range<i64>,
    keys: KeyBounds,
}

impl Blocks {
    /// Adds the revision's next row.
    pub(super) fn push(&mut self, sub: i64, key: &[u8]) {
        match self.0.last_mut().filter(|last| sub - last.subs.start < BLOCK_ROWS) {
            Some(last) => {
                last.subs.end = sub + 1;
                last.keys.add(key);
            }
            None => self.0.push(Block { subs: sub..sub + 1, keys: KeyBounds::new(key) }),
        }
    }

    /// Returns the first sub revisions from `from` on that may have keys in `range`.
    pub(super) fn find(&self, range: &watch::Range, from: i64) -> Option<Range<i64>> {
        let later = &self.0[self.0.partition_point(|block| block.subs.end <= from)..];
        let block = later.iter().find(|block| block.keys.overlaps(range))?;
        Some(block.subs.start.max(from)..block.subs.end)
    }
}

/// The blocks of the revisions that watchers have read last.
#[derive(Default)]
pub(crate) struct Cache(Mutex<VecDeque<(i64, Arc<Blocks>)>>);

impl Cache {
    pub(super) fn get(
        &self,
        revision: i64,
        read: impl FnOnce() -> Result<Blocks, Error>,
    ) -> Result<Arc<Blocks>, Error> {
        let found = self.0.lock().iter().find(|(main, _)| *main == revision).map(|(_, blocks)| Arc::clone(blocks));
        let blocks = found.map_or_else(|| read().map(Arc::new), Ok)?;
        let mut cached = self.0.lock();
        cached.retain(|(main, _)| *main != revision);
        cached.push_front((revision, Arc::clone(&blocks)));
        cached.truncate(CACHED_REVISIONS);
        Ok(blocks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_evicts_least_recently_used_revision() {
        let cache = Cache::default();
        let is_cached = |revision| cache.get(revision, || Err(Error::DivergedHistory)).is_ok();
        for revision in 1..=CACHED_REVISIONS as i64 + 1 {
            cache.get(revision, || Ok(Blocks::default())).unwrap();
            assert!(is_cached(1));
        }
        assert_eq!([is_cached(2), is_cached(3)], [false, true]);
    }
}
