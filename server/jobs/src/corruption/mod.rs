//! Corruption detection. Applying the same entries produces the same MVCC history on all members, so a member whose
//! history has a different hash is corrupt.
//!
//! There are four checks:
//! - [`initial`]: on a restarted member, before it serves clients.
//! - [`periodic`]: on the leader, every `--corrupt-check-time`.
//! - [`checksums`]: on any member that sees a checksum mismatch in heartbeats.
//! - [`compact_hash`]: on the leader, every `--compact-hash-check-time`.
//!
//! [`checker`] collects the hashes, and [`comparison`] decides which members differ. A mismatch raises the CORRUPT
//! alarm or stops the corrupt member.
//!
//! The checks need the native peer protocol, so they are off until a takeover is finalized.

mod checker;
mod checksums;
mod compact_hash;
mod comparison;
mod etcd_hash;
mod initial;
mod periodic;

pub use checker::CorruptionChecker;
pub use checksums::check_on_checksum_mismatch;
pub use compact_hash::check_compact_hashes;
pub use etcd_hash::is_comparable_with_etcd;
pub use initial::initial_corruption_check;
pub use periodic::periodic_corruption_check;
