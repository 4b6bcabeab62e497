//! RBAC checks at apply time, against the auth state as of the request's Raft entry.

use std::collections::BTreeSet;

use quorate_proto::served::etcdserverpb as pb;

use crate::auth::{AuthError, AuthStore, Caller};
use crate::state::State;

/// Returns an error if `caller` may not make this request. Requests that members propose by themselves (versions,
/// attributes, lease checkpoints, alarms) have no caller and are always allowed.
pub(super) fn authorize(
    state: &State,
    auth_store: &AuthStore,
    caller: &Caller,
    request: &pb::InternalRaftRequest,
) -> Result<(), AuthError> {
    if !auth_store.enabled() {
        return Ok(());
    }
    // A put needs write permission for all keys of its lease. Thousands of puts can name one lease, so check it once.
    let mut checked = BTreeSet::new();
    let mut check_lease = |id| {
        if !checked.insert(id) || caller.check_admin(auth_store).is_ok() {
            return Ok(());
        }
        caller.check_write_all(auth_store, state.leases.keys(id))
    };
    if let Some(request) = &request.put {
        return caller.check_put(auth_store, request, &mut check_lease);
    }
    if let Some(request) = &request.txn {
        return caller.check_txn(auth_store, request, &mut check_lease);
    }
    if let Some(request) = &request.delete_range {
        return caller.check_delete(auth_store, request);
    }
    if let Some(request) = &request.range {
        return caller.check_read(auth_store, &request.key, &request.range_end);
    }
    if request.lease_grant.is_some() {
        return caller.check_credentials(auth_store);
    }
    if let Some(request) = &request.lease_revoke {
        caller.check_credentials(auth_store)?;
        return caller.check_write_all(auth_store, state.leases.keys(request.id));
    }
    if request.compaction.is_some() || changes_auth(request) {
        return caller.check_admin(auth_store);
    }
    Ok(())
}

pub(super) fn changes_auth(request: &pb::InternalRaftRequest) -> bool {
    request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}
