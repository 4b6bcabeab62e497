//! Raft consensus. This crate is internal to Quorate's binaries.
//!
//! [`start()`] returns the [`Handle`] that the rest of the server uses. A module may use only those below it:
//!
//! - [`handler`]: serves the peers' messages.
//! - [`native`]: the engine on openraft. It decides about elections, reads, membership changes and snapshots.
//! - [`adapter`]: all calls to openraft.
//! - [`engine`]: the [`Engine`] trait, and what all engines share.
//! - [`transport`]: sends messages to the peers.
//! - [`integrity`]: detects lost entries, split brain and diverged stores.
//! - [`storage`]: openraft's log and state machine, on the WAL and the store.
//! - [`membership`]: the rules for membership changes.
//!
//! Background tasks collect state and leave the decisions to pure functions. The transcripts in `testdata/` show and
//! test these decisions.
//!
//! Only this crate uses openraft, which counts indexes and terms from 0. Other crates see etcd's numbers, which begin
//! at 1. The tests in `contract` check the behaviour of openraft that this crate relies on.

mod adapter;
#[cfg(test)]
mod contract;
mod engine;
mod error;
mod handler;
mod headers;
mod integrity;
mod local;
mod membership;
mod native;
mod observer;
mod options;
mod start;
mod status;
mod storage;
#[cfg(test)]
mod testing;
mod timing;
#[cfg(test)]
mod transcript;
pub mod transport;
mod types;

pub use engine::handle::Handle;
pub use engine::{Capabilities, Engine};
pub use error::{Error, FatalReason, Remedy, StartError};
pub use handler::fetch::{FetchError, SnapshotOffer};
pub use handler::snapshot::{
    Error as SnapshotError, clean_up as clean_up_snapshots, is_incoming as is_incoming_snapshot,
};
pub use handler::{PeerError, PeerHandler};
pub use headers::*;
pub use integrity::acknowledged::Acknowledged;
pub use local::SnapshotShortage;
pub use membership::Member;
pub use membership::change::{Change, Refusal as ChangeRefusal, Replacement};
pub use membership::convert::{Error as MembershipError, entry as membership_entry, members as members_of};
pub use membership::rules::{ReconfigOptions, is_learner_ready, is_quorum};
pub use membership::strict::Refusal as StrictRefusal;
pub use observer::{Direction, NoopObserver, Observer, SnapshotTransfer};
pub use options::Options;
pub use quorate_member::identity::Identity;
pub use start::{Startup, start};
pub use status::Status;
pub use storage::wal_limit::WalExcess;
pub use timing::Timing;
pub use transport::NO_MEMBER;
pub use transport::probe::is_already_running;
pub use transport::rejoin::{CommittedLost, ReplacementClient, ReplacementError};
pub use transport::rpc::LeaseOp;
pub use transport::wire::MAX_MESSAGE_BYTES;
