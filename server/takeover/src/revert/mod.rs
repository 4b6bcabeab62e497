//! Converts Quorate's data directory to etcd's format. The committed entries go into the database, and the uncommitted
//! ones into the new WAL: the cluster may have acknowledged them, although this member doesn't know yet.
//!
//! A mixed member's entries need etcd's rules. So its store is exported as it is, and etcd applies the rest.

mod export;
mod log;
mod target;

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::time::Duration;

use quorate_format::position::Position;
use quorate_member::data_dir::{self, DataDir, RUNNING_FILE};
use quorate_member::identity::Identity;
use quorate_store::{self as store, Store};
use quorate_wal::{self as wal, SEGMENT_BYTES, Wal};

pub(crate) use self::log::for_each as for_each_entry;
use self::target::Target;
use crate::etcd::cluster::decode_membership;
use crate::etcd::database::Database;
use crate::etcd::{Cluster, Release, snap};
use crate::import::lock_etcd_database;
use crate::segment::{SegmentWriter, hard_state};
use crate::{Error, Layout, MixedState, Space, commit, files};

#[derive(Debug)]
pub enum RevertOutcome {
    Converted {
        identity: Identity,
        target: Release,
        /// Whether etcd can rejoin the running cluster. Otherwise all members must be converted.
        is_mixed: bool,
        revision: i64,
        uncommitted_entries: u64,
        /// Includes the voters that were still catching up.
        learners: Vec<u64>,
    },
    /// The directory had etcd's format already.
    Unchanged,
}

/// Converts a stopped member's directory for the release `target`, which only a mixed member may omit. `progress` gets
/// the bytes written so far, and an estimate of their total.
pub fn revert(
    layout: &Layout,
    target: Option<Release>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<RevertOutcome, Error> {
    let exists = |path: &Path| path.try_exists().map_err(Error::file(path));
    if !exists(&layout.store())? && !exists(&layout.database())? {
        return Err(Error::NoData(layout.data_dir.clone()));
    }
    let data_dir = match DataDir::open(&layout.data_dir) {
        Err(data_dir::Error::InUse(_)) => return Err(Error::InUse),
        opened => opened?,
    };
    let outcome = convert(&data_dir, layout, target, progress);
    let cleaned = commit::abort(layout).and_then(|()| restore_owner(layout));
    outcome.and_then(|outcome| cleaned.map(|()| outcome))
}

fn convert(
    data_dir: &DataDir,
    layout: &Layout,
    target: Option<Release>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<RevertOutcome, Error> {
    if let Some(_lock) = lock_etcd_database(data_dir, layout)? {
        return match Database::open(&layout.database())?.release()? {
            Some(found) if target.is_some_and(|target| found > target) => Err(Error::NewerThanTarget(found)),
            // A killed revert may not have fsynced its last rename.
            _ => layout.files().sync_parent(&layout.database()).map(|()| RevertOutcome::Unchanged),
        };
    }
    if data_dir.is_removed() || data_dir.loss()?.is_some() {
        return Err(Error::Unusable);
    }
    if let Some(wal::Metadata { node_id: member_id, cluster_id }) = Wal::owner(&layout.wal_dir, &layout.options)
        && data_dir.identity()?.is_some_and(|own| own != Identity { cluster_id, member_id })
    {
        return Err(Error::ForeignWal { dir: layout.wal_dir.clone(), member_id });
    }
    let scratch = data_dir.temp_checkpoint_path();
    layout.files().remove(&scratch)?;
    let staged = stage(data_dir, layout, &scratch, target, progress);
    layout.files().remove(&scratch)?;
    let (last, outcome) = staged?;
    commit::revert(data_dir, layout, last).map(|()| outcome)
}

/// Writes etcd's files, and returns their last entry that follows Quorate's rules. It changes Quorate's files only as a
/// start would.
fn stage(
    data_dir: &DataDir,
    layout: &Layout,
    scratch: &Path,
    target: Option<Release>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<(Position, RevertOutcome), Error> {
    if !Wal::exists(&layout.wal_dir, &layout.options)? {
        return Err(Error::NoWal(layout.wal_dir.clone()));
    }
    let (wal, recovered, _wal_writer) = Wal::open_without_thread(&layout.wal_dir, layout.options.clone())?;
    let identity = Identity { cluster_id: recovered.metadata.cluster_id, member_id: recovered.metadata.node_id };
    let options = store::Options { compaction_pause: Duration::ZERO, ..store::Options::default() };
    // A copy of a running member may lack the newest SST files. Opening the store would delete the older ones.
    if layout.member().join(RUNNING_FILE).exists() {
        store::backend::rewind(&layout.store(), scratch, wal.first_index(), &options)?;
    }
    let (store, mut writer) = Store::open(&layout.store(), options)?;
    let target = Target::choose(target, data_dir.takeover()?, &store)?;
    if target.is_mixed && store.membership().is_none() {
        return Err(Error::NotApplied);
    }
    let (mut saved, last) = (wal.state().unwrap_or_default(), last_position(&wal, &store)?);
    if !target.is_mixed {
        log::apply(&wal, &mut writer, saved.commit.min(last.index))?;
        // A single member is its own quorum, so all its entries are committed. Its database then suffices for a
        // restore.
        let is_alone = cluster(&store, layout)?.members.keys().eq([&identity.member_id]);
        if is_alone && !log::changes_membership(&wal, store.applied().index, last.index)? {
            log::apply(&wal, &mut writer, last.index)?;
        }
    }
    target.check_users(&store)?;
    // Older etcd releases lose revisions if they start during a compaction.
    futures::executor::block_on(store.hurry_compaction())?;
    let (applied, cluster) = (store.applied(), cluster(&store, layout)?);

    let total_bytes = store.size().in_use.unsigned_abs();
    // Rows don't fill bbolt's pages: a leaf that is a little larger than a page takes two.
    Space::measure(layout, 2 * total_bytes, SEGMENT_BYTES)?.iter().try_for_each(Space::check)?;
    let mut segment = SegmentWriter::create(layout, identity, applied, cluster.conf_state())?;
    let mut mixed = MixedState::default();
    if target.is_mixed {
        mixed = store.with_export_view(MixedState::load)?;
        log::check_no_finalize_intent(&wal, mixed.is_finalizing, applied.index, last.index)?;
        let committed = log::copy(&wal, applied.index, last.index, |entry| segment.append(entry))?;
        saved.commit = saved.commit.max(committed).min(last.index);
    } else if last != applied {
        store.checkpoint(scratch)?;
        let (_, trial) = Store::open(scratch, store::Options::default())?;
        log::convert(&wal, trial, last.index, |entry| segment.append(entry))?;
    }
    let state = hard_state(saved, identity.member_id, applied, last);
    segment.finish(state)?;
    let cluster = export::write(&store, cluster, &mixed, target, layout, &mut |bytes| progress(bytes, total_bytes))?;
    snap::write(layout, applied, &cluster, &mixed, target.cluster_version)?;
    let (uncommitted_entries, learners) = (last.index.saturating_sub(state.commit), cluster.conf_state().learners);
    let (Target { release: target, is_mixed, .. }, revision) = (target, store.revision());
    let outcome = RevertOutcome::Converted { identity, target, is_mixed, revision, uncommitted_entries, learners };
    Ok((if is_mixed { Position::default() } else { last }, outcome))
}

/// Returns the end of the Raft log. That is the store's position if a crash has left the WAL behind it.
fn last_position(wal: &Wal, store: &Store) -> Result<Position, Error> {
    let (applied, purged) = (store.applied(), wal.purged());
    if applied.index == purged.index || wal.term_of(applied.index) == Some(applied.term) {
        return Ok(wal.last());
    }
    let only_lags = store.wal_synced_index()? <= wal.last().index || store.installed_snapshot()? == Some(applied);
    if applied.index > purged.index && only_lags { Ok(applied) } else { Err(Error::Unusable) }
}

fn cluster(store: &Store, layout: &Layout) -> Result<Cluster, Error> {
    let (position, data) = store.membership().ok_or_else(|| Error::NoMembers(layout.store()))?;
    let membership = decode_membership(&data).map_err(Error::entry(position.index))?;
    let mut cluster = Cluster::from_membership(membership).ok_or(Error::ChangeInProgress)?;
    for (id, attributes) in store.member_attributes() {
        cluster.set_attributes(id, attributes);
    }
    Ok(cluster)
}

/// Gives root's files to the owner of the member directory, who runs the server.
fn restore_owner(layout: &Layout) -> Result<(), Error> {
    let member = layout.member();
    let owner = member.metadata().map_err(Error::file(&member))?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    let mut pending = vec![member, layout.wal_before_revert()];
    for extension in ["wal", "tmp"] {
        pending.extend(files::with_extension(&layout.wal_dir, extension)?);
    }
    while let Some(path) = pending.pop() {
        let Ok(metadata) = path.symlink_metadata() else { continue };
        if metadata.uid() == 0 {
            lchown(&path, Some(owner.uid()), Some(owner.gid())).map_err(Error::file(&path))?;
        }
        if metadata.is_dir() {
            pending.extend(files::list(&path)?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_format::wal::Record;
    use quorate_member::marker;
    use quorate_member::takeover::TakeoverState;
    use quorate_proto::served::etcdserverpb::{
        AlarmRequest, AuthRoleAddRequest, InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest,
        LeaseGrantRequest,
    };
    use quorate_store::auth::name;

    use super::*;
    use crate::testing::{Fixture, IDENTITY, MIXED, add_learner, power, put, request, state};

    fn imported(records: &[Record]) -> Fixture {
        let fixture = Fixture::new("3.7.0", 1, records);
        fixture.import().unwrap();
        fixture
    }

    fn revert_to_3_5(fixture: &Fixture) -> Result<RevertOutcome, Error> {
        revert(&fixture.layout, Some(Release::V3_5), &mut |_, _| {})
    }

    #[test]
    fn revert_is_atomic_under_power_failure() {
        let before = imported(&[put(2, 2, "a"), add_learner(2, 3, 9), put(3, 4, "b"), state(5, 9, 3)]);
        let log = before.quorate_log();
        let run =
            |fixture: &Fixture| convert(&fixture.data_dir(), &fixture.layout, Some(Release::V3_5), &mut |_, _| {});
        power::cut_everywhere(&before, run, |fixture, has_succeeded| {
            let layout = &fixture.layout;
            // etcd doesn't resume, so everything must be in place once it finds a database.
            if !marker::is_database(&layout.database()) {
                assert!(!has_succeeded && marker::is_marker(&layout.database()));
                commit::resume(&fixture.data_dir(), layout).unwrap();
            }
            if marker::is_marker(&layout.database()) {
                assert_eq!(fixture.quorate_log(), log);
                let outcome = run(fixture).unwrap();
                assert!(matches!(outcome, RevertOutcome::Converted { revision: 2, uncommitted_entries: 1, .. }));
            }
            let dir = fixture.read().unwrap();
            assert_eq!((dir.identity, dir.release, dir.applied), (IDENTITY, Some(Release::V3_5), Position::new(2, 3)));
            assert_eq!(dir.applied_cluster().conf_state().learners, [9]);
            assert_eq!(fixture.etcd_log(), (state(5, 9, 3), vec![put(3, 4, "b")]));
            assert_eq!(std::fs::read(layout.last_reverted()).unwrap(), b"3:4");
            assert!(!layout.store().exists() && layout.member_before_revert().join("store").exists());
            assert_eq!(files::list(&layout.wal_before_revert()).unwrap().len(), 1);
        });
    }

    /// Peers that weren't reverted compare their entries with this member's.
    #[test]
    fn uncommitted_requests_survive_revert_and_import_unchanged_unless_rejected() {
        let lease_grant = Some(LeaseGrantRequest { id: 1, ttl: 1 });
        let grant = |index| request(2, index, &InternalRaftRequest { lease_grant, ..Default::default() });
        let fixture = imported(&[add_learner(2, 2, 9)]);
        let membership = fixture.quorate_log().1.remove(0);
        fixture.write_wal(&[membership, grant(3), grant(4), state(2, 1, 2)]);
        revert_to_3_5(&fixture).unwrap();
        fixture.import().unwrap();
        assert_eq!(fixture.quorate_log().1, [grant(3), request(2, 4, &InternalRaftRequest::default())]);
    }

    #[test]
    fn uncommitted_lease_checkpoint_is_dropped() {
        let checkpoints = vec![LeaseCheckpoint { id: 1, remaining_ttl: 3 }];
        let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
        let checkpoint = request(2, 3, &InternalRaftRequest { lease_checkpoint, ..Default::default() });
        let fixture = imported(&[add_learner(2, 2, 9)]);
        let membership = fixture.quorate_log().1.remove(0);
        fixture.write_wal(&[membership, checkpoint, state(2, 1, 2)]);
        revert_to_3_5(&fixture).unwrap();
        fixture.import().unwrap();
        assert_eq!(fixture.quorate_log().1, [request(2, 3, &InternalRaftRequest::default())]);
    }

    #[test]
    fn mixed_member_keeps_cluster_version_and_raw_entries() {
        let entries = [put(2, 2, "a"), add_learner(2, 3, 8), add_learner(2, 4, 9)];
        // The peers run 3.6, so an unapplied entry could have raised the cluster version.
        let fixture = Fixture::new("3.5.0", 1, &[&entries[..], &[state(5, 9, 2)]].concat());
        fixture.import_with(Some(MIXED)).unwrap();
        assert!(matches!(revert_to_3_5(&fixture), Err(Error::OtherRelease(Release::V3_6))));
        let revert = || revert(&fixture.layout, None, &mut |_, _| {}).unwrap();
        assert!(matches!(revert(), RevertOutcome::Converted { is_mixed: true, uncommitted_entries: 1, .. }));
        assert!(matches!(revert(), RevertOutcome::Unchanged));
        assert_eq!(fixture.read().unwrap().release, Some(Release::V3_5));
        fixture.import_with(Some(MIXED)).unwrap();
        // The second change proves that the first is committed.
        assert_eq!(fixture.quorate_log(), (state(5, 9, 3), entries.to_vec()));
    }

    #[test]
    fn single_member_revert_is_refused_from_finalize_entry_on() {
        // A native import turns the change into a `ConfChangeV2` entry.
        let fixture = imported(&[add_learner(2, 2, 9), state(2, 1, 1)]);
        let refusal = |finalized| {
            let state = Some(TakeoverState { finalized, ..MIXED });
            DataDir::open(&fixture.layout.data_dir).unwrap().record_takeover(state).unwrap();
            revert(&fixture.layout, None, &mut |_, _| {}).unwrap_err()
        };
        assert!(matches!(refusal(None), Error::Finalizing));
        assert!(matches!(refusal(Some(Position::new(2, 5))), Error::Finalizing));
        assert!(matches!(refusal(Some(Position::new(1, 1))), Error::NoTarget));
    }

    #[test]
    fn finalize_intent_prevents_revert_until_blank_entry_is_committed() {
        let alarm = Some(AlarmRequest { member_id: 1, ..Default::default() });
        let intent = request(2, 2, &InternalRaftRequest { id: 1, alarm, ..Default::default() });
        let blank = request(3, 3, &InternalRaftRequest::default());
        for commit in 1..=3 {
            let fixture = Fixture::new("3.6.0", 1, &[intent.clone(), blank.clone(), state(3, 1, commit)]);
            fixture.import_with(Some(MIXED)).unwrap();
            let outcome = revert(&fixture.layout, None, &mut |_, _| {});
            assert!(matches!((commit, outcome), (1 | 2, Err(Error::Finalizing)) | (3, Ok(_))), "{commit}");
        }
    }

    #[test]
    fn database_of_single_member_gets_all_entries() {
        let outcome = revert_to_3_5(&imported(&[put(2, 2, "a"), state(2, 1, 1)])).unwrap();
        assert!(matches!(outcome, RevertOutcome::Converted { revision: 2, uncommitted_entries: 0, .. }));
    }

    #[test]
    fn revert_refuses_wal_of_another_member() {
        let fixture = imported(&[]);
        let other = Identity { member_id: 2, ..IDENTITY };
        DataDir::open(&fixture.layout.data_dir).unwrap().mark_initialized(other).unwrap();
        assert!(matches!(revert_to_3_5(&fixture), Err(Error::ForeignWal { member_id: 1, .. })));
    }

    #[test]
    fn revert_is_refused_during_membership_change() {
        let fixture = imported(&[add_learner(2, 2, 9), state(2, 1, 1)]);
        assert!(matches!(revert_to_3_5(&fixture), Err(Error::ChangeInProgress)));
        assert!(!fixture.layout.staged_segment().exists());
        assert_eq!(fixture.quorate_log().1.len(), 1);
    }

    #[test]
    fn revert_refuses_unapplied_entry_with_escaped_name() {
        let auth_role_add = Some(AuthRoleAddRequest { name: name::escape(b"\xff") });
        let add = request(2, 3, &InternalRaftRequest { auth_role_add, ..Default::default() });
        let fixture = imported(&[add_learner(2, 2, 9)]);
        let membership = fixture.quorate_log().1.remove(0);
        fixture.write_wal(&[membership, add, state(2, 1, 2)]);
        assert!(matches!(revert_to_3_5(&fixture), Err(Error::UnappliedName(3))));
    }

    #[test]
    fn revert_refuses_directory_of_newer_etcd() {
        assert!(matches!(revert_to_3_5(&Fixture::new("3.6.0", 1, &[])), Err(Error::NewerThanTarget(_))));
    }
}
