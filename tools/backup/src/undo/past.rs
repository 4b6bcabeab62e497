//! Reads the keys of a prefix before and after a mistake.

use std::collections::BTreeMap;
use std::fs::File;

use bytes::Bytes;
use prost::Message;
use quorate_format::bbolt::Reader;
use quorate_format::revision::RevisionKey;
use quorate_proto::mvccpb::KeyValue;
use quorate_restore::database::{Change, Changes};
use quorate_undo::{After, Version};
use tokio::runtime::Handle;

use super::{Cluster, Error, Mistake, Spool};
use crate::restore::{self, ListedChanges, Replay, ReplayBase, Segment, SelectedState};

/// The keys that an undo may write.
pub struct Past {
    pub(super) keys: BTreeMap<Bytes, PastKey>,
    pub(super) spool: Spool,
    /// The last good revision.
    pub revision: i64,
    /// The mistake's last revision, if it was read. `keys` then has only the keys that the mistake changed.
    pub until_revision: Option<i64>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct PastKey {
    /// The last good version. `None` if the key didn't exist.
    pub(super) good: Option<Version>,
    /// Offset of the good value in the spool.
    pub(super) offset: u64,
    pub(super) after: After,
}

/// Reads the rows of one prefix.
struct Source {
    prefix: Bytes,
}

impl Past {
    /// Reads the last good `state` from its `snapshot` and changes, and then the `mistake`, if it has an end.
    pub async fn read(
        state: &SelectedState,
        snapshot: File,
        prefix: Bytes,
        mistake: Option<Mistake>,
        spool: Spool,
    ) -> Result<Self, Error> {
        let snapshot = Reader::new(snapshot).map_err(restore::Error::Snapshot)?;
        let changes = ListedChanges::list(&state.segments).await?.replay(Some(&snapshot))?;
        let read = tokio::task::spawn_blocking(move || {
            let source = Source { prefix };
            let mut past = Self { keys: BTreeMap::new(), spool, revision: 0, until_revision: None };
            let base = past.read_snapshot(&source, &snapshot)?;
            let base = source.read(changes, |key, pair| past.set_good(key, pair))?.unwrap_or(base);
            past.revision = base.revision;
            if let Some(mistake) = mistake {
                past.read_mistake(&source, mistake, base)?;
            }
            Ok(past)
        });
        read.await.map_err(|_| restore::Error::TaskFailed)?
    }

    /// Reads the cluster's own MVCC history.
    pub async fn from_cluster(
        cluster: &mut Cluster,
        prefix: &Bytes,
        revision: i64,
        until: Option<i64>,
        spool: Spool,
    ) -> Result<Self, Error> {
        let mut past = Self { keys: BTreeMap::new(), spool, revision, until_revision: None };
        // A slice would keep its whole page in memory.
        let key_of = |pair: &KeyValue| Bytes::copy_from_slice(&pair.key);
        cluster.scan(prefix, revision, |pair| past.set_good(key_of(pair), Some(pair.clone()))).await?;
        if let Some(until) = until {
            past.keys.values_mut().for_each(|key| key.after = After::Deleted);
            let scan = cluster.scan(prefix, until, |pair| {
                past.keys.entry(key_of(pair)).or_default().after = After::Put(Version::of(pair));
                Ok(())
            });
            scan.await?;
            past.keep_changed(until);
        }
        Ok(past)
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    fn read_snapshot(&mut self, source: &Source, snapshot: &Reader) -> Result<ReplayBase, Error> {
        if let Some(bucket) = snapshot.bucket(b"key").map_err(restore::Error::Snapshot)? {
            let mut rows = bucket.rows();
            while let Some(row) = rows.next().map_err(restore::Error::Snapshot)? {
                if let Some((key, pair)) = source.decode(&row.key, row.value)? {
                    self.set_good(key, pair)?;
                }
            }
        }
        Ok(ReplayBase::from_snapshot(snapshot).map_err(restore::Error::Snapshot)?)
    }

    fn set_good(&mut self, key: Bytes, pair: Option<KeyValue>) -> Result<(), Error> {
        let Some(pair) = pair else {
            self.keys.remove(&key);
            return Ok(());
        };
        let offset = self.spool.append(&pair.value)?;
        self.keys.insert(key, PastKey { good: Some(Version::of(&pair)), offset, after: After::Unknown });
        Ok(())
    }

    /// Drops the keys that the mistake left as they were.
    fn keep_changed(&mut self, until: i64) {
        self.until_revision = Some(until);
        self.keys.retain(|_, key| match key.after {
            After::Unknown => false,
            After::Deleted | After::Recreated => key.good.is_some(),
            After::Put(bad) => key.good.is_none_or(|good| !good.has_contents_of(&bad)),
        });
    }

    fn read_mistake(&mut self, source: &Source, mistake: Mistake, base: ReplayBase) -> Result<(), Error> {
        let (during, later) = Handle::current().block_on(mistake.split(base.revision)).map_err(Error::NotRecorded)?;
        let mut end = source.replay(&during, base, |key, pair| {
            self.keys.entry(key).or_default().after =
                pair.map_or(After::Deleted, |pair| After::Put(Version::of(&pair)));
            Ok(())
        })?;
        self.keep_changed(end.revision);
        if !self.keys.values().any(|key| key.after == After::Deleted) {
            return Ok(());
        }
        // The cluster can't tell whether a missing key was recreated and deleted again. Only the change log can. A gap in
        // one timeline doesn't hide the writes of the next.
        for (index, segment) in later.into_iter().enumerate() {
            if index > 0 {
                end = ReplayBase::from_revision(segment.after);
            }
            let segment = Segment { after: end.revision, last_rows: None, ..segment };
            let rest = source.replay(&[segment], end.clone(), |key, _| {
                if let Some(key) = self.keys.get_mut(&key).filter(|key| key.after == After::Deleted) {
                    key.after = After::Recreated;
                }
                Ok(())
            });
            if !matches!(rest, Err(Error::NotRecorded(_))) {
                rest?;
            }
        }
        Ok(())
    }
}

impl Source {
    /// Like [`Self::read`], for `segments` that continue `base`.
    fn replay(
        &self,
        segments: &[Segment],
        base: ReplayBase,
        each: impl FnMut(Bytes, Option<KeyValue>) -> Result<(), Error>,
    ) -> Result<ReplayBase, Error> {
        let replay = Handle::current().block_on(ListedChanges::list(segments))?.replay_after(base.clone())?;
        Ok(self.read(replay, each)?.unwrap_or(base))
    }

    /// Calls `each` for every write to the prefix, and returns the point reached. Blocks.
    fn read(
        &self,
        replay: Option<Replay>,
        mut each: impl FnMut(Bytes, Option<KeyValue>) -> Result<(), Error>,
    ) -> Result<Option<ReplayBase>, Error> {
        let Some(mut replay) = replay else { return Ok(None) };
        while let Some(change) = replay.next().map_err(restore::Error::Change)? {
            if let Change::Row { key, value } = change
                && let Some((key, pair)) = self.decode(&key, value)?
            {
                each(key, pair)?;
            }
        }
        let reached = replay.next_base();
        replay.finish().map_err(Error::NotRecorded)?;
        Ok(Some(reached))
    }

    /// Decodes an MVCC row if its key has the prefix. A tombstone has no pair.
    fn decode(&self, revision: &[u8], row: Bytes) -> Result<Option<(Bytes, Option<KeyValue>)>, Error> {
        let is_put = !RevisionKey::parse(revision).map_err(|_| Error::Row)?.tombstone;
        let pair = KeyValue::decode(row).map_err(|_| Error::Row)?;
        // The key is copied, because a slice would keep its whole page or chunk in memory.
        Ok(pair.key.starts_with(&self.prefix).then(|| (Bytes::copy_from_slice(&pair.key), is_put.then_some(pair))))
    }
}
