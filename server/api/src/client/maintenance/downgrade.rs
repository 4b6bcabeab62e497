//! `Maintenance.Downgrade`: checks, enables or cancels the downgrade of the cluster by one minor version.
//!
//! This only proposes the target version. A job in `quorate_jobs` then lowers the cluster's version.

use quorate_member::version::Release;
use quorate_proto::membershippb;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::served::etcdserverpb::downgrade_request::DowngradeAction;
use tonic::Status;

use crate::client::member::Member;
use crate::status::{self, DowngradeRefusal};

/// Executes the request, and returns the cluster's version.
pub async fn downgrade(member: &Member, request: &pb::DowngradeRequest) -> Result<String, Status> {
    let current = match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => {
            let target = parse_target(&request.version)?;
            // Read the cluster version before validating, as etcd does.
            let current = cluster_version(member)?;
            validate(member, target).await?;
            current
        }
        Ok(DowngradeAction::Enable) => {
            if let Err(refusal) = enable(member, &request.version).await {
                tracing::warn!(target_version = %request.version, error = refusal.message(), "reject downgrade request");
                return Err(refusal);
            }
            cluster_version(member)?
        }
        Ok(DowngradeAction::Cancel) => {
            // As in etcd, this succeeds even if there was nothing to cancel.
            if let Err(refusal) = cancel(member).await {
                tracing::warn!(error = refusal.message(), "failed to cancel downgrade");
            }
            cluster_version(member)?
        }
        Err(_) => return Err(status::unknown_method()),
    };
    Ok(current.to_string())
}

fn parse_target(text: &str) -> Result<Release, Status> {
    Release::parse_strict(text).ok_or_else(|| status::downgrade(DowngradeRefusal::Format))
}

fn cluster_version(member: &Member) -> Result<Release, Status> {
    let current = member.store().cluster_version();
    current
        .as_deref()
        .and_then(Release::parse_strict)
        .ok_or_else(|| status::downgrade(DowngradeRefusal::VersionUnknown))
}

async fn validate(member: &Member, target: Release) -> Result<(), Status> {
    member.raft().read_barrier().await.map_err(status::raft)?;
    if cluster_version(member)?.previous() != Some(target) || !target.is_supported() {
        return Err(status::downgrade(DowngradeRefusal::Target));
    }
    if member.store().downgrade().is_some() {
        return Err(status::downgrade(DowngradeRefusal::InProgress));
    }
    Ok(())
}

async fn enable(member: &Member, version: &str) -> Result<(), Status> {
    let target = parse_target(version)?;
    validate(member, target).await?;
    propose(member, membershippb::DowngradeInfoSetRequest { enabled: true, ver: target.version() }).await
}

async fn cancel(member: &Member) -> Result<(), Status> {
    member.raft().read_barrier().await.map_err(status::raft)?;
    if member.store().downgrade().is_none() {
        return Err(status::downgrade(DowngradeRefusal::NoneInFlight));
    }
    propose(member, membershippb::DowngradeInfoSetRequest { enabled: false, ver: String::new() }).await
}

async fn propose(member: &Member, request: membershippb::DowngradeInfoSetRequest) -> Result<(), Status> {
    let request = pb::InternalRaftRequest { downgrade_info_set: Some(request), ..Default::default() };
    member.raft().propose(request).await.map(drop).map_err(status::raft)
}
