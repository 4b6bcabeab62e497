//! Errors of both conversions.

use std::io;
use std::path::{Path, PathBuf};

use quorate_format::go_size::format_size;
use quorate_format::{bbolt, wal as wal_format};
use quorate_member::data_dir;

use crate::Space;
use crate::etcd::Release;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{} has no member's data: pass the server's --data-dir, which contains member/", .0.display())]
    NoData(PathBuf),
    #[error("{} has no WAL: pass the same --wal-dir as before, or restore a snapshot", .0.display())]
    NoWal(PathBuf),
    #[error("another process uses {}; stop etcd first", .0.display())]
    EtcdRunning(PathBuf),
    #[error(
        "{} isn't the database that this member has imported, and {} has what the member has written since then. Move \
         the former away to continue with this member's data, or the latter to continue with etcd's",
        database.display(),
        store.display()
    )]
    NewDatabase { database: PathBuf, store: PathBuf },
    #[error(
        "{} is only Quorate's marker file, and the data is missing. Put the whole data directory back, or restore a \
         snapshot with `etcdutl snapshot restore`",
        .0.display()
    )]
    OnlyMarker(PathBuf),
    #[error("its WAL {} is corrupt; restore the member from a snapshot", path.display())]
    WalCorrupt { path: PathBuf, source: wal_format::Error },
    #[error(
        "the WAL {} lacks entry {index}. Put the missing WAL and .snap files back, or replace the member",
        dir.display()
    )]
    MissingEntry { dir: PathBuf, index: u64 },
    #[error("entry {index} of the WAL can't be converted: {reason}. Migrate with a snapshot instead")]
    Entry { index: u64, reason: String },
    #[error(
        "entry {index} of the WAL promotes member {id:x} after a `member update`, and etcd's patch releases differ on \
         its effect. Start etcd on this directory, and stop it once it is healthy"
    )]
    UncertainPromotion { index: u64, id: u64 },
    #[error(
        "entry {index} of the WAL isn't in etcd's database yet. Some patch releases of etcd apply it, but Quorate \
         would refuse it ({refusal}). Start etcd on all members, stop their clients, and then stop etcd with SIGTERM"
    )]
    UncertainRequest { index: u64, refusal: String },
    #[error("{} names no members: the member hasn't joined a cluster yet. Remove it, and add it again", .0.display())]
    NoMembers(PathBuf),
    #[error("cannot use the database {}", path.display())]
    Database { path: PathBuf, source: bbolt::Error },
    #[error("the row {row:?} of the database {} is corrupt; restore the member from a snapshot", path.display())]
    Row { path: PathBuf, row: String },
    #[error("it has the format of etcd {0}, which is too new. Downgrade etcd to 3.7 first")]
    TooNew(Release),
    #[error("it has the format of etcd {0} already. For an older release, start and stop Quorate, and revert again")]
    NewerThanTarget(Release),
    #[error("the WAL in {} belongs to another member, {member_id:x}: check --wal-dir", dir.display())]
    ForeignWal { dir: PathBuf, member_id: u64 },
    #[error("it is in use by another process: stop the member first")]
    InUse,
    #[error(
        "it has keys of the v2 API, which Quorate doesn't serve: {examples} ({count} in all). Save them with `etcdutl \
         takeover export-v2`, then start with --discard-v2-keys. If other members keep running, delete the keys \
         through etcd instead"
    )]
    V2Keys { count: usize, examples: String },
    #[error(
        "the conversion needs {} in {}, but only {} are free. Free some space, or enlarge the disk. An earlier \
         conversion may have left files named *before-import or before-revert, which you can delete if the member has \
         served since",
        format_size(.0.needed_bytes),
        .0.dir.display(),
        format_size(.0.free_bytes)
    )]
    NoSpace(Space),
    #[error(
        "a membership change is in progress. Start Quorate on all members, and stop it again once `etcdctl member \
         list` shows the result"
    )]
    ChangeInProgress,
    #[error(
        "entry {0} has a name that isn't UTF-8, and isn't applied yet. Start Quorate on all members, and stop it \
         again with SIGTERM"
    )]
    UnappliedName(u64),
    #[error(
        "etcd 3.7 can't start while a user has the role \"{0}\", which isn't UTF-8: delete the role, or use --to 3.6"
    )]
    RoleName(String),
    #[error("it isn't in a mixed cluster, so --to is required: 3.5, 3.6 or 3.7. Stop and convert all members")]
    NoTarget,
    #[error("its cluster runs etcd {0}: omit --to, or set it to that release")]
    OtherRelease(Release),
    #[error(
        "the takeover is being finalized. Start Quorate on this member again, and check `etcdctl takeover status`: a \
         finalized cluster can only be reverted as a whole"
    )]
    Finalizing,
    #[error(
        "its store is still empty. Start Quorate on it, and stop it once it is healthy; or remove the member, \
         and add it again"
    )]
    NotApplied,
    #[error("the member was removed, or has lost data. Start Quorate on it to recover it, or to see the cause")]
    Unusable,
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    #[error(transparent)]
    Wal(#[from] quorate_wal::Error),
    #[error(transparent)]
    Store(#[from] quorate_store::Error),
}

impl Error {
    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::File { path: path.to_owned(), source }
    }

    pub(crate) fn database(path: &Path) -> impl Fn(bbolt::Error) -> Self {
        move |source| Self::Database { path: path.to_owned(), source }
    }

    pub(crate) fn entry<E: ToString>(index: u64) -> impl Fn(E) -> Self {
        move |reason| Self::Entry { index, reason: reason.to_string() }
    }
}
