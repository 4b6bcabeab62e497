//! Applies policy updates, and checks requests against the policy.

use quorate_policy::{Maximum, Refusal};

use super::{Outcome, Response, execution::Execution, lease};
use crate::auth::Caller;
use crate::error::RequestError;
use crate::policy::{MAX_POLICY_BYTES, Update, quotas::Write};
use crate::state::meta;

/// No alarm forbids an update: during NOSPACE, a quota is part of the remedy.
pub(super) fn update(exec: &mut Execution<'_>, Update { header, changes, edits }: Update) -> Outcome {
    Caller::from_header(header).check_admin(&exec.state.auth)?;
    let policy = exec.state.policy.updated(&changes, &edits);
    let row = policy.encode();
    if row.len() > MAX_POLICY_BYTES {
        return Err(RequestError::PolicyTooLarge);
    }
    exec.write_meta(meta::POLICY, (!row.is_empty()).then_some(row));
    // A lease has an owner only while a maximum counts it.
    for id in exec.state.leases.owned_by(|user| policy.limits(user, false)[Maximum::Leases].is_none()) {
        lease::remove_owner(exec, id);
    }
    exec.state.set_policy(policy);
    exec.write_membership();
    Ok(Response::Empty)
}

pub(super) fn check_quotas(exec: &Execution<'_>, writes: &[Write<'_>]) -> Result<(), RequestError> {
    if exec.is_exempt {
        return Ok(());
    }
    exec.state.quotas.check(&exec.state.index, writes).map_err(|refusal| RequestError::QuotaExceeded(refusal.into()))
}

/// Checks that a user may have another lease. Returns whether it counts against a maximum.
pub(super) fn check_leases(exec: &Execution<'_>, user: &str) -> Result<bool, RequestError> {
    match exec.state.policy.limits(user, exec.state.auth.is_root(user))[Maximum::Leases] {
        Some(value) if exec.state.leases.count_of(user) >= value => {
            Err(RequestError::TooManyLeases(Refusal::for_user(user, Maximum::Leases, value).into()))
        }
        value => Ok(value.is_some()),
    }
}
