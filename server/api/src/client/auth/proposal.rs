//! Checks alarms and permissions before a proposal, for clusters whose rules at apply time are too lenient.

use quorate_consensus as consensus;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb::request_op::Request as Op;
use quorate_proto::served::etcdserverpb::{self as pb};
use quorate_store::apply::Rules;
use quorate_store::auth::{AuthError, Caller};
use quorate_store::{RequestError, Store};

use super::Credentials;
use crate::client::member::Member;

type Request = Box<pb::InternalRaftRequest>;

pub async fn authorize(
    member: &Member,
    credentials: &Credentials,
    request: Request,
) -> Result<Request, consensus::Error> {
    let (store, caller) = (member.store(), Caller::from_header(request.header.clone()));
    // This member may lag. That is harmless for a permitted write, because its old auth revision is rejected at apply
    // time. But etcd may not look at the revision of the other requests.
    let is_rechecked =
        request.put.is_some() || request.delete_range.is_some() || request.txn.as_ref().is_some_and(is_flat);
    let is_current = is_rechecked && caller.revision <= store.auth().revision() && store.alarms().is_empty();
    if is_current && store.try_check_request(&caller, &request) == Some(Ok(())) {
        return Ok(request);
    }
    member.raft().read_barrier().await?;
    let releases = deciding_releases(member, &request);
    let check = move |store: &Store| {
        let etcd_permits =
            || !releases.is_empty() && releases.iter().all(|&rules| store.etcd_permits(rules, &caller, &request));
        let is_tolerated = match store.check_request(&caller, &request) {
            Ok(()) => false,
            // An old revision is retried, and says nothing about the caller's permissions.
            Err(RequestError::Auth(error)) if error != AuthError::OldRevision && etcd_permits() => true,
            Err(error) => return Err(error),
        };
        Ok((request, is_tolerated))
    };
    let (request, is_tolerated) = member.read_store(check).await.map_err(|_| consensus::Error::Stopped)??;
    if is_tolerated {
        member.count_tolerated(credentials, method(&request));
    }
    Ok(request)
}

/// Returns the etcd releases that must all permit a request that the native rules refuse. None in a native cluster.
fn deciding_releases(member: &Member, request: &pb::InternalRaftRequest) -> Vec<Rules> {
    let mut releases = match member.rules() {
        Rules::Native => return Vec::new(),
        // As in `Member::skips_key_check`.
        _ if request.txn.is_some() && !member.has_connected_etcd() => return Vec::new(),
        rules => vec![rules],
    };
    // Each member checks a transaction when it applies it. If only the newer ones refused it, they would diverge.
    if request.txn.is_some() {
        let members = member.raft().engine().takeover_status(member.raft()).members;
        let versions = members.iter().filter_map(|member| EtcdVersion::parse(&member.version));
        releases.extend(versions.map(Rules::from));
        releases.dedup();
    }
    releases
}

fn method(request: &pb::InternalRaftRequest) -> &'static str {
    match request {
        pb::InternalRaftRequest { compaction: Some(_), .. } => "Compact",
        pb::InternalRaftRequest { lease_grant: Some(_), .. } => "LeaseGrant",
        pb::InternalRaftRequest { lease_revoke: Some(_), .. } => "LeaseRevoke",
        pb::InternalRaftRequest { put: Some(_), .. } => "Put",
        pb::InternalRaftRequest { delete_range: Some(_), .. } => "DeleteRange",
        _ => "Txn",
    }
}

fn is_flat(txn: &pb::TxnRequest) -> bool {
    !txn.success.iter().chain(&txn.failure).any(|op| matches!(op.request, Some(Op::RequestTxn(_))))
}
