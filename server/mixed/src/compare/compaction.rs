//! Compares a large database with etcd's, without making etcd hash it.
//!
//! An etcd member applies no write while it serves a hash. But it also hashes during each compaction, and keeps the last
//! ten results. A request for a revision before its latest compaction starts no hash: it gets that result, or an error.
//! So etcd hashes only if it lags by more than [`APPLY_DELAY`], and has restarted since the compaction before.

use std::time::Duration;

use quorate_machine::background;
use quorate_store::{self as store, HashKv, RequestError, Store};
use tokio::sync::watch;

use super::peer::{Error, Outcome, Peer, Verdict};
use crate::apply::Summary;

/// etcd hashes this much in less than a second, if it is in the page cache.
const MAX_HASHED_BYTES: i64 = 256 << 20;
/// Time for the peers to apply the latest compaction too.
const APPLY_DELAY: Duration = Duration::from_secs(5);

pub const NEEDS_COMPACTIONS: &str = "a hash of this database would stall etcd, so it is compared only after two \
                                     compactions; wait for them, or compact two revisions a few minutes apart";

pub fn would_stall_etcd(store: &Store) -> bool {
    store.size().in_use > MAX_HASHED_BYTES
}

pub struct Compactions {
    summary: watch::Receiver<Summary>,
    /// The last [`Summary::future_compaction`] that was compared.
    rejected: i64,
    /// The last compaction that was hashed, and its hash until the next one has followed.
    revision: i64,
    hash: Option<HashKv>,
}

impl Compactions {
    pub fn new(summary: watch::Receiver<Summary>) -> Self {
        Self { summary, rejected: 0, revision: 0, hash: None }
    }

    /// Keeps an old hash from replacing a newer result.
    pub fn forget_hash(&mut self) {
        self.hash = None;
    }

    /// Asks the peers in turn until one has a result, because a restart loses their hashes. Returns `None` until there
    /// is a compaction to compare.
    pub async fn compare<'a>(&mut self, store: &Store, peers: &'a [Peer<'a>]) -> Option<(&'a Peer<'a>, Outcome)> {
        let (first, rejected) = (peers.first()?, self.summary.borrow().future_compaction);
        if std::mem::replace(&mut self.rejected, rejected) != rejected {
            tokio::time::sleep(APPLY_DELAY).await;
            return Some((first, first.compare_rejected_compaction(rejected).await));
        }
        let ours = match self.poll(store).await {
            Ok(ours) => ours?,
            Err(error) => return Some((first, Err(error))),
        };
        let mut last = None;
        for peer in peers {
            last = Some((peer, peer.compare_compaction(&ours).await));
            if matches!(last, Some((_, Ok((_, Verdict::Equal | Verdict::Different))))) {
                break;
            }
        }
        last
    }

    /// Returns the hash once a later compaction exists. The next call then hashes the latest one.
    async fn poll(&mut self, store: &Store) -> Result<Option<HashKv>, Error> {
        let (store, revision) = (store.clone(), store.compact_revision());
        if revision <= self.revision {
            return Ok(None);
        }
        if let Some(hash) = self.hash.take() {
            tokio::time::sleep(APPLY_DELAY).await;
            return Ok(Some(hash));
        }
        self.revision = revision;
        self.hash = match background::run("hash", move || hash_before(&store, revision)).await? {
            Err(store::Error::Rejected(RequestError::Compacted)) => None,
            hash => hash?,
        };
        if self.hash.is_some() {
            tracing::info!(revision, "hashed a compaction, to compare it with etcd's after the next one");
        }
        Ok(None)
    }
}

/// Returns `None` if the compaction's hash is unknown, as after an import, or isn't comparable.
fn hash_before(store: &Store, compaction: i64) -> Result<Option<HashKv>, store::Error> {
    let hash = store.hash_kv(compaction)?;
    let is_usable = hash.compact_revision < compaction && quorate_jobs::is_comparable_with_etcd(store, &hash)?;
    Ok(is_usable.then_some(hash))
}
