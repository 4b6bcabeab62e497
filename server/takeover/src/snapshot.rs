//! etcd's Raft snapshots: a `raftpb.Snapshot` with the position, the voters and the v2 store, plus a database file.

use std::collections::BTreeSet;
use std::path::Path;

use prost::Message;
use quorate_format::position::Position;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::{peer, raftpb};
use quorate_store::{self as store, Bucket, ExportMeta, PreparedSnapshot, Store};

use crate::etcd::database::{self, Database, DatabaseWriter};
use crate::etcd::{Cluster, Release, snap};
use crate::files;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "it has keys of the v2 API, which Quorate doesn't serve: {example:?} ({count} in all). Delete them through an \
         etcd member, then start this member again"
    )]
    V2Keys { count: usize, example: String },
    #[error(
        "it lists the members {listed:x?}, but its Raft configuration has {configured:x?}. Remove the stale members \
         with `etcdctl member remove`, then start this member again"
    )]
    MembersDiffer { listed: BTreeSet<u64>, configured: BTreeSet<u64> },
    #[error("it has no valid list of members")]
    NoMembers,
    #[error("it is for entry {index}, but its database already has entry {applied}")]
    DatabaseAhead { index: u64, applied: u64 },
    #[error("the cluster version {cluster} is too new for etcd {receiver}")]
    ReceiverTooOld { cluster: Release, receiver: EtcdVersion },
    #[error("the transfer was cancelled")]
    Cancelled,
    #[error(transparent)]
    Files(#[from] crate::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
}

impl Error {
    /// Returns whether the cluster's later snapshots would fail in the same way.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Self::V2Keys { .. } | Self::MembersDiffer { .. } | Self::Store(store::Error::DivergedHistory))
    }
}

/// Writes the store as of now to a database at `path`, and returns the matching snapshot. `receiver` is the version of
/// the etcd that will load it, if known.
pub fn export(
    store: &Store,
    path: &Path,
    receiver: Option<EtcdVersion>,
    is_cancelled: impl Fn() -> bool,
) -> Result<raftpb::Snapshot, Error> {
    let (mut database, mut release) = (DatabaseWriter::create(path)?, None);
    let exported = store.export(
        |exported| exported_cluster(exported).as_ref().map(database::member_rows).unwrap_or_default(),
        |bucket, key, value| {
            match (bucket, key) {
                _ if is_cancelled() => return Err(Error::Cancelled),
                (Bucket::Cluster, database::CLUSTER_VERSION) => {
                    release = Release::parse(&String::from_utf8_lossy(value));
                    if let Some((cluster, receiver)) = release.zip(receiver)
                        && cluster > Release::of(receiver)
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
    database.finish()?;
    Ok(snap::to_raft(exported.applied, &exported_cluster(&exported).ok_or(Error::NoMembers)?, release))
}

fn exported_cluster(ExportMeta { applied: _, membership, attributes, removed }: &ExportMeta) -> Option<Cluster> {
    let change = raftpb::ConfChangeV2::decode(membership.clone()?.1).ok()?;
    let mut cluster = Cluster::from_membership(peer::Membership::decode(change.context?).ok()?)?;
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
        let mut cluster =
            if Release::of(sender) < Release::V3_6 { v2_cluster(snapshot)? } else { database.cluster()? };
        // etcd counts its quorums by these, whatever the member list has.
        let raftpb::ConfState { voters, learners, .. } = metadata.conf_state.ok_or(Error::NoMembers)?;
        let configured: BTreeSet<u64> = voters.iter().chain(&learners).copied().collect();
        if !cluster.members.keys().eq(&configured) {
            return Err(Error::MembersDiffer { listed: cluster.members.into_keys().collect(), configured });
        }
        cluster.members.values_mut().for_each(|member| member.is_learner = learners.contains(&member.id));
        Ok(Self { position, cluster, database })
    }

    /// Builds the replacement for `store` in the new directory `dir`.
    pub fn prepare(
        self,
        store: &Store,
        options: &store::Options,
        dir: &Path,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<PreparedSnapshot, Error> {
        let Self { position, cluster, database } = self;
        let mut import = store::import(dir, options)?;
        for bucket in Bucket::ALL.into_iter().filter(|bucket| !Cluster::BUCKETS.contains(bucket)) {
            database.try_for_each(bucket, |key, value| match is_cancelled() {
                true => Err(Error::Cancelled),
                false => Ok(import.row(bucket, key, value)?),
            })?;
        }
        import.row(Bucket::Meta, database::CONSISTENT_INDEX, &position.index.to_be_bytes())?;
        import.row(Bucket::Meta, database::TERM, &position.term.to_be_bytes())?;
        cluster.rows().iter().try_for_each(|(bucket, key, value)| import.row(*bucket, key, value))?;
        import.set_membership(&cluster.to_membership());
        import.finish()?;
        // The only entry of a new store's directory is its RocksDB database.
        Ok(store.prepare(&files::list(dir)?.pop().unwrap_or_else(|| dir.to_owned()))?)
    }
}

fn v2_cluster(snapshot: &raftpb::Snapshot) -> Result<Cluster, Error> {
    let (cluster, v2) = snap::from_raft(snapshot).ok_or(Error::NoMembers)?;
    match v2.keys().next() {
        Some(first) => Err(Error::V2Keys { count: v2.keys().count(), example: first.key.to_owned() }),
        None => Ok(cluster),
    }
}
