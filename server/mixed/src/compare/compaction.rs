//! Compares a large database with etcd's, without making etcd hash it.
//!
//! An etcd member applies no write while it serves a hash. But it also hashes during each compaction, and keeps the last
//! ten results. A request for an older compaction than the latest never starts a hash: it gets that result, or an error.

use std::time::Duration;

use quorate_machine::background;
use quorate_store::{self as store, HashKv, RequestError, Store};

use super::peer::Error;

/// etcd hashes this much in less than a second, if it is in the page cache.
const MAX_HASHED_BYTES: i64 = 256 << 20;
/// Time for the peer to apply the latest compaction too.
const APPLY_DELAY: Duration = Duration::from_secs(5);

pub const NEEDS_COMPACTIONS: &str = "a hash of this database would stall etcd, so it is compared only after two \
                                     compactions; wait for them, or run `etcdctl compact` twice, a few minutes apart";

pub fn would_stall_etcd(store: &Store) -> bool {
    store.size().in_use > MAX_HASHED_BYTES
}

/// This member's hash of one compaction, until the next one has followed.
#[derive(Default)]
pub struct CompactionHash {
    revision: i64,
    hash: Option<HashKv>,
}

impl CompactionHash {
    /// Returns the hash once a later compaction exists. The next call then hashes the latest one.
    pub async fn poll(&mut self, store: &Store) -> Result<Option<HashKv>, Error> {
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
