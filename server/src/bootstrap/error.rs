//! Bootstrap errors.

use std::io;
use std::path::PathBuf;

use quorate_consensus as consensus;
use quorate_format::{bbolt, wal as wal_format};
use quorate_member::data_dir;
use quorate_store as store;
use quorate_wal as wal;

use super::{discovery, srv, static_list};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    StaticList(#[from] static_list::Error),
    #[error(transparent)]
    Srv(#[from] srv::Error),
    #[error(transparent)]
    Discovery(#[from] discovery::keys::Error),
    #[error(transparent)]
    DiscoveryUrl(#[from] discovery::url::Error),
    #[error("membership: too many learners in cluster: it has {learners}, and --max-learners is {max_learners}")]
    TooManyLearners { learners: usize, max_learners: usize },
    #[error("discovery is for new clusters; joining one with --initial-cluster-state=existing needs --initial-cluster")]
    DiscoveryWhenJoining,
    #[error("--name {0:?} can't be a part of --initial-cluster: choose a name without \",\" and \"=\"")]
    Name(String),
    #[error(
        "member {0:x} has already been bootstrapped: its data directory is gone; remove the member from the cluster \
         and add it again"
    )]
    AlreadyBootstrapped(u64),
    #[error(
        "cannot fetch cluster info from peer urls: no other member of --initial-cluster={0} responds; \
         joining with --initial-cluster-state=existing needs a running cluster"
    )]
    NoPeerResponds(String),
    #[error("the members of --initial-cluster belong to different clusters, {0:x} and {1:x}")]
    SeveralClusters(u64, u64),
    #[error("error validating peerURLs of --initial-cluster ({list}): {reason}")]
    ListDiffers { list: String, reason: String },
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    #[error("cannot import the data directory of etcd: {}", path.display())]
    Import { path: PathBuf, source: io::Error },
    #[error("cannot import the data directory of etcd: another process uses {}; stop etcd first", .0.display())]
    EtcdRunning(PathBuf),
    #[error(
        "cannot import the data directory of etcd: {} isn't the database that this member has imported, and {} has \
         what the member has written since then. Move the former away to continue with this member's data, or the \
         latter to continue with etcd's",
        database.display(),
        store.display()
    )]
    NewDatabase { database: PathBuf, store: PathBuf },
    #[error("cannot import the data directory of etcd: its WAL {} is corrupt; restore the member from a snapshot", path.display())]
    ImportWal { path: PathBuf, source: wal_format::Error },
    #[error("cannot import the data directory of etcd: its WAL {} has no metadata", .0.display())]
    NoMetadata(PathBuf),
    #[error("cannot import the data directory of etcd: {} names no members", .0.display())]
    NoMembers(PathBuf),
    #[error(
        "cannot import the data directory of etcd: its WAL {} ends at entry {last}, but its database only has entries \
         through {applied}. Start etcd on it again, stop all clients, and then stop etcd with SIGTERM. Or restore a \
         snapshot of etcd by `etcdutl snapshot restore`",
        log.display()
    )]
    WalAhead { log: PathBuf, last: u64, applied: u64 },
    #[error("cannot import the data directory of etcd: its database {} can't be read", path.display())]
    Database { path: PathBuf, source: bbolt::Error },
    #[error(
        "the members at {} still run etcd, and Quorate can't be in one cluster with them. Nothing was changed: start \
         etcd here again. To migrate the cluster to Quorate, stop all members, and then start Quorate on each of them",
        .0.join(", ")
    )]
    PeersRunEtcd(Vec<String>),
    #[error("the stored list of members is invalid")]
    Membership(#[source] consensus::MembershipError),
    #[error("failed to write the WAL")]
    Wal(#[from] wal::Error),
    #[error("failed to write the initial membership to the WAL")]
    FirstEntry { source: io::Error },
    #[error("failed to write the imported store")]
    Store(#[from] store::Error),
}
