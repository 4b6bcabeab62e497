//! Background tasks, such as [`lease`] expiry, [`compaction`] and [`corruption`] checks. This crate is internal to Quorate's binaries.
//!
//! Many run only on the leader. They change the cluster's data only by proposing requests.

mod compaction;
mod corruption;
mod full_disk;
mod lease;
mod memory;
mod publish;
mod releases;
mod version;

pub use compaction::compact_periodically;
pub use corruption::{
    Members, compare_before_serving, compare_compactions, compare_periodically, compare_where_sums_differ,
};
pub use full_disk::{wait_for_space, watch_disks};
pub use lease::Lessor;
pub use memory::{flush_when_quiet, forget_old_events};
pub use publish::publish_attributes;
pub use version::{end_downgrade, settle_cluster_version};
