//! Begins a timeline, at a bootstrap or a forced recovery. See docs/adr/0026-timelines.md.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::timeline::{Parent, Recovery, Timeline};
use sha2::{Digest, Sha256};

use super::{compaction, execution::Execution};
use crate::backend::Family;
use crate::error::Error;
use crate::kv::row::RowKey;
use crate::state::meta;

/// Precedes a [`ForcedRecovery`] in an entry. Release 0.2.0 can't decode that, so it exits instead of diverging.
pub(super) const PREFIX: &[u8] = &[0, 0, 2];

/// The entry of `--force-new-cluster`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ForcedRecovery {
    #[prost(fixed64, tag = "1")]
    pub cluster_id: u64,
    #[prost(fixed64, tag = "2")]
    pub nonce: u64,
    /// False if it has removed voters, which may have served later revisions.
    #[prost(bool, tag = "3")]
    pub keeps_revision: bool,
    /// The number of entries that it has committed without knowing whether a quorum had them.
    #[prost(uint64, tag = "4")]
    pub uncommitted: u64,
}

impl ForcedRecovery {
    /// Returns the data of the entry, which [`Payload::decode`](super::Payload::decode) reads.
    pub fn to_entry(self) -> Bytes {
        [PREFIX, &self.encode_to_vec()].concat().into()
    }
}

/// Must precede the attributes of the same entry. Only the first ones of a cluster count, so that a member of 0.2.0
/// doesn't miss the start of a timeline during a rolling upgrade.
pub(super) fn begin_at_bootstrap(exec: &mut Execution<'_>, nonce: u64) {
    let cluster = &exec.state.cluster;
    if nonce != 0 && cluster.attributes.is_empty() && cluster.timeline.is_none() && !exec.rules.is_etcd() {
        set(exec, Timeline { nonce, recovery: None });
    }
}

/// A bump raises the revision above any that a client may have seen, and compacts there, so that it lists again.
pub(super) fn begin_after_force(exec: &mut Execution<'_>, forced: ForcedRecovery) -> Result<(), Error> {
    let (ForcedRecovery { cluster_id, nonce, keeps_revision, uncommitted }, revision) = (forced, exec.state.revision);
    let former = exec.state.cluster.timeline.clone().unwrap_or_default();
    // An entry makes at most one revision. The last one always counts, because the data directory may be an old copy
    // that has taken other writes. Rows of compacted revisions may be gone, and revision 1 has none.
    let last_rows_after = revision.saturating_sub_unsigned(uncommitted.max(1)).max(exec.state.compacted).max(1);
    let last_rows_sha256 = rows_sha256(exec, last_rows_after)?;
    let parent = Some(Parent {
        cluster_id,
        nonce: former.nonce,
        revision,
        last_rows_sha256,
        last_rows_after,
        ..Parent::default()
    });
    // Only one earlier recovery is kept, because the record must fit in a header.
    let of_parent = former.recovery.map(|recovery| Box::new(Recovery { of_parent: None, ..recovery }));
    let first_revision = if keeps_revision { revision } else { revision + Timeline::BUMP };
    set(exec, Timeline { nonce, recovery: Some(Recovery { cluster_id, first_revision, parent, of_parent }) });
    if keeps_revision {
        return Ok(());
    }
    exec.state.revision = first_revision;
    compaction::compact(exec, &pb::CompactionRequest { revision: first_revision, physical: false }).map(drop)
}

fn rows_sha256(exec: &Execution<'_>, after: i64) -> Result<Bytes, Error> {
    let mut sha256 = Sha256::new();
    exec.state.backend.scan(Family::Key, &RowKey::bound(after + 1), None, &mut |_, row| {
        sha256.update(row);
        ControlFlow::Continue(())
    })?;
    exec.batch.rows.iter().filter(|(key, _)| key.revision().main > after).for_each(|(_, row)| sha256.update(row));
    Ok(Bytes::copy_from_slice(&sha256.finalize()))
}

fn set(exec: &mut Execution<'_>, timeline: Timeline) {
    exec.write_meta(meta::TIMELINE, Some(timeline.encode_to_vec().into()));
    Arc::make_mut(&mut exec.state.cluster).timeline = Some(timeline);
}
