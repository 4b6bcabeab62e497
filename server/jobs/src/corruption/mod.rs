//! Corruption detection. Applying the same entries produces the same MVCC history on all members, so a member whose
//! history has a different hash is corrupt.
//!
//! There are four checks:
//! - [`initial`]: on a restarted member, before it serves clients.
//! - [`periodic`]: on the leader, every `--corrupt-check-time`.
//! - [`sums`]: on any member that sees a checksum mismatch in heartbeats.
//! - [`compactions`]: on the leader, every `--compact-hash-check-time`.
//!
//! [`members`] collects the hashes, and [`comparison`] decides which members differ. A mismatch raises the CORRUPT
//! alarm or stops the corrupt member.

mod compactions;
mod comparison;
mod initial;
mod members;
mod periodic;
mod sums;

pub use compactions::compare_compactions;
pub use initial::compare_before_serving;
pub use members::Members;
pub use periodic::compare_periodically;
pub use sums::compare_where_sums_differ;
