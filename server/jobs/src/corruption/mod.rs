//! Compares the members' data. The same entries produce the same history on all members. So if a member's history has a
//! different hash, its data is damaged.
//!
//! Comparisons begin in four places:
//! - [`initial`]: a restarted member, before it serves clients.
//! - [`periodic`]: the leader, every `--corrupt-check-time`.
//! - [`sums`]: every member that learns of different checksums.
//! - [`compactions`]: the leader, every `--compact-hash-check-time`.
//!
//! [`members`] asks all members, and [`comparison`] decides which ones differ. This leads to an alarm, or ends the member that
//! differs.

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
