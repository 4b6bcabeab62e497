//! Remembers which client last granted, renewed or locked with each lease on this member.

use std::collections::HashMap;

use parking_lot::Mutex;
use quorate_proto::insight as pb;
use tokio::time::Instant;
use tonic::Code;

use crate::top::names;
use crate::{Call, Client};

/// A lease is remembered at least until this many others were used after it.
const GENERATION_LEASES: usize = 25_000;

/// The holders of recently used leases. These may have expired, so callers check the store.
#[derive(Default)]
pub struct Holders(Mutex<Generations>);

/// Approximates an LRU cache: when `young` is full, it replaces `old`.
#[derive(Default)]
struct Generations {
    young: HashMap<i64, (Client, Instant)>,
    old: HashMap<i64, (Client, Instant)>,
}

impl Holders {
    pub fn record(&self, call: &Call) {
        if call.lease == 0 || call.outcome.code != Code::Ok {
            return;
        }
        let Generations { young, old } = &mut *self.0.lock();
        old.remove(&call.lease);
        if call.method() == "LeaseRevoke" {
            young.remove(&call.lease);
            return;
        }
        young.insert(call.lease, (names::truncate_client(&call.client), Instant::now()));
        if young.len() == GENERATION_LEASES {
            std::mem::swap(young, old);
            young.clear();
        }
    }

    /// Leaves out the leases without a known holder.
    pub fn get(&self, ids: &[i64]) -> Vec<pb::LeaseHolder> {
        let holder = |&id: &i64| {
            let Generations { young, old } = &*self.0.lock();
            let (client, seen) = young.get(&id).or_else(|| old.get(&id))?;
            Some(pb::LeaseHolder { id, client: Some(client.into()), age_ms: seen.elapsed().as_millis() as u64 })
        };
        ids.iter().filter_map(holder).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Outcome;

    fn call(path: &'static str, lease: i64, user: &str, code: Code) -> Call {
        let client = Client { user: Some(user.into()), ..Default::default() };
        Call { path, lease, client, outcome: Outcome { code, ..Default::default() }, ..Default::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn last_successful_renewal_names_holder_until_revocation() {
        let holders = Holders::default();
        holders.record(&call("LeaseGrant", 7, "alice", Code::Ok));
        holders.record(&call("LeaseKeepAlive", 7, "bob", Code::Ok));
        tokio::time::advance(Duration::from_secs(3)).await;
        holders.record(&call("LeaseKeepAlive", 7, "carol", Code::PermissionDenied));
        let client = Some(pb::Client { user: "bob".into(), ..Default::default() });
        assert_eq!(holders.get(&[7, 8]), [pb::LeaseHolder { id: 7, client, age_ms: 3000 }]);
        holders.record(&call("LeaseRevoke", 7, "bob", Code::Ok));
        assert!(holders.get(&[7]).is_empty());
    }

    #[test]
    fn renewed_lease_outlasts_any_number_of_grants() {
        let holders = Holders::default();
        let ids: Vec<i64> = (1..5 * GENERATION_LEASES as i64).collect();
        for batch in ids.chunks(GENERATION_LEASES - 1) {
            holders.record(&call("LeaseKeepAlive", -1, "alice", Code::Ok));
            for &id in batch {
                holders.record(&call("LeaseGrant", id, "bob", Code::Ok));
            }
            assert_eq!(holders.get(&[-1]).len(), 1);
        }
        assert!(holders.get(&ids).len() < 2 * GENERATION_LEASES);
    }
}
