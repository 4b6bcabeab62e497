//! Errors that keep a member from starting with its existing data.

use std::io;
use std::path::PathBuf;

use quorate_consensus as consensus;
use quorate_member::{data_dir, full_disk};
use quorate_store as store;
use quorate_wal as wal;

use crate::bootstrap;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    #[error(transparent)]
    Bootstrap(#[from] bootstrap::Error),
    #[error("the log of this member can't be used")]
    Wal(#[source] wal::Error),
    #[error(
        "the log of this member can't be used, because it is corrupt or incomplete: remove the member from the cluster \
         and add it again with an empty data directory. If it is the only member, restore a snapshot, or use \
         --force-new-cluster to continue with the readable data"
    )]
    WalCorrupt(#[source] wal::Error),
    #[error(
        "the store of this member can't be used; if its files are corrupt, remove the member from the cluster and add \
         it again with an empty data directory. For a single member, try `etcdutl repair`, or restore a snapshot"
    )]
    Store(#[source] store::Error),
    #[error(
        "--force-new-cluster would finalize the takeover, and lose the keys of the v2 API. Run `etcdutl takeover \
         revert` and start etcd with that flag, or add --discard-v2-keys"
    )]
    ForceLosesV2Keys,
    #[error("no space left on the member's disk to start: free some, or make it larger; nothing is lost")]
    DiskFull(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "the log of this member can't be used: {} belongs to a member that has run before, but {} contains no WAL, so \
         a part of the data directory is gone. Mount its volume or put the WAL back, or remove the member from the \
         cluster and add it again with an empty data directory. If it is the only member, --force-new-cluster \
         continues with its store, which may lack the last writes",
        member.display(), wal.display()
    )]
    WalMissing { member: PathBuf, wal: PathBuf },
    #[error(
        "the WAL ends at entry {last}, but the store in {} has applied entries through {applied}: the disk has lost \
         the end of the WAL. A single member may have lost its last writes: restore a snapshot, or continue with the \
         data in the store by --force-new-cluster",
        dir.display()
    )]
    WalBehindStore { dir: PathBuf, last: u64, applied: u64 },
    #[error(
        "the store in {} ends at entry {applied}, and the WAL starts at entry {first}: the store is missing or too old \
         for this WAL. Put the store back, remove the member and add a new one, or restore a snapshot",
        dir.display()
    )]
    StoreTooOld { dir: PathBuf, applied: u64, first: u64 },
    #[error("the outdated store of this member leaves no space for a snapshot, so another member must send a new one")]
    StoreOutdated,
    /// Data loss recorded by an earlier run.
    #[error("{0}")]
    Recorded(String),
    #[error(
        "no readable file has the peer URLs of the other members: if there are any, start this member with \
         --initial-cluster, and they replace it ({0})"
    )]
    PeersUnknown(String),
    #[error("{}", stopped_by_policy(.0))]
    Policy(String),
    #[error(
        "this member has lost a part of its data, and a mixed cluster has no automatic replacement. Put the data back, \
         or remove the member from the cluster and add it again with an empty data directory ({0})"
    )]
    Mixed(String),
    #[error("{lost} ({detail})")]
    PeersLostData { lost: consensus::CommittedLost, detail: String },
    #[error(
        "member {member_id:x} is running already, and {} is a copy of its data directory: add this one as a new \
         member, with an empty directory{}",
        data_dir.display(),
        if at.is_empty() { String::new() } else { format!(". The other process listens at {}", at.join(", ")) }
    )]
    DuplicateMember { member_id: u64, data_dir: PathBuf, at: Vec<String> },
    #[error(
        "the other members expect member {member_id:x} at {}, where this process doesn't listen, so {} is a copy of \
         its data directory. It is corrupt or incomplete ({reason}). To run it as a cluster of its own, start it with \
         --force-new-cluster",
        at.join(", "),
        data_dir.display()
    )]
    CorruptCopy { member_id: u64, data_dir: PathBuf, at: Vec<String>, reason: String },
    #[error("--force-new-cluster is refused: {0}")]
    ForceRefused(&'static str),
    /// Lists the IDs and peer URLs of the running members.
    #[error(
        "--force-new-cluster is refused: the other members have a quorum without this one, and would exit ({0}). \
         Later starts ignore the flag. To continue with this member's data alone, stop the others, and delete \
         member/forced in its data directory"
    )]
    ClusterHasQuorum(String),
    #[error(
        "the member has been permanently removed from the cluster by --force-new-cluster, and may have acknowledged \
         writes that the cluster lacks ({0}). Keep its data directory until you have checked that: see \
         docs/operate/recovery.md"
    )]
    RemovedWithWrites(String),
    #[error("failed to write the new membership to the WAL")]
    Force(#[source] io::Error),
    #[error("failed to continue the WAL after the last entry that the store has applied")]
    FastForwardWal(#[source] io::Error),
    #[error("the stored list of members is invalid")]
    Membership(#[from] consensus::MembershipError),
}

impl Error {
    /// Returns whether the member's data is missing or corrupt. False for fixable errors, such as a missing permission.
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Wal(error) => error.is_data_loss(),
            Self::Store(error) => error.is_data_loss(),
            Self::Bootstrap(error) => matches!(error, bootstrap::Error::AlreadyBootstrapped(_)),
            Self::WalCorrupt(_)
            | Self::WalMissing { .. }
            | Self::WalBehindStore { .. }
            | Self::StoreTooOld { .. }
            | Self::StoreOutdated
            | Self::Recorded(_)
            | Self::RemovedWithWrites(_)
            | Self::PeersUnknown(_)
            | Self::Policy(_)
            | Self::Mixed(_) => true,
            Self::DataDir(_)
            | Self::DiskFull(_)
            | Self::PeersLostData { .. }
            | Self::DuplicateMember { .. }
            | Self::CorruptCopy { .. }
            | Self::ForceLosesV2Keys
            | Self::ForceRefused(_)
            | Self::ClusterHasQuorum(_)
            | Self::Force(_)
            | Self::FastForwardWal(_)
            | Self::Membership(_) => false,
        }
    }
}

/// Returns the exit message for data loss under `--on-data-loss=stop`.
pub fn stopped_by_policy(reason: &str) -> String {
    format!(
        "this member has lost a part of its data, and --on-data-loss is stop. Put the data back, or start the member \
         with --on-data-loss=replace, so that the others replace it ({reason})"
    )
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        if error.is_out_of_space() { Self::DiskFull(error.into()) } else { Self::Store(error) }
    }
}

impl From<wal::Error> for Error {
    fn from(error: wal::Error) -> Self {
        if full_disk::is_cause_of(&error) { Self::DiskFull(error.into()) } else { Self::Wal(error) }
    }
}
