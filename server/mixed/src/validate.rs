//! Keeps entries out of the Raft log that would crash etcd members, or have another effect there.

use std::net::SocketAddr;

use bytes::Bytes;
use quorate_proto::served::etcdserverpb::{self as pb, alarm_request::AlarmAction, request_op::Request as Op};
use quorate_store::auth::{AuthError, is_grantable, name};
use tonic::Status;

pub fn request(request: &pb::InternalRaftRequest) -> Result<(), Status> {
    if let Some(alarm) = &request.alarm
        && (AlarmAction::try_from(alarm.action).is_err() || pb::AlarmType::try_from(alarm.alarm).is_err())
    {
        return Err(Status::invalid_argument("etcdserver: unknown alarm action or type"));
    }
    // Only etcd before 3.5.8 would grant it, and the release of an absent member isn't known.
    if request.auth_role_grant_permission.iter().flat_map(|grant| &grant.perm).any(|perm| !is_grantable(perm)) {
        return Err(Status::invalid_argument(format!("etcdserver: {}", AuthError::InvalidManagement)));
    }
    // etcd would look up the escaped name, and find nothing.
    if let Some(escaped) = name::find_escaped(request) {
        return Err(Status::failed_precondition(format!(
            "etcdserver: the name \"{}\" isn't UTF-8, so send its original bytes to an etcd member, or \
             finalize the takeover first",
            name::unescape(escaped).escape_ascii()
        )));
    }
    request.txn.as_ref().map_or(Ok(()), |txn| check_kept_keys(txn, None).map(drop))
}

/// Rejects a put that keeps the value or lease of a key after its deletion. Only deletes without an upper bound get
/// past the check for duplicate keys. Takes and returns the lowest key that they may have deleted.
fn check_kept_keys<'a>(txn: &'a pb::TxnRequest, deleted: Option<&'a Bytes>) -> Result<Option<&'a Bytes>, Status> {
    let branch = |ops: &'a [pb::RequestOp]| {
        ops.iter().try_fold(deleted, |deleted, op| match &op.request {
            Some(Op::RequestDeleteRange(delete)) if delete.range_end[..] == [0] => {
                Ok(deleted.into_iter().chain([&delete.key]).min())
            }
            Some(Op::RequestPut(put))
                if (put.ignore_value || put.ignore_lease) && deleted.is_some_and(|from| *from <= put.key) =>
            {
                Err(Status::invalid_argument("etcdserver: duplicate key given in txn request"))
            }
            Some(Op::RequestTxn(nested)) => check_kept_keys(nested, deleted),
            _ => Ok(deleted),
        })
    };
    Ok(branch(&txn.success)?.into_iter().chain(branch(&txn.failure)?).min())
}

/// Accepts only IPs, plain names and plain paths. Every etcd member panics on a committed URL that Go can't parse.
pub fn is_safe_url(url: &str) -> bool {
    let address = url.split_once(':').map_or("", |(_, rest)| rest.trim_start_matches('/'));
    let (name, port) = address.split_once(':').unwrap_or((address, "0"));
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c));
    let is_ip = address.parse::<SocketAddr>().is_ok() && !address.contains('%');
    is_ip || is_plain && port.chars().all(|c| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_that_go_cannot_parse_is_unsafe_for_etcd() {
        for url in ["http://10.0.0.1:1", "https://[::1]:1", "http://a-0.b_c:1", "unix://a:1", "unix:///run/a.sock"] {
            assert!(is_safe_url(url), "{url}");
        }
        for url in ["http://${host}:1", "http://a%zz:1", "http://[a]:1", "http://[fe80::1%2]:1", "unix://a:b"] {
            assert!(!is_safe_url(url), "{url}");
        }
    }
}
