//! Routes each request to its handler, after checking alarms and permissions.

use quorate_proto::served::etcdserverpb as pb;

use super::authorize::authorize;
use super::execution::Execution;
use super::rules::Rules;
use super::rules::authorize::Authorizer;
use super::{Response, alarm, auth, cluster, compaction, kv, lease, timeline, txn};
use crate::Store;
use crate::auth::Caller;
use crate::error::{Error, RequestError};
use crate::kv::range_response;
use crate::state::State;

#[allow(clippy::too_many_lines, reason = "one table of all kinds of requests")]
pub(super) fn dispatch(exec: &mut Execution<'_>, mut request: pb::InternalRaftRequest) -> Result<Response, Error> {
    let caller = Caller::from_header(request.header.take());
    check(exec.state, exec.rules, &caller, &request)?;
    // This pattern has no `..`, so that a new kind of request in etcd's protocol causes a compile error here.
    let pb::InternalRaftRequest {
        header: _,
        id: _,
        range,
        put,
        delete_range,
        txn,
        compaction,
        lease_grant,
        lease_revoke,
        lease_checkpoint,
        alarm,
        cluster_version_set,
        cluster_member_attr_set,
        downgrade_info_set,
        downgrade_version_test,
        auth_enable,
        auth_disable,
        auth_status,
        authenticate,
        auth_user_add,
        auth_user_delete,
        auth_user_get,
        auth_user_change_password,
        auth_user_grant_role,
        auth_user_revoke_role,
        auth_user_list,
        auth_role_list,
        auth_role_add,
        auth_role_delete,
        auth_role_get,
        auth_role_grant_permission,
        auth_role_revoke_permission,
        timeline_nonce,
    } = request;
    if let Some(request) = put {
        return kv::put(exec, &request).map(Response::Put);
    }
    if let Some(request) = txn {
        return txn::txn(exec, &request).map(Response::Txn);
    }
    if let Some(request) = delete_range {
        return kv::delete_range(exec, &request).map(Response::DeleteRange);
    }
    if let Some(request) = range {
        let response = exec.read_for_response(0, |exec| range_response(exec, &request))?;
        return Ok(response.map_or(Response::Empty, Response::Range));
    }
    if let Some(request) = compaction {
        return compaction::compact(exec, &request).map(Response::Compaction);
    }
    if let Some(request) = lease_grant {
        return lease::grant(exec, &request, &caller.name).map(Response::LeaseGrant);
    }
    if let Some(request) = lease_revoke {
        return lease::revoke(exec, &request);
    }
    if let Some(request) = lease_checkpoint {
        return Ok(Response::LeaseCheckpoint(lease::checkpoint(exec, &request)));
    }
    if let Some(request) = alarm {
        return Ok(Response::Alarm(alarm::alarm(exec, &request)));
    }
    if let Some(request) = cluster_version_set {
        cluster::set_version(exec, request.ver);
        return Ok(Response::Empty);
    }
    if let Some(request) = cluster_member_attr_set {
        timeline::begin_at_bootstrap(exec, timeline_nonce);
        cluster::set_attributes(exec, request.member_id, request.member_attributes.unwrap_or_default());
        return Ok(Response::Empty);
    }
    if let Some(request) = downgrade_info_set {
        cluster::set_downgrade(exec, request.enabled.then_some(request.ver));
        return Ok(Response::Empty);
    }
    // Only etcd's own tests propose this request. It has no effect.
    if downgrade_version_test.is_some() {
        return Ok(Response::Empty);
    }
    if let Some(request) = authenticate {
        return Ok(Response::Authenticate(auth::authenticate(exec, &request)?));
    }
    if auth_enable.is_some() {
        auth::enable(exec)?;
    } else if auth_disable.is_some() {
        auth::disable(exec);
    } else if let Some(request) = auth_user_add {
        auth::add_user(exec, request)?;
    } else if let Some(request) = auth_user_delete {
        auth::delete_user(exec, &request)?;
    } else if let Some(request) = auth_user_change_password {
        auth::change_password(exec, &request)?;
    } else if let Some(request) = auth_user_grant_role {
        auth::grant_role(exec, &request)?;
    } else if let Some(request) = auth_user_revoke_role {
        auth::revoke_role(exec, &request)?;
    } else if let Some(request) = auth_role_add {
        auth::add_role(exec, request)?;
    } else if let Some(request) = auth_role_delete {
        auth::delete_role(exec, &request)?;
    } else if let Some(request) = auth_role_grant_permission {
        auth::grant_permission(exec, request)?;
    } else if let Some(request) = auth_role_revoke_permission {
        auth::revoke_permission(exec, &request)?;
    } else {
        // etcd also sends these read-only auth requests through Raft. There is nothing to apply.
        let is_auth_read = auth_status.is_some()
            || auth_user_get.is_some()
            || auth_user_list.is_some()
            || auth_role_get.is_some()
            || auth_role_list.is_some();
        if !is_auth_read {
            return Err(RequestError::NotSupported("this request").into());
        }
    }
    Ok(Response::Empty)
}

impl Store {
    /// Checks a request against the current alarms and permissions, by the native rules.
    pub fn check_request(&self, caller: &Caller, request: &pb::InternalRaftRequest) -> Result<(), RequestError> {
        check_natively(&self.shared.read(), caller, request)
    }

    /// Like [`Store::check_request`], but returns `None` if the store is locked.
    pub fn try_check_request(
        &self,
        caller: &Caller,
        request: &pb::InternalRaftRequest,
    ) -> Option<Result<(), RequestError>> {
        Some(check_natively(&*self.shared.try_read()?, caller, request))
    }
}

fn check_natively(state: &State, caller: &Caller, request: &pb::InternalRaftRequest) -> Result<(), RequestError> {
    check_alarms(|alarm| state.alarms.has(alarm), Rules::Native, request)?;
    authorize(state, &state.auth, caller, request)?;
    if request.lease_grant.is_some() || request.lease_revoke.is_some() {
        caller.check_authenticated(&state.auth)?;
    }
    Ok(())
}

fn check(state: &State, rules: Rules, caller: &Caller, request: &pb::InternalRaftRequest) -> Result<(), RequestError> {
    let is_raised = |alarm| state.alarms.has(alarm) && (rules.combines_alarms() || state.alarms.is_latest(alarm));
    check_alarms(is_raised, rules, request)?;
    if !rules.is_etcd() {
        authorize(state, &state.auth.for_apply(&caller.name), caller, request)?;
    } else if rules.combines_alarms() || !(is_raised(pb::AlarmType::Corrupt) || is_raised(pb::AlarmType::Nospace)) {
        Authorizer { state, rules, caller, checked_leases: Default::default() }.request(request)?;
    }
    Ok(())
}

/// Rejects requests that a raised alarm forbids. CORRUPT forbids all requests about keys and leases. NOSPACE forbids
/// those that could make the store grow.
fn check_alarms(
    is_raised: impl Fn(pb::AlarmType) -> bool,
    rules: Rules,
    request: &pb::InternalRaftRequest,
) -> Result<(), RequestError> {
    let uses_keys = request.range.is_some()
        || request.put.is_some()
        || request.delete_range.is_some()
        || request.txn.is_some()
        || request.compaction.is_some()
        || request.lease_grant.is_some()
        || request.lease_revoke.is_some();
    if uses_keys && is_raised(pb::AlarmType::Corrupt) {
        return Err(RequestError::Corrupt);
    }
    if grows_data(request, rules) && is_raised(pb::AlarmType::Nospace) {
        return Err(RequestError::NoSpace);
    }
    Ok(())
}

/// Returns whether the alarm `NOSPACE` refuses a request.
pub fn grows_data(request: &pb::InternalRaftRequest, rules: Rules) -> bool {
    request.put.is_some()
        || request.lease_grant.is_some()
        || request.txn.as_ref().is_some_and(|txn| txn::contains_put(txn, rules))
}
