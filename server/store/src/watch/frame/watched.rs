//! Collects the watched events of a revision that is too large to keep all of them.

use quorate_machine::mark;

use crate::watch::{Event, Frame, Gap, Hub, KeyBounds, Subscription};

#[derive(Default)]
pub struct WatchedEvents {
    events: Vec<Event>,
    bytes: usize,
    complete_through: Option<Subscription>,
    keys: Option<KeyBounds>,
}

impl WatchedEvents {
    /// Takes the revision's next events, and keeps those that any watcher matches. Once these exceed their limit, it
    /// keeps none.
    pub fn append(&mut self, hub: &Hub, events: &mut Vec<Event>) {
        for event in events.iter() {
            self.keys.get_or_insert_with(|| KeyBounds::new(&event.key)).add(&event.key);
        }
        self.complete_through.get_or_insert(hub.retain_watched(events));
        self.bytes += events.iter().map(Event::cost).sum::<usize>();
        self.events.append(events);
        if self.bytes > hub.max_watched_bytes() {
            mark!("watch: watched events exceed their memory");
            (self.events, self.complete_through) = (Vec::new(), Some(0));
        }
    }

    pub fn into_frame(self, revision: i64) -> Frame {
        let gap = self.complete_through.map(|complete_through| Box::new(Gap { complete_through, keys: self.keys }));
        Frame { revision, gap, events: self.events.into() }
    }
}
