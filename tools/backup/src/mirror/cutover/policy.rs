//! Keeps quotas and user limits out of the target until the cut-over.
//!
//! The target must accept every write that the source has accepted. Its copied rules wouldn't: the source's may have
//! been raised since, and the target's history isn't compacted in step with the source's.

use quorate_policy::{Edit, Rule, deletion, replacement, v1};
use quorate_proto::{policy, tenants};
use tonic::Code;

use crate::mirror::error::Error;
use crate::mirror::member::Member;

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
    let rules = read(source).await?.unwrap_or_default();
    let older = rules.iter().cloned().filter_map(v1::supported_part).collect();
    for (rules, missing) in [(rules, None), (older, Some("the source's default limit and newer maxima"))] {
        let edits: Vec<_> = rules.into_iter().map(replacement).collect();
        match if edits.is_empty() { Ok(()) } else { update(target, edits).await } {
            Err(Error::Rpc { status, .. })
                if matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) => {}
            result => return result.map(|()| missing.map(warning)),
        }
    }
    Ok(Some(warning("the source's quotas and user limits")))
}

fn warning(missing: &str) -> String {
    format!("the target lacks {missing}, because not all its members support them")
}

/// Returns `None` for etcd and for releases without the Policy service.
async fn read(member: &Member) -> Result<Option<Vec<Rule>>, Error> {
    match member.call(tenants::GetRequest {}).await {
        Err(error) if is_unimplemented(&error) => match member.call(policy::GetRequest {}).await {
            Err(error) if is_unimplemented(&error) => Ok(None),
            response => Ok(Some(v1::rules(response?))),
        },
        response => Ok(Some(response?.rules)),
    }
}

async fn update(member: &Member, edits: Vec<Edit>) -> Result<(), Error> {
    match member.call(tenants::SetRequest { edits: edits.clone() }).await {
        Err(error) if is_unimplemented(&error) => {
            let current = member.call(policy::GetRequest {}).await?;
            member.call(v1::update_request(current, &edits).ok_or(error)?).await.map(drop)
        }
        response => response.map(drop),
    }
}

fn is_unimplemented(error: &Error) -> bool {
    matches!(error, Error::Rpc { status, .. } if status.code() == Code::Unimplemented)
}
