//! Keeps quotas and user limits out of the target until the cut-over.
//!
//! The target must accept every write that the source has accepted. Its copied rules wouldn't: the source's may have
//! been raised since, and the target's history isn't compacted in step with the source's.

use quorate_policy::{Edit, Rule, deletion, replacement};
use quorate_proto::tenants;
use tonic::Code;

use crate::mirror::error::Error;
use crate::mirror::member::Member;

const UNSUPPORTED: &str =
    "the target lacks the source's quotas and user limits, because not all its members support them";

/// Removes the target's rules. If the source can't have any, they weren't copied from it, and stay.
pub(in crate::mirror) async fn suspend(source: &Member, target: &Member) -> Result<(), Error> {
    let changes: Vec<_> =
        read(target).await?.into_iter().flatten().map(|rule| deletion(rule.kind(), rule.subject)).collect();
    if changes.is_empty() || read(source).await?.is_none() {
        return Ok(());
    }
    tracing::info!("removing the target's quotas and user limits; it gets the source's at the cut-over");
    update(target, changes).await
}

/// Gives the target the source's current rules. Returns a warning if it can't apply them.
pub(super) async fn copy(source: &Member, target: &Member) -> Result<Option<String>, Error> {
    let edits: Vec<_> = read(source).await?.into_iter().flatten().map(replacement).collect();
    match if edits.is_empty() { Ok(()) } else { update(target, edits).await } {
        Err(Error::Rpc { status, .. }) if matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) => {
            Ok(Some(UNSUPPORTED.to_owned()))
        }
        result => result.map(|()| None),
    }
}

/// Returns `None` for etcd.
async fn read(member: &Member) -> Result<Option<Vec<Rule>>, Error> {
    match member.call(tenants::GetRequest {}).await {
        Err(Error::Rpc { status, .. }) if status.code() == Code::Unimplemented => Ok(None),
        response => Ok(Some(response?.rules)),
    }
}

async fn update(member: &Member, edits: Vec<Edit>) -> Result<(), Error> {
    member.call(tenants::SetRequest { edits }).await.map(drop)
}
