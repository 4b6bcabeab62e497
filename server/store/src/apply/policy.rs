//! Applies policy updates, and checks requests against the prefix quotas.

use super::{Outcome, Response, execution::Execution};
use crate::auth::Caller;
use crate::error::RequestError;
use crate::policy::{MAX_POLICY_BYTES, Update, quotas::Write};
use crate::state::meta;

/// No alarm forbids an update: during NOSPACE, a quota is part of the remedy.
pub(super) fn update(exec: &mut Execution<'_>, Update { header, changes }: Update) -> Outcome {
    Caller::from_header(header).check_admin(&exec.state.auth)?;
    let policy = exec.state.policy.updated(changes);
    let row = policy.encode();
    if row.len() > MAX_POLICY_BYTES {
        return Err(RequestError::PolicyTooLarge);
    }
    exec.write_meta(meta::POLICY, (!policy.is_empty()).then_some(row));
    exec.state.set_policy(policy);
    exec.write_membership();
    Ok(Response::Empty)
}

pub(super) fn check_quotas(exec: &mut Execution<'_>, writes: &[Write<'_>]) -> Result<(), RequestError> {
    exec.state.quotas.check(&exec.state.index, writes).map_err(|exceeded| {
        exec.exceeded.push(exceeded);
        RequestError::QuotaExceeded
    })
}
