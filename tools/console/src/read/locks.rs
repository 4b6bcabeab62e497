//! Locks and elections, which are keys with leases: each contender for a name has the key `NAME/LEASE`, and the oldest
//! key wins.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_client::Error;
use quorate_client::key_range::KeyRange;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::mvccpb::KeyValue;

use super::Cluster;
use super::concurrent::map_concurrent;
use super::leases::{ids, lease};

/// Maximum number of leases to scan for contenders.
const LEASES_MAX: usize = 1000;
/// Number of leases to read between checks of [`KEYS_MAX`].
const LEASE_BATCH_SIZE: usize = 50;
/// The scan stops after this many attached keys. Kubernetes attaches a thousand events to each of its leases.
const KEYS_MAX: usize = 20_000;
/// Maximum number of locks shown.
const LOCKS_MAX: usize = 100;
/// Maximum number of contenders shown per lock.
const CONTENDERS_MAX: i64 = 50;
/// Maximum number of keys in a sorted Range. To sort, etcd ignores the limit and loads every value into memory.
const SORTED_KEYS_MAX: i64 = 2000;

/// A lock or election. The first contender is the holder or leader.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub name: Bytes,
    pub contenders: Vec<KeyValue>,
    /// Total number of contenders.
    pub count: i64,
}

impl Lock {
    /// Returns whether the prefix has too many keys to sort, in which case `contenders` is empty.
    pub(crate) fn is_too_large(&self) -> bool {
        self.count > SORTED_KEYS_MAX
    }

    pub(crate) fn is_shown(&self) -> bool {
        self.is_held() || self.is_too_large()
    }

    /// Returns whether any key is named `NAME/LEASE`, which distinguishes a lock from an ordinary prefix.
    fn is_held(&self) -> bool {
        self.contenders.iter().any(|kv| lock_name(&kv.key, kv.lease).as_ref() == Some(&self.name))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Locks {
    pub locks: Vec<Lock>,
    /// Whether there are more leases or locks than were read.
    pub is_truncated: bool,
}

/// Discovers locks by scanning the keys attached to leases.
pub(crate) async fn locks(cluster: &Cluster) -> Result<Locks, Error> {
    let ids = ids(cluster).await?;
    let (mut names, mut leases, mut keys) = (BTreeSet::new(), 0, 0);
    for batch in ids[..ids.len().min(LEASES_MAX)].chunks(LEASE_BATCH_SIZE) {
        if keys > KEYS_MAX {
            break;
        }
        for found in map_concurrent(batch.iter().copied(), |id| lease(cluster, id)).await? {
            names.extend(found.keys.iter().filter_map(|key| lock_name(key, found.id)));
            (leases, keys) = (leases + 1, keys + found.keys.len());
        }
    }
    let is_truncated = ids.len() > leases || names.len() > LOCKS_MAX;
    let mut locks = map_concurrent(names.into_iter().take(LOCKS_MAX), |name| lock(cluster, name)).await?;
    locks.retain(Lock::is_shown);
    Ok(Locks { locks, is_truncated })
}

/// Reads a lock's contenders, ordered by create revision.
pub(crate) async fn lock(cluster: &Cluster, name: Bytes) -> Result<Lock, Error> {
    let KeyRange { key, range_end } = KeyRange::with_prefix([&name[..], b"/"].concat().into());
    let range = RangeRequest { key, range_end, ..Default::default() };
    let counted = cluster.range(RangeRequest { count_only: true, ..range.clone() }).await?;
    let lock = Lock { name, contenders: Vec::new(), count: counted.count };
    if lock.count == 0 || lock.is_too_large() {
        return Ok(lock);
    }
    let response = cluster
        .range(RangeRequest {
            revision: counted.header.unwrap_or_default().revision,
            limit: CONTENDERS_MAX,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..range
        })
        .await?;
    Ok(Lock { contenders: response.kvs, ..lock })
}

/// Returns `NAME` if `key` is `NAME/LEASE`.
fn lock_name(key: &Bytes, lease: i64) -> Option<Bytes> {
    // etcd's lock clients write the lease ID into the key in hex, without leading zeros.
    let sign = if lease < 0 { "-" } else { "" };
    let name = key.strip_suffix(format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes())?;
    (!name.is_empty()).then(|| key.slice(..name.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contender_key_ends_with_lease_id() {
        assert_eq!(
            lock_name(&"jobs/nightly/694d9b1a2c3d4e5f".into(), 0x694d_9b1a_2c3d_4e5f),
            Some("jobs/nightly".into())
        );
        assert_eq!(lock_name(&"jobs/-1f".into(), -0x1f), Some("jobs".into()));
        assert_eq!(lock_name(&"jobs/nightly/worker".into(), 7), None);
        assert_eq!(lock_name(&"/7".into(), 7), None);
    }

    #[test]
    fn prefix_is_lock_only_if_key_is_named_after_its_lease() {
        let lock = |key: &'static str, lease| Lock {
            name: "/app".into(),
            contenders: vec![KeyValue { key: key.into(), lease, ..Default::default() }],
            count: 1,
        };
        assert!(lock("/app/1f", 0x1f).is_held());
        assert!(!lock("/app/config", 0).is_held() && !lock("/app/1f", 0).is_held());
    }
}
