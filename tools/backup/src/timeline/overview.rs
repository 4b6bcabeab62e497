//! Reads which timelines a store has, and how far each reaches.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::ObjectStore;

use super::tree::Timeline;
use super::{Origin, TimelineId};
use crate::catalogue::{self, Entry, Listing};
use crate::changes::{ChunkStore, Survey};
use crate::codec::DecryptionKeys;
use crate::report::Failure;

#[derive(Default)]
pub struct Overview {
    pub backups: Listing,
    pub survey: Survey,
    pub origins: BTreeMap<TimelineId, Origin>,
    /// Leaves out a cluster that has stored only heartbeats, unless a recovery began it.
    pub timelines: Vec<Timeline>,
}

impl Overview {
    pub async fn read(store: &Arc<dyn ObjectStore>, keys: &DecryptionKeys) -> Result<Self, Failure> {
        let (backups, survey) = (catalogue::list(&**store, None).await?, Survey::list(&**store, None).await?);
        let (mut origins, mut all) = (BTreeMap::new(), BTreeMap::new());
        for id in &survey.origins {
            let Some(origin) = Origin::read(&**store, id).await? else { continue };
            all.insert(id.clone(), Timeline::at(id.clone(), origin.time, origin.first_revision));
            origins.insert(id.clone(), origin);
        }
        let first_punctual = backups.entries.iter().filter(|entry| !entry.is_late()).map(|entry| entry.stored).min();
        for entry @ Entry { manifest, time, stored, .. } in &backups.entries {
            let id = manifest.timeline_id();
            let timeline = all.entry(id.clone()).or_insert(Timeline::at(id, *time, manifest.revision));
            timeline.extend(*time, manifest.revision);
            // A copy of the store comes before its new backups, so this host's clock was behind. Its cluster must not
            // look like a predecessor of the others.
            if entry.is_late() && first_punctual.is_some_and(|first| first < *stored) {
                timeline.extend(*stored, manifest.revision);
            }
            timeline.end.backup = timeline.end.backup.max(Some(manifest.taken));
        }
        for (id, log) in &survey.logs {
            // Heartbeats and the first access state show no change that a restore could leave out.
            let has_changes = log.has_rows || survey.access.get(id).is_some_and(|states| *states > 1);
            if !has_changes && !all.contains_key(id) {
                continue;
            }
            let chunk_store = ChunkStore::for_timeline(id, store.clone(), keys.clone());
            for chunk in [log.first, log.last, log.newest] {
                let (start, end) = chunk.times(&chunk_store).await?;
                let timeline = all.entry(id.clone()).or_insert(Timeline::at(id.clone(), start, chunk.name.after));
                timeline.extend(start, chunk.name.after);
                timeline.extend(end, chunk.name.last_complete());
                timeline.end.recorded = timeline.end.recorded.max(Some(end));
            }
        }
        for (id, timeline) in &mut all {
            timeline.first_time =
                survey.since.get(id).map_or(timeline.first_time, |since| timeline.first_time.min(*since));
            timeline.seen = origins.get(id).filter(|origin| origin.parent.is_some()).map(|origin| origin.seen.clone());
        }
        Ok(Self { backups, survey, origins, timelines: all.into_values().collect() })
    }

    /// Returns the highest revision that any cluster of this store is known to have served.
    pub fn highest_revision(&self) -> i64 {
        let seen = self.origins.values().flat_map(|origin| origin.seen.values().map(|end| end.revision));
        let logs = self.survey.logs.values().map(|log| log.last.name.last);
        self.timelines.iter().map(|timeline| timeline.end.revision).chain(seen).chain(logs).max().unwrap_or(0)
    }
}
