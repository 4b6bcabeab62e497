//! The MVCC store: the Raft state machine to which committed entries are applied.
//!
//! Applying entries is deterministic: it depends on no clock, network or random number. The same entries give the same
//! rows, events and responses on every member, whatever batches they are applied in.
//!
//! - [`Writer`] writes: [`apply`] changes the index in [`kv`], writes one batch to the [`backend`], and publishes
//!   events to [`watch`].
//! - [`Store`] reads: [`kv`] finds the rows in the index, and the [`backend`] returns them.
//! - [`lease`], [`auth`], [`alarm`], [`cluster`], [`policy`], [`mixed`]: the state besides keys.
//! - [`open`] rebuilds the state in memory. [`index_log`] spares it the values of a large store.
//! - [`snapshot`]: checkpoints, import and export. [`integrity`]: detects corruption. [`repair`]: corrects flipped bits offline.
//!
//! This crate is internal to Quorate's binaries.

pub mod alarm;
pub mod apply;
pub mod auth;
pub mod backend;
mod cluster;
mod defragment;
mod error;
mod handle;
mod index_log;
mod integrity;
pub mod kv;
pub mod lease;
mod memory;
mod mixed;
mod observer;
mod open;
pub mod operation;
mod options;
mod partial;
pub mod policy;
pub mod repair;
mod shared;
mod size;
pub mod snapshot;
mod state;
pub mod watch;

pub use apply::Writer;
pub use cluster::Downgrade;
pub use error::{Error, RequestError};
pub use handle::Store;
pub use integrity::checksums::Checksum;
pub use integrity::corruption::CorruptionTracker;
pub use integrity::scrub::Scrub;
pub use kv::hash::HashKv;
pub use kv::read::size::ReadSize;
pub use kv::read::streamed::{MAX_MESSAGE_BYTES, PAGE_BYTES, StoredPairs, Streamed, page_len};
pub use kv::reclaimable::Reclaimable;
pub use lease::{LeaseKeys, LeaseView};
pub use memory::log_large_index;
pub use mixed::MixedRow;
pub use observer::{Observer, OpCounts};
pub use options::Options;
pub use size::Size;
pub use snapshot::export::{Bucket, ExportMeta, ExportView, MemberRows, POLICY_KEY};
pub use snapshot::import::{Import, ImportMeta, import};
pub use snapshot::replace::PreparedSnapshot;
