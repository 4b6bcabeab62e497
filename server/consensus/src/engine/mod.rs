//! The interface between the server and Raft.
//!
//! An [`Engine`] makes single attempts. [`Handle`] adds what is the same for every engine: limits, timeouts, retries,
//! the batching of reads, metrics and log lines.

pub(crate) mod handle;
mod id;
mod propose;
pub(crate) mod read;

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use handle::Handle;
use quorate_format::position::Position;
use quorate_member::takeover::EtcdVersion;
use quorate_proto::served::etcdserverpb::InternalRaftRequest;
use quorate_proto::takeover::StatusResponse;
use quorate_store::apply;
use tokio::sync::SetOnce;

use crate::error::Error;
use crate::membership::change::Change;
use crate::transport::rpc::LeaseOp;

/// An implementation of Raft: openraft, or etcd's rules and peer protocol until a takeover is finalized.
///
/// For a proposal, [`Error::NotLeader`] means that it has no effect.
#[tonic::async_trait]
pub trait Engine: Any + Send + Sync {
    fn capabilities(&self) -> Capabilities;

    /// Rejects a request that some member couldn't apply.
    fn validate(&self, _request: &InternalRaftRequest) -> Result<(), tonic::Status> {
        Ok(())
    }

    /// Returns whether every member can parse this URL.
    fn accepts_peer_url(&self, _url: &str) -> bool {
        true
    }

    /// Returns whether some member reports full disks to its clients only while a `NOSPACE` alarm is raised.
    fn needs_disk_alarm(&self) -> bool {
        false
    }

    /// Passes the encoded request `id` to the `leader` of `term`. Returns the result of applying it on this member.
    async fn propose(&self, leader: u64, term: u64, id: u64, data: Bytes) -> Result<apply::Response, Error>;

    /// Like [`propose`](Self::propose), but fails unless this member leads in `term`.
    async fn propose_in_term(&self, term: u64, id: u64, data: Bytes) -> Result<apply::Response, Error>;

    /// Returns an index that covers every write acknowledged before this call. A quorum must confirm the leader with
    /// messages that were sent after the call began.
    async fn read_index(&self, leader: u64) -> Result<u64, Error>;

    /// Like [`read_index`](Self::read_index), but fails unless this member leads, and also returns its term.
    async fn confirm_leadership(&self) -> Result<Position, Error>;

    /// Returns the index of the newest entry that this member knows to be committed.
    fn committed(&self) -> u64;

    fn last_index(&self) -> u64;

    /// Validates and proposes a change. `token` is the client's, for a leader that checks it again.
    /// [`Error::NotLeader`] means that the attempt has no effect, unless the leader runs a release that uses joint
    /// consensus.
    async fn change_members(&self, raft: &Handle, change: Change, token: Option<&str>) -> Result<(), Error>;

    /// Returns the members that were added as voters, but remain Raft learners until they have caught up.
    fn pending_voters(&self) -> Vec<u64>;

    /// Returns the best target for a leadership transfer, if this member leads and there is one.
    fn successor(&self) -> Option<u64>;

    /// Starts a leadership transfer, unless `target` can't win an election. Returns this leader's term.
    async fn start_transfer(&self, raft: &Handle, target: u64) -> Result<u64, Error>;

    async fn forward_lease(&self, leader: u64, op: LeaseOp) -> Result<i64, tonic::Status>;

    /// Flushes the store and purges the Raft log, to free all possible space. Lagging followers may then need a snapshot.
    async fn purge_applied_log(&self);

    fn takeover_status(&self, raft: &Handle) -> StatusResponse;

    /// Returns whether this engine has ever been connected to an etcd member, however briefly.
    fn has_met_etcd(&self) -> bool;

    /// Returns what the administrator must fix during the takeover.
    fn takeover_warnings(&self) -> Vec<String>;

    /// Compares the data of all members. Returns the reasons to refuse finalization, each with its fix.
    async fn finalize_obstacles(&self, raft: &Handle) -> Result<Vec<String>, Error>;

    /// Finalizes the takeover, if there is one. After a timeout, that may still happen.
    async fn finalize(&self, raft: &Handle) -> Result<(), Error>;

    /// Ends the connections that would keep the peer listeners from draining.
    async fn drain(&self, raft: &Handle);

    /// Waits until the engine ends. Returns the reason, or `None` if another engine may follow.
    async fn failed(&self) -> Option<String>;

    async fn shutdown(&self);
}

/// What the cluster supports. Finalizing a takeover changes this once, to [`Capabilities::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    /// The version that this member reports and writes into snapshots, if not its own.
    pub etcd_version: Option<EtcdVersion>,
    /// A new cluster may set its version before all members have reported theirs. etcd exits on one above its own.
    pub early_cluster_version: bool,
    /// All members have the cluster version of a restored snapshot. etcd 3.5 has none until the leader sets it.
    pub restored_cluster_version: bool,
    /// Applying an entry checks alarms and permissions by Quorate's rules, which are stricter than etcd's.
    pub checks_at_apply: bool,
    /// A range at a compacted or future revision fails its transaction, even if it isn't nested.
    pub txn_range_checks: bool,
    /// The distance from the index in a simple auth token to the entry that creates the token.
    pub token_index_lag: u64,
    pub lease_checkpoints: bool,
    /// How many renewals a member can forward without delaying others.
    pub concurrent_renewals: u32,
    pub policy: bool,
    /// The replacement of a member that has lost data, in one change.
    pub member_replacement: bool,
    /// Quorate's corruption checks. Without them, this member responds to etcd's.
    pub corruption_checks: bool,
}

impl Capabilities {
    pub const ALL: Self = Self {
        etcd_version: None,
        early_cluster_version: true,
        restored_cluster_version: true,
        checks_at_apply: true,
        txn_range_checks: true,
        token_index_lag: 0,
        lease_checkpoints: true,
        concurrent_renewals: u32::MAX,
        policy: true,
        member_replacement: true,
        corruption_checks: true,
    };
}

/// The engine with which the member started, and the one that replaces it at a finalization.
struct Engines {
    first: Arc<dyn Engine>,
    second: SetOnce<Arc<dyn Engine>>,
}

impl Engines {
    fn current(&self) -> &dyn Engine {
        self.second.get().unwrap_or(&self.first).as_ref()
    }
}
