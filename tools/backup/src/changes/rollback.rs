//! Marks when a cluster went back to an earlier revision without beginning a timeline, as etcd does after a recovery
//! from quorum loss.
//!
//! The cluster keeps its ID and reuses revisions, so the change log then has two histories. A backup is continued only
//! by the chunks of its [`Period`].

use futures::TryStreamExt;
use jiff::Timestamp;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};

use super::{Chunk, ChunkStore, ChunkStoreError, Log, StoredChunk, Survey};
use crate::catalogue::{CLOCK_SKEW, modified, time_limit};
use crate::{layout, store};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rollback {
    /// When the recorder noticed it, by the clock of the chunks' watermarks.
    pub time: Timestamp,
    /// The cluster's revision at that time.
    pub revision: i64,
    stored: Timestamp,
}

/// The time between two rollbacks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Period {
    pub since: Option<Rollback>,
    pub until: Option<Rollback>,
}

impl Rollback {
    /// Returns the rollbacks of the change log at `prefix`, oldest first.
    pub async fn list(store: &dyn ObjectStore, prefix: &str) -> Result<Vec<Self>, ChunkStoreError> {
        let listed = store::list(store, format!("{prefix}/{}", layout::ROLLBACKS));
        let mut all: Vec<Self> = listed.try_filter_map(async |object| Ok(Self::parse(&object))).try_collect().await?;
        all.sort_unstable();
        Ok(all)
    }

    fn parse(object: &ObjectMeta) -> Option<Self> {
        let ((unix_ms, revision), stored) = (object.location.filename()?.split_once('-')?, modified(object)?);
        // With a time from a clock that was ahead, no new backup would count.
        let time = Timestamp::from_millisecond(unix_ms.parse().ok()?).ok()?.min(time_limit(object)?);
        Some(Self { time, revision: revision.parse().ok()?, stored })
    }
}

impl Period {
    /// `rollbacks` must be sorted.
    pub fn around(time: Timestamp, rollbacks: &[Rollback]) -> Self {
        let (before, after) = rollbacks.split_at(rollbacks.partition_point(|rollback| rollback.time <= time));
        Self { since: before.last().copied(), until: after.first().copied() }
    }

    pub fn contains(self, unix_ms: i64) -> bool {
        self.since.is_none_or(|since| since.time.as_millisecond() <= unix_ms)
            && self.until.is_none_or(|until| unix_ms < until.time.as_millisecond())
    }

    /// Like [`Self::contains`], for the recorder's time in an object. It gets the same upper limit as a rollback's.
    pub(super) fn contains_stored(self, unix_ms: i64, object: &ObjectMeta) -> bool {
        self.contains(time_limit(object).map_or(unix_ms, |limit| unix_ms.min(limit.as_millisecond())))
    }

    pub(super) fn has_chunk(self, chunk: &Chunk, object: &ObjectMeta) -> bool {
        chunk.watermarks.last().is_none_or(|watermark| self.contains_stored(watermark.unix_ms, object))
    }
}

impl ChunkStore {
    /// All chunks of the abandoned history must be stored already.
    pub async fn write_rollback(&self, time: Timestamp, revision: i64) -> Result<(), ChunkStoreError> {
        let path = Path::from(format!("{}/{}/{}-{revision}", self.prefix(), layout::ROLLBACKS, time.as_millisecond()));
        Ok(store::put_once(&*self.store, &path, &bytes::Bytes::new()).await?)
    }

    pub async fn rollbacks(&self) -> Result<Vec<Rollback>, ChunkStoreError> {
        Rollback::list(&*self.store, &self.prefix()).await
    }

    /// Returns the period of the backup for which this change log was opened, or else the current one.
    pub async fn period(&self) -> Result<Period, ChunkStoreError> {
        Ok(Period::around(self.time.unwrap_or(Timestamp::MAX), &self.rollbacks().await?))
    }

    /// Calls `each` with the chunks that were stored since the last rollback, in any order. In a copy of a store, that
    /// may leave out too many, so it only suits the recorder.
    pub async fn for_each_current(&self, mut each: impl FnMut(StoredChunk)) -> Result<(), ChunkStoreError> {
        let rollback = self.period().await?.since;
        self.for_each_stored(|chunk, _| {
            if rollback.is_none_or(|rollback| chunk.stored >= rollback.stored) {
                each(chunk);
            }
        })
        .await
    }

    /// Lists the change log, [`Self::without_abandoned`].
    pub async fn log(&self) -> Result<Option<Log>, ChunkStoreError> {
        let logs = Survey::list(&*self.store, Some(self.timeline())).await?.logs;
        self.without_abandoned(logs.into_values().next()).await
    }

    /// Returns `log` without the end that was abandoned before this [`Self::period`], if anything is left.
    pub async fn without_abandoned(&self, log: Option<Log>) -> Result<Option<Log>, ChunkStoreError> {
        let Some((log, rollback)) = log.zip(self.period().await?.since) else { return Ok(log) };
        let mut chunks = Vec::new();
        self.for_each_stored(|chunk, _| {
            // A copy can only make an object look newer, so the older ones needn't be read.
            if chunk.name.last >= rollback.revision && rollback.time.duration_since(chunk.stored) <= CLOCK_SKEW {
                chunks.push(chunk);
            }
        })
        .await?;
        chunks.sort_unstable_by_key(|chunk| (chunk.name.last_complete(), chunk.name.last, chunk.stored));
        for last in chunks.into_iter().rev() {
            if last.times(self).await?.1 >= rollback.time {
                return Ok(Some(Log { last, ..log }));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use jiff::ToSpan;
    use object_store::memory::InMemory;

    use super::super::chunk::tests::chunk;
    use super::super::{AccessCheck, AccessState, Watermark};
    use super::*;

    #[tokio::test]
    async fn period_lies_between_rollbacks_and_begins_soon_despite_a_fast_clock() {
        let (chunk_store, now) = (ChunkStore::new(Arc::new(InMemory::new()), 7), Timestamp::now());
        let at = |hours: i64| now.checked_add(hours.hours()).unwrap();
        for (hours, revision) in [(-2, 5), (24, 9)] {
            chunk_store.write_rollback(at(hours), revision).await.unwrap();
        }
        let rollbacks = chunk_store.rollbacks().await.unwrap();
        let middle = Period::around(at(-1), &rollbacks);
        assert_eq!([middle.since, middle.until].map(|end| end.unwrap().revision), [5, 9]);
        assert_eq!([-3, -1, 1].map(|hours| middle.contains(at(hours).as_millisecond())), [false, true, false]);
        assert!(chunk_store.period().await.unwrap().contains(at(1).as_millisecond()));
    }

    #[tokio::test]
    async fn objects_from_a_fast_clock_belong_to_the_period_in_which_they_were_stored() {
        let chunk_store = ChunkStore::new(Arc::new(InMemory::new()), 7);
        let ahead = Timestamp::now().checked_add(5.minutes()).unwrap();
        let mut names = Vec::new();
        for (revision, unix_ms) in [(9, ahead.as_millisecond() - 1), (6, ahead.as_millisecond() + 1)] {
            let watermarks = vec![Watermark { revision, unix_ms, late_through: 0 }];
            let (name, bytes) = chunk_store.encode(&Chunk { watermarks, ..chunk(revision - 1, revision) }).unwrap();
            chunk_store.write(&name, bytes).await.unwrap();
            let check = AccessCheck { fingerprint: 1, revision, unix_ms };
            chunk_store.write_access(check, 1, &AccessState::default()).await.unwrap();
            if names.is_empty() {
                // The store's times are compared in milliseconds.
                tokio::time::sleep(Duration::from_millis(2)).await;
                chunk_store.write_rollback(ahead, 5).await.unwrap();
            }
            names.push(name);
        }
        let period = chunk_store.period().await.unwrap();
        let read = chunk_store.clone().read_all(names, period).map_ok(|chunk| chunk.is_some());
        assert_eq!(read.try_collect::<Vec<_>>().await.unwrap(), [false, true]);
        assert!(matches!(chunk_store.access_names().await.unwrap()[..], [only] if only.revision == 6));
    }
}
