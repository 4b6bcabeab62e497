//! Applies the committed entries of Quorate's WAL, and converts the others for etcd. A mixed member's
//! entries are only copied.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::DecodeError;
use quorate_format::position::Position;
use quorate_format::wal as format;
use quorate_store::Writer;
use quorate_store::apply::{self, Payload};
use quorate_store::auth::name;
use quorate_store::policy::EXEMPT_PREFIX;
use quorate_wal::{Entry, EntryKind, Wal};

use crate::etcd::cluster::decode_membership;
use crate::{Error, FINALIZE_INTENT};

const CHUNK_BYTES: usize = 8 << 20;

/// Applies the entries through `commit`.
pub fn apply(wal: &Wal, writer: &mut Writer, commit: u64) -> Result<(), Error> {
    let store = writer.store();
    for_each(wal, store.applied().index, commit, |Entry { kind, position, data }| {
        let payload = payload(kind, data, store.membership()).map_err(Error::entry(position.index))?;
        Ok(writer.apply(vec![apply::Entry { position, payload }]).map(drop)?)
    })
}

fn payload(kind: EntryKind, data: Bytes, membership: Option<(Position, Bytes)>) -> Result<Payload, DecodeError> {
    let ids = |data: &[u8]| -> Result<BTreeSet<u64>, DecodeError> {
        Ok(decode_membership(data)?.members.iter().map(|member| member.id).collect())
    };
    Ok(match kind {
        EntryKind::Normal if data.is_empty() => Payload::Blank,
        EntryKind::Normal => Payload::decode(data)?,
        EntryKind::ConfChange | EntryKind::ConfChangeV2 => {
            let (_, before) = membership.unwrap_or_default();
            Payload::Membership { removed: ids(&before)?.difference(&ids(&data)?).copied().collect(), data }
        }
    })
}

pub fn changes_membership(wal: &Wal, after: u64, last: u64) -> Result<bool, Error> {
    let mut found = false;
    for_each(wal, after, last, |entry| {
        found |= entry.kind != EntryKind::Normal;
        Ok(())
    })?;
    Ok(found)
}

/// Passes the unapplied entries through `last` to `each`, in etcd's encoding.
///
/// It tries each on `trial`, a copy of the store. A request that Quorate rejects becomes a blank entry: other members
/// may have rejected it already, and etcd checks fewer permissions and no prefix quotas.
pub fn convert(
    wal: &Wal,
    mut trial: Writer,
    last: u64,
    mut each: impl FnMut(format::Entry) -> Result<(), Error>,
) -> Result<(), Error> {
    for_each(wal, trial.store().applied().index, last, |Entry { kind, position, data }| {
        let Position { term, index } = position;
        // Quorate has counted quorums by this membership since it appended the entry. etcd would use the older one.
        if kind != EntryKind::Normal {
            return Err(Error::ChangeInProgress);
        }
        let payload = Payload::decode(data.clone()).map_err(Error::entry(index))?;
        if let Payload::Request(request) | Payload::ExemptRequest(request) = &payload
            && name::find_escaped(request).is_some()
        {
            return Err(Error::UnappliedName(index));
        }
        let data = data.slice_ref(data.strip_prefix(EXEMPT_PREFIX).unwrap_or(&data));
        let is_dropped = !suits_etcd(&payload);
        let outcomes = trial.apply(vec![apply::Entry { position, payload }])?;
        let is_blank = is_dropped || outcomes.iter().any(Result::is_err);
        each(format::Entry { entry_type: kind, term, index, data: if is_blank { Bytes::new() } else { data } })
    })
}

fn suits_etcd(payload: &Payload) -> bool {
    let (Payload::Request(request) | Payload::ExemptRequest(request)) = payload else { return false };
    // etcd exits on a cluster version above its own, and on the attributes of an unknown member. It publishes both
    // itself.
    request.cluster_version_set.is_none()
        && request.downgrade_info_set.is_none()
        && request.cluster_member_attr_set.is_none()
        // By default, etcd would never clear it.
        && request.lease_checkpoint.is_none()
}

/// Fails if another member may have a finalize entry that can still be committed. `is_finalizing` is as of `applied`.
pub fn check_no_finalize_intent(wal: &Wal, mut is_finalizing: bool, applied: u64, last: u64) -> Result<(), Error> {
    for_each(wal, applied, last, |Entry { position, data, .. }| {
        let is_withdrawn = data.is_empty() && position.index <= wal.commit_index();
        is_finalizing = is_finalizing && !is_withdrawn || data == FINALIZE_INTENT;
        Ok(())
    })?;
    if is_finalizing { Err(Error::Finalizing) } else { Ok(()) }
}

/// Passes a mixed member's entries after `applied` to `each`, unchanged. Returns an index that they prove committed.
///
/// A leader appends a membership change only after the previous one is committed. etcd must know that before it
/// campaigns, and a crash may have lost the saved commit index.
pub fn copy(
    wal: &Wal,
    applied: u64,
    last: u64,
    mut each: impl FnMut(format::Entry) -> Result<(), Error>,
) -> Result<u64, Error> {
    let (mut committed, mut last_change) = (applied, applied);
    for_each(wal, applied, last, |Entry { kind, position: Position { term, index }, data }| {
        match kind {
            EntryKind::Normal => {}
            EntryKind::ConfChange => committed = std::mem::replace(&mut last_change, index),
            // etcd panics on the finalize entry. It can't be dropped, because it may be committed.
            EntryKind::ConfChangeV2 => return Err(Error::Finalizing),
        }
        each(format::Entry { entry_type: kind, term, index, data })
    })?;
    Ok(committed)
}

pub fn for_each(
    wal: &Wal,
    mut after: u64,
    last: u64,
    mut each: impl FnMut(Entry) -> Result<(), Error>,
) -> Result<(), Error> {
    while after < last {
        let entries = wal.read(after + 1..last + 1, CHUNK_BYTES)?;
        after = entries.last().ok_or(Error::Unusable)?.position.index;
        entries.into_iter().try_for_each(&mut each)?;
    }
    Ok(())
}
