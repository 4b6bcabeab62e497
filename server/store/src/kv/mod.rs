//! The MVCC key-value store: row encoding, key index, reads and compaction.

pub mod compactor;
mod compare;
pub mod hash;
mod history;
pub mod index;
mod pages;
pub(crate) mod read;
pub(crate) mod reclaimable;
mod revision_times;
pub mod row;
mod span;
mod txn;
pub mod usage;

pub(super) use pages::visit_page;
pub use quorate_format::revision;
pub(super) use read::{MAX_INLINE_KEYS, ReadSource, Selection, check_revision, range, range_response, try_range};
pub(super) use txn::{TxnPathIter, read_txn, stream_txn, txn_path};
