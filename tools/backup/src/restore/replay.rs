//! Replays the change log on top of a snapshot, for point-in-time recovery.

use std::collections::{HashMap, HashSet, VecDeque};
use std::error::Error as StdError;
use std::mem::take;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use jiff::Timestamp;
use prost::Message;
use quorate_format::bbolt::{self, Reader};
use quorate_format::revision::RevisionKey;
use quorate_proto::mvccpb::KeyValue;
use quorate_restore::database::{Change, Changes};
use tokio::sync::mpsc;

use super::Error;
use super::fork_check::ForkCheck;
use crate::changes::{
    Chunk, ChunkChain, ChunkName, ChunkRelevance, ChunkStore, ChunkStoreError, Lease, RecoveryPoint, RecoveryTarget,
    Row, RowDigest,
};
use crate::report::Reason;

/// Maximum number of chunks queued for replay. A chunk holds at most 4 MiB, unless a single watch response was larger.
const QUEUED_MAX: usize = 1;

/// Fallback TTL for a lease that was gone before the recorder could query it. Its keys are deleted when it expires.
pub const LOST_LEASE_TTL_S: i64 = 60;

/// The recorder is considered stopped if the change log's last timestamp is older than this. Even for an idle cluster,
/// it stores a chunk at least once a minute.
const RECORDER_TIMEOUT_MS: i64 = 75_000;
const RECORDER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The last revision of a snapshot, after which replay starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayBase {
    pub revision: i64,
    link: Option<RowDigest>,
}

impl ReplayBase {
    /// Creates the starting point of a replay from a backup's revision alone. Without the snapshot's last row, the
    /// replay can't check that the change log continues the same history as the backup.
    pub fn from_revision(revision: i64) -> Self {
        Self { revision, link: None }
    }

    /// Reads the base from a snapshot. If compaction removed the newest rows, the base is the compact revision.
    pub fn from_snapshot(snapshot: &Reader) -> Result<Self, bbolt::Error> {
        let last = match snapshot.bucket(b"key")? {
            Some(keys) => keys.last()?,
            None => None,
        };
        let last = last.and_then(|row| RevisionKey::parse(&row.key).ok().map(|key| (key.revision.main, row)));
        let mut compacted = 0;
        if let Some(meta) = snapshot.bucket(b"meta")? {
            for name in [b"scheduledCompactRev".as_slice(), b"finishedCompactRev"] {
                let value = meta.get(name)?;
                let revision = value.and_then(|value| RevisionKey::parse(&value).ok());
                compacted = compacted.max(revision.map_or(0, |key| key.revision.main));
            }
        }
        Ok(match last {
            Some((revision, row)) if revision >= compacted => {
                // The snapshot's last row is later compared with the change log, to check that both have the same
                // history. Skip that if the snapshot ends at its compact revision: the true last row may be a tombstone
                // that compaction removed.
                let link = (revision > compacted).then(|| RowDigest::new(row.key.clone(), &row.value));
                Self { revision, link }
            }
            // An empty store is at revision 1.
            _ => Self { revision: compacted.max(1), link: None },
        })
    }
}

/// Streams the changes between a snapshot and a recovery target, prefetching chunks in the background.
pub struct Replay {
    chain: ChunkChain,
    chunks: mpsc::Receiver<Result<(ChunkName, Chunk), ChunkStoreError>>,
    ready: VecDeque<Change>,
    has_ended: bool,
    lost: LostLeases,
    /// The replay of the timeline that continues at this one's target.
    successor: Option<Box<Replay>>,
    forks: ForkCheck,
}

/// The leases whose TTLs weren't recorded, and the keys that are attached to them at this point of the replay.
#[derive(Default)]
struct LostLeases {
    ids: HashSet<i64>,
    keys: HashMap<Vec<u8>, i64>,
}

impl LostLeases {
    fn add(&mut self, leases: &[Lease], rows: &[Row]) {
        for lease in leases {
            match lease.ttl_s {
                0 => self.ids.insert(lease.id),
                _ => self.ids.remove(&lease.id),
            };
        }
        if self.ids.is_empty() {
            return self.keys.clear();
        }
        // A tombstone has no lease.
        for pair in rows.iter().filter_map(|row| KeyValue::decode(row.value.clone()).ok()) {
            match self.ids.contains(&pair.lease) {
                true => self.keys.insert(pair.key.to_vec(), pair.lease),
                false => self.keys.remove(&pair.key[..]),
            };
        }
    }
}

impl Replay {
    /// Starts a task that fetches chunks until all are read or the `Replay` is dropped. `names` must be sorted.
    pub fn start(
        chunk_store: ChunkStore,
        names: Vec<ChunkName>,
        cluster_id: u64,
        base: &ReplayBase,
        target: RecoveryTarget,
    ) -> Self {
        let ReplayBase { revision, link } = base.clone();
        let (sender, chunks) = mpsc::channel(QUEUED_MAX);
        let wanted: Vec<_> = names.into_iter().filter(move |name| target.may_need(name, revision)).collect();
        tokio::spawn(async move {
            let period = match chunk_store.period().await {
                Ok(period) => period,
                Err(error) => return drop(sender.send(Err(error)).await),
            };
            let mut fetched = pin!(chunk_store.read_all(wanted.clone(), period).zip(futures::stream::iter(wanted)));
            while let Some((chunk, name)) = fetched.next().await {
                // The backup has the rows of this chunk, which may be from before a change of the recipients.
                if name.last == revision && chunk.as_ref().is_err_and(|error| error.reason() == Reason::KeyMissing) {
                    continue;
                }
                let Some(chunk) = chunk.transpose() else { continue };
                if sender.send(chunk).await.is_err() {
                    break;
                }
            }
        });
        Self {
            chain: ChunkChain::new(cluster_id, revision, link, target),
            chunks,
            ready: VecDeque::new(),
            has_ended: false,
            lost: LostLeases::default(),
            successor: None,
            forks: ForkCheck::default(),
        }
    }

    /// Continues with `successor` once the target is reached.
    pub fn followed_by(self, successor: Self) -> Self {
        Self { successor: Some(Box::new(successor)), ..self }
    }

    pub(super) fn checked_by(self, forks: ForkCheck) -> Self {
        Self { forks, ..self }
    }

    /// Lists the chunks that are needed, and starts their replay.
    pub async fn open(chunk_store: ChunkStore, base: &ReplayBase, target: RecoveryTarget) -> Result<Self, Error> {
        let objects = chunk_store.objects(base.revision, target).await?;
        let (names, cluster_id) = (objects.into_iter().map(|(name, _)| name).collect(), chunk_store.cluster_id());
        Ok(Self::start(chunk_store, names, cluster_id, base, target))
    }

    /// Returns the base for a replay that continues this one. Must be called after the last change.
    pub fn next_base(&self) -> ReplayBase {
        ReplayBase { revision: self.chain.reached().revision, link: self.chain.link() }
    }

    /// Returns the number of keys whose lease gets [`LOST_LEASE_TTL_S`], because neither the changes nor the snapshot
    /// have its TTL. Must be called after the last change.
    pub fn keys_with_assumed_ttl(&self, snapshot: &Reader) -> Result<usize, bbolt::Error> {
        let (stored, mut count) = (snapshot.bucket(b"lease")?, 0);
        for id in self.lost.keys.values().filter(|id| self.lost.ids.contains(id)) {
            let row = stored.as_ref().map_or(Ok(None), |leases| leases.get(&id.to_be_bytes()))?;
            count += usize::from(row.is_none());
        }
        Ok(count)
    }

    /// Returns the point reached, unless that isn't the target. Must be called after the last change.
    pub fn finish(self) -> Result<RecoveryPoint, Error> {
        self.forks.finish(self.chain.reached().revision)?;
        match self.chain.outage() {
            Some(outage) => Err(Error::Outage(outage)),
            None if self.chain.is_complete() => Ok(self.chain.reached()),
            None => Err(Error::ChangesMissing(self.chain.reached())),
        }
    }

    /// Reads all changes and discards them, to find the point that they reach.
    pub async fn dry_run(mut self) -> Result<RecoveryPoint, Error> {
        let read = tokio::task::spawn_blocking(move || {
            while self.next().map_err(Error::Change)?.is_some() {}
            self.finish()
        });
        read.await.unwrap_or(Err(Error::TaskFailed))
    }
}

/// If `target` is a very recent time, waits until a running recorder has flushed the changes up to it. `revision` is
/// the backup's revision. Errors are ignored, because the caller reads the same chunks and reports them.
pub async fn await_recorder(chunk_store: &ChunkStore, mut revision: i64, target: RecoveryTarget) {
    let RecoveryTarget::UnixMs(target_ms) = target else { return };
    let age_ms = |unix_ms: i64| Timestamp::now().as_millisecond().saturating_sub(unix_ms);
    let mut is_logged = false;
    while (0..RECORDER_TIMEOUT_MS).contains(&age_ms(target_ms)) {
        let Ok(replay) = Replay::open(chunk_store.clone(), &ReplayBase::from_revision(revision), target).await else {
            return;
        };
        let Err(Error::ChangesMissing(reached)) = replay.dry_run().await else { return };
        if reached.unix_ms.is_none_or(|unix_ms| age_ms(unix_ms) > RECORDER_TIMEOUT_MS) {
            return;
        }
        if !std::mem::replace(&mut is_logged, true) {
            tracing::info!(reached = reached.revision, "waiting for the recorder to store the changes up to this time");
        }
        revision = reached.revision;
        tokio::time::sleep(RECORDER_POLL_INTERVAL).await;
    }
}

/// `next` blocks, so it must not be called on an async worker thread.
impl Changes for Replay {
    fn next(&mut self) -> Result<Option<Change>, Box<dyn StdError + Send + Sync>> {
        while self.ready.is_empty() && !self.has_ended {
            if self.chain.is_complete() {
                let Some(mut successor) = self.successor.take() else { break };
                successor.chain.continue_after(&self.chain);
                *self = Self { lost: take(&mut self.lost), forks: take(&mut self.forks), ..*successor };
                continue;
            }
            let Some(fetched) = self.chunks.blocking_recv() else {
                self.has_ended = true;
                break;
            };
            let (name, chunk) = fetched?;
            match self.chain.relevance(&name) {
                ChunkRelevance::Skip => continue,
                ChunkRelevance::AfterGap => self.has_ended = true,
                ChunkRelevance::Needed => {
                    let (leases, rows) = self.chain.append(chunk);
                    self.lost.add(&leases, &rows);
                    rows.iter().for_each(|row| self.forks.add(&row.key, &row.value));
                    self.ready.extend(leases.into_iter().map(lease));
                    self.ready.extend(rows.into_iter().map(|row| Change::Row { key: row.key, value: row.value }));
                }
            }
        }
        Ok(self.ready.pop_front())
    }
}

fn lease(lease: Lease) -> Change {
    match lease.ttl_s {
        0 => Change::LostLease { id: lease.id, ttl_s: LOST_LEASE_TTL_S },
        ttl_s => Change::Lease { id: lease.id, ttl_s },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_are_still_attached_to_a_lost_lease_count() {
        let row = |key: &'static str, lease| {
            let pair = KeyValue { key: key.into(), lease, ..KeyValue::default() };
            Row { key: bytes::Bytes::new(), value: pair.encode_to_vec().into() }
        };
        let (mut lost, leases) = (LostLeases::default(), [(1, 0), (2, 30)].map(|(id, ttl_s)| Lease { id, ttl_s }));
        lost.add(&leases, &[row("held", 1), row("released", 1), row("known", 2), row("released", 0)]);
        assert_eq!(lost.keys, [(b"held".to_vec(), 1)].into());
        lost.add(&[Lease { id: 1, ttl_s: 5 }], &[]);
        assert!(lost.keys.is_empty());
    }
}
