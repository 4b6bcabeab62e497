//! Records the revocations of expired leases, on the leader that proposes them.

use quorate_activity::audit::LEASE_EXPIRY;
use quorate_activity::{Call, Kind};
use quorate_consensus::Error;
use quorate_jobs::{ExpiryObserver, Revocation};
use quorate_store::apply::Response;
use quorate_store::lease::RevokedKeys;
use tonic::Code;

use super::effect::{Effect, deleted_ranges};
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
            // These matter only if the outcome stays unknown, so they must not delay the revocation.
            let keys = member.store().try_with_lease_keys(lease, RevokedKeys::new).unwrap_or_default();
            let call =
                Call { path: LEASE_EXPIRY, kind: Kind::Delete, lease, keys: deleted_ranges(&keys), ..Call::default() };
            let mut pending = PendingExpiry { member, call: None };
            let call = pending.call.insert(call);
            let result = revocation.await;
            match &result {
                Ok(Response::LeaseRevoke(response, keys)) => {
                    Effect::Revoked(keys.clone()).describe(call);
                    call.kind = if keys.count == 0 { Kind::Lease } else { Kind::Delete };
                    call.outcome.code = Code::Ok;
                    call.outcome.revision = response.header.map_or(0, |header| header.revision);
                }
                Ok(_) | Err(Error::Refused(_) | Error::NotLeader | Error::Overloaded) => pending.call = None,
                Err(error) => (call.outcome.code, call.outcome.error) = (Code::Unavailable, error.to_string()),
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
