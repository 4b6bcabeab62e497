//! Keeps quotas and user limits out of the target until the cut-over.
//!
//! The target must accept every write that the source has accepted. Its copied rules wouldn't: the source's may have
//! been raised since, and the target's history isn't compacted in step with the source's.

use quorate_proto::policy::change::Change;
use quorate_proto::policy::{self, GetRequest, GetResponse, UpdateRequest};
use tonic::Code;

use crate::mirror::error::Error;
use crate::mirror::member::Member;

/// Removes the target's rules. If the source can't have any, they weren't copied from it, and stay.
pub(in crate::mirror) async fn suspend(source: &Member, target: &Member) -> Result<(), Error> {
    let GetResponse { quotas, user_limits, .. } = read(target).await?.unwrap_or_default();
    let quotas = quotas.into_iter().filter_map(|status| status.quota).map(|quota| Change::RemoveQuota(quota.prefix));
    let changes: Vec<_> =
        quotas.chain(user_limits.into_iter().map(|limit| Change::RemoveUserLimit(limit.user))).collect();
    if changes.is_empty() || read(source).await?.is_none() {
        return Ok(());
    }
    tracing::info!("removing the target's quotas and user limits; it gets the source's at the cut-over");
    update(target, changes).await
}

/// Gives the target the source's current rules. Returns a warning if it can't apply them.
pub(super) async fn copy(source: &Member, target: &Member) -> Result<Option<String>, Error> {
    let GetResponse { quotas, user_limits, .. } = read(source).await?.unwrap_or_default();
    let quotas = quotas.into_iter().filter_map(|status| status.quota).map(Change::SetQuota);
    let changes: Vec<_> = quotas.chain(user_limits.into_iter().map(Change::SetUserLimit)).collect();
    if changes.is_empty() {
        return Ok(None);
    }
    match update(target, changes).await {
        Err(Error::Rpc { status, .. }) if matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) => {
            Ok(Some(
                "the target lacks the source's quotas and user limits, because not all its members support them"
                    .to_owned(),
            ))
        }
        result => result.map(|()| None),
    }
}

/// Returns `None` for etcd and for releases without the Policy service.
async fn read(member: &Member) -> Result<Option<GetResponse>, Error> {
    match member.call(GetRequest {}).await {
        Err(Error::Rpc { status, .. }) if status.code() == Code::Unimplemented => Ok(None),
        response => response.map(Some),
    }
}

async fn update(member: &Member, changes: Vec<Change>) -> Result<(), Error> {
    let changes = changes.into_iter().map(|change| policy::Change { change: Some(change) }).collect();
    member.call(UpdateRequest { changes }).await.map(drop)
}
