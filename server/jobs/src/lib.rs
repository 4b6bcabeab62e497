//! Background tasks, such as [`lease`] expiry, [`compaction`] and [`corruption`] checks. This crate is internal to
//! Quorate's binaries.
//!
//! Many run only on the leader. They change the cluster's data only by proposing requests.

mod compaction;
mod corruption;
mod disk_alarm;
mod finalize;
mod full_disk;
mod lease;
mod memory;
mod publish;
mod server_versions;
mod version;

pub use compaction::{CompactionGate, SpaceNotFreed, compact_for_space, compact_periodically};
pub use corruption::{
    CorruptionChecker, check_compact_hashes, check_on_checksum_mismatch, initial_corruption_check,
    is_comparable_with_etcd, periodic_corruption_check,
};
pub use disk_alarm::maintain_disk_alarm;
pub use finalize::finalize_unless_etcd_joins;
pub use full_disk::{wait_for_space, watch_disks};
pub use lease::{ExpiryObserver, Lessor, Revocation};
pub use memory::{evict_old_events, flush_when_idle};
pub use publish::publish_attributes;
pub use version::{monitor_cluster_version, monitor_downgrade};
