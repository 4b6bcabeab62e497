//! Quota checks: after the same entry, all members have the same quotas and usage. The usage equals a recount of the
//! history, and no entry grows it beyond a maximum. The history itself shows that all accept the same writes.

use std::collections::BTreeMap;

use quorate_proto::policy::QuotaStatus;
use quorate_store::Store;

use crate::checks::history::History;

#[derive(Default)]
pub struct Quotas {
    by_index: BTreeMap<u64, Vec<QuotaStatus>>,
}

impl Quotas {
    /// Checks a store whose revisions are all in `history`.
    pub fn check_store(&mut self, store: &Store, history: &History) -> Result<(), String> {
        let quotas = store.quotas();
        for status in &quotas {
            let quota = status.quota.clone().unwrap_or_default();
            let recount = history.recount(quota, store.compact_revision(), store.revision());
            if *status != recount {
                return Err(format!("it has counted {status:?}, but a recount gives {recount:?}"));
            }
        }
        self.record(store.applied().index, quotas)
    }

    fn record(&mut self, index: u64, quotas: Vec<QuotaStatus>) -> Result<(), String> {
        if let Some(known) = self.by_index.get(&index).filter(|known| **known != quotas) {
            return Err(format!("its quotas after entry {index} are {quotas:?}, and another member's {known:?}"));
        }
        let before = self.by_index.get(&index.saturating_sub(1)).into_iter().flatten();
        if let Some((before, after)) = before.zip(&quotas).find(|(before, after)| outgrows_quota(before, after)) {
            return Err(format!("entry {index} has grown {before:?} to {after:?}"));
        }
        self.by_index.insert(index, quotas);
        Ok(())
    }
}

/// Ignores the history bytes, because deletes may grow them beyond their maximum.
fn outgrows_quota(before: &QuotaStatus, after: &QuotaStatus) -> bool {
    let Some(quota) = after.quota.as_ref().filter(|_| before.quota == after.quota) else { return false };
    quota.max_keys.is_some_and(|max| after.keys > max.max(before.keys))
        || quota.max_bytes.is_some_and(|max| after.bytes > max.max(before.bytes))
}

#[cfg(test)]
mod tests {
    use quorate_proto::policy::Quota;

    use super::*;

    fn usage(keys: u64, bytes: u64) -> Vec<QuotaStatus> {
        let quota = Quota { max_keys: Some(2), max_bytes: Some(20), ..Quota::default() };
        vec![QuotaStatus { quota: Some(quota), keys, bytes, history_bytes: 0 }]
    }

    #[test]
    fn members_that_differ_after_an_entry_are_rejected() {
        let mut quotas = Quotas::default();
        let results = [usage(1, 5), usage(1, 5), usage(1, 6), Vec::new()].map(|usage| quotas.record(7, usage).is_ok());
        assert_eq!(results, [true, true, false, false]);
    }

    #[test]
    fn usage_above_a_maximum_may_only_shrink() {
        let mut quotas = Quotas::default();
        quotas.record(7, usage(4, 10)).unwrap();
        let results = [usage(5, 10), usage(4, 21), usage(3, 20)].map(|usage| quotas.record(8, usage).is_ok());
        assert_eq!(results, [false, false, true]);
    }
}
