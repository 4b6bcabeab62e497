//! The write-ahead log (WAL). It stores log entries, votes and snapshot markers durably and in order, and doesn't interpret the
//! entries.
//!
//! A log is a directory of segment files in etcd's format ([`quorate_format::wal`]), so etcd's tools can read it.
//! - [`Wal`] is the handle. It checks and queues commands, and reads entries from memory or disk.
//! - [`writer`]: the one thread that writes. It takes all queued commands, syncs once (group commit), and calls their callbacks.
//! - [`recovery`] reads the log at start. It cuts off a torn write at the end, and refuses to open a damaged log.
//! - [`Disk`](disk::Disk) abstracts the file operations, so that a simulation can tear writes and lose syncs.
//!
//! Invariants:
//! - A callback reports success only when its command is durable. Callbacks come in the order of the commands.
//! - A failed write or sync ends the log, and is never tried again.
//! - All queues and caches are bounded by [`Options`].
//!
//! This crate is internal to Quorate's binaries.

mod catalog;
mod entry;
mod error;
mod log;
mod options;
mod read;
mod recovery;
mod shared;
mod tail;
mod terms;
mod writer;

pub use entry::{ConfState, Entry, EntryKind, HardState, Metadata};
pub use error::{Error, Failure};
pub use log::Wal;
pub use options::{ENTRY_OVERHEAD_BYTES, Observer, Options};
use quorate_machine::disk;
pub use recovery::salvage::Readable;
pub use recovery::{PUT_ASIDE, Recovered};
pub use writer::receipt::receipt;
pub use writer::{Step, Writer};
