//! etcd's Raft snapshots: a `raftpb.Snapshot` with the position, the voters and the v2 store, plus a database file.

use std::io::Write;
use std::path::Path;

use quorate_format::bbolt::{self, FileLayout, SequentialFile};
use quorate_format::position::Position;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::raftpb;
use quorate_store::{self as store, Bucket, ExportMeta, ExportView, POLICY_KEY, PreparedSnapshot, Store};

use crate::MixedState;
use crate::etcd::cluster::decode_membership;
use crate::etcd::database::{self, Database, DatabaseWriter};
use crate::etcd::{Cluster, Mismatches, Release, snap};
use crate::files;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "its member list and its Raft configuration disagree on member {0:x}. Run `etcdctl member remove {0:x}`, \
         then start this member again"
    )]
    MembersDiffer(u64),
    #[error("it has no valid list of members")]
    NoMembers,
    #[error("it is for entry {index}, but its database already has entry {applied}")]
    DatabaseAhead { index: u64, applied: u64 },
    #[error("the cluster version {cluster} is too new for etcd {receiver}")]
    ReceiverTooOld { cluster: Release, receiver: EtcdVersion },
    #[error("the transfer was cancelled")]
    Cancelled,
    #[error("two reads of the store have returned different rows")]
    Changed,
    #[error(transparent)]
    Database(#[from] bbolt::Error),
    #[error(transparent)]
    Files(#[from] crate::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
}

impl Error {
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_out_of_space())
    }

    /// Returns whether the cluster's later snapshots would fail in the same way.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::MembersDiffer(_) | Self::Store(store::Error::DivergedHistory))
    }
}

/// One view of the store as a snapshot. Its database is encoded again while it is sent, so it needs no disk space.
pub struct Export<'a> {
    view: &'a ExportView<'a>,
    receiver: Option<EtcdVersion>,
    layout: FileLayout,
    pub snapshot: raftpb::Snapshot,
}

impl<'a> Export<'a> {
    /// Reads all rows. `receiver` is the version of the etcd that will load the database, if known.
    pub fn prepare(
        view: &'a ExportView<'a>,
        receiver: Option<EtcdVersion>,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Self, Error> {
        let (snapshot, layout) = encode(view, SequentialFile::first_pass(), receiver, is_cancelled)?;
        Ok(Self { view, receiver, layout, snapshot })
    }

    pub fn database_bytes(&self) -> u64 {
        self.layout.size_bytes
    }

    /// After an error, `out` may have an invalid database of any size.
    pub fn write_database(&self, out: impl Write) -> Result<(), Error> {
        let (_, layout) = encode(self.view, SequentialFile::second_pass(&self.layout, out), self.receiver, || false)?;
        if layout == self.layout { Ok(()) } else { Err(Error::Changed) }
    }
}

fn encode(
    view: &ExportView<'_>,
    file: SequentialFile<impl Write>,
    receiver: Option<EtcdVersion>,
    is_cancelled: impl Fn() -> bool,
) -> Result<(raftpb::Snapshot, FileLayout), Error> {
    let state = MixedState::load(view)?;
    let (mut database, mut release) = (DatabaseWriter::create(file)?, None);
    let exported = view.export(
        |exported| {
            exported_cluster(exported).map(|cluster| database::member_rows(&cluster, &state)).unwrap_or_default()
        },
        |bucket, key, value| {
            match (bucket, key) {
                _ if is_cancelled() => return Err(Error::Cancelled),
                (Bucket::Cluster, database::CLUSTER_VERSION) => {
                    release = Release::parse(&String::from_utf8_lossy(value));
                    if let Some((cluster, receiver)) = release.zip(receiver)
                        && cluster > receiver.release()
                    {
                        return Err(Error::ReceiverTooOld { cluster, receiver });
                    }
                }
                (Bucket::Meta, database::STORAGE_VERSION) if release < Some(Release::V3_6) => return Ok(()),
                _ => {}
            }
            Ok(database.put(bucket, key, value)?)
        },
    )?;
    let cluster = exported_cluster(&exported).ok_or(Error::NoMembers)?;
    Ok((snap::to_raft(exported.applied, &cluster, &state, release), database.finish()?.into_layout()))
}

fn exported_cluster(ExportMeta { applied: _, membership, attributes, removed }: &ExportMeta) -> Option<Cluster> {
    let mut cluster = Cluster::from_membership(decode_membership(&membership.as_ref()?.1).ok()?)?;
    for (id, attributes) in attributes {
        cluster.set_attributes(*id, attributes.clone());
    }
    cluster.removed.extend(removed);
    Some(cluster)
}

/// A received snapshot whose position and members have been validated.
pub struct Received {
    position: Position,
    cluster: Cluster,
    state: MixedState,
    database: Database,
}

impl Received {
    /// `path` is the database that came with `snapshot`.
    pub fn open(snapshot: &raftpb::Snapshot, path: &Path, sender: EtcdVersion) -> Result<Self, Error> {
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        let (position, database) = (Position::new(metadata.term(), metadata.index()), Database::open(path)?);
        // It is ahead while a restarted etcd replays its WAL. It may lag, but only by entries that had no effect.
        let applied = database.applied()?.index;
        if applied > position.index {
            return Err(Error::DatabaseAhead { index: position.index, applied });
        }
        let (listed, v2) = match sender.release() < Release::V3_6 {
            true => snap::parse_v2_store(snapshot.data()).ok_or(Error::NoMembers)?,
            false => (database.cluster()?, Default::default()),
        };
        let raftpb::ConfState { voters, learners, .. } = metadata.conf_state.ok_or(Error::NoMembers)?;
        let cluster = listed.with_configuration(&voters, &learners);
        let mislisted = Mismatches::between(&listed, &cluster).known;
        if let Some(id) =
            mislisted.iter().find(|id| listed.members.contains_key(id) != cluster.members.contains_key(id))
        {
            return Err(Error::MembersDiffer(*id));
        }
        Ok(Self { position, cluster, state: MixedState { v2, mislisted, is_finalizing: false }, database })
    }

    /// Builds the replacement for `store` in the new directory `dir`.
    pub fn prepare(
        self,
        store: &Store,
        options: &store::Options,
        dir: &Path,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<PreparedSnapshot, Error> {
        let Self { position, cluster, mut state, database } = self;
        let mut import = store::import(dir, options)?;
        for bucket in Bucket::ALL.into_iter().filter(|bucket| !Cluster::BUCKETS.contains(bucket)) {
            database.try_for_each(bucket, |key, value| match is_cancelled() {
                true => Err(Error::Cancelled),
                // etcd has ignored the policy since it was restored from Quorate's snapshot.
                false if (bucket, key) == (Bucket::Cluster, POLICY_KEY) => Ok(()),
                false => Ok(import.row(bucket, key, value)?),
            })?;
        }
        import.row(Bucket::Meta, database::CONSISTENT_INDEX, &position.index.to_be_bytes())?;
        import.row(Bucket::Meta, database::TERM, &position.term.to_be_bytes())?;
        cluster.rows().iter().try_for_each(|(bucket, key, value)| import.row(*bucket, key, value))?;
        import.set_membership(&cluster.to_membership());
        import.set_mixed_rows(state.take_rows());
        import.finish()?;
        // The only entry of a new store's directory is its RocksDB database.
        Ok(store.prepare(&files::list(dir)?.pop().unwrap_or_else(|| dir.to_owned()))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::Member;
    use crate::etcd::v2_store::{Node, V2Store};
    use crate::testing::write_database;

    const POSITION: Position = Position::new(3, 10);
    const V3_5: EtcdVersion = EtcdVersion::new(3, 5, 16);
    const V3_6: EtcdVersion = EtcdVersion::new(3, 6, 8);

    /// Unlike the database of [`write_database`], it has a learner and a removed member.
    fn cluster() -> Cluster {
        let member = |id| (id, Member { id, is_learner: id == 2, name: format!("m{id}"), ..Member::default() });
        Cluster { members: [member(1), member(2)].into(), removed: [3].into() }
    }

    fn state() -> MixedState {
        let (mut v2, expiration) = (V2Store::new(9), "2030-01-01T00:00:00.5Z".parse().ok());
        v2.insert("/1/a".into(), Node { value: Some("b".into()), created_index: 7, modified_index: 8, expiration });
        MixedState { v2, mislisted: [2].into(), is_finalizing: false }
    }

    fn export(store: &Store, path: &Path, receiver: EtcdVersion) -> Result<raftpb::Snapshot, Error> {
        store.with_export_view(|view| {
            let export = Export::prepare(view, Some(receiver), || false)?;
            export.write_database(std::fs::File::create(path).unwrap())?;
            assert_eq!(path.metadata().unwrap().len(), export.database_bytes());
            Ok(export.snapshot)
        })
    }

    fn refusal(snapshot: &raftpb::Snapshot, applied_index: u64, sender: EtcdVersion) -> Error {
        let dir = tempfile::tempdir().unwrap();
        write_database(&dir.path().join("db"), "3.5.0", Position::new(3, applied_index));
        Received::open(snapshot, &dir.path().join("db"), sender).err().unwrap()
    }

    #[test]
    fn round_trip_keeps_position_members_and_v2_store_of_message() {
        let dir = tempfile::tempdir().unwrap();
        let (path, options) = (dir.path().join("db"), store::Options::default());
        let (store, mut writer) = Store::open(&dir.path().join("store"), options.clone()).unwrap();
        for (release, has_storage_version) in [(Release::V3_5, false), (Release::V3_6, true)] {
            write_database(&path, &release.version(), Position::new(2, 8));
            let snapshot = snap::to_raft(POSITION, &cluster(), &state(), Some(release));
            let received = Received::open(&snapshot, &path, V3_5).unwrap();
            let prepared = received.prepare(&store, &options, &dir.path().join(release.version()), || false);
            writer.install_snapshot(prepared.unwrap()).unwrap();

            assert_eq!(export(&store, &path, V3_6).unwrap(), snapshot);
            let exported = Database::open(&path).unwrap();
            assert_eq!(
                (exported.applied().unwrap(), exported.cluster().unwrap()),
                (POSITION, state().listed(&cluster()))
            );
            assert_eq!(exported.get(Bucket::Meta, database::STORAGE_VERSION).unwrap().is_some(), has_storage_version);
        }
        assert!(matches!(export(&store, &path, V3_5), Err(Error::ReceiverTooOld { .. })));
        store.with_export_view(|view| assert!(matches!(Export::prepare(view, None, || true), Err(Error::Cancelled))));
    }

    #[test]
    fn inconsistent_snapshot_is_refused() {
        let snapshot = snap::to_raft(POSITION, &cluster(), &state(), None);
        assert!(matches!(refusal(&snapshot, 11, V3_5), Error::DatabaseAhead { .. }));
        assert!(matches!(refusal(&snapshot, 10, V3_6), Error::MembersDiffer(2)));
    }
}
