//! Tracks the usage of each prefix with a quota, and decides whether a request fits.
//!
//! The usage isn't stored. It always equals [`Index::usage`], which depends only on the applied entries, so members
//! agree on it whenever they restart, install a snapshot or remove compacted rows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_machine::mark;
use quorate_policy::{Kind, Maxima, Maximum, Refusal, Rule, v1};
use quorate_proto::policy::QuotaStatus;
use quorate_proto::served::etcdserverpb::{DeleteRangeRequest, PutRequest};

use super::Policy;
use crate::kv::index::{Index, KeyRange, Order, Usage};

/// What a version adds to the database's size beyond its key and value: its row's overhead and key, its revisions and
/// its lease ID. This is an upper bound below revision 2^42.
const VERSION_OVERHEAD_BYTES: u64 = 75;

/// The quotas, sorted by prefix.
#[derive(Default)]
pub(crate) struct Quotas(Vec<Tracked>);

struct Tracked {
    prefix: Bytes,
    maxima: Maxima,
    usage: Usage,
    /// Position of the innermost quota that encloses this one.
    parent: Option<usize>,
}

/// An operation of a request that changes keys.
#[derive(Clone, Copy)]
pub(crate) enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

impl Quotas {
    /// Returns the quotas of `policy`. Scans only the prefixes that had no quota.
    pub fn updated(&self, policy: &Policy, index: &Index, compacted: i64) -> Self {
        let mut updated = Self::default();
        for (prefix, &maxima) in policy.rules(Kind::Quota) {
            let usage = match self.0.binary_search_by_key(&prefix, |tracked| &tracked.prefix) {
                Ok(at) => self.0[at].usage,
                Err(_) => index.usage(&KeyRange::with_prefix(prefix), compacted),
            };
            let parent = updated.innermost(prefix);
            updated.0.push(Tracked { prefix: prefix.clone(), maxima, usage, parent });
        }
        updated
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn statuses(&self) -> Vec<QuotaStatus> {
        let status = |Tracked { prefix, maxima, usage, .. }: &Tracked| QuotaStatus {
            quota: Some(v1::quota(prefix, *maxima)),
            keys: usage.keys,
            bytes: usage.live_bytes,
            history_bytes: usage.history_bytes,
        };
        self.0.iter().map(status).collect()
    }

    pub fn rules(&self) -> Vec<Rule> {
        let rule = |Tracked { prefix, maxima, usage, .. }: &Tracked| Rule {
            kind: Kind::Quota.into(),
            subject: prefix.clone(),
            maxima: maxima.by_name(),
            usage: Maxima::from_iter(figures(*usage)).by_name(),
        };
        self.0.iter().map(rule).collect()
    }

    /// Returns the `count` maxima with the highest usage. Each has its prefix, name, usage and value.
    pub fn fullest(&self, count: usize) -> Vec<(Bytes, &'static str, u64, u64)> {
        let mut all = Vec::new();
        for Tracked { prefix, maxima, usage, .. } in &self.0 {
            all.extend(
                figures(*usage)
                    .into_iter()
                    .filter_map(|(maximum, used)| Some((prefix, maximum, used, maxima[maximum]?))),
            );
        }
        if count < all.len() {
            all.select_nth_unstable_by_key(count, |(_, _, used, value)| {
                Reverse(used.saturating_mul(1000) / value.max(&1))
            });
        }
        all.into_iter()
            .take(count)
            .map(|(prefix, maximum, used, value)| (prefix.clone(), maximum.name(), used, value))
            .collect()
    }

    /// Checks the net effect of a request's writes on the quotas under which it puts a key.
    pub fn check(&self, index: &Index, writes: &[Write<'_>]) -> Result<(), Refusal> {
        let mut trial =
            Trial { quotas: self, index, usages: BTreeMap::new(), put_keys: BTreeSet::new(), values: BTreeMap::new() };
        for write in writes {
            if let Write::Put(put) = write {
                trial.usages.extend(self.covering(&put.key).map(|at| (at, self.0[at].usage)));
                trial.put_keys.insert(&put.key);
            }
        }
        if trial.usages.is_empty() {
            return Ok(());
        }
        trial.run(writes);
        trial.usages.into_iter().try_for_each(|(at, after)| self.0[at].check(after))
    }

    /// Counts a write that `index` doesn't have yet. `value_bytes` is `None` for a delete.
    pub fn record(&mut self, index: &Index, key: &[u8], value_bytes: Option<u64>) {
        let mut next = self.innermost(key);
        let old = next.and_then(|_| current_value_bytes(index, key));
        while let Some(at) = next {
            count(&mut self.0[at].usage, key, old, value_bytes);
            next = self.0[at].parent;
        }
    }

    /// Releases the history that a compaction has made unreachable.
    pub fn compact(&mut self, index: &Index, compacted: i64) {
        for tracked in self.0.iter_mut().filter(|tracked| tracked.usage.history_bytes > 0) {
            let recount = index.usage(&KeyRange::with_prefix(&tracked.prefix), compacted);
            debug_assert_eq!((recount.keys, recount.live_bytes), (tracked.usage.keys, tracked.usage.live_bytes));
            tracked.usage = recount;
        }
    }

    /// Returns the positions of all quotas that apply to `key`.
    fn covering(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        self.with_parents(self.innermost(key))
    }

    fn innermost(&self, key: &[u8]) -> Option<usize> {
        // Whatever sorts between a prefix of `key` and `key` has that prefix too.
        let preceding = self.0.partition_point(|tracked| &tracked.prefix[..] <= key).checked_sub(1);
        self.with_parents(preceding).find(|at| key.starts_with(&self.0[*at].prefix))
    }

    fn with_parents(&self, first: Option<usize>) -> impl Iterator<Item = usize> {
        iter::successors(first, |at| self.0[*at].parent)
    }
}

impl Tracked {
    fn check(&self, after: Usage) -> Result<(), Refusal> {
        for ((maximum, before), (_, needed)) in figures(self.usage).into_iter().zip(figures(after)) {
            // Even a new key grows the history, because the delete that turns it into history is never refused.
            let grows = needed > before || maximum == Maximum::HistoryBytes;
            if let Some(value) = self.maxima[maximum].filter(|value| grows && needed > *value) {
                mark!("store: quota refuses a write");
                return Err(Refusal { subject: self.prefix.clone(), maximum, value, needed });
            }
        }
        Ok(())
    }
}

fn figures(usage: Usage) -> [(Maximum, u64); 4] {
    [
        (Maximum::Keys, usage.keys),
        (Maximum::Bytes, usage.live_bytes),
        (Maximum::HistoryBytes, usage.history_bytes),
        (Maximum::DbBytes, usage.total_bytes() + usage.versions * VERSION_OVERHEAD_BYTES),
    ]
}

/// A dry run of one request. It visits each key once, however many of the deletes cover it.
struct Trial<'a> {
    quotas: &'a Quotas,
    index: &'a Index,
    /// The usage so far of the quotas to check, by position.
    usages: BTreeMap<usize, Usage>,
    /// The keys that the request puts. Only for these does the order of its writes matter.
    put_keys: BTreeSet<&'a [u8]>,
    /// The value sizes of those that exist at this point of the request.
    values: BTreeMap<&'a [u8], u64>,
}

impl<'a> Trial<'a> {
    fn run(&mut self, writes: &[Write<'a>]) {
        self.values.extend(self.put_keys.iter().filter_map(|key| Some((*key, current_value_bytes(self.index, key)?))));
        let mut deletes = Vec::new();
        for write in writes {
            match write {
                Write::Put(put) => self.put(put),
                Write::Delete(delete) => {
                    let range = KeyRange::new(&delete.key, &delete.range_end);
                    while let Some((&key, _)) = self.values.range(&delete.key[..]..).next()
                        && range.contains(key)
                    {
                        let old = self.values.remove(key);
                        self.count(key, old, None);
                    }
                    deletes.push(range);
                }
            }
        }
        self.delete_other_keys(deletes);
    }

    fn put(&mut self, put: &'a PutRequest) {
        let key = &put.key[..];
        let old = self.values.get(key).copied();
        let new = if put.ignore_value { old.unwrap_or(0) } else { put.value.len() as u64 };
        self.count(key, old, Some(new));
        self.values.insert(key, new);
    }

    fn delete_other_keys(&mut self, mut ranges: Vec<KeyRange>) {
        ranges.sort_unstable_by(|one, other| one.start().cmp(other.start()));
        // No quota covers the empty key.
        let (index, mut last_key) = (self.index, Vec::new());
        for range in ranges {
            index.visit(&range.after(&last_key), None, Order::Ascending, |key, version| {
                if !self.put_keys.contains(key) {
                    self.count(key, Some(version.value_bytes as u64), None);
                }
                key.clone_into(&mut last_key);
                ControlFlow::Continue(())
            });
        }
    }

    fn count(&mut self, key: &[u8], old: Option<u64>, new: Option<u64>) {
        for at in self.quotas.covering(key) {
            self.usages.entry(at).and_modify(|usage| count(usage, key, old, new));
        }
    }
}

/// Counts a write that changes the size of a key's value from `old` to `new`. `None` means that the key doesn't exist.
fn count(usage: &mut Usage, key: &[u8], old: Option<u64>, new: Option<u64>) {
    let key_bytes = key.len() as u64;
    usage.versions += u64::from(old.or(new).is_some());
    if let Some(old) = old {
        let tombstone_bytes = if new.is_none() { key_bytes } else { 0 };
        usage.keys -= 1;
        usage.live_bytes -= key_bytes + old;
        usage.history_bytes += key_bytes + old + tombstone_bytes;
    }
    if let Some(new) = new {
        usage.keys += 1;
        usage.live_bytes += key_bytes + new;
    }
}

fn current_value_bytes(index: &Index, key: &[u8]) -> Option<u64> {
    index.get(key, i64::MAX).map(|version| version.value_bytes as u64)
}
