//! Background tasks, many of which run only on the leader. They change the cluster's data only by proposing requests.

mod compaction;
mod corruption;
mod damage;
mod full_disk;
mod lease;
mod memory;
mod peers;
mod publish;
mod releases;
mod scrub;
mod version;

pub use compaction::compact_periodically;
pub use corruption::{
    Members, compare_before_serving, compare_compactions, compare_periodically, compare_where_sums_differ,
};
pub use damage::{Watched, give_way};
pub use full_disk::{wait_for_space, watch_disks};
pub use lease::Lessor;
pub use memory::{flush_when_quiet, forget_old_events};
pub use peers::record_peers;
pub use publish::publish_attributes;
pub use scrub::LogDamage;
pub use version::{end_downgrade, settle_cluster_version};
