//! Applies lease requests.

use quorate_machine::mark;
use quorate_proto::served::etcdserverpb as pb;

use super::{Response, execution::Execution, header, policy};
use crate::{
    backend::Family,
    error::{Error, RequestError},
    lease::{LeaseRow, MAX_TTL_SECONDS, RevokedKeys, row_key},
};

/// Grants a lease. The member that proposed the request has already chosen the ID and enforced the minimum TTL.
pub(super) fn grant(
    exec: &mut Execution<'_>,
    request: &pb::LeaseGrantRequest,
    user: &str,
) -> Result<pb::LeaseGrantResponse, Error> {
    let &pb::LeaseGrantRequest { id, ttl } = request;
    if id == 0 {
        return Err(RequestError::LeaseNotFound.into());
    }
    if ttl > MAX_TTL_SECONDS {
        return Err(RequestError::LeaseTtlTooLarge.into());
    }
    if exec.state.leases.contains(id) {
        return Err(RequestError::LeaseExists.into());
    }
    let ttl = ttl.max(1);
    let owner = policy::check_leases(exec, user)?.then(|| user.to_owned());
    exec.state.leases.insert(LeaseRow { id, ttl, remaining_ttl: 0, owner });
    exec.counts.granted.push(ttl);
    write(exec, id, None);
    Ok(pb::LeaseGrantResponse { header: header(exec.revision()), id, ttl, ..Default::default() })
}

/// Revokes a lease and deletes its keys. All deletions have the same revision and are in key order.
pub(super) fn revoke(exec: &mut Execution<'_>, request: &pb::LeaseRevokeRequest) -> Result<Response, Error> {
    let id = request.id;
    let Some((_, row)) = exec.state.leases.row(id) else {
        mark!("store: revoked lease is already gone");
        return Err(RequestError::LeaseNotFound.into());
    };
    exec.counts.revoked += 1;
    let keys = exec.state.leases.remove(id);
    let revoked = RevokedKeys::new(keys.iter());
    for key in keys {
        debug_assert!(exec.state.index.get(&key, i64::MAX).is_some(), "a lease has only live keys");
        exec.counts.deletes += 1;
        exec.delete_key(&key)?;
    }
    exec.write_row(Family::Lease, row_key(id), None, Some(row.len()));
    Ok(Response::LeaseRevoke(pb::LeaseRevokeResponse { header: header(exec.revision()) }, revoked))
}

/// Records the remaining TTLs of leases. Ignores leases that were revoked after the request was proposed.
pub(super) fn checkpoint(
    exec: &mut Execution<'_>,
    request: &pb::LeaseCheckpointRequest,
) -> pb::LeaseCheckpointResponse {
    for &pb::LeaseCheckpoint { id, remaining_ttl } in &request.checkpoints {
        let old = exec.state.leases.row(id).map(|(_, row)| row.len());
        if exec.state.leases.checkpoint(id, remaining_ttl).is_some() {
            write(exec, id, old);
        }
    }
    pb::LeaseCheckpointResponse { header: header(exec.revision()) }
}

pub(super) fn remove_owner(exec: &mut Execution<'_>, id: i64) {
    let old = exec.state.leases.row(id).map(|(_, row)| row.len());
    exec.state.leases.remove_owner(id);
    write(exec, id, old);
}

fn write(exec: &mut Execution<'_>, id: i64, old_bytes: Option<usize>) {
    if let Some((key, value)) = exec.state.leases.row(id) {
        exec.write_row(Family::Lease, key, Some(value), old_bytes);
    }
}
