//! Summarizes the change logs of a store without replaying them.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use jiff::Timestamp;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};

use super::{ChunkName, ChunkStore, ChunkStoreError};
use crate::catalogue::{CLOCK_SKEW, modified};
use crate::timeline::TimelineId;
use crate::{layout, store};

/// Maximum number of clusters in a survey. Each takes about 300 bytes of memory.
pub(super) const CLUSTERS_MAX: usize = 50_000;

/// What a listing tells about change logs. It keeps no list of chunks, because there can be millions.
#[derive(Debug, Default)]
pub struct Survey {
    pub logs: BTreeMap<TimelineId, Log>,
    /// When each cluster first wrote to the store, if [`crate::pruning::prune`] has noted that.
    pub since: BTreeMap<TimelineId, Timestamp>,
    /// The number of access states of each cluster.
    pub access: BTreeMap<TimelineId, usize>,
    /// The timelines that have an origin.
    pub origins: Vec<TimelineId>,
    /// An unknown object in a change log.
    pub other: Option<Path>,
}

/// The ends of one change log.
#[derive(Clone, Copy, Debug)]
pub struct Log {
    /// The chunk with the lowest revision.
    pub first: StoredChunk,
    /// The chunk with the highest revision.
    pub last: StoredChunk,
    /// The chunk that was stored last. It differs from `last` after a rollback, and in a copy of a store.
    pub newest: StoredChunk,
    /// False if there are only heartbeats.
    pub has_rows: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredChunk {
    pub name: ChunkName,
    pub stored: Timestamp,
}

impl Survey {
    /// Lists the change log of one timeline, or of all.
    pub async fn list(store: &dyn ObjectStore, only: Option<&TimelineId>) -> Result<Self, ChunkStoreError> {
        let prefix = only.map_or_else(|| layout::CHANGES.to_owned(), TimelineId::prefix);
        let (mut listed, mut survey) = (store::list(store, prefix), Self::default());
        while let Some(object) = listed.try_next().await? {
            survey.add(&object);
            if survey.logs.len().max(survey.since.len()).max(survey.access.len()) > CLUSTERS_MAX {
                return Err(ChunkStoreError::TooManyClusters);
            }
        }
        Ok(survey)
    }

    fn add(&mut self, object: &ObjectMeta) {
        let parts: Vec<&str> = object.location.as_ref().split('/').collect();
        // Some tools create an empty object for each directory.
        let [_, timeline, _, ..] = parts[..] else { return };
        let Ok(id) = timeline.parse::<TimelineId>() else {
            self.other = Some(object.location.clone());
            return;
        };
        match parts[2..] {
            [layout::SINCE | layout::ACCESS | layout::ROLLBACKS] | [layout::ROLLBACKS, _] => {}
            [layout::ORIGIN] => self.origins.push(id),
            [layout::ACCESS, _] => *self.access.entry(id).or_default() += 1,
            [layout::SINCE, unix_ms] => {
                if let Some(time) = unix_ms.parse().ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
                    let since = self.since.entry(id).or_insert(time);
                    *since = time.min(*since);
                }
            }
            [name] => {
                let Some(name) = ChunkName::parse(name) else {
                    self.other = Some(object.location.clone());
                    return;
                };
                let chunk = StoredChunk { name, stored: modified(object).unwrap_or_default() };
                let new = Log { first: chunk, last: chunk, newest: chunk, has_rows: false };
                self.logs.entry(id).or_insert(new).add(chunk);
            }
            _ => self.other = Some(object.location.clone()),
        }
    }
}

impl Log {
    fn add(&mut self, chunk: StoredChunk) {
        let end = |chunk: &StoredChunk| (chunk.name.last_complete(), chunk.name.last);
        self.first = std::cmp::min_by_key(self.first, chunk, |chunk| (chunk.name.after, chunk.stored));
        self.last = std::cmp::max_by_key(self.last, chunk, |chunk| (end(chunk), chunk.stored, chunk.name.after));
        self.newest = std::cmp::max_by_key(self.newest, chunk, |chunk| (chunk.stored, end(chunk), chunk.name.after));
        self.has_rows |= chunk.name.last > chunk.name.after;
    }

    /// Returns the last revision that was recorded completely.
    pub fn revision(&self) -> i64 {
        self.last.name.last_complete()
    }
}

impl StoredChunk {
    /// Returns the first and the last time in the chunk. Unlike the object's time, these survive a copy of the store.
    /// The object's time stands in for them if the chunk is damaged or gone, or if its key is missing.
    pub async fn times(&self, chunk_store: &ChunkStore) -> Result<(Timestamp, Timestamp), ChunkStoreError> {
        let watermarks = match chunk_store.read(&self.name).await {
            Ok(chunk) => chunk.watermarks,
            Err(ChunkStoreError::Store(error)) if !matches!(error.0, object_store::Error::NotFound { .. }) => {
                return Err(ChunkStoreError::Store(error));
            }
            Err(_) => Vec::new(),
        };
        // A time long after the upload means that the recorder's clock was ahead.
        let limit = self.stored.checked_add(CLOCK_SKEW).unwrap_or(self.stored);
        let [first, last] = [watermarks.first(), watermarks.last()].map(|watermark| {
            let time = watermark.and_then(|watermark| Timestamp::from_millisecond(watermark.unix_ms).ok());
            time.map_or(self.stored, |time| time.min(limit))
        });
        Ok((first, last))
    }
}
