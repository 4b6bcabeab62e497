//! Agreement on the order of log entries, by openraft. This module doesn't interpret keys.
//!
//! - Writes: `propose` passes a request to openraft if this member leads, or forwards it to the leader.
//! - Reads: `read` finds out which entries must be applied first (ReadIndex), and `quorum` confirms that the leader still leads.
//! - Storage: openraft writes entries to `wal` through `log_store`, and applies committed ones to `store` through
//!   `state_machine`.
//! - Messages: openraft calls the other members' `http/peer` through `network` and `transport`.
//!
//! Background loops gather what a member knows, ask a pure function what to do, and do it. The decisions use no clock and no messages:
//!
//! | decision | made in | carried out in |
//! |---|---|---|
//! | when to stand for election | `election` | `candidacy` |
//! | which members get no vote yet from one that has just started | `other_logs` | `candidacy`, `peer` |
//! | whether and how the members change | `reconfigure::Facts` and `Change`, `strict` | `reconfigure` |
//! | when a new member gets its vote | `promotion::next_voter` | `promotion` |
//! | when to ask whether this member was removed | `removal` | `promotion`, `inquiry` |
//! | which member leads next, and when a transfer has failed | `transfer::Handover` | `transfer` |
//! | when to take a snapshot, so that log entries can be deleted | `snapshot_cadence::Cadence` | `snapshot_cadence` |
//! | whether a member has lost data | `acknowledged`, `beats::Reports` | `peer`, `beats` |
//! | whether two members have different histories | `fork` | `network`, `peer` |
//!
//! The transcripts in `testdata/` show these decisions in plain words, and `transcript` checks them.
//!
//! Only this module uses openraft. openraft counts indexes and terms from 0. Other modules only see etcd's numbers,
//! which begin at 1.

mod acknowledged;
mod addresses;
mod announce;
mod beats;
mod candidacy;
mod contact;
mod election;
mod fork;
mod forward;
mod handle;
mod hash;
mod heartbeat;
mod inquiry;
mod log_store;
mod membership;
mod network;
mod observer;
mod other_logs;
mod promotion;
mod propose;
mod quorum;
mod read;
mod reconfigure;
mod rejoin;
mod removal;
mod request_id;
mod snapshot;
mod snapshot_cadence;
mod snapshot_receive;
mod snapshot_send;
mod start;
mod state_machine;
mod status;
mod strict;
mod timing;
#[cfg(test)]
mod transcript;
mod transfer;
mod transport;
mod twin;
mod types;
pub(crate) mod wire;

mod peer;

pub use acknowledged::Acknowledged;
pub use handle::{Error, FatalReason, Handle, Remedy};
pub use membership::{Error as MembershipError, entry as membership_entry, members as members_of};
pub use observer::{Direction, Observer, Transfer, Unobserved};
pub use peer::Refusal;
pub use quorum::is_quorum;
pub use reconfigure::{Change, Refusal as ChangeRefusal, Replacement, Rules};
pub use rejoin::{Asking, CommittedLost, Refused};
pub use snapshot_receive::{
    Error as SnapshotError, Incoming as IncomingSnapshot, is_incoming as is_incoming_snapshot, tidy as tidy_snapshots,
};
pub use start::{Error as StartError, Options, start};
pub use status::{Member, Status};
pub use strict::Refusal as StrictRefusal;
pub use timing::Timing;
pub use transport::{
    ACKNOWLEDGED_HEADER, CLUSTER_ID_HEADER, FROM_HEADER, NO_MEMBER, PROCESS_HEADER, REMOVED_HEADER, TO_HEADER,
};
pub use twin::runs_already;
pub use wire::MAX_MESSAGE_BYTES;

pub use crate::identity::Identity;
