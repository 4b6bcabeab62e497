//! Bootstrap errors.

use std::io;

use quorate_consensus as consensus;
use quorate_member::data_dir;
use quorate_wal as wal;

use super::{Obstacle, discovery, srv, static_list};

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
        "this member would form a second cluster: the running one at {peer} lists its peer URL as member \
         {member_id:x}, whose data directory is gone. Remove that member from the cluster and add it again. To start a \
         new cluster instead, stop all old members first"
    )]
    PeerUrlInUse { peer: String, member_id: u64 },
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
    #[error("cannot import the data directory of etcd")]
    Import(#[from] quorate_takeover::Error),
    #[error(
        "the members at {} still run etcd, and Quorate can't be in one cluster with them: {obstacle}. Nothing was \
         changed: start etcd here again or, if this member is new, remove it with `etcdctl member remove`. To migrate \
         the cluster to Quorate at once, stop all members, and then start Quorate on each of them",
        urls.join(", ")
    )]
    PeersRunEtcd { urls: Vec<String>, obstacle: Obstacle },
    #[error(
        "the other members use etcd's peer protocol, which ignores the policy of the restored snapshot: restore this \
         member again without --native-format"
    )]
    RestoredPolicy,
    #[error("the stored list of members is invalid")]
    Membership(#[source] consensus::MembershipError),
    #[error("failed to write the WAL")]
    Wal(#[from] wal::Error),
    #[error("failed to write the initial membership to the WAL")]
    FirstEntry { source: io::Error },
}
