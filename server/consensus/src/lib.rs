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
//! | whether and how the members change | `membership::reconfigure::Facts` and `Change`, `strict` | `reconfigure` |
//! | when a new member gets its vote | `membership::promotion::next_voter` | `promotion` |
//! | when to ask whether this member was removed | `removal` | `promotion`, `inquiry` |
//! | which member leads next, and when a transfer has failed | `election::transfer::Handover` | `transfer` |
//! | when to take a snapshot, so that log entries can be deleted | `snapshot::cadence::Cadence` | `snapshot_cadence` |
//! | whether a member has lost data | `acknowledged`, `integrity::beats::Reports` | `peer`, `beats` |
//! | whether two members have different histories | `fork` | `network`, `peer` |
//!
//! The transcripts in `testdata/` show these decisions in plain words, and `transcript` checks them.
//!
//! Only this module uses openraft. openraft counts indexes and terms from 0. Other modules only see etcd's numbers,
//! which begin at 1.

mod election;
mod handle;
mod integrity;
mod membership;
mod observer;
mod request;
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
pub use integrity::twin::runs_already;
pub use membership::convert::{Error as MembershipError, entry as membership_entry, members as members_of};
pub use membership::reconfigure::{Change, Refusal as ChangeRefusal, Replacement, Rules};
pub use membership::rejoin::{Asking, CommittedLost, Refused};
pub use membership::strict::Refusal as StrictRefusal;
pub use observer::{Direction, Observer, Transfer, Unobserved};
pub use quorate_member::identity::Identity;
pub use request::quorum::is_quorum;
pub use snapshot::receive::{
    Error as SnapshotError, Incoming as IncomingSnapshot, is_incoming as is_incoming_snapshot, tidy as tidy_snapshots,
};
pub use start::{Error as StartError, Options, start};
pub use status::{Member, Status};
pub use timing::Timing;
pub use transport::peer::Refusal;
pub use transport::wire::MAX_MESSAGE_BYTES;
pub use transport::{
    ACKNOWLEDGED_HEADER, CLUSTER_ID_HEADER, FROM_HEADER, NO_MEMBER, PROCESS_HEADER, REMOVED_HEADER, TO_HEADER,
};
