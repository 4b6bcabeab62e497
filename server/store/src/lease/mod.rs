//! Leases and their attached keys. This module only stores TTLs; the leader's lease job tracks expiry.

mod changes;
mod revoked;

use std::collections::{BTreeSet, HashMap, btree_set};

use bytes::Bytes;
use prost::Message;
use quorate_proto::leasepb;

pub use changes::LeaseChange;
pub use revoked::RevokedKeys;

/// The longest TTL that etcd allows, in seconds.
pub const MAX_TTL_SECONDS: i64 = 9_000_000_000;

/// The keys of a lease, in ascending order.
pub type LeaseKeys<'a> = btree_set::Iter<'a, Bytes>;

/// A copy of a lease's data for readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseView {
    pub id: i64,
    /// The granted TTL in seconds.
    pub ttl: i64,
    /// Seconds left at the last checkpoint. 0 if there was no checkpoint since the lease was last renewed.
    pub remaining_ttl: i64,
    /// The attached keys, in ascending order.
    pub keys: Vec<Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    by_id: HashMap<i64, Lease>,
    by_key: HashMap<Bytes, i64>,
    subscriber: changes::Subscriber,
}

#[derive(Debug)]
struct Lease {
    ttl: i64,
    remaining_ttl: i64,
    keys: BTreeSet<Bytes>,
}

impl Leases {
    pub(super) fn contains(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn ids(&self) -> Vec<i64> {
        let mut ids: Vec<i64> = self.by_id.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    pub(super) fn view(&self, id: i64) -> Option<LeaseView> {
        let lease = self.by_id.get(&id)?;
        Some(LeaseView {
            id,
            ttl: lease.ttl,
            remaining_ttl: lease.remaining_ttl,
            keys: lease.keys.iter().cloned().collect(),
        })
    }

    /// Returns a lease without its keys.
    pub(super) fn ttl(&self, id: i64) -> Option<LeaseView> {
        let &Lease { ttl, remaining_ttl, .. } = self.by_id.get(&id)?;
        Some(LeaseView { id, ttl, remaining_ttl, keys: Vec::new() })
    }

    /// Returns all leases without their keys.
    pub(super) fn ttls(&self) -> Vec<LeaseView> {
        let time = |(&id, lease): (&i64, &Lease)| {
            let &Lease { ttl, remaining_ttl, .. } = lease;
            LeaseView { id, ttl, remaining_ttl, keys: Vec::new() }
        };
        self.by_id.iter().map(time).collect()
    }

    /// Adds a new lease, or one that was read from disk.
    pub(super) fn insert(&mut self, id: i64, ttl: i64, remaining_ttl: i64) {
        self.by_id.insert(id, Lease { ttl, remaining_ttl, keys: BTreeSet::new() });
        self.subscriber.send(LeaseChange::Granted { id, ttl });
    }

    /// Records the remaining TTL of a lease. Returns `None` if the lease doesn't exist.
    pub(super) fn checkpoint(&mut self, id: i64, remaining_ttl: i64) -> Option<()> {
        self.by_id.get_mut(&id)?.remaining_ttl = remaining_ttl;
        self.subscriber.send(LeaseChange::Checkpointed { id, remaining_ttl });
        Some(())
    }

    /// Returns the keys of a lease in ascending order.
    pub(super) fn keys(&self, id: i64) -> LeaseKeys<'_> {
        self.by_id.get(&id).map(|lease| lease.keys.iter()).unwrap_or_default()
    }

    /// Removes a lease. Returns its keys, which the caller must delete.
    pub(super) fn remove(&mut self, id: i64) -> BTreeSet<Bytes> {
        let Some(lease) = self.by_id.remove(&id) else { return BTreeSet::new() };
        self.subscriber.send(LeaseChange::Revoked { id });
        lease.keys
    }

    /// Attaches a key to lease `id` and detaches it from any other lease. If `id` is 0 or the lease doesn't exist, the
    /// key is only detached.
    pub(super) fn attach(&mut self, key: &[u8], id: i64) {
        if id == 0 {
            return self.detach(key);
        }
        if self.by_key.get(key) == Some(&id) {
            return;
        }
        self.detach(key);
        if let Some(lease) = self.by_id.get_mut(&id) {
            let key = Bytes::copy_from_slice(key);
            debug_assert!(!lease.keys.contains(&key), "`by_key` has every attached key");
            lease.keys.insert(key.clone());
            self.by_key.insert(key, id);
        }
    }

    /// Detaches a key from its lease, if it has one.
    pub(super) fn detach(&mut self, key: &[u8]) {
        // Fast path: every put gets here, and many stores have no leased keys.
        if self.by_key.is_empty() {
            return;
        }
        if let Some(id) = self.by_key.remove(key)
            && let Some(lease) = self.by_id.get_mut(&id)
        {
            debug_assert!(lease.keys.contains(key), "`by_key` has only attached keys");
            lease.keys.remove(key);
        }
    }

    /// Returns the key and the value of a lease's row.
    pub(super) fn row(&self, id: i64) -> Option<(Bytes, Bytes)> {
        let lease = self.by_id.get(&id)?;
        let value = leasepb::Lease { id, ttl: lease.ttl, remaining_ttl: lease.remaining_ttl };
        Some((row_key(id), value.encode_to_vec().into()))
    }
}

pub(super) fn row_key(id: i64) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}
