//! Compares the past with the running cluster.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_undo::{States, Version};
use serde::Serialize;

use super::past::PastKey;
use super::{Action, Cluster, End, Error, Past, Rules, Spool};

/// The differences between the last good state and the cluster.
pub struct Plan {
    /// Sorted by action and key. Keys that are unchanged or unrelated to the mistake are only counted.
    pub differences: Vec<Difference>,
    pub counts: Counts,
    /// The cluster's revision when the comparison started.
    pub cluster_revision: i64,
    pub(super) spool: Spool,
}

pub struct Difference {
    pub key: Bytes,
    pub action: Action,
    /// Size of the good value. `None` if the key didn't exist.
    pub good_bytes: Option<usize>,
    pub live_bytes: Option<usize>,
    /// The key's revision in the cluster. As in a txn compare, it is 0 for a missing key.
    pub mod_revision: i64,
    /// The live lease that the key has, or that a write would give it.
    pub live_lease: Option<i64>,
    pub(super) offset: u64,
    pub(super) lease: i64,
}

/// The number of keys for each [`Action`].
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Counts {
    pub recreated: usize,
    pub reverted: usize,
    pub deleted: usize,
    pub unchanged: usize,
    pub newer: usize,
    pub added: usize,
    pub expired: usize,
    pub leased: usize,
    pub changed: usize,
    /// The part of `leased` that had no lease in the last good state.
    #[serde(skip)]
    pub expiring: usize,
}

impl Plan {
    pub async fn new(cluster: &mut Cluster, prefix: &Bytes, past: Past, rules: Rules, end: End) -> Result<Self, Error> {
        let Past { mut keys, spool, .. } = past;
        let leases: BTreeSet<i64> = keys.values().filter_map(|key| key.good).map(|good| good.lease).collect();
        let mut expired = BTreeSet::new();
        for id in leases {
            if id != 0 && !cluster.has_lease(id).await? {
                expired.insert(id);
            }
        }
        let (mut differences, mut counts) = (Vec::new(), Counts::default());
        let mut compare = |key: &[u8], PastKey { good, offset, after }: PastKey, live: Option<Version>| {
            let lease = good.map_or(0, |good| good.lease);
            let is_expired = expired.contains(&lease);
            let states = States { good, after, live, is_expired };
            let action = rules.decide(end, states);
            *counts.of(action) += 1;
            counts.expiring += usize::from(action == Action::KeepLeased && good.is_some() && lease == 0);
            if !matches!(action, Action::Unchanged | Action::KeepAdded) {
                differences.push(Difference {
                    key: Bytes::copy_from_slice(key),
                    action,
                    good_bytes: good.map(|good| good.bytes),
                    live_bytes: live.map(|live| live.bytes),
                    mod_revision: live.map_or(0, |live| live.mod_revision),
                    live_lease: states.live_lease(),
                    offset,
                    lease: if is_expired { 0 } else { lease },
                });
            }
        };
        let scan = cluster.scan(prefix, 0, |pair| {
            let past = keys.remove(&pair.key);
            if past.is_some() || end != End::Recorded {
                compare(&pair.key, past.unwrap_or_default(), Some(Version::of(pair)));
            }
            Ok(())
        });
        let cluster_revision = scan.await?;
        for (key, past) in keys {
            compare(&key, past, None);
        }
        differences.sort_unstable_by(|a, b| (a.action, &a.key).cmp(&(b.action, &b.key)));
        Ok(Self { differences, counts, cluster_revision, spool })
    }

    /// Describes what happens to keys with live leases, if any of them differ.
    pub fn lease_warning(&self) -> Option<String> {
        let written = self.differences.iter().filter(|key| key.action.is_write() && key.live_lease.is_some()).count();
        match (self.counts.leased, written) {
            (0, 0) => None,
            (kept, 0) => Some(format!(
                "keys with live leases are left alone, because they may be locks: {kept} (--live-leases overwrite \
                 writes them)"
            )),
            _ => Some(format!("keys with live leases are written, which breaks any locks among them: {written}")),
        }
    }
}

impl Counts {
    pub(super) fn of(&mut self, action: Action) -> &mut usize {
        match action {
            Action::Recreate => &mut self.recreated,
            Action::Revert => &mut self.reverted,
            Action::Delete => &mut self.deleted,
            Action::Unchanged => &mut self.unchanged,
            Action::KeepNewer => &mut self.newer,
            Action::KeepAdded => &mut self.added,
            Action::SkipExpired => &mut self.expired,
            Action::KeepLeased => &mut self.leased,
            Action::KeepChanged => &mut self.changed,
        }
    }

    pub fn writes(&self) -> usize {
        self.recreated + self.reverted + self.deleted
    }

    /// Describes the keys that aren't restored although the user didn't choose that.
    pub fn unresolved(&self, rules: Rules, end: End) -> Option<String> {
        let Self { newer, expired, changed, expiring, .. } = *self;
        let mut parts = Vec::new();
        if newer > 0 && rules.newer.is_none() {
            let until = if end == End::Unknown { ", or give the mistake's end with --until-revision" } else { "" };
            parts.push(format!("keys with newer changes: {newer} (choose --newer keep or overwrite{until})"));
        }
        if expired > 0 && rules.expired_leases.is_none() {
            parts.push(format!("keys whose lease is gone: {expired} (choose --expired-leases skip or detach)"));
        }
        if expiring > 0 && rules.live_leases.is_none() {
            parts.push(format!(
                "keys that have got a lease, and will expire: {expiring} (choose --live-leases keep or overwrite)"
            ));
        }
        if changed > 0 {
            parts.push(format!("keys that changed after the differences were shown: {changed} (review them again)"));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}
