//! Exports the store as the buckets of etcd's database file.

use bytes::Bytes;
use prost::Message;
use quorate_format::position::Position;
use quorate_proto::membershippb::Attributes;
use quorate_proto::timeline::Timeline;

use crate::lease::LeaseRow;
use crate::policy::{Format, Policy, fence};
use crate::{
    Store,
    backend::{Family, View, try_scan},
    error::Error,
    kv::{revision::Revision, row::RowKey},
    open::for_each,
    partial,
    state::meta,
};

/// The storage version of an export if the cluster hasn't agreed on a version yet. etcd 3.6 has the same buckets as
/// 3.7.
pub const STORAGE_VERSION: &str = "3.7.0";

/// Key of the policy in [`Bucket::Cluster`]. etcd keeps this row, but never reads it.
pub const POLICY_KEY: &[u8] = b"quoratePolicy";

/// A bucket of etcd's database. The variants are sorted by the bucket's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bucket {
    Alarm,
    Auth,
    AuthRoles,
    AuthUsers,
    Cluster,
    Key,
    Lease,
    Members,
    MembersRemoved,
    Meta,
}

impl Bucket {
    pub const ALL: [Self; 10] = [
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
        Self::Cluster,
        Self::Key,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Meta,
    ];

    /// Returns the bucket with this name. `None` if the server doesn't use it.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|bucket| bucket.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "authRoles",
            Self::AuthUsers => "authUsers",
            Self::Cluster => "cluster",
            Self::Key => "key",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Meta => "meta",
        }
    }
}

/// The applied position and the membership of an export. The membership is in the Raft layer's encoding.
#[derive(Debug, Clone, Default)]
pub struct ExportMeta {
    pub applied: Position,
    pub membership: Option<(Position, Bytes)>,
    pub attributes: Vec<(u64, Attributes)>,
    /// IDs of removed members.
    pub removed: Vec<u64>,
}

/// Rows about members in etcd's format. `members` is sorted by key.
#[derive(Debug, Clone, Default)]
pub struct MemberRows {
    /// Member ID in lowercase hexadecimal -> JSON.
    pub members: Vec<(Bytes, Bytes)>,
    /// `raftpb.ConfState` as JSON.
    pub conf_state: Option<Bytes>,
}

/// The store at one applied position. Writes continue, but the disk space of rows that they delete isn't freed.
pub struct ExportView<'a>(pub(crate) &'a dyn View);

impl Store {
    pub fn with_export_view<T>(&self, read: impl FnOnce(&ExportView<'_>) -> T) -> T {
        self.shared.with_snapshot(|snapshot| read(&ExportView(snapshot)))
    }

    /// Exports the current state: see [`ExportView::export`].
    pub fn export<E: From<Error>>(
        &self,
        describe: impl FnOnce(&ExportMeta) -> MemberRows,
        row: impl FnMut(Bucket, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<ExportMeta, E> {
        self.with_export_view(|view| view.export(describe, row))
    }
}

impl ExportView<'_> {
    /// Passes every row of etcd's buckets to `row`, in the order of [`Bucket::ALL`] and then in key order. `describe`
    /// encodes the membership in etcd's format.
    pub fn export<E: From<Error>>(
        &self,
        describe: impl FnOnce(&ExportMeta) -> MemberRows,
        mut row: impl FnMut(Bucket, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<ExportMeta, E> {
        let snapshot = self.0;
        let get_meta = |name: &str| snapshot.get(Family::Meta, name.as_bytes());
        let mut exported = ExportMeta::default();
        if let Some(applied) = get_meta(meta::APPLIED)? {
            exported.applied = meta::Applied::decode(&applied)?.position;
        }
        exported.membership = get_meta(meta::MEMBERSHIP)?.map(|row| meta::decode_membership(&row)).transpose()?;
        for_each(snapshot, Family::Members, |key, value| {
            let id = key.try_into().map(u64::from_be_bytes).map_err(|_| meta::corrupt("members"))?;
            exported.attributes.push((id, Attributes::decode(value).map_err(|_| meta::corrupt("members"))?));
            Ok(())
        })?;
        for_each(snapshot, Family::MembersRemoved, |key, _| {
            exported
                .removed
                .push(key.try_into().map(u64::from_be_bytes).map_err(|_| meta::corrupt("members_removed"))?);
            Ok(())
        })?;
        let members = describe(&exported);

        copy(snapshot, Family::Alarm, Bucket::Alarm, &mut row)?;
        copy(snapshot, Family::Auth, Bucket::Auth, &mut row)?;
        copy(snapshot, Family::AuthRoles, Bucket::AuthRoles, &mut row)?;
        copy(snapshot, Family::AuthUsers, Bucket::AuthUsers, &mut row)?;
        let version = get_meta(meta::CLUSTER_VERSION)?;
        if let Some(version) = &version {
            row(Bucket::Cluster, b"clusterVersion", version)?;
        }
        if let Some(target) = get_meta(meta::DOWNGRADE)? {
            let target = meta::decode_string(meta::DOWNGRADE, &target)?;
            let json = serde_json::json!({ "target-version": target, "enabled": true });
            row(Bucket::Cluster, b"downgrade", json.to_string().as_bytes())?;
        }
        if let Some(policy) = get_meta(meta::POLICY)? {
            // Release 0.1.2 would restore a later format without its fence, and ignore some of its rules.
            let format = Policy::decode(&policy).map_err(|_| meta::corrupt(meta::POLICY))?.format();
            let fence = if format > Format::V1 { fence(format) } else { &[] };
            row(Bucket::Cluster, POLICY_KEY, &[fence, &policy].concat())?;
        }
        if let Some(timeline) = get_meta(meta::TIMELINE)? {
            row(Bucket::Cluster, Timeline::KEY, &timeline)?;
        }
        let end = partial::start(snapshot)?;
        try_scan(snapshot, Family::Key, &[], end.as_ref().map(|end| &end[..]), |key, value| {
            row(Bucket::Key, key, value)
        })?;
        try_scan(snapshot, Family::Lease, &[], None, |key, value| {
            let lease = LeaseRow::decode(value).map_err(|_| meta::corrupt("lease"))?;
            // Some tools would keep the owner and others drop it, so restored members could disagree. By default, etcd
            // never clears a checkpoint, and would renew the lease only by its remaining TTL.
            row(Bucket::Lease, key, &LeaseRow { owner: None, remaining_ttl: 0, ..lease }.encode_to_vec())
        })?;
        for (key, value) in &members.members {
            row(Bucket::Members, key, value)?;
        }
        let mut removed: Vec<String> = exported.removed.iter().map(|id| format!("{id:x}")).collect();
        removed.sort();
        for id in removed {
            row(Bucket::MembersRemoved, id.as_bytes(), b"removed")?;
        }

        // These rows must be in key order.
        if let Some(state) = &members.conf_state {
            row(Bucket::Meta, b"confState", state)?;
        }
        row(Bucket::Meta, b"consistent_index", &exported.applied.index.to_be_bytes())?;
        for (name, ours) in [("finishedCompactRev", meta::FINISHED), ("scheduledCompactRev", meta::COMPACTED)] {
            if let Some(revision) = get_meta(ours)? {
                let main = meta::decode_number(ours, &revision)?;
                row(Bucket::Meta, name.as_bytes(), RowKey::put(Revision::new(main, 0)).as_bytes())?;
            }
        }
        // Use the cluster version, so that an older release accepts the file after a downgrade.
        let version = version.as_deref().unwrap_or(STORAGE_VERSION.as_bytes());
        row(Bucket::Meta, b"storageVersion", version)?;
        row(Bucket::Meta, b"term", &exported.applied.term.to_be_bytes())?;
        Ok(exported)
    }
}

fn copy<E: From<Error>>(
    view: &dyn View,
    family: Family,
    bucket: Bucket,
    row: &mut impl FnMut(Bucket, &[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    try_scan(view, family, &[], None, |key, value| row(bucket, key, value))
}
