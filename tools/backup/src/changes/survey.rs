//! Summarizes the change logs of a store without replaying them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures::TryStreamExt;
use jiff::Timestamp;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};

use super::{ChunkName, ChunkStore, ChunkStoreError};
use crate::catalogue::{CLOCK_SKEW, modified};
use crate::codec::DecryptionKeys;
use crate::layout;
use crate::manifest::Manifest;

/// Maximum number of clusters in a survey. Each takes about 300 bytes of memory.
pub(super) const CLUSTERS_MAX: usize = 50_000;

/// What a listing tells about change logs. It keeps no list of chunks, because there can be millions.
#[derive(Debug, Default)]
pub struct Survey {
    pub logs: BTreeMap<HistoryId, Log>,
    /// When each cluster first wrote to the store, if [`crate::catalogue::prune`] has noted that.
    pub since: BTreeMap<HistoryId, Timestamp>,
    /// The number of access states of each cluster.
    pub access: BTreeMap<HistoryId, usize>,
    /// An unknown object in a change log.
    pub other: Option<Path>,
}

/// A cluster ID and branch, which together identify a revision history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryId {
    pub cluster_id: String,
    pub branch: Option<String>,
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
    /// Lists the change log of one history, or of all.
    pub async fn list(store: &dyn ObjectStore, only: Option<&HistoryId>) -> Result<Self, ChunkStoreError> {
        let prefix = only.map_or_else(|| layout::CHANGES.to_owned(), HistoryId::prefix);
        let (mut listed, mut survey) = (store.list(Some(&Path::from(prefix))), Self::default());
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
        match parts[..] {
            // Some tools create an empty object for each directory.
            [_] | [_, _] | [_, _, layout::SINCE | layout::ACCESS | layout::ROLLBACKS] => {}
            [_, _, layout::ROLLBACKS, _] => {}
            [_, history, layout::ACCESS, _] => *self.access.entry(HistoryId::from_directory(history)).or_default() += 1,
            [_, history, layout::SINCE, unix_ms] => {
                if let Some(time) = unix_ms.parse().ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()) {
                    let since = self.since.entry(HistoryId::from_directory(history)).or_insert(time);
                    *since = time.min(*since);
                }
            }
            [_, history, name] => {
                let Some(name) = ChunkName::parse(name) else {
                    self.other = Some(object.location.clone());
                    return;
                };
                let chunk = StoredChunk { name, stored: modified(object).unwrap_or_default() };
                let new = Log { first: chunk, last: chunk, newest: chunk, has_rows: false };
                self.logs.entry(HistoryId::from_directory(history)).or_insert(new).add(chunk);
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

impl HistoryId {
    pub fn of(manifest: &Manifest) -> Self {
        Self { cluster_id: manifest.cluster_id.clone(), branch: manifest.branch.clone() }
    }

    fn from_directory(name: &str) -> Self {
        let (cluster_id, branch) = name.split_once('.').map_or((name, None), |(id, branch)| (id, Some(branch)));
        Self { cluster_id: cluster_id.to_owned(), branch: branch.map(str::to_owned) }
    }

    pub fn prefix(&self) -> String {
        layout::changes_prefix(&self.cluster_id, self.branch.as_deref())
    }

    /// Opens the change log, for reading only.
    pub fn chunk_store(&self, store: &Arc<dyn ObjectStore>, keys: &DecryptionKeys) -> ChunkStore {
        let cluster_id = crate::etcd::parse_id(&self.cluster_id).unwrap_or_default();
        let chunk_store = ChunkStore::new(store.clone(), cluster_id).with_branch(self.branch.clone());
        chunk_store.with_encryption(Vec::new(), keys.clone())
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {}", self.cluster_id)?;
        self.branch.iter().try_for_each(|branch| write!(f, " (branch {branch})"))
    }
}
