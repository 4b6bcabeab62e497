//! Serves watchers one by one, each with a [`page`] of its own.
//!
//! A lagging watcher (unsynced, in etcd's terms) reads its events from the store until it reaches the other watchers
//! of its stream. That costs what it delivers, because the store finds them by key, and equal watchers share a
//! [`cache`]. The events of a [`large`] revision come in pages too.

mod cache;
mod large;
mod page;

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

pub(super) use cache::PageCache;
pub(super) use large::LargeFrame;
pub(super) use page::Job;
use page::Page;
use quorate_machine::mark;

use super::needed::NONE;
use super::readers::Queue;
use super::{Cursor, Error, Limit, WatchBatch};
use crate::kv::revision::Revision;

/// Maximum number of watchers in one step. They share one trip to another thread.
const MAX_JOBS: usize = 256;
/// What a watcher counts for the size of a step besides its events, so that the search for none isn't free.
const JOB_BYTES: usize = 256;
/// A step is quick if its watchers lag by at most this many revisions in total.
const RECENT_REVISIONS: i64 = 1000;

/// A stream's lagging watchers.
#[derive(Debug)]
pub(super) struct Lagging {
    pub(super) ids: BTreeSet<i64>,
    /// They take turns, in the order of their IDs.
    last_served: Option<i64>,
    /// None of them needs an earlier revision.
    pub(super) from: i64,
    /// The watchers that were served since `from` was exact.
    served_since: usize,
}

impl Default for Lagging {
    fn default() -> Self {
        Self { ids: BTreeSet::new(), last_served: None, from: NONE, served_since: 0 }
    }
}

impl Cursor {
    /// Makes a synced watcher read its events from history, from revision `from` on.
    pub(super) fn fall_behind(&mut self, id: i64, from: i64) {
        if let Some(watcher) = self.watchers.get_mut(&id).filter(|watcher| !watcher.is_lagging) {
            (watcher.is_lagging, watcher.next_revision) = (true, watcher.next_revision.max(from));
            self.lagging.from = self.lagging.from.min(watcher.next_revision);
            self.lagging.ids.insert(id);
            self.hub.counters().add_slow_watchers(1);
        }
    }

    /// Call it when a watcher has caught up or is gone.
    pub(super) fn stop_lagging(&mut self, id: i64) {
        if self.lagging.ids.remove(&id) {
            self.hub.counters().add_slow_watchers(-1);
        }
        if self.lagging.ids.is_empty() {
            self.lagging = Lagging::default();
        }
    }

    /// Delivers about `step_bytes` of history to the lagging watchers whose turn it is.
    pub(super) async fn serve_lagging(&mut self, step_bytes: usize) -> Result<Vec<WatchBatch>, Error> {
        let Lagging { ids, last_served, .. } = &self.lagging;
        let later = ids.range((last_served.map_or(Unbounded, Excluded), Unbounded));
        let job = |id: &i64| {
            let watcher = &self.watchers[id];
            let from = Revision::new(watcher.next_revision, 0);
            Job { watch_id: *id, query: watcher.spec.query(), from, to: self.position, frame: None }
        };
        let jobs = later.chain(ids).take(MAX_JOBS.min(ids.len())).map(job).collect();
        let batches = self.serve(jobs, step_bytes).await?;
        if self.lagging.served_since >= self.lagging.ids.len() {
            let needed = self.lagging.ids.iter().map(|id| self.watchers[id].next_revision);
            (self.lagging.from, self.lagging.served_since) = (needed.min().unwrap_or(NONE), 0);
        }
        Ok(batches)
    }

    /// Delivers a page to each of the first `jobs`, until the pages have about `step_bytes`.
    pub(super) async fn serve(&mut self, jobs: Arc<[Job]>, step_bytes: usize) -> Result<Vec<WatchBatch>, Error> {
        let is_covered = self.step_size.reservation.is_some();
        let step_bytes = if is_covered { step_bytes } else { self.hub.per_stream(step_bytes) };
        let pages = loop {
            let mut pages = self.read_pages(&jobs, step_bytes).await?;
            if let [page @ Page { rest: Some(_), .. }] = &mut pages[..]
                && !self.watchers[&jobs[0].watch_id].spec.fragment
            {
                return self.serve_whole_revision(&jobs[0], std::mem::take(page)).await;
            }
            // A single event can exceed the step.
            let bytes = self.copies * pages.iter().map(|page| page.bytes).sum::<usize>();
            if bytes <= self.hub.unreserved_bytes().max(2 * self.copies * step_bytes) || self.try_reserve(bytes) {
                break pages;
            }
            // Holds no memory while it waits.
            drop(pages);
            self.reserve(bytes).await?;
        };
        let mut batches = Vec::new();
        for (job, page) in jobs.iter().zip(pages) {
            self.deliver(job, page, &mut batches);
        }
        Ok(batches)
    }

    /// Returns the pages of the first jobs. A page that ends within a revision comes alone.
    async fn read_pages(&self, jobs: &Arc<[Job]>, step_bytes: usize) -> Result<Vec<Page>, Error> {
        let (hub, history, all) = (self.hub.clone(), Arc::clone(&self.history), Arc::clone(jobs));
        let within_revision_bytes = step_bytes.max(self.hub.unshared_bytes());
        let reading = self.queue_for(jobs).run(move || {
            let (mut pages, mut left_bytes) = (Vec::new(), step_bytes);
            for job in all.iter() {
                let limit = Limit { between_revisions_bytes: left_bytes, within_revision_bytes };
                let page = match job.is_compacted(history.compact_revision()) {
                    true => Page::default(),
                    false => job.read_shared(&hub, &*history, limit)?,
                };
                if page.rest.is_some() {
                    return Ok(if pages.is_empty() { vec![page] } else { pages });
                }
                left_bytes = left_bytes.saturating_sub(JOB_BYTES + page.bytes);
                // The next watcher would get a small page, at the cost of a whole read.
                let is_full = left_bytes == 0 || page.through < job.to && !page.events.is_empty();
                pages.push(page);
                if is_full {
                    break;
                }
            }
            Ok(pages)
        });
        reading.await
    }

    fn queue_for(&self, jobs: &[Job]) -> &Queue {
        let readers = self.hub.readers();
        match jobs.iter().map(|job| job.to - job.from.main).sum() {
            _ if jobs[0].frame.is_some() => &readers.large_frames,
            ..=RECENT_REVISIONS => &readers.recent_history,
            _ => &readers.history,
        }
    }

    /// Turns a page into responses, and records the watcher's progress.
    fn deliver(&mut self, job: &Job, page: Page, batches: &mut Vec<WatchBatch>) {
        let (id, compact_revision) = (job.watch_id, self.history.compact_revision());
        if job.is_compacted(compact_revision) {
            mark!("watch: lagging watcher is cancelled as compacted");
            return batches.push(self.cancel_compacted(id, compact_revision));
        }
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if page.rest.is_some() || job.from.sub > 0 && page.events.is_empty() {
            return batches.push(self.fragment(job, page));
        }
        watcher.next_revision = watcher.next_revision.max(page.through + 1);
        watcher.respond(id, page.events, Some(page.through), &self.hub, batches);
        self.finish_job(job);
    }

    fn finish_job(&mut self, job: &Job) {
        let id = job.watch_id;
        if job.frame.is_some() {
            return self.finish_large(id);
        }
        self.lagging.last_served = Some(id);
        self.lagging.served_since += 1;
        if let Some(watcher) = self.watchers.get_mut(&id).filter(|watcher| watcher.next_revision > self.position) {
            watcher.is_lagging = false;
            self.stop_lagging(id);
        }
    }

    fn cancel_compacted(&mut self, watch_id: i64, compact_revision: i64) -> WatchBatch {
        self.remove(watch_id);
        WatchBatch::Compacted { watch_id, compact_revision }
    }
}
