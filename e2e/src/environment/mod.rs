//! Networks, disks, memory limits and root directories that a test controls.

pub mod chroot;
pub mod debian;
pub mod disk;
pub mod link;
pub mod machines;
pub mod memory_limit;
pub(crate) mod namespace;
pub mod network;
pub mod volume;
