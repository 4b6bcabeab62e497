//! Finds the `prev_kv` values of a step, and keeps them in the ring buffer for all streams.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::mark;

use crate::kv::revision::Revision;
use crate::watch::ring::Slot;
use crate::watch::{Error, History, Hub};

/// A step looks for this many values in the store's memory by itself. For more, the trip to another thread is cheap.
const MAX_INLINE_LOOKUPS: usize = 64;

#[derive(Default)]
pub(super) struct PrevKvs {
    /// In the order of their events.
    missing: Vec<Missing>,
    inline_lookups: usize,
}

struct Missing {
    slot: Arc<Slot>,
    event: usize,
    revision: Revision,
}

impl PrevKvs {
    /// Returns the size of an event's `prev_kv` if it is in memory. Otherwise notes it as missing, and returns 0.
    pub(super) fn find(
        &mut self,
        hub: &Hub,
        history: &dyn History,
        slot: &Arc<Slot>,
        event: usize,
        revision: Revision,
    ) -> usize {
        if slot.previous(event).is_none() {
            let may_look = self.missing.is_empty() && self.inline_lookups < MAX_INLINE_LOOKUPS && !is_full(hub, slot);
            let found = hub.buffered_kv(revision).or_else(|| {
                self.inline_lookups += 1;
                may_look.then(|| history.cached_kv_at(revision))?
            });
            match found {
                Some(kv) => hub.cache_prev_kv(slot, event, Some(kv)),
                None => {
                    self.missing.push(Missing { slot: Arc::clone(slot), event, revision });
                    return 0;
                }
            }
        }
        slot.previous(event).and_then(Option::as_ref).map_or(0, Bytes::len)
    }

    pub(super) fn remove_from(&mut self, revision: i64) {
        self.missing.retain(|missing| missing.slot.revision() < revision);
    }

    /// Reads the missing values until they have `step_bytes`, or those of one revision have `large_bytes`. Returns the
    /// first revision whose values are still missing.
    pub(super) async fn load(
        self,
        hub: &Hub,
        history: &Arc<dyn History>,
        step_bytes: usize,
        large_bytes: usize,
    ) -> Result<Option<i64>, Error> {
        if self.missing.is_empty() {
            return Ok(None);
        }
        let load = Arc::new(Load { missing: self.missing, hub: hub.clone(), step_bytes, large_bytes });
        let (shared, history) = (Arc::clone(&load), Arc::clone(history));
        let by_other_streams = move || shared.run(|_| Err(())).ok();
        hub.readers().prev_kvs.run_unless(by_other_streams, move || load.run(|at| history.kv_at(at))).await
    }
}

struct Load {
    missing: Vec<Missing>,
    hub: Hub,
    step_bytes: usize,
    large_bytes: usize,
}

impl Load {
    fn run<E>(&self, read: impl Fn(Revision) -> Result<Option<Bytes>, E>) -> Result<Option<i64>, E> {
        let (mut bytes, mut revision_bytes, mut current) = (0, 0, 0);
        for Missing { slot, event, revision } in &self.missing {
            if slot.revision() != current {
                if bytes > self.step_bytes {
                    return Ok(Some(slot.revision()));
                }
                (current, revision_bytes) = (slot.revision(), 0);
            }
            let kv = slot.previous(*event).map_or_else(|| read(*revision), |known| Ok(known.clone()))?;
            let kv_bytes = kv.as_ref().map_or(0, Bytes::len);
            (bytes, revision_bytes) = (bytes + kv_bytes, revision_bytes + kv_bytes);
            if revision_bytes > self.large_bytes || is_full(&self.hub, slot) {
                mark!("watch: prev_kv values make a revision large");
                return Ok(Some(current));
            }
            self.hub.cache_prev_kv(slot, *event, kv);
        }
        Ok(None)
    }
}

/// All streams add their values to the same slot.
fn is_full(hub: &Hub, slot: &Slot) -> bool {
    slot.previous_bytes() > hub.options().large_bytes
}
