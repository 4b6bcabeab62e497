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

use super::budget::Reservation;
use super::needed::NONE;
use super::readers::{Queue, Task};
use super::{Cursor, Error, Limit, WatchBatch};
use crate::kv::revision::Revision;

/// Maximum number of watchers in one step. They share one trip to another thread.
const MAX_JOBS: usize = 256;
/// What a watcher counts for the size of a step besides its events, so that the search for none isn't free.
const JOB_BYTES: usize = 256;
/// History is recent if it would fit a step with events of this size.
const SMALL_EVENT_BYTES: usize = 64;

/// A stream's lagging watchers.
pub(super) struct Lagging {
    pub(super) ids: BTreeSet<i64>,
    /// They take turns, in the order of their IDs.
    last_served: Option<i64>,
    /// None of them needs an earlier revision.
    pub(super) from: i64,
    /// The watchers that were served since `from` was exact.
    served_since: usize,
    /// The read that goes on while the synced watchers get their events.
    pub(super) read: Option<Read>,
    /// The watchers that lack only the revisions which the stream has passed during that read. The stream waits for
    /// their next read, or they would never catch up with a busy member.
    finishing: Vec<i64>,
}

pub(super) struct Read {
    jobs: Arc<[Job]>,
    pages: Task<Vec<Page>>,
    step_bytes: usize,
    reservation: Option<Reservation>,
}

impl Default for Lagging {
    fn default() -> Self {
        Self { ids: BTreeSet::new(), last_served: None, from: NONE, served_since: 0, read: None, finishing: Vec::new() }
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
            // A new watcher may get this ID.
            self.lagging.read.take_if(|read| read.jobs.iter().any(|job| job.watch_id == id));
            self.lagging.finishing.retain(|other| *other != id);
        }
        if self.lagging.ids.is_empty() {
            self.lagging = Lagging::default();
        }
    }

    /// Delivers about `step_bytes` of history to the lagging watchers whose turn it is. Returns nothing as soon as the
    /// synced ones have events, if that read may wait behind those of other streams.
    pub(super) async fn serve_lagging(&mut self, step_bytes: usize) -> Result<Vec<WatchBatch>, Error> {
        let (mut read, is_quick) = match self.lagging.read.take() {
            Some(read) => (read, false),
            None => self.start_lagging_read(step_bytes),
        };
        let pages = tokio::select! {
            biased;
            pages = &mut read.pages => pages?,
            () = self.until_unread(), if !is_quick && self.watchers.len() > self.lagging.ids.len() => {
                mark!("watch: synced watchers pass a read of history");
                self.lagging.read = Some(read);
                return Ok(Vec::new());
            }
        };
        let Read { jobs, step_bytes, reservation, .. } = read;
        self.step_size.reservation = reservation;
        let batches = self.deliver_pages(&jobs, pages, step_bytes).await?;
        if self.lagging.served_since >= self.lagging.ids.len() {
            let needed = self.lagging.ids.iter().map(|id| self.watchers[id].next_revision);
            (self.lagging.from, self.lagging.served_since) = (needed.min().unwrap_or(NONE), 0);
        }
        Ok(batches)
    }

    /// Also returns whether the read is in the queue for recent history.
    fn start_lagging_read(&mut self, step_bytes: usize) -> (Read, bool) {
        let finishing = std::mem::take(&mut self.lagging.finishing);
        let Lagging { ids, last_served, .. } = &self.lagging;
        let job = |id: &i64| {
            let watcher = &self.watchers[id];
            let from = Revision::new(watcher.next_revision, 0);
            Job { watch_id: *id, query: watcher.spec.query(), from, to: self.position, frame: None }
        };
        let later = ids.range((last_served.map_or(Unbounded, Excluded), Unbounded));
        let jobs: Arc<[Job]> = match finishing.is_empty() {
            true => later.chain(ids).take(MAX_JOBS.min(ids.len())).map(job).collect(),
            false => finishing.iter().map(job).collect(),
        };
        let is_quick = !finishing.is_empty() || self.is_recent(&jobs);
        let queue = if is_quick { &self.hub.readers().recent_history } else { &self.hub.readers().history };
        let step_bytes = self.page_bytes(step_bytes);
        let pages = self.read_pages(queue, &jobs, step_bytes);
        (Read { jobs, pages, step_bytes, reservation: self.step_size.reservation.take() }, is_quick)
    }

    /// Delivers a page to each of the first `jobs`, until the pages have about `step_bytes`.
    pub(super) async fn serve(&mut self, jobs: Arc<[Job]>, step_bytes: usize) -> Result<Vec<WatchBatch>, Error> {
        let step_bytes = self.page_bytes(step_bytes);
        let pages = self.read_pages(self.queue_for(&jobs), &jobs, step_bytes).await?;
        self.deliver_pages(&jobs, pages, step_bytes).await
    }

    fn page_bytes(&self, step_bytes: usize) -> usize {
        if self.step_size.reservation.is_some() { step_bytes } else { self.hub.per_stream(step_bytes) }
    }

    /// Reads the pages again if it must first wait for their memory.
    async fn deliver_pages(
        &mut self,
        jobs: &Arc<[Job]>,
        mut pages: Vec<Page>,
        step_bytes: usize,
    ) -> Result<Vec<WatchBatch>, Error> {
        loop {
            if let [page @ Page { rest: Some(_), .. }] = &mut pages[..]
                && !self.watchers[&jobs[0].watch_id].spec.fragment
            {
                return self.serve_whole_revision(&jobs[0], std::mem::take(page)).await;
            }
            // A single event can exceed the step.
            let bytes = self.copies * pages.iter().map(|page| page.bytes).sum::<usize>();
            if bytes <= self.hub.unreserved_bytes().max(2 * self.copies * step_bytes) || self.try_reserve(bytes) {
                break;
            }
            // Holds no memory while it waits.
            drop(pages);
            self.reserve(bytes).await?;
            pages = self.read_pages(self.queue_for(jobs), jobs, step_bytes).await?;
        }
        let mut batches = Vec::new();
        for (job, page) in jobs.iter().zip(pages) {
            self.deliver(job, page, &mut batches);
        }
        Ok(batches)
    }

    /// Returns the pages of the first jobs. A page that ends within a revision comes alone.
    fn read_pages(&self, queue: &Queue, jobs: &Arc<[Job]>, step_bytes: usize) -> Task<Vec<Page>> {
        let (hub, history, all) = (self.hub.clone(), Arc::clone(&self.history), Arc::clone(jobs));
        let within_revision_bytes = step_bytes.max(self.hub.unshared_bytes());
        queue.run(move || {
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
        })
    }

    fn queue_for(&self, jobs: &[Job]) -> &Queue {
        let readers = self.hub.readers();
        match jobs[0].frame {
            Some(_) => &readers.large_frames,
            None if self.is_recent(jobs) => &readers.recent_history,
            None => &readers.history,
        }
    }

    fn is_recent(&self, jobs: &[Job]) -> bool {
        let revisions: i64 = jobs.iter().map(|job| job.to - job.from.main).sum();
        revisions <= (self.hub.options().batch_bytes / SMALL_EVENT_BYTES) as i64
    }

    /// Turns a page into responses, and records the watcher's progress.
    fn deliver(&mut self, job: &Job, mut page: Page, batches: &mut Vec<WatchBatch>) {
        let (id, compact_revision) = (job.watch_id, self.history.compact_revision());
        if job.is_compacted(compact_revision) {
            mark!("watch: lagging watcher is cancelled as compacted");
            return batches.push(self.cancel_compacted(id, compact_revision));
        }
        // The page may be older than the compaction that has removed these values.
        page.events.iter_mut().take_while(|one| one.revision <= compact_revision).for_each(|one| one.previous = None);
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
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if watcher.next_revision > self.position {
            watcher.is_lagging = false;
            self.stop_lagging(id);
        } else if watcher.next_revision > job.to && job.from.sub == 0 {
            self.lagging.finishing.push(id);
        }
    }

    fn cancel_compacted(&mut self, watch_id: i64, compact_revision: i64) -> WatchBatch {
        self.remove(watch_id);
        WatchBatch::Compacted { watch_id, compact_revision }
    }
}
