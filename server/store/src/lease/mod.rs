//! Leases and their attached keys. This module only stores TTLs; the leader's lease job tracks expiry.

mod changes;
mod revoked;

use std::collections::{BTreeSet, HashMap, btree_set};

use bytes::Bytes;
use prost::Message;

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

/// etcd's `leasepb.Lease`, with one more field.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LeaseRow {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    #[prost(int64, tag = "3")]
    pub remaining_ttl: i64,
    /// The user against whose maximum the lease counts.
    #[prost(string, optional, tag = "1000")]
    pub owner: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    by_id: HashMap<i64, Lease>,
    by_key: HashMap<Bytes, i64>,
    /// Has only the leases with an owner.
    owners: HashMap<i64, String>,
    by_owner: HashMap<String, BTreeSet<i64>>,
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
    pub(super) fn insert(&mut self, LeaseRow { id, ttl, remaining_ttl, owner }: LeaseRow) {
        if let Some(owner) = owner {
            self.by_owner.entry(owner.clone()).or_default().insert(id);
            self.owners.insert(id, owner);
        }
        self.by_id.insert(id, Lease { ttl, remaining_ttl, keys: BTreeSet::new() });
        self.subscriber.send(LeaseChange::Granted { id, ttl });
    }

    pub(super) fn count_of(&self, owner: &str) -> u64 {
        self.by_owner.get(owner).map_or(0, |ids| ids.len() as u64)
    }

    pub(super) fn owned_by(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<i64> {
        self.by_owner.iter().filter(|(owner, _)| is_wanted(owner)).flat_map(|(_, ids)| ids).copied().collect()
    }

    pub(super) fn remove_owner(&mut self, id: i64) {
        let Some(owner) = self.owners.remove(&id) else { return };
        if self.by_owner.get_mut(&owner).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.by_owner.remove(&owner);
        }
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
        self.remove_owner(id);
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
        let owner = self.owners.get(&id).cloned();
        let value = LeaseRow { id, ttl: lease.ttl, remaining_ttl: lease.remaining_ttl, owner };
        Some((row_key(id), value.encode_to_vec().into()))
    }
}

pub(super) fn row_key(id: i64) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}
