//! Delivers a revision that is too large for a step, within the member's budget.
//!
//! One small request can delete gigabytes, and each member may have many watchers of these keys. If they all built
//! their responses at once, every member would run out of memory, and again when the clients resume.
//!
//! A watcher that accepts fragments gets one page per response. Any other waits for the memory of the whole revision.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use quorate_machine::mark;

use super::MAX_JOBS;
use super::page::{Job, Page};
use crate::kv::revision::Revision;
use crate::watch::matcher::{Matcher, Matches};
use crate::watch::{Cursor, Error, Fragments, Frame, Kind, Limit, WatchBatch};

/// The next frame of the ring buffer, which the synced watchers get one by one. They stay synced, so a compaction
/// can't cancel them. The stream does nothing else meanwhile.
pub(in crate::watch) struct LargeFrame {
    frame: Arc<Frame>,
    /// By watch ID, the positions within which the watcher's events are.
    waiting: BTreeMap<i64, Range<usize>>,
}

impl LargeFrame {
    pub(in crate::watch) fn revision(&self) -> i64 {
        self.frame.revision
    }
}

impl Cursor {
    /// Queues the synced watchers that need `frame`. They must have received all earlier revisions.
    pub(in crate::watch) async fn start_large(&mut self, frame: &Arc<Frame>) -> Result<(), Error> {
        let incomplete = self.watchers.iter().filter(|(_, watcher)| watcher.may_miss_events_of(frame));
        for id in Vec::from_iter(incomplete.map(|(id, _)| *id)) {
            self.fall_behind(id, frame.revision);
        }
        let (matcher, matched) = (Arc::clone(&self.matcher), Arc::clone(frame));
        let found = self.hub.readers().large_frames.run(move || Ok(find_events(&matcher, &matched))).await?;
        let mut waiting = BTreeMap::<i64, Range<usize>>::new();
        for (id, _, span) in found.into_iter().filter(|(id, kind, _)| self.watchers[id].wants(frame, *kind)) {
            let known = waiting.entry(id).or_insert_with(|| span.clone());
            *known = known.start.min(span.start)..known.end.max(span.end);
        }
        debug_assert!(self.large.is_none(), "a stream delivers one large frame at a time");
        match waiting.is_empty() {
            true => self.pass(frame.revision),
            false => self.large = Some(LargeFrame { frame: Arc::clone(frame), waiting }),
        }
        Ok(())
    }

    /// Returns the jobs of the first watchers that wait for the large frame.
    pub(in crate::watch) fn large_jobs(&self) -> Option<Arc<[Job]>> {
        let LargeFrame { frame, waiting } = self.large.as_ref()?;
        let job = |(id, span): (&i64, &Range<usize>)| Job {
            watch_id: *id,
            query: self.watchers[id].spec.query(),
            from: Revision::new(frame.revision, span.start as i64),
            to: frame.revision,
            frame: Some((Arc::clone(frame), span.end)),
        };
        Some(waiting.iter().take(MAX_JOBS).map(job).collect())
    }

    /// Call it when a watcher has all its events of the large frame, or is gone.
    pub(in crate::watch) fn finish_large(&mut self, id: i64) {
        self.continued.take_if(|job| job.watch_id == id);
        let is_done = |large: &mut LargeFrame| large.waiting.remove(&id).is_some() && large.waiting.is_empty();
        if let Some(large) = self.large.take_if(is_done) {
            self.pass(large.revision());
        }
    }

    /// Returns a fragment that continues, or an empty last one: a compaction may have removed the last event.
    pub(super) fn fragment(&mut self, job: &Job, Page { events, through, rest, .. }: Page) -> WatchBatch {
        mark!("watch: large revision is sent in fragments");
        self.continued = rest.map(|rest| job.rest(rest));
        if rest.is_none() {
            self.watchers.entry(job.watch_id).and_modify(|watcher| watcher.next_revision = through + 1);
            self.finish_job(job);
        }
        let fragments = if rest.is_some() { Fragments::Continued } else { Fragments::Accepted };
        WatchBatch::Events { watch_id: job.watch_id, revision: through, fragments, events }
    }

    /// Delivers the revision that begins with `first` in one response, or cancels the watcher for lack of memory.
    pub(super) async fn serve_whole_revision(&mut self, job: &Job, first: Page) -> Result<Vec<WatchBatch>, Error> {
        let revision = first.through + 1;
        // Reading twice gives the exact size. Streams that reserved page by page could wait for each other.
        let (bytes, budget_bytes) = (self.measure(job, first).await?, self.hub.budget().total_bytes());
        self.release_memory();
        if bytes <= budget_bytes {
            self.reservation = self.hub.budget().reserve(bytes).await;
        }
        if self.reservation.is_none() {
            tracing::warn!(
                revision,
                key = %job.query.range.as_request().0.escape_ascii(),
                budget_bytes,
                cause = if bytes > budget_bytes { "they exceed the budget" } else { "slow clients hold the budget" },
                "cancelling a watcher as compacted: no memory for its events of one revision; let it accept \
                 fragments, change fewer keys in one request, or raise the memory limit"
            );
            // Clients already handle a compaction: they read the keys again, and watch from there.
            let compact_revision = self.history.compact_revision().max(revision + 1);
            return Ok(vec![self.cancel_compacted(job.watch_id, compact_revision)]);
        }
        let mut all = Page { bytes, through: revision, ..Page::default() };
        let mut rest = Some(Revision::new(revision, job.from.sub));
        while let Some(from) = rest {
            let page = self.read_part(job.rest(from), true).await?;
            all.events.extend(page.events);
            rest = page.rest;
        }
        let mut batches = Vec::new();
        self.deliver(job, all, &mut batches);
        Ok(batches)
    }

    /// Returns the memory for `page` and the rest of its revision. Stops once that exceeds the whole budget.
    async fn measure(&self, job: &Job, mut page: Page) -> Result<usize, Error> {
        let mut bytes = 0;
        loop {
            bytes += self.copies * page.bytes;
            drop(page.events);
            let Some(rest) = page.rest.filter(|_| bytes <= self.hub.budget().total_bytes()) else { return Ok(bytes) };
            page = self.read_part(job.rest(rest), false).await?;
        }
    }

    /// The stream keeps no such page without a reservation, so it needn't shrink with the number of streams.
    async fn read_part(&self, job: Job, keeps_events: bool) -> Result<Page, Error> {
        let (history, limit) = (Arc::clone(&self.history), Limit::at(self.hub.options().large_bytes / 4));
        let queue = self.queue_for(std::slice::from_ref(&job));
        let read = move || {
            let page = job.read(&*history, limit)?;
            Ok(if keeps_events { page } else { Page { events: Vec::new(), ..page } })
        };
        queue.run(read).await
    }
}

/// Returns the positions within which each watcher's range has events of each kind.
fn find_events(matcher: &Matcher<i64>, frame: &Frame) -> Vec<(i64, Kind, Range<usize>)> {
    let mut found = Vec::new();
    let groups = matcher.group((0..).zip(&frame.events), usize::MAX);
    for Matches { subscribers, kind, first, last, .. } in groups.into_iter().flatten() {
        subscribers.each(&mut |id| found.push((id, kind, first as usize..last as usize + 1)));
    }
    found
}
