//! Rebuilds the in-memory state from the stored rows.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_machine::mark;
use quorate_proto::authpb::Role;
use quorate_proto::membershippb::Attributes;
use quorate_proto::served::etcdserverpb as pb;
use quorate_proto::timeline::Timeline;

use super::auth::{AuthStore, name, row};
use super::backend::{Backend, Family, View, try_scan};
use super::cluster::Downgrade;
use super::error::Error;
use super::index_log::{IndexedRow, LogDir, LogFile};
use super::integrity::terms::TermHistory;
use super::kv::index::Builder;
use super::kv::row::RowKey;
use super::lease::LeaseRow;
use super::memory::IndexForecast;
use super::options::Options;
use super::partial;
use super::policy::Policy;
use super::size::row_bytes;
use super::state::{State, meta};

/// Builds the state by reading every row once. The key index, the keys of each lease and the size of the rows exist
/// only in memory. Ignores [partial] rows.
pub(super) fn restore(backend: Arc<dyn Backend>, options: &Options) -> Result<State, Error> {
    restore_from_log(backend, options, None).map(|(state, _)| state)
}

/// Like [`restore`], but skips the key rows that the index log has. Also returns that log, if it is valid.
pub(super) fn restore_from_log(
    backend: Arc<dyn Backend>,
    options: &Options,
    log_dir: Option<&LogDir>,
) -> Result<(State, Option<LogFile>), Error> {
    let mut state = State::new(backend.clone());
    let applied = restore_meta(&mut state, &*backend)?;
    restore_leases(&mut state, &*backend)?;
    let log = restore_keys(&mut state, &*backend, options, log_dir)?;
    restore_cluster(&mut state, &*backend)?;
    restore_auth(&mut state, &*backend)?;
    if let Some(row) = backend.get(Family::Meta, meta::POLICY.as_bytes())? {
        state.set_policy(Policy::decode(&row).map_err(|_| meta::corrupt(meta::POLICY))?);
    }
    state.partly_compacted = state.finished < state.compacted;
    // The newest revisions may have no rows left, because compaction removes tombstones.
    state.revision = state.revision.max(state.compacted).max(applied.map_or(1, |applied| applied.revision));
    state.adjust_size(0);
    state.total_bytes = state.total_bytes.max(applied.map_or(0, |applied| applied.total_bytes));
    Ok((state, log))
}

fn restore_meta(state: &mut State, backend: &dyn Backend) -> Result<Option<meta::Applied>, Error> {
    let get_meta = |name: &str| backend.get(Family::Meta, name.as_bytes());
    let applied = get_meta(meta::APPLIED)?.map(|row| meta::Applied::decode(&row)).transpose()?;
    state.applied = applied.map(|applied| applied.position).unwrap_or_default();
    state.terms = TermHistory::restore(backend, state.applied)?;
    state.membership = get_meta(meta::MEMBERSHIP)?.map(|row| meta::decode_membership(&row)).transpose()?;
    if let Some(row) = get_meta(meta::COMPACTED)? {
        state.compacted = meta::decode_number(meta::COMPACTED, &row)?;
    }
    if let Some(row) = get_meta(meta::COMPACTED_BEFORE)? {
        let (compacted, before) = meta::decode_pair(meta::COMPACTED_BEFORE, &row)?;
        state.compacted_before = (compacted == state.compacted).then_some(before);
    }
    if let Some(row) = get_meta(meta::FINISHED)? {
        state.finished = meta::decode_number(meta::FINISHED, &row)?;
    }
    let cluster = Arc::make_mut(&mut state.cluster);
    cluster.version =
        get_meta(meta::CLUSTER_VERSION)?.map(|row| meta::decode_string(meta::CLUSTER_VERSION, &row)).transpose()?;
    cluster.downgrade = get_meta(meta::DOWNGRADE)?
        .map(|row| meta::decode_string(meta::DOWNGRADE, &row))
        .transpose()?
        .map(|target_version| Downgrade { target_version });
    let timeline = get_meta(meta::TIMELINE)?.map(Timeline::decode).transpose();
    cluster.timeline = timeline.map_err(|_| meta::corrupt(meta::TIMELINE))?;
    Ok(applied)
}

fn restore_leases(state: &mut State, backend: &dyn Backend) -> Result<(), Error> {
    for_each(backend, Family::Lease, |key, value| {
        state.rows_bytes += row_bytes(Family::Lease, key.len(), value.len());
        state.leases.insert(LeaseRow::decode(value).map_err(|_| corrupt(Family::Lease))?);
        Ok(())
    })
}

fn restore_keys(
    state: &mut State,
    backend: &dyn Backend,
    options: &Options,
    log_dir: Option<&LogDir>,
) -> Result<Option<LogFile>, Error> {
    let mut keys = Keys::default();
    let end = partial::start(backend)?;
    // RocksDB finds a lost file only when it reads that.
    let log_dir = log_dir.filter(|_| !options.reads_all_rows && backend.has_all_sst_files());
    let replay = |dir| LogFile::replay(dir, backend, options, end, |row| keys.add(row, backend, options));
    let log = log_dir.map(replay).transpose()?.flatten();
    if log.is_some() {
        mark!("store: index is built from its log");
    }
    let from = keys.last.map_or(Vec::new(), |last| last.successor());
    try_scan::<Error>(backend, Family::Key, &from, end.as_ref().map(|end| &end[..]), |key, value| {
        keys.add(IndexedRow::parse(key, value).ok_or_else(|| corrupt(Family::Key))?, backend, options)
    })?;
    for (key, lease) in keys.leased {
        state.leases.attach(&key, lease);
    }
    state.rows_bytes += keys.rows_bytes;
    state.revision = keys.last.map_or(state.revision, |last| last.revision().main);
    state.index = keys.index.finish();
    Ok(log)
}

/// What the key rows so far add to the state.
#[derive(Default)]
struct Keys {
    index: Builder,
    forecast: IndexForecast,
    /// The lease of each key, as of its newest row. Almost empty if few keys have leases.
    leased: HashMap<Bytes, i64>,
    rows_bytes: i64,
    last: Option<RowKey>,
}

impl Keys {
    fn add(&mut self, stored: IndexedRow<'_>, backend: &dyn Backend, options: &Options) -> Result<(), Error> {
        let IndexedRow { row_key, key, row, lease, stored_bytes } = stored;
        self.rows_bytes += row_bytes(Family::Key, row_key.as_bytes().len(), stored_bytes);
        self.last = Some(row_key);
        self.index.push(key, row).map_err(|error| Error::file("index thread")(error))?;
        if self.forecast.is_due(key, options) {
            self.forecast.log(self.index.memory_bytes(), backend, row_key.as_bytes())?;
        }
        if lease != 0 {
            self.leased.insert(Bytes::copy_from_slice(key), lease);
        } else if !self.leased.is_empty() {
            self.leased.remove(key);
        }
        Ok(())
    }
}

fn restore_cluster(state: &mut State, backend: &dyn Backend) -> Result<(), Error> {
    for_each(backend, Family::Members, |key, value| {
        state.rows_bytes += row_bytes(Family::Members, key.len(), value.len());
        let id = key.try_into().map(u64::from_be_bytes).map_err(|_| corrupt(Family::Members))?;
        let attributes = Attributes::decode(value).map_err(|_| corrupt(Family::Members))?;
        Arc::make_mut(&mut state.cluster).attributes.insert(id, attributes);
        Ok(())
    })?;
    for_each(backend, Family::MembersRemoved, |key, value| {
        state.rows_bytes += row_bytes(Family::MembersRemoved, key.len(), value.len());
        let id = key.try_into().map(u64::from_be_bytes).map_err(|_| corrupt(Family::MembersRemoved))?;
        Arc::make_mut(&mut state.cluster).removed.insert(id);
        Ok(())
    })?;
    for_each(backend, Family::Alarm, |key, value| {
        state.rows_bytes += row_bytes(Family::Alarm, key.len(), value.len());
        Arc::make_mut(&mut state.alarms).raise(&pb::AlarmMember::decode(key).map_err(|_| corrupt(Family::Alarm))?);
        Ok(())
    })
}

fn restore_auth(state: &mut State, backend: &dyn Backend) -> Result<(), Error> {
    let mut auth_store = AuthStore::default();
    if let Some(row) = backend.get(Family::Auth, row::ENABLED.as_bytes())? {
        auth_store.enabled = row[..] == [1];
    }
    if let Some(row) = backend.get(Family::Auth, row::REVISION.as_bytes())? {
        auth_store.revision = row[..].try_into().map(u64::from_be_bytes).map_err(|_| corrupt(Family::Auth))?;
    }
    for_each(backend, Family::AuthUsers, |key, value| {
        state.rows_bytes += row_bytes(Family::AuthUsers, key.len(), value.len());
        auth_store.users.insert(name::escape(key), name::decode_user(value).map_err(|_| corrupt(Family::AuthUsers))?);
        Ok(())
    })?;
    for_each(backend, Family::AuthRoles, |key, value| {
        state.rows_bytes += row_bytes(Family::AuthRoles, key.len(), value.len());
        auth_store.roles.insert(name::escape(key), Role::decode(value).map_err(|_| corrupt(Family::AuthRoles))?);
        Ok(())
    })?;
    auth_store.rebuild_permissions();
    if !auth_store.invalid_roles.is_empty() {
        tracing::warn!(
            roles = ?auth_store.invalid_roles,
            "a permission with an empty key or range grants nothing; recreate these roles with the intended ranges"
        );
    }
    state.auth = Arc::new(auth_store);
    Ok(())
}

/// Calls `each` for every row of `family`. Stops at the first error and returns it.
pub(super) fn for_each(
    view: &(impl View + ?Sized),
    family: Family,
    each: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    try_scan(view, family, &[], None, each)
}

pub(super) fn corrupt(family: Family) -> Error {
    Error::Corrupt(format!("a row of {} cannot be read", family.name()))
}
