//! The LeaseHolders RPC.

use std::time::Duration;

use quorate_proto::insight::{LeaseHoldersRequest, LeaseHoldersResponse};
use quorate_store::Store;
use quorate_store::auth::{AuthError, Caller};
use tonic::Status;

use super::peers;
use crate::client::Member;
use crate::client::auth::Credentials;
use crate::status;

const MAX_LEASES: usize = 10_000;

pub(super) async fn cluster(
    member: &Member,
    credentials: &Credentials,
    request: LeaseHoldersRequest,
) -> Result<LeaseHoldersResponse, Status> {
    if request.ids.len() > MAX_LEASES {
        return Err(Status::invalid_argument(format!("etcdserver: too many leases; request at most {MAX_LEASES}")));
    }
    let caller = member.identify(credentials).await?;
    let ids =
        member.read_store(move |store| visible_leases(store, &caller, request.ids)).await?.map_err(status::auth)?;
    if ids.is_empty() {
        return Ok(LeaseHoldersResponse::default());
    }
    let mut holders = member.hook().holders.get(&ids);
    let (parts, missing) =
        peers::call_all(member, LeaseHoldersRequest { ids }, Duration::ZERO, |mut client, request| async move {
            client.lease_holders(request).await
        })
        .await;
    holders.extend(parts.into_iter().flat_map(|part| part.holders));
    // Several members know a lease if its client has failed over. The latest renewal counts.
    holders.sort_by_key(|holder| (holder.id, holder.age_ms));
    holders.dedup_by_key(|holder| holder.id);
    Ok(LeaseHoldersResponse { holders, missing })
}

/// Keeps the existing leases whose keys the caller may read. Only root sees leases without keys.
fn visible_leases(store: &Store, caller: &Caller, mut ids: Vec<i64>) -> Result<Vec<i64>, AuthError> {
    let auth = store.auth();
    caller.check_authenticated(&auth)?;
    ids.sort_unstable();
    ids.dedup();
    if caller.check_admin(&auth).is_ok() {
        ids.retain(|&id| store.lease_ttl(id).is_some());
        return Ok(ids);
    }
    let mut visible = Vec::new();
    for id in ids {
        match store.with_lease_keys(id, |keys| (keys.len() > 0).then(|| caller.check_read_all(&auth, keys))) {
            Some(Ok(())) => visible.push(id),
            Some(Err(AuthError::PermissionDenied)) | None => {}
            Some(Err(error)) => return Err(error),
        }
    }
    Ok(visible)
}
