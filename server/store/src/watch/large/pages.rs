//! Reads one watcher's events of one revision, a page at a time.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use crate::kv::revision::Revision;
use crate::watch::ring::Slot;
use crate::watch::{Delivery, Error, Event, Frame, History, WatchSpec};

/// Memory around each key-value pair of a response: its event, its [`Delivery`] and its entry in the message.
const PAIR_OVERHEAD_BYTES: usize = 300;

/// Where a watcher's events are.
#[derive(Clone)]
pub enum Source {
    /// Within these positions of the frame.
    Frame(Range<usize>),
    /// In the store, from this sub revision on.
    History(i64),
}

#[derive(Clone)]
pub struct Pages {
    pub frame: Arc<Frame>,
    pub spec: WatchSpec,
    pub page_bytes: usize,
}

#[derive(Default)]
pub struct Page {
    pub events: Vec<Delivery>,
    pub bytes: usize,
    /// Starts at an event of the watcher, so the last page isn't empty.
    pub rest: Option<Source>,
}

impl Pages {
    pub fn read(&self, history: &dyn History, source: Source) -> Result<Page, Error> {
        let (Self { frame, spec, page_bytes }, revision) = (self, self.frame.revision);
        let with_previous = spec.prev_kv && revision > history.compact_revision();
        let (mut events, mut previous, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut add = |event: Event| -> Result<ControlFlow<()>, Error> {
            if spec.filters.excludes(event.kind) {
                return Ok(ControlFlow::Continue(()));
            }
            if bytes > *page_bytes {
                return Ok(ControlFlow::Break(()));
            }
            let kv = event.prev.filter(|_| with_previous && !event.create).map_or(Ok(None), |at| history.kv_at(at))?;
            bytes +=
                event.key.len() + kv.iter().chain([&event.kv]).map(|kv| PAIR_OVERHEAD_BYTES + kv.len()).sum::<usize>();
            events.push(event);
            previous.push(kv);
            Ok(ControlFlow::Continue(()))
        };
        let rest = match source {
            Source::History(sub) => {
                history.visit_revision(Revision::new(revision, sub), &spec.range, &mut add)?.map(Source::History)
            }
            Source::Frame(mut span) => loop {
                let Some(at) = span.find(|at| spec.range.contains(&frame.events[*at].key)) else { break None };
                if add(frame.events[at].clone())?.is_break() {
                    break Some(Source::Frame(at..span.end));
                }
            },
        };

        // The ring's slot would keep the `prev_kv` values after the reservation has ended.
        let slot = Slot::new(Arc::new(Frame { revision, gap: None, events: events.into() }));
        let deliver = |(at, kv)| {
            slot.fill(at, kv);
            Delivery::new(&slot, at, with_previous)
        };
        Ok(Page { events: previous.into_iter().enumerate().map(deliver).collect(), bytes, rest })
    }
}
