//! The MVCC key-value store: row encoding, key index, reads and compaction.

pub mod compactor;
mod compare;
pub mod hash;
mod history;
pub mod index;
mod inline;
mod pages;
mod pinned;
mod read_memory;
mod response;
pub(crate) mod revision_blocks;
pub mod row;
mod selection;
mod source;
mod span;
mod txn;
pub mod usage;

pub(super) use inline::{MAX_INLINE_KEYS, try_range};
pub(super) use pages::visit_page;
pub(super) use pinned::range;
pub use quorate_format::revision;
pub(super) use read_memory::ReadMemory;
pub(super) use response::range_response;
pub(super) use selection::Selection;
pub(super) use source::{ReadSource, check_revision};
pub(super) use txn::{TxnPathIter, read_txn, txn_path};
