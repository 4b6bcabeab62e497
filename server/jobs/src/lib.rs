//! Background tasks, such as [`lease`] expiry, [`compaction`] and [`corruption`] checks. This crate is internal to Quorate's binaries.
//!
//! Many run only on the leader. They change the cluster's data only by proposing requests.

mod compaction;
mod corruption;
mod full_disk;
mod lease;
mod memory;
mod publish;
mod server_versions;
mod version;

pub use compaction::compact_periodically;
pub use corruption::{
    CorruptionChecker, initial_corruption_check, check_compact_hashes, periodic_corruption_check, check_on_checksum_mismatch,
};
pub use full_disk::{wait_for_space, watch_disks};
pub use lease::Lessor;
pub use memory::{flush_when_idle, evict_old_events};
pub use publish::publish_attributes;
pub use version::{monitor_downgrade, monitor_cluster_version};
