//! The write-ahead log (WAL). It stores Raft entries, hard state and snapshot markers durably and in order, without
//! interpreting the entries.
//!
//! A WAL is a directory of segment files in etcd's format ([`quorate_format::wal`]), so etcd's tools can read it.
//! - [`Wal`] is the handle. It validates and queues commands, and reads entries from memory or disk.
//! - [`writer`] is the single writer thread. It drains the queue, fsyncs once (group commit), and runs the callbacks.
//! - [`recovery`] replays the WAL at startup. It discards a torn write at the end, and rejects a corrupt WAL.
//! - [`Disk`](disk::Disk) abstracts the file system, so that tests can inject torn writes and fsync failures.
//!
//! Invariants:
//! - A callback reports success only when its command is durable. Callbacks run in command order.
//! - A failed write or fsync poisons the WAL and is never retried.
//! - All queues and caches are bounded by [`Options`].
//!
//! This crate is internal to Quorate's binaries.

mod catalog;
mod entry;
mod error;
mod handle;
mod options;
mod read;
mod recovery;
mod shared;
mod summary;
mod tail;
mod terms;
mod writer;

pub use entry::{ConfState, Entry, EntryKind, HardState, Metadata};
pub use error::{Error, WriteFailure};
pub use handle::Wal;
pub use options::{ENTRY_OVERHEAD_BYTES, Observer, Options, SEGMENT_BYTES};
use quorate_machine::disk;
pub use recovery::salvage::SalvagePreview;
pub use recovery::{PRE_IMPORT_NAME, PRE_REVERT_NAME, Recovered};
pub use writer::completion::completion;
pub use writer::create::FirstSegment;
pub use writer::{Step, Writer};
