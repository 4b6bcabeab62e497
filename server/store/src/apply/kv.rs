//! Applies put and delete requests.

use bytes::Bytes;
use quorate_proto::served::etcdserverpb as pb;

use super::{execution::Execution, header, policy::check_quotas};
use crate::{
    error::{Error, RequestError},
    kv::row::{KeyValueRef, parse_row},
    kv::{ReadSource, index::KeyRange, read::size::PAIR_OVERHEAD_BYTES, visit_page},
    policy::quotas::Write,
};

pub(super) fn put(exec: &mut Execution<'_>, request: &pb::PutRequest) -> Result<pb::PutResponse, Error> {
    check_put(exec, request)?;
    check_quotas(exec, &[Write::Put(request)])?;
    put_checked(exec, request)
}

/// Checks that the lease of a put exists, and that the key exists if the put keeps its value or lease.
pub(super) fn check_put(exec: &Execution<'_>, request: &pb::PutRequest) -> Result<(), RequestError> {
    if request.lease != 0 && !exec.state.leases.contains(request.lease) {
        return Err(RequestError::LeaseNotFound);
    }
    let needs_key = request.ignore_value || request.ignore_lease;
    if needs_key && exec.state.index.get(&request.key, i64::MAX).is_none() {
        return Err(RequestError::KeyNotFound);
    }
    Ok(())
}

/// Executes a put that [`check_put`] has accepted. Any error is fatal.
pub(super) fn put_checked(exec: &mut Execution<'_>, request: &pb::PutRequest) -> Result<pb::PutResponse, Error> {
    let returns_old = request.prev_kv && exec.is_awaited;
    let needs_old = returns_old || request.ignore_value || request.ignore_lease;
    let old = if needs_old { exec.current(&request.key)? } else { None };
    let (mut value, mut lease) = (&*request.value, request.lease);
    if request.ignore_value || request.ignore_lease {
        if old.is_none() && exec.rules.is_etcd() {
            let reason = "its transaction deletes a key, and then keeps that key's value or lease";
            return Err(Error::CrashesEtcd { index: exec.index, reason });
        }
        let pair = parse(old.as_ref())?;
        if request.ignore_value {
            value = pair.value;
        }
        if request.ignore_lease {
            lease = pair.lease;
        }
    }
    exec.counts.puts += 1;
    exec.counts.put_bytes += (request.key.len() + value.len()) as u64;
    exec.put_key(&request.key, value, lease)?;
    let prev_kv = match old.filter(|_| returns_old) {
        Some(old) => exec.read_for_response(old.len(), |_| Ok(old.into()))?,
        None => None,
    };
    Ok(pb::PutResponse { header: header(exec.revision()), prev_kv })
}

fn parse(row: Option<&Bytes>) -> Result<KeyValueRef<'_>, Error> {
    match row {
        // The key existed when the request was checked. An earlier operation of the same transaction has deleted it.
        None => Ok(KeyValueRef::default()),
        Some(row) => parse_row(row),
    }
}

pub(super) fn delete_range(
    exec: &mut Execution<'_>,
    request: &pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Error> {
    exec.counts.deletes += 1;
    let (mut deleted, mut prev_revisions, mut prev_bytes) = (0, Vec::new(), 0);
    let mut rest = Some(KeyRange::new(&request.key, &request.range_end));
    while let Some(range) = rest {
        let mut keys = Vec::new();
        rest = visit_page(&exec.state.index, &range, None, |key, version| {
            keys.push(key.to_vec());
            if request.prev_kv && exec.is_awaited {
                prev_revisions.push(version.modified);
                prev_bytes += key.len() + version.value_bytes + PAIR_OVERHEAD_BYTES;
            }
        });
        deleted += keys.len() as i64;
        keys.iter().try_for_each(|key| exec.delete_key(key))?;
    }
    let rows = exec.read_for_response(prev_bytes, |exec| exec.rows(&prev_revisions))?.unwrap_or_default();
    let prev_kvs = rows.into_iter().map(Into::into).collect();
    Ok(pb::DeleteRangeResponse { header: header(exec.revision()), deleted, prev_kvs })
}
