//! Automatic compaction of the MVCC history.
//!
//! - [`retention`]: by `--auto-compaction-retention`, as in etcd.
//! - [`space`]: before the history fills the quota or the disk. [`budget`] decides how far, and [`gate`] delays the
//!   writes that would overtake it.

mod budget;
mod gate;
mod retention;
mod space;

pub use gate::{CompactionGate, SpaceNotFreed};
use quorate_consensus as consensus;
use quorate_proto::served::etcdserverpb as pb;
pub use retention::compact_periodically;
pub use space::compact_for_space;

async fn propose(raft: &consensus::Handle, revision: i64) -> Result<(), consensus::Error> {
    let request = pb::CompactionRequest { revision, physical: false };
    raft.propose_as_root(pb::InternalRaftRequest { compaction: Some(request), ..Default::default() }).await.map(drop)
}
