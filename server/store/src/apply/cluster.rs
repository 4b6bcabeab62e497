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

pub(super) fn set_attributes(on: &mut Execution<'_>, member_id: u64, attributes: Attributes) {
    if on.state.cluster.removed.contains(&member_id) {
        return;
    }
    let (key, value) = member_row(member_id, &attributes);
    let old = edit(on).attributes.insert(member_id, attributes);
    let old_bytes = old.map(|old| member_row(member_id, &old).1.len());
    on.write_row(Family::Members, key, Some(value), old_bytes);
}

/// Deletes the attributes of removed members and records that these members were removed.
pub(super) fn remove_members(on: &mut Execution<'_>, ids: &[u64]) {
    for &id in ids {
        if let Some(old) = edit(on).attributes.remove(&id) {
            let (key, value) = member_row(id, &old);
            on.write_row(Family::Members, key, None, Some(value.len()));
        }
        if edit(on).removed.insert(id) {
            on.write_row(Family::MembersRemoved, member_key(id), Some(Bytes::new()), None);
        }
    }
}

pub(super) fn set_version(on: &mut Execution<'_>, version: String) {
    match &on.state.cluster.version {
        Some(from) => tracing::info!(from = short(from), to = short(&version), "updated cluster version"),
        None => tracing::info!(cluster_version = short(&version), "set initial cluster version"),
    }
    on.write_fact(meta::CLUSTER_VERSION, Some(Bytes::from(version.clone())));
    edit(on).version = Some(version);
}

/// Returns `major.minor` of a version, as etcd logs it.
fn short(version: &str) -> &str {
    version.match_indices('.').nth(1).map_or(version, |(end, _)| &version[..end])
}

/// Sets the target version of a downgrade. `None` ends the downgrade.
pub(super) fn set_downgrade(on: &mut Execution<'_>, target_version: Option<String>) {
    on.write_fact(meta::DOWNGRADE, target_version.clone().map(Bytes::from));
    edit(on).downgrade = target_version.map(|target_version| Downgrade { target_version });
}

/// Returns the cluster state for mutation. It is copy-on-write, so concurrent readers keep their version.
fn edit<'a>(on: &'a mut Execution<'_>) -> &'a mut Cluster {
    Arc::make_mut(&mut on.state.cluster)
}
