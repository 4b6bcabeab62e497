//! Delivers a large revision to one watcher at a time, within the member's [`Budget`].
//!
//! One small request can delete gigabytes, and each member may have many watchers of these keys. If they all built
//! their responses at once, every member would run out of memory, and again when the clients resume.
//!
//! The events are read in pages. A watcher that accepts fragments gets one page per response.

mod budget;
mod pages;
mod watched;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use budget::{Budget, Reservation};
use pages::{Page, Pages, Source};
pub use watched::WatchedEvents;

use quorate_machine::mark;

use super::{Cursor, Error, Fragments, Frame, WatchBatch};

/// A revision that a stream must deliver before it does anything else. Each watcher that has received it continues at
/// the next revision, so the ordinary path then passes it.
pub(super) struct LargeRevision {
    frame: Arc<Frame>,
    pub(super) waiting: BTreeMap<i64, Source>,
}

impl Cursor {
    /// Queues the watchers that need `frame`. They must have received all earlier revisions.
    pub(super) fn start_large(&mut self, frame: &Arc<Frame>, catching_up_from: Option<i64>) {
        let mut waiting: BTreeMap<_, _> =
            self.watchers_with_gaps(frame, catching_up_from).map(|id| (id, Source::History(0))).collect();
        for (at, event) in frame.events.iter().enumerate() {
            self.matcher.visit(&event.key, |id| {
                if let Some(watcher) = self.watchers.get(&id)
                    && watcher.is_served(catching_up_from)
                    && watcher.wants(frame, event.kind)
                    && let Source::Frame(span) = waiting.entry(id).or_insert(Source::Frame(at..at))
                {
                    span.end = at + 1;
                }
            });
        }
        debug_assert!(self.large.is_none(), "a stream delivers one large revision at a time");
        self.large = Some(LargeRevision { frame: Arc::clone(frame), waiting });
    }

    /// Returns the next response for the first waiting watcher, unless it has no events.
    pub(super) async fn deliver_large(&mut self, large: &mut LargeRevision) -> Result<Option<WatchBatch>, Error> {
        let Some((watch_id, source)) = large.waiting.pop_first() else { return Ok(None) };
        let Some(spec) = self.watchers.get(&watch_id).map(|watcher| watcher.spec.clone()) else { return Ok(None) };
        let (revision, in_history) = (large.frame.revision, matches!(source, Source::History(_)));
        let is_continued = matches!(source, Source::History(1..));

        let mut page = Page::default();
        if !in_history || self.history.next_change(&spec.range, revision) <= revision {
            let page_bytes = self.hub.unshared_bytes();
            let loaded = self.load(&Pages { frame: Arc::clone(&large.frame), spec, page_bytes }, source).await?;
            let compact_revision = self.history.compact_revision();
            if in_history && compact_revision > revision {
                mark!("watch: compaction overtakes a large revision");
                return Ok(Some(self.cancel_compacted(watch_id, compact_revision)));
            }
            // Clients already handle a compaction: they read the keys again, and watch from there.
            let Some(loaded) = loaded else { return Ok(Some(self.cancel_compacted(watch_id, revision + 1))) };
            page = loaded;
        }

        let Page { events, rest, bytes: _ } = page;
        if let Some(rest) = rest {
            mark!("watch: large revision is sent in fragments");
            large.waiting.insert(watch_id, rest);
            return Ok(Some(WatchBatch::Events {
                watch_id,
                revision: revision - 1,
                fragments: Fragments::Continued,
                events,
            }));
        }
        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return Ok(None) };
        debug_assert!(watcher.next_revision <= revision, "a watcher gets revision {revision} only once");
        watcher.next_revision = revision + 1;
        // Fragments need their end, even if a compaction has removed the last event.
        if events.is_empty() && !is_continued {
            return Ok(None);
        }
        watcher.is_idle = false;
        self.last_large_revision = self.last_large_revision.max(revision);
        Ok(Some(WatchBatch::Events { watch_id, revision, fragments: watcher.spec.fragments(), events }))
    }

    /// Returns the events of one response, or `None` if there is no memory for them.
    async fn load(&mut self, pages: &Pages, source: Source) -> Result<Option<Page>, Error> {
        let first = self.read_page(pages, source.clone()).await?;
        if first.rest.is_none() || pages.spec.fragment {
            return self.reserve_page(pages, source, first).await.map(Some);
        }
        // The stream keeps none of the following pages without a reservation, so they needn't be small.
        let pages = &Pages { page_bytes: self.hub.options().max_unshared_bytes(), ..pages.clone() };
        // Reading twice gives the exact size. Streams that reserved page by page could wait for each other.
        let (bytes, budget_bytes) = (self.measure(pages, first).await?, self.hub.budget().total_bytes());
        if bytes <= budget_bytes {
            self.reservation = self.hub.budget().reserve(bytes).await;
        }
        if self.reservation.is_none() {
            tracing::warn!(
                revision = pages.frame.revision,
                key = %pages.spec.range.as_request().0.escape_ascii(),
                budget_bytes,
                cause = if bytes > budget_bytes { "they exceed the budget" } else { "slow clients hold the budget" },
                "cancelling a watcher as compacted: no memory for its events of one revision; let it accept \
                 fragments, change fewer keys in one request, or raise the memory limit"
            );
            return Ok(None);
        }
        let mut all = Page { events: Vec::new(), bytes, rest: Some(source) };
        while let Some(source) = all.rest {
            let page = self.read_page(pages, source).await?;
            all.events.extend(page.events);
            all.rest = page.rest;
        }
        Ok(Some(all))
    }

    /// Reserves memory for a response of one page, unless it has about the usual size. It never cancels the watcher.
    async fn reserve_page(&mut self, pages: &Pages, source: Source, page: Page) -> Result<Page, Error> {
        let bytes = (self.copies * page.bytes).min(self.hub.budget().total_bytes());
        if bytes <= 2 * pages.page_bytes {
            return Ok(page);
        }
        self.reservation = self.hub.budget().try_reserve(bytes);
        if self.reservation.is_some() {
            return Ok(page);
        }
        drop(page);
        self.reservation = Some(self.hub.budget().reserve(bytes).await.ok_or(Error::NoMemory)?);
        self.read_page(pages, source).await
    }

    /// Returns the memory for `page` and all later pages. Stops once that exceeds the whole budget.
    async fn measure(&self, pages: &Pages, mut page: Page) -> Result<usize, Error> {
        let mut bytes = 0;
        loop {
            bytes += self.copies * page.bytes;
            drop(page.events);
            let Some(rest) = page.rest.filter(|_| bytes <= self.hub.budget().total_bytes()) else { return Ok(bytes) };
            let pages = pages.clone();
            page = self.read(move |history| Ok(Page { events: Vec::new(), ..pages.read(history, rest)? })).await?;
        }
    }

    async fn read_page(&self, pages: &Pages, source: Source) -> Result<Page, Error> {
        let pages = pages.clone();
        self.read(move |history| pages.read(history, source)).await
    }
}
