//! Records the revocations of expired leases, on the leader that proposes them.

use quorate_activity::audit::LEASE_EXPIRY;
use quorate_activity::{Call, Kind};
use quorate_consensus as consensus;
use quorate_jobs::{ExpiryObserver, Revocation};
use quorate_store::apply::Response;
use tonic::Code;

use super::revoked::RevokedKeys;
use crate::client::Member;

/// Recorded on drop, because a revocation may take effect after its term has ended.
struct PendingExpiry {
    member: Member,
    call: Option<Call>,
}

impl ExpiryObserver for Member {
    fn observe(&self, lease: i64, revocation: Revocation) -> Revocation {
        let member = self.clone();
        Box::pin(async move {
            let keys = member.read_lease_keys(lease, RevokedKeys::new).await.unwrap_or_default();
            let kind = if keys.count == 0 { Kind::Lease } else { Kind::Delete };
            let mut pending = PendingExpiry { member, call: None };
            let call = Call { path: LEASE_EXPIRY, kind, lease, keys: keys.ranges, ..Call::default() };
            let outcome = &mut pending.call.insert(call).outcome;
            let result = revocation.await;
            match &result {
                Ok(Response::LeaseRevoke(response)) => {
                    (outcome.code, outcome.deleted) = (Code::Ok, keys.count as i64);
                    outcome.revision = response.header.map_or(0, |header| header.revision);
                }
                Ok(_) | Err(consensus::Error::Refused(_)) => pending.call = None,
                Err(error) => (outcome.code, outcome.error) = (Code::Unavailable, error.to_string()),
            }
            result
        })
    }
}

impl Drop for PendingExpiry {
    fn drop(&mut self) {
        if let Some(call) = &self.call {
            self.member.hook().audit.record(call);
        }
    }
}
