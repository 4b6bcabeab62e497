//! Applies changes of member attributes, removed members and the cluster version.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::membershippb::Attributes;

use super::execution::Execution;
use crate::{
    backend::Family,
    cluster::{Cluster, Downgrade, member_key, member_row},
    state::meta,
};

pub(super) fn set_attributes(exec: &mut Execution<'_>, member_id: u64, attributes: Attributes) {
    if exec.state.cluster.removed.contains(&member_id) {
        return;
    }
    let (key, value) = member_row(member_id, &attributes);
    let old = cluster_mut(exec).attributes.insert(member_id, attributes);
    let old_bytes = old.map(|old| member_row(member_id, &old).1.len());
    exec.write_row(Family::Members, key, Some(value), old_bytes);
}

/// Deletes the attributes of removed members and records that these members were removed.
pub(super) fn remove_members(exec: &mut Execution<'_>, ids: &[u64]) {
    for &id in ids {
        if let Some(old) = cluster_mut(exec).attributes.remove(&id) {
            let (key, value) = member_row(id, &old);
            exec.write_row(Family::Members, key, None, Some(value.len()));
        }
        if cluster_mut(exec).removed.insert(id) {
            exec.write_row(Family::MembersRemoved, member_key(id), Some(Bytes::new()), None);
        }
    }
}

pub(super) fn set_version(exec: &mut Execution<'_>, version: String) {
    match &exec.state.cluster.version {
        Some(from) => tracing::info!(from = major_minor(from), to = major_minor(&version), "updated cluster version"),
        None => tracing::info!(cluster_version = major_minor(&version), "set initial cluster version"),
    }
    exec.write_meta(meta::CLUSTER_VERSION, Some(Bytes::from(version.clone())));
    cluster_mut(exec).version = Some(version);
}

/// Returns `major.minor` of a version, as etcd logs it.
fn major_minor(version: &str) -> &str {
    version.match_indices('.').nth(1).map_or(version, |(end, _)| &version[..end])
}

/// Sets the target version of a downgrade. `None` ends the downgrade.
pub(super) fn set_downgrade(exec: &mut Execution<'_>, target_version: Option<String>) {
    exec.write_meta(meta::DOWNGRADE, target_version.clone().map(Bytes::from));
    cluster_mut(exec).downgrade = target_version.map(|target_version| Downgrade { target_version });
}

/// Returns the cluster state for mutation. It is copy-on-write, so concurrent readers keep their version.
fn cluster_mut<'a>(exec: &'a mut Execution<'_>) -> &'a mut Cluster {
    Arc::make_mut(&mut exec.state.cluster)
}
