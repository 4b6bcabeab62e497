//! Raft consensus, built on openraft. This crate is internal to Quorate's binaries.
//!
//! [`start()`] returns the [`Handle`] that the rest of the server uses.
//!
//! - [`request`]: proposals and linearizable reads.
//! - [`election`]: campaigns, heartbeats and leadership transfers.
//! - [`membership`]: adding, promoting, removing and replacing members.
//! - [`snapshot`]: when snapshots are taken, and their transfer.
//! - [`storage`]: openraft's log and state machine, on the WAL and the store.
//! - [`transport`]: both sides of the peer protocol.
//! - [`integrity`]: detection of lost entries, split brain and duplicate members.
//! - [`mixed`]: the interface of the engine that precedes openraft in a cluster with etcd members.
//!
//! Background tasks collect state and leave the decisions to pure functions. The transcripts in `testdata/` show and
//! test these decisions.
//!
//! Only this crate uses openraft, which counts indexes and terms from 0. Other crates see etcd's numbers, which begin
//! at 1. The tests in `contract` check the behaviour of openraft that this crate relies on.

#[cfg(test)]
mod contract;
mod election;
mod handle;
mod integrity;
mod membership;
mod mixed;
mod observer;
mod request;
mod role;
mod snapshot;
mod start;
mod status;
mod storage;
mod timing;
#[cfg(test)]
mod transcript;
pub mod transport;
mod types;

pub use handle::{Error, FatalReason, Handle, Remedy};
pub use integrity::acknowledged::Acknowledged;
pub use integrity::duplicate::is_already_running;
pub use membership::convert::{Error as MembershipError, entry as membership_entry, members as members_of};
pub use membership::reconfigure::{Change, ReconfigOptions, Refusal as ChangeRefusal, Replacement, is_learner_ready};
pub use membership::rejoin::{CommittedLost, ReplacementClient, ReplacementError};
pub use membership::strict::Refusal as StrictRefusal;
pub use mixed::MixedEngine;
pub use observer::{Direction, NoopObserver, Observer, SnapshotTransfer};
pub use quorate_member::identity::Identity;
pub use request::lease::LeaseOp;
pub use request::quorum::is_quorum;
pub use snapshot::receive::{
    Error as SnapshotError, Incoming as IncomingSnapshot, clean_up as clean_up_snapshots,
    is_incoming as is_incoming_snapshot,
};
pub use start::{Error as StartError, Options, Startup, start};
pub use status::{Member, Status};
pub use timing::Timing;
pub use transport::peer::PeerError;
pub use transport::probe::probe_response;
pub use transport::wire::MAX_MESSAGE_BYTES;
pub use transport::{
    ACKNOWLEDGED_HEADER, CLUSTER_ID_HEADER, FROM_HEADER, NO_MEMBER, PROCESS_HEADER, REASON_HEADER, REMOVED_HEADER,
    TO_HEADER,
};
