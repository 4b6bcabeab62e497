//! Commands that read and write keys.

pub(crate) mod compaction;
pub(crate) mod del;
pub(crate) mod get;
pub(crate) mod make_mirror;
pub(crate) mod put;
pub mod txn;
