//! Copies a member to a new data directory, so that `etcdutl repair` can correct its store there.
//!
//! - [`Original`]: lists the files to copy. It only reads.
//! - [`MemberCopy`]: the new data directory. It gets its final name only when it is complete.

mod copy;
mod error;
mod original;

pub use copy::MemberCopy;
pub use error::Error;
pub use original::Original;

/// Directory of the store in `member`.
const STORE: &str = "store";
/// Directory of the WAL in `member`.
const WAL: &str = "wal";

#[cfg(test)]
mod tests;
